//! Service discovery. Each board publishes its services and their health as keys that any etcd client can read.
//!
//! | key | value | written by |
//! |---|---|---|
//! | `services/web/kitchen` | JSON: addresses, port, health, tags | its board, on a lease; any client for a non-board |
//!
//! ```text
//!   settings, requests --> agent --checks--> publisher --> the cluster --> Catalogue of every board --> dns
//!                            '------------> announce --> web.local
//! ```
//!
//! Health checks run locally on each board, and only changes are written to the cluster.
//!
//! The HTTP API, the DNS server and the parsing of the config file are outside this module.

mod agent;
mod announce;
mod catalogue;
mod checking;
mod handle;
mod health;
mod instance;
mod kept;
mod names;
mod publisher;
mod settings;

pub use self::{
    agent::run,
    announce::{OwnNames, announce},
    catalogue::{Catalogue, Found, Listing},
    handle::{Denied, Handle, Requests, Wish},
    instance::Instance,
    kept::FILE as KEPT_FILE,
    names::{SERVICES, TROUBLES, key, label, of_key, plain_name},
    settings::{Check, KEYS, Service, Settings, Wrong},
};
