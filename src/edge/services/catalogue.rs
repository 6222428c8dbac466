//! An in-memory cache of all service instances, for frequent lookups. It is loaded at the first
//! lookup. An *instance* is one service on one board.
//!
//! A board that is not *current* (`Cluster::is_current`) is not receiving the cluster's changes, so
//! it does not learn when instances fail. It then *probes* the instances by connecting to them, and
//! returns only those that respond.
//!
//! This module also builds the listing for `GET /services`, which reads the store instead of the
//! cache. An instance's key expires with its board's lease. So each board also writes a
//! *registration* without a lease, hidden from clients, from which the listing shows the services
//! of an offline board as down.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::{Async, Timer};
use solder_base::signal::{Signal, join_all, within};
use solder_base::types::{Error, KeyRange, NodeId};
use solder_core::store::RevRecord;
use solder_node::member::{Cluster, into_events};

use super::instance::Instance;
use super::names::{REGISTRY_PREFIX, SERVICES_PREFIX, key, parse_key};

/// The delay before reloading the cache after an error. Until then, every lookup reads the store.
const RELOAD_DELAY: Duration = Duration::from_secs(30);

/// Enough for a hundred boards with forty services each. Any client can write more, which disables
/// the cache.
const INSTANCES_MAX: usize = 4000;

/// The maximum number of instances probed for one lookup.
const PROBES_MAX: usize = 100;

/// The probe timeout. Instances on a local network respond much sooner, and DNS clients wait longer
/// than this.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a probe result is cached.
const PROBE_CACHE_TTL: Duration = Duration::from_secs(5);

/// Instances by service and board.
type InstanceMap = BTreeMap<String, BTreeMap<Rc<str>, Rc<Instance>>>;

/// Instances by service and board, as `GET /services` returns them.
pub type ServiceListing = BTreeMap<String, BTreeMap<String, Instance>>;

pub struct Catalogue {
    cluster: Cluster,
    services: RefCell<InstanceMap>,
    is_loaded: Cell<bool>,
    /// Raised by the first lookup, which starts loading the cache.
    load_requested: Signal,
    /// Recent probes, by address. Only used while this board is not current.
    probes: RefCell<BTreeMap<SocketAddr, Probe>>,
}

struct Probe {
    started_at: Instant,
    has_responded: bool,
}

/// A lookup result: one instance of a service, and the board that it runs on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoardInstance {
    pub board: Rc<str>,
    pub instance: Rc<Instance>,
}

/// An instance that a board has registered. It is shown as down while its leased key is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    pub service: String,
    pub board: String,
    pub instance: Instance,
}

impl Registration {
    fn new(service: &str, board: &str, value: &[u8]) -> Registration {
        let instance = Instance {
            healthy: false,
            error: format!("down, because {board} is offline or has stopped publishing it"),
            ..Instance::parse(value).unwrap_or_default()
        };

        Registration { service: service.to_owned(), board: board.to_owned(), instance }
    }
}

impl Catalogue {
    pub fn new(cluster: Cluster) -> Catalogue {
        Catalogue {
            cluster,
            services: RefCell::default(),
            is_loaded: Cell::new(false),
            load_requested: Signal::new(),
            probes: RefCell::default(),
        }
    }

    /// Keeps the cache up to date for as long as the future is polled.
    pub async fn follow(&self) {
        self.load_requested.notified().await;

        loop {
            let result = self.follow_store().await;
            self.is_loaded.set(false);
            self.services.borrow_mut().clear();

            if let Err(error) = result {
                log::warn!("cannot cache the services in memory: {error}");
                Timer::after(RELOAD_DELAY).await;
            }
        }
    }

    /// Loads the cache, and applies changes to it until the watch ends.
    async fn follow_store(&self) -> Result<(), Error> {
        let range = KeyRange::prefix(SERVICES_PREFIX.as_bytes());
        let (rows, mut stream) = self.cluster.follow(range).await?;
        self.services.replace(parse_instances(&rows));
        self.is_loaded.set(true);

        loop {
            let count: usize = self.services.borrow().values().map(BTreeMap::len).sum();
            if count > INSTANCES_MAX {
                return Err(Error::RequestTooLarge);
            }

            let Some(events) = into_events(stream.next().await?.payload) else { return Ok(()) };
            let mut services = self.services.borrow_mut();
            for event in events.iter() {
                apply_record(&mut services, &event.record);
            }
        }
    }

