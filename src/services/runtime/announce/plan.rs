//! Derives the mDNS records of this board's instances. It does no I/O.
//!
//! An instance adds its address to the service's *name*, such as `web.local`. If it has a port, it
//! is also *listed* for browsers as `web on kitchen`, under the type `_web._tcp`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use solder_mdns::{
    Family, MdnsService, Network, ServiceHost, ServiceRecords, ServiceType, SharedName,
};

use crate::{Instance, InstanceId, dns_label};

/// The limits for listed instances, the chosen types of each, and the addresses of all names. Multicast is
/// slow on Wi-Fi, and avahi allows a client only 1024 groups of records.
pub(super) const LISTED_MAX: usize = 100;
const TYPES_MAX: usize = 2;
pub(super) const NAMES_MAX: usize = 200;

/// The limit of DNS for one string in a TXT record.
const ATTRIBUTE_BYTES_MAX: usize = 255;

/// With a longer TXT record, a probe might not fit in one Ethernet frame.
const TXT_BYTES_MAX: usize = 900;

/// The metadata key that replaces an instance's service types.
const TYPES_KEY: &str = "dns-sd";

/// The wanted `.local` names, by their first label.
pub(super) type LocalNames = BTreeMap<String, LocalName>;

#[derive(Clone, Default)]
pub(super) struct LocalName {
    pub(super) service: String,
    /// `None` stands for this board.
    pub(super) addresses: BTreeSet<Option<IpAddr>>,
    /// The addresses of the instances that are not standbys.
    pub(super) primary_addresses: BTreeSet<Option<IpAddr>>,
    pub(super) is_singleton: bool,
}

impl LocalName {
    pub(super) fn has_standby(&self) -> bool {
        self.addresses != self.primary_addresses
    }
}

#[derive(Clone, Default)]
pub(super) struct AnnouncementPlan {
    pub(super) names: LocalNames,
    /// Something was left out because of a limit.
    pub(super) is_limited: bool,
    listings: ServiceRecords,
    listed_count: usize,
    address_count: usize,
}

impl AnnouncementPlan {
    pub(super) fn set_networks(&mut self, networks: Vec<Network>) {
        self.listings.networks = networks;
    }

    /// Orders the instances for the next plan, so that at the limit, a new service does not displace
    /// a name that is in use.
    pub(super) fn put_named_first(&self, instances: &mut [(InstanceId, Instance)]) {
        if instances.len() > NAMES_MAX {
            instances
                .sort_by_cached_key(|(id, _)| !self.names.contains_key(&dns_label(&id.service)));
        }
    }

    pub(super) fn add(
        &mut self,
        id: &InstanceId,
        instance: &Instance,
        board: &str,
        own_host: &ServiceHost,
    ) {
        let address = instance.addresses.first().copied();
        if address.is_some() || instance.host.is_empty() {
            self.add_name(&id.service, address, instance);
        }

        let host = match address {
            Some(address) => ServiceHost::Named(host_name(address)),
            None if instance.host.is_empty() => own_host.clone(),
            None if instance.host.contains('.') => ServiceHost::Named(instance.host.clone()),
            // A name such as `localhost` means something else on other machines.
            None => return,
        };
        self.add_listing(id, instance, board, &host);
    }

    /// Returns all records, but only those `.local` names whose label is free. The labels in
    /// `idle_standbys` get only the addresses of primaries.
    pub(super) fn records(
        &self,
        is_free: impl Fn(&str) -> bool,
        idle_standbys: &BTreeSet<String>,
        families_elsewhere: impl Fn(&str) -> BTreeSet<Family>,
    ) -> ServiceRecords {
        let mut records = self.listings.clone();
        for (label, name) in self.names.iter().filter(|(label, _)| is_free(label)) {
            let addresses = if idle_standbys.contains(label) {
                &name.primary_addresses
            } else {
                &name.addresses
            };
            if addresses.is_empty() {
                continue;
            }

            let host = format!("{label}.local");
            for &address in addresses {
                records.names.insert(SharedName { name: host.clone(), address });
            }
            records.families_elsewhere.insert(host, families_elsewhere(label));
        }
        records
    }

    fn add_name(&mut self, service: &str, address: Option<IpAddr>, instance: &Instance) {
        let is_singleton = instance.singleton;

        // Singletons have their own limit, so that a name survives the move to a full board.
        if self.address_count >= NAMES_MAX && !is_singleton {
            self.is_limited = true;
            return;
        }

        let create =
            || LocalName { service: service.to_owned(), is_singleton, ..LocalName::default() };
        let name = self.names.entry(dns_label(service)).or_insert_with(create);

        // `a-b` and `a_b` have the same label, but are different services.
        if name.service != service {
            return;
        }

        if name.addresses.insert(address) {
            self.address_count += 1;
        }
        if !instance.is_standby() {
            name.primary_addresses.insert(address);
        }
    }

    fn add_listing(
        &mut self,
        id: &InstanceId,
        instance: &Instance,
        board: &str,
        host: &ServiceHost,
    ) {
        let types = service_types(&id.service, instance);
        if instance.port == 0 || types.is_empty() {
            return;
        }
        if self.listed_count == LISTED_MAX {
            self.is_limited = true;
            return;
        }
        self.listed_count += 1;

        let title = title(id, instance);
        for service_type in types {
            self.listings.add_service(MdnsService {
                name: format!("{title} on {board}"),
                service_type,
                host: host.clone(),
                port: instance.port,
                attributes: attributes(instance),
            });
        }

        if let Some(&address) = instance.addresses.first() {
            self.listings
                .names
                .insert(SharedName { name: host_name(address), address: Some(address) });
        }
    }
}

