//! The commands, grouped by subject.

pub(crate) mod client;
pub(crate) mod cluster;
#[cfg(feature = "gpio")]
pub(crate) mod gpio;
pub(crate) mod keys;
pub(crate) mod server;
pub(crate) mod service;
pub(crate) mod singleton;
pub(crate) mod tools;
