//! Tests of the store, its watches and its leases.
//!
//! `released` checks that the store can open the databases that released versions wrote.

mod lease;
mod released;
pub(crate) mod store;
mod watch;
