//! Checks Solder's guarantees against a recording of a test run.
//!
//! The simulator and the tests with real servers report what they observe to these checkers. A
//! checker returns a [`Violation`] if a correct cluster could not have behaved that way.
//!
//! | Checker | Guarantee | Runs |
//! |---|---|---|
//! | [`linearizability`] | One sequential order explains all responses | At the end |
//! | [`event_log`] | All members agree on every revision | After each apply |
//! | [`watch`] | A watch delivers each event once, in order | At each delivery |
//! | [`raft_safety`] | Raft's safety properties hold | After each Raft step |
//! | [`durability`] | Votes and acknowledged entries are on disk | At each message |
//! | [`commit_marker`] | A restart keeps the commit index on disk | At each sync and start |
//! | [`liveness`] | The cluster recovers when the faults stop | At the end |
//! | [`roles`] | Automatic voter changes keep a quorum | At each change, and at the end |
//!
//! The checkers use the types in `solder_base::types`, but none of the code under test, so they
//! cannot share its bugs. They are deterministic and read no clock. A checker must never reject a
//! correct run. If it can miss a violation, its module header documents that.

pub mod commit_marker;
pub mod durability;
pub mod event_log;
pub mod history;
pub mod linearizability;
pub mod liveness;
pub mod raft_safety;
pub mod roles;
mod violation;
pub mod watch;

pub use violation::{Anomaly, CheckResult, Violation};
