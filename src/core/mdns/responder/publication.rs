//! Turns what a board publishes into the records of one interface.
//!
//! The member is published on every network. The users' services are published only on their own
//! networks, because a board with containers may have dozens of other interfaces.

use std::collections::HashSet;
use std::rc::Rc;

use super::Responder;
use super::claim::WantedName;
use crate::records::{DnsName, Record, host_records, service_records};
use crate::{Family, MdnsService, Network, Role, ServiceHost, ServiceRecords};

/// What this board publishes, and where.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Publication {
    pub(crate) member: Option<MdnsService>,
    pub(crate) records: Rc<ServiceRecords>,
    /// All networks, including those of `records`.
    pub(crate) networks: Vec<Network>,
    pub(crate) role: Role,
}

impl Publication {
    pub fn new(
        member: Option<MdnsService>,
        member_networks: Vec<Network>,
        records: Rc<ServiceRecords>,
    ) -> Publication {
        // The member's networks are read separately, and may be more recent.
        let mut networks = member_networks;
        for network in &records.networks {
            if networks.iter().all(|known| known.interface != network.interface) {
                networks.push(network.clone());
            }
        }
        Publication { member, records, networks, role: Role::Full }
    }

    /// What remains to be published if avahi has these records.
    pub(crate) fn denials_only(records: Rc<ServiceRecords>) -> Publication {
        let networks = if records.names.is_empty() { Vec::new() } else { records.networks.clone() };
        Publication { member: None, records, networks, role: Role::DenialsOnly }
    }
}

impl Responder {
    /// The services to publish on this interface.
    pub(super) fn services(&self) -> impl Iterator<Item = &MdnsService> {
        let users_services = match (self.service_network(), self.publication.role) {
            (Some(_), Role::Full) => self.publication.records.services.as_slice(),
            _ => &[],
        };
        self.publication.member.iter().chain(users_services)
    }

    /// The network of this interface on which the users' services are published.
    fn service_network(&self) -> Option<&Network> {
        let networks = &self.publication.records.networks;
        networks.iter().find(|network| network.interface == self.interface)
    }

    /// The records of the shared names, and of the services whose names this board owns.
    pub(super) fn published_records(&self, family: Family) -> Vec<Record> {
        let network =
            self.service_network().filter(|network| Family::of(network.address) == family);

        let mut records = Vec::new();
        for service in self.services() {
            if (service.is_member() || network.is_some()) && self.owns_names_of(service) {
                records.extend(self.records_of(service));
            }
        }

        let Some(network) = network else { return records };
        records.extend(self.denials());
        if self.publication.role == Role::Full {
            for shared in &self.publication.records.names {
                let Ok(name) = DnsName::vec_from_str(&shared.name) else { continue };
                records.push(Record::shared_address(name, shared.address_on(network)));
            }
        }
        records
    }

    /// The records that the services have if all claims succeed, without duplicates.
    pub(super) fn proposed_records(&self) -> Vec<Record> {
        let all: Vec<_> = self.services().flat_map(|service| self.records_of(service)).collect();

        let mut seen = HashSet::new();
        all.iter().filter(|&record| seen.insert(record)).cloned().collect()
    }

    fn owns_names_of(&self, service: &MdnsService) -> bool {
        let is_owned = |name: WantedName| self.claims[&name].is_owned();
        is_owned(WantedName::instance(service)) && WantedName::host(service).is_none_or(is_owned)
    }

    fn records_of(&self, service: &MdnsService) -> Vec<Record> {
        let instance = self.claims[&WantedName::instance(service)].name();

        match &service.host {
            ServiceHost::ThisBoard { label } => {
                let host = self.claims[&WantedName::Host(label.clone())].name();
                let mut records = service_records(service, instance, host);
                records.extend(host_records(host, &self.addresses()));
                records
            }
            ServiceHost::Named(host) => match DnsName::vec_from_str(host) {
                Ok(host) => service_records(service, instance, &host),
                Err(_) => Vec::new(),
            },
        }
    }
}
