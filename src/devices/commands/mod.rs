//! The commands for devices.

impl solder_cli::Commands for crate::Devices {}
