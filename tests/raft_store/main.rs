//! Tests of Raft, the WAL and the store without sockets or servers.
//!
//! `released` checks that the store can open the databases that released versions wrote.

mod lease;
mod raft;
mod released;
mod snapshot;
mod store;
mod types;
mod wal;
mod watch;
