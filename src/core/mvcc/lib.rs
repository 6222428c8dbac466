//! The data of one member: the MVCC store, and the watches and leases on its keys. This crate opens
//! no sockets and starts no threads. It is internal, and its API may change at any time.

pub mod lease;
pub mod store;
pub mod watch;

// The tests' in-memory database imports this crate by its name.
#[cfg(test)]
extern crate self as solder_mvcc;
#[cfg(test)]
#[path = "../../../tests/support/store/mod.rs"]
pub mod test_support;
