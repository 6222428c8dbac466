//! The lower layers of Solder: log, store, Raft, and what they need. The package `solderd` exports them again, as `solder::raft`,
//! `solder::store` and so on.
//!
//! They are a package of their own for two reasons: the compiler keeps them below everything else, and tests that compute much get
//! them optimized without waiting for all other code to be optimized, too.

pub mod autopilot;
pub mod device;
pub mod input;
pub mod lease;
pub mod logging;
pub mod raft;
pub mod replica;
pub mod snapshot;
pub mod store;
pub mod system;
pub mod types;
pub mod wal;
pub mod watch;
