//! The writes for devices that a board may still make when the store is full.
//!
//! Commands to devices, and the status reports of their boards, are keys in the store. They can use
//! [reserves](ReservePurpose), so that a user can still switch an output off. A command takes about
//! 100 bytes, and a report about 700.
//!
//! A board that restarts during the alarm reports its outputs as unknown, but other boards can
//! still switch them to the safe level.

use solder_base::types::ReservePurpose;

/// A command to return to a safe state, or the withdrawal of a command. When this reserve is used
/// up, the board rejects commands for other boards.
pub const SAFE_COMMAND: ReservePurpose = ReservePurpose::SAFETY;

/// A command for a safe state that is already in effect, such as from a cron job.
pub const REPEATED_COMMAND: ReservePurpose = ReservePurpose::new("repeated command", 64 << 10);

/// A status report that claims a command or has its result. The limit is enough to respond to all
/// commands that one board can send. When this reserve is used up, commands have an unknown
/// outcome.
pub const COMMAND_RESULT: ReservePurpose = ReservePurpose::new("command result", 1 << 20);

/// Any other status report. When this reserve is used up, other boards show the devices as offline.
pub const REPORT: ReservePurpose = ReservePurpose::new("device report", 256 << 10);
