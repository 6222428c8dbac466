//! What this board is and how it was told to run: options, its data directory, hardware, addresses.

pub(super) mod addresses;
pub(super) mod data_dir;
pub(crate) mod file;
pub(super) mod hardware;
pub(super) mod ids;
pub(super) mod open_error;
pub(super) mod options;
pub(super) mod secret;