    /// Returns all instances of a service, including unhealthy ones. The list is empty if there is
    /// no such service.
    pub async fn instances(&self, service: &str) -> Result<Vec<BoardInstance>, Error> {
        if self.is_loaded.get() {
            return Ok(instances_of(&self.services.borrow(), service));
        }

        self.load_requested.notify();
        let prefix = format!("{SERVICES_PREFIX}{service}/");
        let stored = self.read_store(prefix.as_bytes()).await?;
        Ok(instances_of(&stored, service))
    }

    /// Reads the instances whose keys begin with `prefix`, bypassing the cache.
    async fn read_store(&self, prefix: &[u8]) -> Result<InstanceMap, Error> {
        let (rows, _) = self.cluster.read_local(KeyRange::prefix(prefix)).await?;
        Ok(parse_instances(&rows))
    }

    /// Returns all instances whose keys begin with `prefix`, by service and board. The instances of
    /// offline boards are included as unhealthy.
    pub async fn list(&self, prefix: &[u8]) -> Result<ServiceListing, Error> {
        let mut listing = ServiceListing::new();
        for (service, instances) in self.read_store(prefix).await? {
            let boards = listing.entry(service).or_default();
            for (board, instance) in instances {
                boards.insert(board.to_string(), Rc::unwrap_or_clone(instance));
            }
        }

        if !self.cluster.is_current() {
            self.mark_unreachable(&mut listing).await;
        }

        for Registration { service, board, instance } in self.registered(prefix).await? {
            listing.entry(service).or_default().entry(board).or_insert(instance);
        }
        Ok(listing)
    }

    /// Probes the healthy instances of a listing, and marks those that do not respond as unhealthy.
    async fn mark_unreachable(&self, listing: &mut ServiceListing) {
        let instances = listing.values().flat_map(BTreeMap::values);
        self.probe(instances.filter(|instance| instance.healthy)).await;

        for instance in listing.values_mut().flat_map(BTreeMap::values_mut) {
            if !instance.healthy || self.has_responded(instance) {
                continue;
            }

            let target = match instance.socket_addr() {
                Some(address) => address.to_string(),
                None => "it".to_owned(),
            };
            instance.healthy = false;
            instance.error = format!(
                "cannot connect to {target}. This board is cut off from the cluster, so it probes \
                 services directly"
            );
        }
    }

    /// Returns the instances that members have registered, marked as down. They are shown in place
    /// of instances whose leased keys have expired.
    pub async fn registered(&self, prefix: &[u8]) -> Result<Vec<Registration>, Error> {
        // `prefix` selects keys `services/SERVICE/BOARD`, but a registration's key ends in
        // `SERVICE/MEMBER-ID`. So read by service only, and apply the whole prefix once the board's
        // name is known.
        let path = prefix.get(SERVICES_PREFIX.len()..).unwrap_or_default();
        let service = path.split(|byte| *byte == b'/').next().unwrap_or_default();
        let range = KeyRange::prefix(&[REGISTRY_PREFIX.as_bytes(), service].concat());
        let rows = self.cluster.read_hidden(range).await?;

        let boards = self.cluster.named_members();
        let mut registered = Vec::new();
        for row in &rows {
            let Some((service, member)) = parse_registration_key(&row.key) else { continue };
            let Some(board) = boards.get(&member) else { continue };

            // Just after its first start, a member may not have published its name yet.
            if !board.is_empty() && key(service, board).starts_with(prefix) {
                registered.push(Registration::new(service, board, &row.value));
            }
        }

        Ok(registered)
    }

    /// Filters instances down to those that are healthy and reachable from this board.
    pub async fn usable(&self, mut all: Vec<BoardInstance>) -> Vec<BoardInstance> {
        all.retain(|found| found.instance.healthy && !found.instance.addresses.is_empty());

        if self.cluster.is_current() {
            self.probes.borrow_mut().clear();
            return all;
        }

        self.probe(all.iter().map(|found| &*found.instance)).await;
        all.retain(|found| self.has_responded(&found.instance));
        all
    }

    fn has_responded(&self, instance: &Instance) -> bool {
        let Some(address) = instance.socket_addr() else { return false };
        self.probes.borrow().get(&address).is_some_and(|probe| probe.has_responded)
    }

    /// Probes up to `PROBES_MAX` instances that have no recent result, and stores the results for
    /// `has_responded`.
    async fn probe(&self, instances: impl Iterator<Item = &Instance>) {
        let now = Instant::now();
        self.probes
            .borrow_mut()
            .retain(|_, probe| now.duration_since(probe.started_at) < PROBE_CACHE_TTL);

        let probes = instances.filter_map(|instance| {
            let address = self.unprobed_address(instance)?;
            Some(run_probe(address, instance.udp, now))
        });
        let results = join_all(probes.take(PROBES_MAX)).await;

        self.probes.borrow_mut().extend(results);
    }

