//! The small writes that a board may still make when the store is full.
//!
//! Commands to devices, and the status reports of their boards, are keys in the store. A *reserve*
//! is space beyond the store's quota, so that a user can still switch an output off.
//!
//! A reserve is refilled when its writes have been compacted, when the store has space again, and
//! when the board restarts. A board that restarts during the alarm reports its outputs as unknown,
//! but other boards can still switch them to the safe level.

/// The reason for a write beyond the store's quota. Each purpose has its own reserve on each board,
/// so that frequent writes of one kind cannot use up the space for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReservePurpose {
    /// A command to return to a safe state, or the withdrawal of a command. When this reserve is
    /// used up, the board rejects commands for other boards.
    SafeCommand,
    /// A command for a safe state that is already in effect, such as from a cron job.
    RepeatedCommand,
    /// A status report that claims a command or has its result. When this reserve is used up,
    /// commands have an unknown outcome.
    CommandResult,
    /// Any other status report. When this reserve is used up, other boards show the devices as
    /// offline.
    Report,
}

impl ReservePurpose {
    /// The size of the reserve. A command takes about 100 bytes, and a report about 700.
    pub fn limit_bytes(self) -> u64 {
        match self {
            ReservePurpose::SafeCommand | ReservePurpose::RepeatedCommand => 64 << 10,
            // Enough to respond to all commands that one board can send.
            ReservePurpose::CommandResult => 1 << 20,
            ReservePurpose::Report => 256 << 10,
        }
    }
}