fn title<'a>(id: &'a InstanceId, instance: &'a Instance) -> &'a str {
    if instance.singleton {
        &id.service
    } else if id.is_default() && !instance.name.is_empty() {
        &instance.name
    } else {
        &id.id
    }
}

/// A name for exactly one address. The service's own name also resolves to its other instances.
fn host_name(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => format!("solder-{:08x}.local", address.to_bits()),
        IpAddr::V6(address) => format!("solder-{:032x}.local", address.to_bits()),
    }
}

fn service_types(service: &str, instance: &Instance) -> BTreeSet<ServiceType> {
    if let Some(types) = instance.meta.get(TYPES_KEY) {
        return types.split([',', ' ']).filter_map(ServiceType::parse).take(TYPES_MAX).collect();
    }

    let name = type_name(service);
    let mut types = Vec::new();
    if instance.accepts_udp() {
        types.push(format!("_{name}._udp"));
    }
    if !instance.udp {
        types.push(format!("_{name}._tcp"));
        types.extend(instance.web.then(|| "_http._tcp".to_owned()));
    }
    types.iter().filter_map(|text| ServiceType::parse(text)).collect()
}

/// Browsers reject a type that has two hyphens in a row, or no letter (RFC 6335, 5.1).
fn type_name(service: &str) -> String {
    let label = dns_label(service);
    let mut words: Vec<&str> = label.split('-').filter(|word| !word.is_empty()).collect();
    if !label.contains(|c: char| c.is_ascii_alphabetic()) {
        words.insert(0, "svc");
    }
    words.join("-")
}

/// Returns the strings of the TXT record. Omits a pair that does not fit, because a shortened
/// value would be wrong.
fn attributes(instance: &Instance) -> Vec<String> {
    let mut attributes = Vec::new();
    let mut free_bytes = TXT_BYTES_MAX;

    for pair in instance.public_meta() {
        let encoded_bytes = 1 + pair.len();
        if pair.len() <= ATTRIBUTE_BYTES_MAX && encoded_bytes <= free_bytes {
            free_bytes -= encoded_bytes;
            attributes.push(pair);
        }
    }
    attributes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(plan: &mut AnnouncementPlan, service: &str, id: &str, json: &str) {
        let id = InstanceId { service: service.into(), id: id.into() };
        let instance = Instance::parse(json.as_bytes()).expect("an instance");
        plan.add(&id, &instance, "hall", &ServiceHost::this_board("1"));
    }

    #[test]
    fn lists_an_instance_under_its_valid_types() {
        for (service, json, expected) in [
            ("node_exporter", r#"{"port": 1}"#, "_node-exporter._tcp"),
            ("app__db", r#"{"port": 1}"#, "_app-db._tcp"),
            ("1234", r#"{"port": 1}"#, "_svc-1234._tcp"),
            ("ntp", r#"{"port": 1, "udp": true}"#, "_ntp._udp"),
            ("sip", r#"{"port": 1, "tags": ["UDP"]}"#, "_sip._tcp _sip._udp"),
            ("shop", r#"{"port": 1, "web": true}"#, "_http._tcp _shop._tcp"),
            ("http", r#"{"port": 1, "web": true}"#, "_http._tcp"),
            ("printer", r#"{"port": 1, "meta": {"dns-sd": "_ipp._tcp"}}"#, "_ipp._tcp"),
            ("private", r#"{"port": 1, "meta": {"dns-sd": "off"}}"#, ""),
            ("portless", "{}", ""),
            ("solder", r#"{"port": 1}"#, ""),
        ] {
            let mut plan = AnnouncementPlan::default();
            add(&mut plan, service, service, json);

            let listed = &plan.listings.services;
            let types: Vec<_> = listed.iter().map(|item| item.service_type.as_str()).collect();
            assert_eq!(types.join(" "), expected, "{service}");
        }
    }

    #[test]
    fn many_instances_of_one_service_leave_other_services_their_names() {
        let mut plan = AnnouncementPlan::default();
        for index in 0..1000 {
            add(&mut plan, "api", &index.to_string(), r#"{"port": 1}"#);
        }
        add(&mut plan, "web", "web", r#"{"port": 1}"#);

        assert!(plan.is_limited);
        assert_eq!(plan.listings.services.len(), LISTED_MAX);
        assert!(plan.names.keys().eq(["api", "web"]));
    }

    #[test]
    fn lists_only_the_chosen_metadata_that_fits() {
        for (chosen, expected) in [
            (None, ""),
            (Some(""), ""),
            (Some("pa *"), ""),
            (Some("long path"), "path=/shop"),
            (Some("'V', path"), "path=/shop v=2"),
        ] {
            let long = "x".repeat(251);
            let pairs = [("long", &*long), ("password", "tulip"), ("path", "/shop"), ("v", "2")];
            let pairs = pairs.into_iter().chain(chosen.map(|keys| ("dns-txt", keys)));
            let meta = pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();

            let listed = attributes(&Instance { meta, ..Instance::default() });

            assert_eq!(listed.join(" "), expected, "{chosen:?}");
        }
    }

    #[test]
    fn new_services_do_not_displace_a_name() {
        let own_host = ServiceHost::this_board("1");
        let named = |name: &str| (InstanceId::new(name, name), Instance::default());
        let mut plan = AnnouncementPlan::default();

        for count in [0, NAMES_MAX] {
            let mut instances: Vec<_> = (0..count).map(|n| named(&format!("app{n}"))).collect();
            instances.push(named("web"));
            std::mem::take(&mut plan).put_named_first(&mut instances);

            for (id, instance) in &instances {
                plan.add(id, instance, "hall", &own_host);
            }
        }
        assert!(plan.is_limited && plan.names.contains_key("web"));
    }
}
