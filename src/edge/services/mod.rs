//! Service discovery. Each board publishes its services and their health as keys that any etcd
//! client can read.
//!
//! An *instance* is one service on one board. The key `services/web/kitchen` holds the addresses,
//! port, health and tags of the instance of `web` on the board `kitchen`, as JSON. That board
//! writes the key with a lease. Any client can write such a key for a machine that is not a board.
//!
//! ```text
//!   settings, requests --> agent --checks--> publisher --> cluster --> every Catalogue --> dns
//!                            '-------------> announce --> web.local
//! ```
//!
//! Health checks run locally on each board, and only changes are written to the cluster.
//!
//! The HTTP API, the DNS server and the parsing of the config file are outside this module.

mod addresses;
mod agent;
mod announce;
mod catalogue;
mod checks;
mod handle;
mod health;
mod instance;
mod local;
mod names;
mod publisher;
mod saved;
mod settings;

pub use self::agent::run;
pub use self::announce::{HealthyNames, announce};
pub use self::catalogue::{BoardInstance, Catalogue, Registration, ServiceListing};
pub use self::handle::{ServiceError, ServiceRequest, ServiceRequests, ServicesHandle};
pub use self::instance::Instance;
pub use self::names::{
    NameError, SERVICES_PREFIX, TASK_ERRORS_PREFIX, dns_label, key, parse_key, validate_name,
};
pub use self::saved::{FILE as SERVICES_FILE, ServicesFileError};
pub use self::settings::{
    DefinitionError, HealthCheck, KEYS, Service, ServiceSettings, ServiceValueError,
};
