//! This board's own copy of all instances, for questions that come often. It is made when the first one comes.
//!
//! While there is no leader, leases do not end, and a board may have disappeared without a trace. So this board then tries by
//! itself which instances answer, and names no others.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    io,
    net::{SocketAddr, TcpStream},
    rc::Rc,
    time::{Duration, Instant},
};

use async_io::{Async, Timer};

use super::{
    instance::Instance,
    names::{SERVICES, of_key},
};
use crate::{
    member::{Cluster, changes_in},
    signal::{Signal, join_all, within},
    store::RevRecord,
    types::{Error, KeyRange},
};

/// The pause after an error. Until then each question reads the store.
const RETRY: Duration = Duration::from_secs(30);

/// A hundred boards with forty services each. Any client can write more, which this board then does not hold in memory.
const INSTANCES_MAX: usize = 4000;

/// The most instances that are tried for one question.
const TRIED_MAX: usize = 100;

/// In a local network an instance answers at once. A program that asks DNS waits for longer than this.
const ANSWER: Duration = Duration::from_millis(500);

/// How long the result of a try counts.
const TRIED: Duration = Duration::from_secs(5);

/// By service and board.
type Services = BTreeMap<String, BTreeMap<Rc<str>, Rc<Instance>>>;

pub struct Catalogue {
    cluster: Cluster,
    services: RefCell<Services>,
    is_current: Cell<bool>,
    wanted: Signal,
    /// Which places have answered, while there is no leader.
    tried: RefCell<BTreeMap<SocketAddr, (Instant, bool)>>,
}

/// A service on one board.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub board: Rc<str>,
    pub instance: Rc<Instance>,
}

impl Catalogue {
    pub fn new(cluster: Cluster) -> Catalogue {
        Catalogue {
            cluster,
            services: RefCell::default(),
            is_current: Cell::new(false),
            wanted: Signal::new(),
            tried: RefCell::default(),
        }
    }

    /// Keeps the copy up to date as long as it is polled.
    pub async fn follow(&self) {
        self.wanted.raised().await;
        loop {
            let ended = self.follow_store().await;
            self.is_current.set(false);
            self.services.take();
            if let Err(error) = ended {
                log::warn!("the services are not held in memory now: {error}");
                Timer::after(RETRY).await;
            }
        }
    }

    async fn follow_store(&self) -> Result<(), Error> {
        let (rows, mut stream) = self.cluster.follow(KeyRange::prefix(SERVICES.as_bytes())).await?;
        self.services.replace(services(&rows));
        self.is_current.set(true);
        loop {
            if self.services.borrow().values().map(BTreeMap::len).sum::<usize>() > INSTANCES_MAX {
                return Err(Error::RequestTooLarge);
            }
            let Some(events) = changes_in(stream.next().await?.what) else { return Ok(()) };
            let mut services = self.services.borrow_mut();
            events.iter().for_each(|event| change(&mut services, &event.record));
        }
    }

    /// All instances of a service, failing ones, too. Empty: there is no such service.
    pub async fn all(&self, service: &str) -> Result<Vec<Found>, Error> {
        if !self.is_current.get() {
            self.wanted.raise();
            let range = KeyRange::prefix(format!("{SERVICES}{service}/").as_bytes());
            let (rows, _) = self.cluster.read_here(range).await?;
            return Ok(found(&services(&rows), service));
        }
        Ok(found(&self.services.borrow(), service))
    }

    /// Those of the instances that are healthy, and can be reached from here.
    pub async fn usable(&self, mut all: Vec<Found>) -> Vec<Found> {
        all.retain(|found| found.instance.healthy && !found.instance.addresses.is_empty());
        if self.cluster.has_leader() {
            self.tried.borrow_mut().clear();
            return all;
        }
        self.try_all(&all).await;
        let tried = self.tried.borrow();
        let answers =
            |place: Option<SocketAddr>| place.and_then(|place| tried.get(&place)).is_some_and(|(_, is)| *is);
        all.retain(|found| answers(found.instance.place()));
        all
    }

    async fn try_all(&self, all: &[Found]) {
        let now = Instant::now();
        self.tried.borrow_mut().retain(|_, (at, _)| now.duration_since(*at) < TRIED);
        let untried = |place: &SocketAddr| !self.tried.borrow().contains_key(place);
        let places = all
            .iter()
            .filter_map(|found| Some((found.instance.place().filter(untried)?, found.instance.udp)));
        let probe = async |(place, udp)| (place, (now, answers(place, udp).await));
        let results = join_all(places.take(TRIED_MAX).map(&probe)).await;
        self.tried.borrow_mut().extend(results);
    }
}

fn found(services: &Services, service: &str) -> Vec<Found> {
    let instances = services.get(service).into_iter().flatten();
    instances.map(|(board, instance)| Found { board: board.clone(), instance: instance.clone() }).collect()
}

fn services(rows: &[RevRecord]) -> Services {
    let mut services = Services::new();
    rows.iter().for_each(|row| change(&mut services, row));
    services
}

fn change(services: &mut Services, record: &RevRecord) {
    let Some((service, board)) = of_key(&record.key) else { return };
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

/// A machine that refuses a connection is there, which is all that can be known of a service by UDP.
async fn answers(place: SocketAddr, udp: bool) -> bool {
    let connected = within(ANSWER, Async::<TcpStream>::connect(place)).await;
    connected.is_some_and(|result| {
        result.err().is_none_or(|error| udp && error.kind() == io::ErrorKind::ConnectionRefused)
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;
    use crate::types::{KeyRev, LeaseId, Revision};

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
        let boards = |all: &Services| {
            found(all, "web").iter().map(|found| found.board.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(boards(&all), ["hall", "kitchen"]);
        change(&mut all, &row("services/web/hall", ""));
        assert_eq!(boards(&all), ["kitchen"]);
        change(&mut all, &row("services/web/kitchen", ""));
        assert!(all.is_empty(), "a service without instances is none");
    }

    #[test]
    fn what_answers() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let place = listener.local_addr().expect("bound");
        assert!(smol::block_on(answers(place, false)));
        // No test listens at this address.
        let closed = SocketAddr::from(([127, 0, 0, 7], place.port()));
        assert_eq!([false, true].map(|udp| smol::block_on(answers(closed, udp))), [false, true]);
    }
}
