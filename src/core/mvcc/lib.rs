//! The data of one member: the MVCC store, and the watches and leases on its keys. This crate opens
//! no sockets and starts no threads. It is internal, and its API may change at any time.
//!
//! # Reading order
//!
//! 1. The model and its bytes: `store/mod.rs`, then `layer` and `format`.
//! 2. A put: `apply_entry`, `apply`, `put` and `row_changes`. `txn` and `delete` are similar.
//! 3. A read: `range` and `view`. `walk` and `slice_reader` extend it to many keys.
//! 4. The disk: `flush`, `state`, and `orphans` for a flush that a power cut has interrupted.
//! 5. Compaction: `gc`. Catching up: `transfer` and `receive`.
//! 6. `watch` and `lease`, which do no I/O and can be read on their own.
//!
//! `store/damage` has all handling of damage, and can be skipped. So can the caches and `sorted`.

#![cfg_attr(not(test), forbid(clippy::disallowed_methods))]

pub mod lease;
pub mod store;
pub mod watch;

// The tests' in-memory database imports this crate by its name.
#[cfg(test)]
extern crate self as solder_mvcc;
#[cfg(test)]
#[path = "../../../tests/support/store/mod.rs"]
pub mod test_support;
