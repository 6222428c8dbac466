//! What a board publishes: services that browsers list (DNS-SD, RFC 6763), and shared names.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::{Family, LABEL_BYTES_MAX, Network, SERVICE_TYPE};

/// A service that other machines find by browsing for its type.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MdnsService {
    /// The name that users see. A conflict with another machine adds a number to it.
    pub name: String,
    pub service_type: ServiceType,
    pub host: ServiceHost,
    pub port: u16,
    /// The strings of the TXT record. Each has at most 255 bytes.
    pub attributes: Vec<String>,
}

impl MdnsService {
    /// The service by which other boards find a member's peer port.
    pub fn member(name: &str, id: &str, port: u16) -> MdnsService {
        let label = fit_label(name, "");
        MdnsService {
            name: if label.is_empty() { "solder".into() } else { label },
            service_type: ServiceType(SERVICE_TYPE.to_owned()),
            host: ServiceHost::this_board(id),
            port,
            attributes: Vec::new(),
        }
    }

    pub(super) fn is_member(&self) -> bool {
        self.service_type.as_str() == SERVICE_TYPE
    }
}

/// A valid service type, such as `_http._tcp`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceType(String);

impl ServiceType {
    /// Returns `None` for an invalid type, and for the type that is reserved for members.
    pub fn parse(text: &str) -> Option<ServiceType> {
        let text = text.to_ascii_lowercase();
        let (name, protocol) = text.strip_prefix('_')?.split_once('.')?;

        // Avahi rejects a name of one character.
        let is_valid = (2..LABEL_BYTES_MAX).contains(&name.len())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
            && matches!(protocol, "_tcp" | "_udp");
        if is_valid && text != SERVICE_TYPE { Some(ServiceType(text)) } else { None }
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The machine that provides a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ServiceHost {
    /// Avahi uses the board's host name. The built-in responder claims `LABEL.local` instead.
    ThisBoard { label: String },
    /// A complete domain name, which the service does not claim.
    Named(String),
}

impl ServiceHost {
    pub fn this_board(member_id: &str) -> ServiceHost {
        ServiceHost::ThisBoard { label: format!("solder-{member_id}") }
    }
}

/// One address of a name such as `web.local`, to which other boards may add their addresses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharedName {
    pub name: String,
    /// `None` stands for this board's address on each network.
    pub address: Option<IpAddr>,
}

impl SharedName {
    pub(super) fn address_on(&self, network: &Network) -> IpAddr {
        self.address.unwrap_or(network.address)
    }
}

/// Everything that a board publishes for its users' services.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ServiceRecords {
    pub services: Vec<MdnsService>,
    pub names: BTreeSet<SharedName>,
    /// For each name, the families in which others may publish an address. They are never denied.
    pub families_elsewhere: BTreeMap<String, BTreeSet<Family>>,
    /// The networks to publish on.
    pub networks: Vec<Network>,
}

impl ServiceRecords {
    /// Adds a service. Shortens its name to a label, and adds a number if that label is taken.
    pub fn add_service(&mut self, mut service: MdnsService) {
        let wanted = fit_label(&service.name, "");
        service.name.clone_from(&wanted);

        let mut number = 1;
        while self.has_name_of(&service) {
            number += 1;
            service.name = fit_label(&wanted, &format!(" [{number}]"));
        }
        self.services.push(service);
    }

    fn has_name_of(&self, new: &MdnsService) -> bool {
        self.services.iter().any(|service| {
            service.service_type == new.service_type && service.name.eq_ignore_ascii_case(&new.name)
        })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.networks.is_empty() || (self.services.is_empty() && self.names.is_empty())
    }
}

/// Appends `suffix` to as much of `text` as fits in one label. Omits control characters.
pub(super) fn fit_label(text: &str, suffix: &str) -> String {
    let mut label = text.replace(char::is_control, "");
    while label.len() > LABEL_BYTES_MAX - suffix.len() {
        label.pop();
    }
    label + suffix
}
