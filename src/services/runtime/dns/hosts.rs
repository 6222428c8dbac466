//! Finds the addresses of the instances whose address is a host name.
//!
//! A name in the zone comes from the catalog, and any other name from this board's resolver. The
//! response has those addresses under the service's own name. A CNAME record would not be enough:
//! it can name only one instance, and neither dnsmasq nor a program's resolver follows it.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, ToSocketAddrs as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use smol::lock::OnceCell;
use solder_base::blocking::unblock;
use solder_base::signal::{join_all, within};
use solder_base::types::Error;

use super::lookup::lookup;
use super::message::{Host, Records};
use super::question::parse_target;
use crate::Catalog;
use crate::probe::is_host_name;

/// The most names that one query follows. This ends a loop of services that name each other.
const NAMES_PER_QUERY: usize = 32;

/// How long queries wait after a lookup has started. Clients give up after five seconds.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a result is reused. The system's resolver does not reveal the record's TTL.
const RESULT_LIFETIME: Duration = Duration::from_secs(5);

/// The most lookups in progress, because each blocks a thread while a DNS server is silent.
const RUNNING_MAX: usize = 64;

/// What Debian resolves the machine's own name to.
const OWN_NAME_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 1, 1));

/// Concurrent queries share the lookup of a name. So no loop arises if the board's resolver
/// forwards that lookup to this server, as it does with the search domain `solder.internal`.
#[derive(Default)]
pub(super) struct HostResolver {
    lookups: RefCell<BTreeMap<String, Arc<HostLookup>>>,
}

struct HostLookup {
    started_at: Instant,
    /// The addresses, and when they arrived.
    result: OnceCell<(Vec<IpAddr>, Instant)>,
}

impl HostResolver {
    /// Fills in `records.hosts`.
    pub(super) async fn resolve(
        &self,
        catalog: &Catalog,
        records: &mut Records,
    ) -> Result<(), Error> {
        self.resolve_within(catalog, records, &Cell::new(NAMES_PER_QUERY)).await
    }

    async fn resolve_within(
        &self,
        catalog: &Catalog,
        records: &mut Records,
        names_left: &Cell<usize>,
    ) -> Result<(), Error> {
        let mut names = Vec::new();
        for name in records.host_names() {
            if names_left.get() > 0 && !names.iter().any(|known| known == name) {
                names_left.update(|count| count - 1);
                names.push(name.to_owned());
            }
        }

        let hosts = join_all(names.iter().map(|name| self.follow(catalog, name, names_left))).await;
        for (name, host) in names.into_iter().zip(hosts) {
            records.hosts.insert(name, host?);
        }
        Ok(())
    }

    async fn follow(
        &self,
        catalog: &Catalog,
        name: &str,
        names_left: &Cell<usize>,
    ) -> Result<Host, Error> {
        let labels: Vec<_> = name.split_terminator('.').map(str::to_ascii_lowercase).collect();
        let Some(target) = parse_target(&labels) else {
            let found = self.ask_system(name).await.unwrap_or_default();
            let board_address = || catalog.cluster().service_address();
            let addresses = for_other_machines(name, found, board_address);
            return Ok(Host { addresses, alias: is_host_name(name).then(|| name.to_owned()) });
        };

        let mut records = lookup(catalog, &target).await?;
        Box::pin(self.resolve_within(catalog, &mut records, names_left)).await?;
        Ok(Host {
            addresses: records.preferred_addresses().collect(),
            alias: records.alias().map(str::to_owned),
        })
    }

    async fn ask_system(&self, name: &str) -> Option<Vec<IpAddr>> {
        let lookup = self.find_or_start(name)?;
        let remaining = LOOKUP_TIMEOUT.saturating_sub(lookup.started_at.elapsed());
        within(remaining, lookup.result.wait()).await;

        lookup.result.get().map(|(addresses, _)| addresses.clone())
    }

    /// Returns `None` if too many lookups are in progress.
    fn find_or_start(&self, name: &str) -> Option<Arc<HostLookup>> {
        let mut lookups = self.lookups.borrow_mut();
        lookups.retain(|_, lookup| {
            lookup.result.get().is_none_or(|(_, arrived_at)| arrived_at.elapsed() < RESULT_LIFETIME)
        });

        if let Some(lookup) = lookups.get(name) {
            return Some(lookup.clone());
        }
        let running = lookups.values().filter(|lookup| !lookup.result.is_initialized());
        if running.count() >= RUNNING_MAX {
            return None;
        }

        let lookup = Arc::new(HostLookup { started_at: Instant::now(), result: OnceCell::new() });
        lookups.insert(name.to_owned(), lookup.clone());

        let name = name.to_owned();
        let shared = lookup.clone();
        // Only this thread sets the cell, so that cannot fail.
        unblock(move || {
            drop(shared.result.set_blocking((system_addresses(&name), Instant::now())))
        })
        .detach();
        Some(lookup)
    }
}

fn system_addresses(name: &str) -> Vec<IpAddr> {
    let found = (name, 0).to_socket_addrs().unwrap_or_default();
    found.map(|address| address.ip()).collect()
}

/// Replaces or omits the addresses that mean something else on other machines.
fn for_other_machines(
    name: &str,
    found: Vec<IpAddr>,
    board_address: impl Fn() -> Option<IpAddr>,
) -> Vec<IpAddr> {
    let convert = |address: IpAddr| match address {
        _ if name.eq_ignore_ascii_case("localhost") => Some(address),
        OWN_NAME_ADDRESS => board_address(),
        _ if address.is_loopback() || address.is_unspecified() => None,
        _ => Some(address),
    };
    found.into_iter().filter_map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_of_another_machine_has_no_loopback_address() {
        let board = IpAddr::from([10, 0, 0, 5]);
        let nas = IpAddr::from([10, 0, 0, 7]);
        let found = vec![OWN_NAME_ADDRESS, [127, 0, 0, 1].into(), [0, 0, 0, 0].into(), nas];

        assert_eq!(for_other_machines("hall", found, || Some(board)), [board, nas]);
    }
}
