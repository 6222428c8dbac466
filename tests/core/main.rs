//! Tests of Raft, the WAL and the store without sockets or servers, grouped like `src/core`.
//!
//! `engine`, `http`, `peer` and `simulation` in this folder are separate test programs.

mod base;
mod mvcc;
mod raft;
mod replica;
mod wal;
