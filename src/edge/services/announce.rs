//! Announces this board's healthy services by multicast DNS: `web.local` resolves to every board
//! that serves `web`.
//!
//! Each board announces its own addresses, so this works without a leader. A name that another
//! machine already uses is not announced.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use futures_lite::future::or;
use solder_base::signal::{join_all, sleep_until};
use solder_base::system::is_own_address;
use solder_base::types::KeyRange;
use solder_node::board::mdns_source_addresses;
use solder_node::mdns::{self, SharedNames};
use solder_node::member::Cluster;

use super::instance::Instance;
use super::names::{SERVICES_PREFIX, dns_label};

/// How often to recheck a conflicting name. The name may become free, or its owner may be a board
/// that has just started the same service and is not in this board's store yet.
const RECHECK_INTERVAL: Duration = Duration::from_secs(20);

/// The maximum number of concurrent lookups. Each needs its own sockets.
const LOOKUPS_MAX: usize = 8;

/// The names of this board's healthy services. [announce] publishes those that no other host has
/// taken.
pub type HealthyNames = SharedNames;

/// Announces the names for as long as the future is polled.
pub async fn announce(cluster: Cluster, healthy: &HealthyNames) {
    let published = SharedNames::default();
    or(filter_conflicts(&cluster, healthy, &published), mdns::publish_names(&published)).await;
}

/// Copies the names from `healthy` to `published`, except for those that another machine uses.
async fn filter_conflicts(cluster: &Cluster, healthy: &HealthyNames, published: &SharedNames) {
    // The names that no other machine uses. They are not checked again while the service stays
    // healthy.
    let mut free = BTreeSet::new();
    // Each conflicting name, with the machine that uses it.
    let mut conflicts: BTreeMap<String, String> = BTreeMap::new();

    loop {
        let wanted = healthy.desired();
        free.retain(|name| wanted.names.contains(name));
        conflicts.retain(|name, _| wanted.names.contains(name));

        // Publish the names known to be free first, so that a recovered service can be found
        // immediately.
        published.set(mdns_names(&free), wanted.networks.clone());

        let unchecked: Vec<String> = wanted.names.difference(&free).cloned().collect();
        for (name, owner) in owners(cluster, &unchecked).await {
            let Some(owner) = owner else {
                conflicts.remove(name);
                free.insert(name.clone());
                continue;
            };

            let previous_owner = conflicts.insert(name.clone(), owner.clone());
            if previous_owner.as_ref() != Some(&owner) {
                log_conflict(cluster, name, &owner);
            }
        }
        published.set(mdns_names(&free), wanted.networks);

        let recheck_at =
            if conflicts.is_empty() { None } else { Some(Instant::now() + RECHECK_INTERVAL) };
        or(healthy.changed(), sleep_until(recheck_at)).await;
    }
}

fn log_conflict(cluster: &Cluster, name: &str, owner: &str) {
    if name == dns_label(&cluster.name()) {
        log::info!("{name}.local already resolves to this board");
    } else {
        log::warn!(
            "cannot publish {name}.local for the service {name}: {owner} already has this name. \
             Boards can still find the service as {name}.solder.internal"
        );
    }
}

fn mdns_names(services: &BTreeSet<String>) -> BTreeSet<String> {
    services.iter().map(|name| format!("{name}.local")).collect()
}

/// Looks up the owners of these names, several at a time, because each lookup waits for responses
/// that may never come.
async fn owners<'a>(cluster: &Cluster, names: &'a [String]) -> Vec<(&'a String, Option<String>)> {
    let mut owners = Vec::new();
    for chunk in names.chunks(LOOKUPS_MAX) {
        let lookups = chunk.iter().map(|name| owner(cluster, name));
        let results = join_all(lookups).await;
        owners.extend(chunk.iter().zip(results));
    }
    owners
}

/// Returns the machine that already uses this name, unless it is an instance of the same service. A
/// board with this name always counts, even if it is this board.
async fn owner(cluster: &Cluster, name: &str) -> Option<String> {
    if let Some(board) = cluster.named_members().values().find(|board| dns_label(board) == name) {
        return Some(format!("the board {board}"));
    }

    let found = mdns::resolve(&format!("{name}.local"), &mdns_source_addresses()).await;
    if found.is_empty() {
        return None;
    }

    let known = instance_addresses(cluster, name).await;
    let foreign =
        found.iter().find(|address| !is_own_address(**address) && !known.contains(address));
    foreign.map(ToString::to_string)
}

/// Returns the addresses of all instances of a service, or none if the store cannot be read.
async fn instance_addresses(cluster: &Cluster, service: &str) -> Vec<IpAddr> {
    let range = KeyRange::prefix(format!("{SERVICES_PREFIX}{service}/").as_bytes());
    let Ok((rows, _)) = cluster.read_local(range).await else { return Vec::new() };

    rows.iter()
        .filter_map(|row| Instance::parse(&row.value))
        .flat_map(|instance| instance.addresses)
        .collect()
}
