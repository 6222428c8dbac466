//! The requests that other tasks can make to the engine, as methods on `Engine`.

pub(super) mod bulk_writes;
mod checks;
mod hot_keys;
pub(crate) mod internal_keys;
mod key_checksum;
mod large_commands;
mod leader_requests;
mod lessor;
mod proposals;
mod queries;
mod quotas;
pub(super) mod range;
mod serializable_txn;
pub(super) mod watches;
