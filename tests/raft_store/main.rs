//! Tests of `solder-raft-store` without sockets or servers. `Cargo.toml` compiles that crate with full
//! optimization in the test profile, which speeds up the simulations.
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
