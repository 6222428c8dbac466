//! This board's settings for service discovery.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use super::{CatalogBudget, IpNetwork, Service};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceSettings {
    /// The instances from the config files, by ID. All copies of the settings share them.
    pub services: BTreeMap<String, Arc<Service>>,
    /// A reload does not change this.
    pub budget: CatalogBudget,
    /// The networks that a check from a request may connect to, in addition to this board.
    pub check_networks: Vec<IpNetwork>,
    /// The socket of the unit that runs programs. `None`: they are children of this process.
    pub command_socket: Option<PathBuf>,
    /// The addresses on which the DNS server listens.
    pub dns: Vec<SocketAddr>,
    /// `dns` is the default address. If another program already listens there, this board serves no
    /// DNS.
    pub dns_is_optional: bool,
    /// Healthy services are published as `web.local`.
    pub mdns_enabled: bool,
}
