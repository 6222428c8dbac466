//! The extension for devices: GPIO lines, sensors and the rules that connect them.

#[macro_use(errln)]
extern crate solder_process;

mod backup;
mod commands;
mod server;
mod settings;

/// The extension. Each module implements one of the core's traits for it.
pub struct Devices;
