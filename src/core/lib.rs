//! The lower layers of Solder: the WAL, the store, Raft, and their dependencies. The `solderd` package re-exports them
//! as `solder::raft`, `solder::store` and so on.
//!
//! They are a separate package for two reasons. The compiler ensures that they do not depend on higher layers. And
//! CPU-heavy tests can build them with optimizations without waiting for all other code to be optimized too.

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
