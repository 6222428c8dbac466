//! Commands for devices and services.

#[cfg(feature = "gpio")]
pub(crate) mod fail_safe;
#[cfg(feature = "gpio")]
pub(crate) mod gpio;
#[cfg(feature = "gpio")]
pub(crate) mod run_device;
pub(crate) mod service;
