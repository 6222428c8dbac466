//! Consensus and storage: Raft, the WAL and the MVCC store. This crate opens no sockets and starts
//! no threads. It is internal, and its API may change at any time.

pub mod autopilot;
pub mod comparison;
pub mod lease;
pub mod raft;
pub mod replica;
pub mod snapshot;
pub mod store;
pub mod wal;
pub mod watch;
