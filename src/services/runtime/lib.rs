//! Service discovery: health checks, the catalog of all services, the [`dns`] server and the
//! [`consul`] API. Each board publishes its services and their health as keys that any etcd client
//! can read.
//!
//! An *instance* is one service on one board. The key `services/web/kitchen` holds the addresses,
//! port, health and tags of the instance of `web` on the board `kitchen`, as JSON. That board
//! writes the key with a lease. Any client can write such a key for a machine that is not a board.
//! Further instances on the same board have an ID, as in `services/web/kitchen/web-2`.
//!
//! ```text
//!   settings, requests --> agent --checks--> publisher --> cluster --> every Catalog --> dns
//!                            '-------------> announce --> web.local
//! ```
//!
//! Health checks run locally on each board, and only changes are written to the cluster.
//!
//! The crate `solder-services` serves the HTTP routes, and parses the settings.

mod agent;
mod announce;
mod budget;
mod catalog;
pub mod consul;
mod definition;
pub mod dns;
mod drain;
mod drain_handover;
mod handle;
mod instance;
mod legacy;
mod names;
mod probe;
mod publisher;
mod restored_drains;
mod saved;
mod settings;
mod singletons;
pub mod views;

pub use self::agent::run;
pub use self::announce::{HealthyNames, announce};
pub use self::budget::CatalogBudget;
pub use self::catalog::{Board, Catalog, Drain, Entry, Listing, Query};
pub use self::definition::{
    CheckDefinition, ConsulSettings, Definition, DefinitionError, KEYS, Service, ServiceValueError,
    TaggedAddress,
};
pub use self::drain::{DrainError, OwnDrains};
pub use self::handle::{ServiceError, ServiceRequest, ServiceRequests, ServicesHandle};
pub use self::instance::{CheckKind, CheckState, Instance, Status};
pub use self::names::{
    InstanceId, NameError, SERVICES_PREFIX, dns_label, key, parse_instance_key,
    parse_registration_key, validate_id, validate_name,
};
pub use self::probe::{CheckError, IpNetwork, ParseNetworkError, Probe};
pub use self::restored_drains::RestoredDrains;
pub use self::saved::{
    FILE as SERVICES_FILE, ServicesFileError, add_saved_instances, saved_instance_ids,
};
pub use self::settings::ServiceSettings;
pub use self::singletons::{
    SINGLETON_DROP_IN, SingletonHolder, SingletonKeys, SingletonState, UNITS_DIR, singletons,
    singletons_on,
};

/// Ends the first line of the response to `PUT /services/NAME` if the instance already had that
/// definition. Clients accept no other status, and print any further line as a warning.
pub const UNCHANGED_MARKER: &str = " (unchanged)";
