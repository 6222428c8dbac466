//! The extension for devices: GPIO lines, sensors and the rules that connect them.

#[macro_use(errln)]
extern crate solder_cli_base;

pub mod api;
mod backup;
mod commands;
#[cfg(feature = "gpio")]
mod definitions;
mod server;
pub mod settings;
#[cfg(feature = "gpio")]
mod suggestions;

/// The extension. Each module implements one of the core's traits for it.
pub struct Devices;
