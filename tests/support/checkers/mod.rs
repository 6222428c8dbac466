//! The judges: they check what must be true of a run, and are separate from the code that runs it.
//!
//! ```text
//!   clients ---------> History ----+
//!                                  +--> linearizable::judge       at the end
//!   members' history -> Truth -----+
//!                         +----------> watches::Watcher           at every delivery
//!   raft, after steps --------------> raft_safety::Safety         after every step
//!   disks, and messages ------------> promises::Promises          at every message
//!   disks, and each start ----------> marks::Marks                at every sync and start
//!   members after the faults -------> progress::Deadline          while waiting
//!   voters, and boards that run ----> roles::step, Roles          at each change by autopilot, and at the end
//! ```
//!
//! A judge is told what has happened, and returns `Err` with the reason if that must not be. It
//! uses the terms of `solder_base::types`, but none of the code under test, so that it cannot
//! contain the same mistakes. A judge must never refuse a legal run. Faults that it cannot find are
//! listed at the top of its file.
//!
//! Not here: raft, wal, store, random numbers and clocks. Times are any numbers that the caller
//! counts.

pub mod history;
pub mod linearizable;
pub mod marks;
pub mod progress;
pub mod promises;
pub mod raft_safety;
pub mod roles;
pub mod truth;
pub mod watches;

/// `Err` holds the reason why the run is wrong.
pub type Verdict = Result<(), String>;
