//! Commands for devices and services.

#[cfg(feature = "gpio")]
pub(crate) mod gpio;
#[cfg(feature = "gpio")]
mod guards;
#[cfg(feature = "gpio")]
mod server_settings;
pub(crate) mod service;
pub(crate) mod singleton;
