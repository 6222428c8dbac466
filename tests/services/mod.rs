//! Service discovery on running servers: the catalog, health checks, and its views in DNS, HTTP and
//! Consul's API.

mod budget;
mod catalog;
mod checks;
pub(crate) mod commands;
mod consul;
mod consul_checks;
mod dns;
mod exposure;
mod handlers;
mod lease;
mod lists;
mod load;
mod rust_client;
mod settings;
mod singletons;
mod status;
mod views;
