//! Tests of `solder-core` without sockets or servers. They are compiled with optimizations.

mod lease;
mod raft;
mod released;
mod snapshot;
mod store;
mod types;
mod wal;
mod watch;