    /// Returns the instance's address, unless it has been probed recently.
    fn unprobed_address(&self, instance: &Instance) -> Option<SocketAddr> {
        instance.socket_addr().filter(|address| !self.probes.borrow().contains_key(address))
    }
}

/// Splits a registration's key into the service and the ID of its board.
fn parse_registration_key(key: &[u8]) -> Option<(&str, NodeId)> {
    let path = str::from_utf8(key).ok()?.strip_prefix(REGISTRY_PREFIX)?;
    let (service, id) = path.split_once('/')?;
    let id = u64::from_str_radix(id, 16).ok()?;
    Some((service, NodeId(id)))
}

fn instances_of(services: &InstanceMap, service: &str) -> Vec<BoardInstance> {
    let Some(boards) = services.get(service) else { return Vec::new() };

    boards
        .iter()
        .map(|(board, instance)| BoardInstance { board: board.clone(), instance: instance.clone() })
        .collect()
}

fn parse_instances(rows: &[RevRecord]) -> InstanceMap {
    let mut services = InstanceMap::new();
    for row in rows {
        apply_record(&mut services, row);
    }
    services
}

/// Applies a changed key. A value that is not an instance counts as a deletion.
fn apply_record(services: &mut InstanceMap, record: &RevRecord) {
    let Some((service, board)) = parse_key(&record.key) else { return };

    let instances = services.entry(service.to_owned()).or_default();
    if !record.tombstone
        && let Some(instance) = Instance::parse(&record.value)
    {
        instances.insert(board.into(), Rc::new(instance));
    } else {
        instances.remove(board);
    }

    if instances.is_empty() {
        services.remove(service);
    }
}

async fn run_probe(address: SocketAddr, udp: bool, started_at: Instant) -> (SocketAddr, Probe) {
    let has_responded = is_reachable(address, udp).await;
    (address, Probe { started_at, has_responded })
}

/// Probes an address by TCP. For a service that uses UDP or has no port, a refused connection
/// counts as success: it shows that the machine is up, which is all that can be checked.
async fn is_reachable(address: SocketAddr, udp: bool) -> bool {
    let has_tcp_port = !udp && address.port() != 0;

    match within(PROBE_TIMEOUT, Async::<TcpStream>::connect(address)).await {
        Some(Ok(_)) => true,
        Some(Err(error)) => !has_tcp_port && error.kind() == io::ErrorKind::ConnectionRefused,
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use solder_base::types::{KeyRev, LeaseId, Revision};

    use super::*;

    fn row(key: &str, value: &str) -> RevRecord {
        RevRecord {
            rev: KeyRev::end_of(Revision(1)),
            key: key.as_bytes().into(),
            value: value.as_bytes().into(),
            create: Revision(1),
            version: 1,
            lease: LeaseId::NONE,
            tombstone: value.is_empty(),
        }
    }

    #[test]
    fn caches_valid_instances_until_they_are_deleted() {
        let mut all = parse_instances(&[
            row("services/web/kitchen", "10.0.0.7:80"),
            row("services/web/hall", "10.0.0.8:80"),
            row("services/web/note", "for people"),
            row("services/readme", "10.0.0.8:80"),
        ]);
        let boards = |all: &InstanceMap| {
            instances_of(all, "web").iter().map(|found| found.board.to_string()).collect::<Vec<_>>()
        };

        assert_eq!(boards(&all), ["hall", "kitchen"]);

        apply_record(&mut all, &row("services/web/hall", ""));
        assert_eq!(boards(&all), ["kitchen"]);

        apply_record(&mut all, &row("services/web/kitchen", ""));
        assert!(all.is_empty(), "a service without instances is removed");
    }

    #[test]
    fn a_refused_connection_fails_only_the_probe_of_a_tcp_port() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound");
        assert!(smol::block_on(is_reachable(address, false)));

        // No test listens at this address.
        let closed = SocketAddr::from(([127, 0, 0, 7], address.port()));
        assert!(!smol::block_on(is_reachable(closed, false)), "TCP");
        assert!(smol::block_on(is_reachable(closed, true)), "UDP");
        assert!(smol::block_on(is_reachable(SocketAddr::new(closed.ip(), 0), false)), "no port");
    }
}
