//! Tests of `solder-core` without sockets or servers. They are compiled with optimizations.

mod devices;
mod lease;
mod raft;
mod released;
mod snapshot;
mod store;
mod types;
mod wal;
mod watch;

/// The parts of `tests/support` that need no server.
#[path = "../support"]
pub mod support {
    pub mod bugs;
    pub mod disk;
    pub mod golden;
    pub mod runner;
    pub mod seeds;
    pub mod sim_disk;
    pub mod skip;
}
