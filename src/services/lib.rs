//! The extension for service discovery: the catalog, health checks, DNS and singletons.

#[macro_use(errln)]
extern crate solder_cli_base;

pub mod api;
mod backup;
mod client;
mod commands;
mod server;
pub mod settings;
mod singleton;

/// The extension. Each module implements one of the core's traits for it.
pub struct Services;
