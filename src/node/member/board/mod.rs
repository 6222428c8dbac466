//! Facts about this board and its configuration: options, data directory, hardware id and
//! addresses.

pub(super) mod addresses;
pub(super) mod data_dir;
pub mod file;
pub(super) mod hardware;
pub(super) mod ids;
pub(super) mod open_error;
pub(super) mod options;
pub(super) mod secret;
pub mod swap;
