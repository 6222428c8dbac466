//! The settings of devices, which are resolved in this process. See [`crate::config`].

mod errors;
mod integrations;
mod tables;
mod topics;
mod virtual_devices;
