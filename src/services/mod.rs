//! Services by name: what this board serves, and whether it is healthy, as keys that any client of etcd understands.
//!
//! | key | value | written by |
//! |---|---|---|
//! | `services/web/kitchen` | JSON: addresses, port, health, tags | its board, on a lease; or any client, for a machine that is no board |
//!
//! ```text
//!   settings, requests --> agent --checks--> Publisher --> the cluster --> Catalogue of every board --> dns
//!                            '------------> announce --> web.local
//! ```
//!
//! Nothing is written as long as nothing changes: checks stay on their board.
//!
//! Not here: HTTP, DNS, settings as written.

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
