//! The commands for services.

impl solder_cli::Commands for crate::Services {}
