//! Limits the memory for services, and estimates what an instance takes of it.
//!
//! Half of the budget is for running this board's own instances. The other half is for the catalog,
//! which has the instances of all boards. The estimates are for a 64-bit system, so that the same
//! instances fit on every board with the same budget.

use crate::instance::OUTPUT_BYTES_MAX;
use crate::{Instance, InstanceId, Service, Status};

/// An `Entry` without its lists and strings, but with the name of its board.
const ENTRY_BYTES: usize = 384;
/// A key's share of the catalog's maps, whose nodes may be half empty.
const KEY_BYTES: usize = 256;
/// A `Service` without its strings, and its share of the agent's maps.
const SERVICE_BYTES: usize = 1024;
/// A `Check` without its strings, with its health and its place in the schedule.
const CHECK_BYTES: usize = 640;
/// The smallest node of a map of strings.
const MAP_NODE_BYTES: usize = 560;
const CONSUL_SETTINGS_BYTES: usize = 48;
const STRING_BYTES: usize = 24;
const ADDRESS_BYTES: usize = 17;

/// The value of `catalog-bytes-max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
#[display("catalog-bytes-max ({}MiB)", bytes >> 20)]
pub struct CatalogBudget {
    pub bytes: usize,
}

impl Default for CatalogBudget {
    fn default() -> CatalogBudget {
        CatalogBudget { bytes: 128 << 20 }
    }
}

impl CatalogBudget {
    /// Returns the smallest budget with which a board runs all these instances.
    pub fn needed_for<'a>(services: impl IntoIterator<Item = &'a Service>) -> CatalogBudget {
        let bytes = services.into_iter().map(service_bytes).fold(0, usize::saturating_add);
        CatalogBudget::with_share(bytes)
    }

    pub(crate) fn with_share(bytes: usize) -> CatalogBudget {
        CatalogBudget { bytes: bytes.saturating_mul(2) }
    }

    /// The limit for this board's own instances, and also the limit for the catalog.
    pub(crate) fn share_bytes(self) -> usize {
        self.bytes / 2
    }

    /// Rounds up, so that the result is enough as a value for the setting.
    pub fn mebibytes(self) -> usize {
        self.bytes.div_ceil(1 << 20)
    }
}

/// What one of this board's instances counts towards their share, whatever its health.
pub(crate) fn service_bytes(service: &Service) -> usize {
    let mut instance = service.instance();
    let registration_bytes = instance.to_registration().len();
    let offline_bytes = key_bytes(&service.id, &instance) + registration_bytes;

    add_longest_output(&mut instance, service);
    let value_bytes = instance.to_json().len();

    // The monitor, the saved entries and the publisher's two maps have the ID in their keys.
    let fixed_bytes = SERVICE_BYTES + 6 * id_bytes(&service.id);
    let agent_bytes = fixed_bytes + definition_bytes(service) + registration_bytes + value_bytes;

    // One board's instances leave about a quarter of the catalog to the other boards.
    let catalog_bytes = key_bytes(&service.id, &instance) + offline_bytes;
    agent_bytes.max(catalog_bytes + catalog_bytes / 3)
}

fn add_longest_output(instance: &mut Instance, service: &Service) {
    let output = "x".repeat(OUTPUT_BYTES_MAX);
    for check in &service.checks {
        instance.checks.push(check.state(Status::Critical, &output));
        instance.error.clone_from(&output);
    }
}

/// The memory for a definition as JSON and as saved text, and for its running checks.
fn definition_bytes(service: &Service) -> usize {
    let mut definition = service.definition();
    let mut bytes = 0;

    // A check keeps its first and its latest output.
    for check in &service.checks {
        bytes += CHECK_BYTES + 2 * OUTPUT_BYTES_MAX + 3 * check.id.len();
    }

    for check in &mut definition.checks {
        // Removing a check spells out the default IDs of the others, which must not cost more.
        if service.checks.iter().any(|running| running.id == check.id) {
            check.id.clear();
        }
        let headers = check.headers.expose().iter();
        bytes += headers.map(|(name, value)| item_bytes(name) + item_bytes(value)).sum::<usize>();
        bytes += json_bytes(check);
    }
    bytes + 2 * json_bytes(&definition)
}

/// The memory for one key in the catalog, with the entry that is made from it.
pub(crate) fn key_bytes(id: &InstanceId, instance: &Instance) -> usize {
    KEY_BYTES + id_bytes(id) + entry_bytes(id, instance)
}

/// The memory for an `Entry`. A tag of one letter takes 14 times as much as in JSON.
pub(crate) fn entry_bytes(id: &InstanceId, instance: &Instance) -> usize {
    let mut bytes = ENTRY_BYTES + id_bytes(id) + ADDRESS_BYTES * instance.addresses.len();

    let texts = [&instance.error, &instance.since, &instance.name, &instance.host];
    for text in texts.into_iter().chain(&instance.drained) {
        bytes += heap_bytes(text);
    }
    for tag in &instance.tags {
        bytes += item_bytes(tag);
    }
    for check in &instance.checks {
        let texts = [&check.id, &check.name, &check.notes, &check.kind, &check.output];
        bytes += size_of::<u64>() + texts.into_iter().map(|text| item_bytes(text)).sum::<usize>();
    }

    if let Some(consul) = &instance.consul {
        let addresses = consul.tagged_addresses.iter().map(|(tag, it)| (tag, &it.address));
        bytes += CONSUL_SETTINGS_BYTES + map_bytes(addresses);
    }
    bytes + map_bytes(instance.meta.iter())
}

fn map_bytes<'a>(pairs: impl ExactSizeIterator<Item = (&'a String, &'a String)>) -> usize {
    // A node that has been split holds about six pairs.
    let node_bytes = MAP_NODE_BYTES * pairs.len().div_ceil(6);
    node_bytes + pairs.map(|(key, value)| heap_bytes(key) + heap_bytes(value)).sum::<usize>()
}

fn id_bytes(id: &InstanceId) -> usize {
    heap_bytes(&id.service) + heap_bytes(&id.id)
}

/// The memory for a string in a list.
fn item_bytes(text: &str) -> usize {
    STRING_BYTES + heap_bytes(text)
}

/// glibc adds 8 bytes to an allocation, rounds it up to 16, and uses at least 32.
fn heap_bytes(text: &str) -> usize {
    if text.is_empty() { 0 } else { (text.len() + 8).next_multiple_of(16).max(32) }
}

fn json_bytes(value: &impl serde::Serialize) -> usize {
    serde_json::to_vec(value).expect("a definition always serializes").len()
}
