//! The commands, grouped by subject.

pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod keys;
pub(crate) mod server;
