//! An in-memory cache of all service instances, for frequent lookups. It is loaded at the first
//! lookup.
//!
//! A board that is not receiving the cluster's changes does not learn when instances fail. In that
//! case it probes the instances itself, and returns only those that respond.
//!
//! Such a board is not *current* (`Cluster::is_current`).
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
    /// The time and result of recent probes, by address. Only used while this board is not current.
    probes: RefCell<BTreeMap<SocketAddr, (Instant, bool)>>,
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
            self.services.take();
            if let Err(error) = result {
                log::warn!("cannot cache the services in memory: {error}");
                Timer::after(RELOAD_DELAY).await;
            }
        }
    }

    async fn follow_store(&self) -> Result<(), Error> {
        let (rows, mut stream) =
            self.cluster.follow(KeyRange::prefix(SERVICES_PREFIX.as_bytes())).await?;
        self.services.replace(services(&rows));
        self.is_loaded.set(true);
        loop {
            if self.services.borrow().values().map(BTreeMap::len).sum::<usize>() > INSTANCES_MAX {
                return Err(Error::RequestTooLarge);
            }
            let Some(events) = into_events(stream.next().await?.payload) else { return Ok(()) };
            let mut services = self.services.borrow_mut();
            events.iter().for_each(|event| apply_record(&mut services, &event.record));
        }
    }

    /// Returns all instances of a service, including unhealthy ones. The list is empty if there is
    /// no such service.
    pub async fn instances(&self, service: &str) -> Result<Vec<BoardInstance>, Error> {
        if !self.is_loaded.get() {
            self.load_requested.notify();
            let range = KeyRange::prefix(format!("{SERVICES_PREFIX}{service}/").as_bytes());
            let (rows, _) = self.cluster.read_local(range).await?;
            return Ok(instances_of(&services(&rows), service));
        }
        Ok(instances_of(&self.services.borrow(), service))
    }

    /// All instances whose keys begin with `prefix`, by service and board. Those of offline boards
    /// are included as unhealthy.
    pub async fn list(&self, prefix: &[u8]) -> Result<ServiceListing, Error> {
        let mut listing = ServiceListing::new();
        for (service, instances) in
            services(&self.cluster.read_local(KeyRange::prefix(prefix)).await?.0)
        {
            let owned = |(board, instance): (Rc<str>, _)| {
                (board.to_string(), Rc::unwrap_or_clone(instance))
            };
            listing.insert(service, instances.into_iter().map(owned).collect());
        }
        if !self.cluster.is_current() {
            let mut healthy: Vec<_> = listing
                .values_mut()
                .flat_map(BTreeMap::values_mut)
                .filter(|entry| entry.healthy)
                .collect();
            self.probe(healthy.iter().map(|instance| &**instance)).await;
            for instance in healthy.iter_mut().filter(|instance| !self.has_responded(instance)) {
                let target =
                    instance.socket_addr().map_or("it".to_owned(), |address| address.to_string());
                instance.healthy = false;
                instance.error = format!(
                    "cannot connect to {target}. This board is cut off from the cluster, so it probes services directly"
                );
            }
        }
        for Registration { service, board, instance } in self.registered(prefix).await? {
            listing.entry(service).or_default().entry(board).or_insert(instance);
        }
        Ok(listing)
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
        let registered = rows.iter().filter_map(|row| {
            let (service, id) =
                str::from_utf8(&row.key).ok()?.strip_prefix(REGISTRY_PREFIX)?.split_once('/')?;
            // Just after its first start, a member may not have published its name yet.
            let board = boards
                .get(&NodeId(u64::from_str_radix(id, 16).ok()?))
                .filter(|name| !name.is_empty())?;
            let error = format!("down, because {board} is offline or has stopped publishing it");
            let instance = Instance {
                healthy: false,
                error,
                ..Instance::parse(&row.value).unwrap_or_default()
            };
            key(service, board).starts_with(prefix).then(|| Registration {
                service: service.to_owned(),
                board: board.clone(),
                instance,
            })
        });
        Ok(registered.collect())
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
        self.probes.borrow().get(&address).is_some_and(|(_, responded)| *responded)
    }

    /// Probes up to `PROBES_MAX` instances that have no recent result, and stores the results for
    /// `has_responded`.
    async fn probe(&self, instances: impl Iterator<Item = &Instance>) {
        let now = Instant::now();
        self.probes.borrow_mut().retain(|_, (at, _)| now.duration_since(*at) < PROBE_CACHE_TTL);
        let is_unprobed = |address: &SocketAddr| !self.probes.borrow().contains_key(address);
        let targets = instances
            .filter_map(|entry| Some((entry.socket_addr().filter(is_unprobed)?, entry.udp)));
        let probe = async |(address, udp)| (address, (now, is_reachable(address, udp).await));
        let results = join_all(targets.take(PROBES_MAX).map(&probe)).await;
        self.probes.borrow_mut().extend(results);
    }
}

fn instances_of(services: &InstanceMap, service: &str) -> Vec<BoardInstance> {
    let boards = services.get(service).into_iter().flatten();
    boards
        .map(|(board, entry)| BoardInstance { board: board.clone(), instance: entry.clone() })
        .collect()
}

fn services(rows: &[RevRecord]) -> InstanceMap {
    let mut services = InstanceMap::new();
    rows.iter().for_each(|row| apply_record(&mut services, row));
    services
}

fn apply_record(services: &mut InstanceMap, record: &RevRecord) {
    let Some((service, board)) = parse_key(&record.key) else { return };
    let instance = Instance::parse(&record.value).filter(|_| !record.tombstone);
    let instances = services.entry(service.to_owned()).or_default();
    match instance {
        Some(instance) => drop(instances.insert(board.into(), Rc::new(instance))),
        None => drop(instances.remove(board)),
    }
    if instances.is_empty() {
        services.remove(service);
    }
}

/// Probes an address by TCP. For a service that uses UDP or has no port, a refused connection
/// counts as success: it shows that the machine is up, which is all that can be checked.
async fn is_reachable(address: SocketAddr, udp: bool) -> bool {
    let connected = within(PROBE_TIMEOUT, Async::<TcpStream>::connect(address)).await;
    let has_tcp_port = !udp && address.port() != 0;
    let is_up =
        |error: io::Error| !has_tcp_port && error.kind() == io::ErrorKind::ConnectionRefused;
    connected.is_some_and(|result| result.err().is_none_or(is_up))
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
    fn a_copy_of_the_keys() {
        let mut all = services(&[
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
        assert!(all.is_empty(), "a service without instances is none");
    }

    #[test]
    fn what_answers() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound");
        assert!(smol::block_on(is_reachable(address, false)));
        // No test listens at this address.
        let closed = SocketAddr::from(([127, 0, 0, 7], address.port()));
        assert_eq!(
            [false, true].map(|udp| smol::block_on(is_reachable(closed, udp))),
            [false, true]
        );
        assert!(smol::block_on(is_reachable(SocketAddr::new(closed.ip(), 0), false)), "no port");
    }
}
