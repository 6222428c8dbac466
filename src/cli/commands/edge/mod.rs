//! Commands for devices and services.

#[cfg(feature = "gpio")]
pub(crate) mod gpio;
pub(crate) mod service;
