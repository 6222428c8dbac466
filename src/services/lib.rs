//! The extension for service discovery: the catalog, health checks, DNS and singletons.

#[macro_use(errln)]
extern crate solder_process;

mod backup;
mod commands;
mod server;
mod settings;

/// The extension. Each module implements one of the core's traits for it.
pub struct Services;
