//! Publishes names that several boards share, each with its own addresses. Uses avahi if it is running, and otherwise
//! responds to queries directly.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use async_io::Timer;
use futures_lite::future::or;
use log::Level;
use solder_base::{
    dbus::{Body, Bus, Error},
    signal::{Signal, returning},
};

use super::{
    Network,
    announce::Told,
    avahi::{ALL, AVAHI, Avahi, new_owner, of_group, of_server},
    sockets::Sockets,
    words,
};

/// The records' TTL. Caches forget a board after this time if it goes offline without a goodbye packet.
const TTL_S: u32 = 10;

/// The retry delay after a failure, which may be persistent.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// Announcements are sent twice, because a packet may be lost (RFC 6762, 8.3).
const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// DNS class and type codes.
const CLASS_IN: u16 = 1;
const TYPE_A: u16 = 1;
const TYPE_AAAA: u16 = 28;

/// Avahi's flags for a shared record: none are set.
const SHARED: u32 = 0;

/// Avahi's limit for the records of a group (`entries-per-entry-group-max`).
const RECORDS_MAX: usize = 32;

/// The names to publish, and the networks to publish them on.
#[derive(Debug, Default)]
pub struct SharedNames {
    wanted: RefCell<Wanted>,
    changed: Signal,
    /// The names whose publication has already been logged.
    logged: RefCell<BTreeSet<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Wanted {
    pub names: BTreeSet<String>,
    pub networks: Vec<Network>,
}

impl SharedNames {
    /// Replaces the published names, such as `web.local`, and their networks.
    pub fn set(&self, names: BTreeSet<String>, networks: Vec<Network>) {
        let wanted = Wanted { names, networks };
        if *self.wanted.borrow() != wanted {
            self.logged.borrow_mut().retain(|name| wanted.names.contains(name));
            self.wanted.replace(wanted);
            self.changed.raise();
        }
    }

    pub fn wanted(&self) -> Wanted {
        self.wanted.borrow().clone()
    }

    /// Waits until [SharedNames::set] changes the names or the networks.
    pub async fn changed(&self) {
        self.changed.raised().await;
    }

    /// Returns `None` if there is nothing to publish.
    fn get(&self) -> Option<Wanted> {
        Some(self.wanted()).filter(|wanted| !wanted.names.is_empty() && !wanted.networks.is_empty())
    }

    /// Logs each name once.
    fn log_found(&self, wanted: &Wanted) {
        let addresses: Vec<String> =
            wanted.networks.iter().map(|network| network.address.to_string()).collect();
        let mut logged = self.logged.borrow_mut();
        for name in &wanted.names {
            if logged.insert(name.clone()) {
                log::info!("a service is found in this network as {name}, at {}", addresses.join(" and "));
            }
        }
    }
}

/// Publishes the names for as long as the future is polled. It is idle while there are no names.
pub async fn publish_names<T>(names: &SharedNames) -> T {
    let (mut avahi, told) = (Avahi::default(), Told::default());
    loop {
        while names.get().is_none() {
            names.changed.raised().await;
        }
        match by_avahi(&mut avahi, names).await {
            Ok(()) => {}
            Err(Error::Refused { text, .. }) => {
                told.say(Level::Warn, format!("avahi does not publish the names of services: {text}"));
                // Closing the connection makes avahi remove the partly published records.
                avahi.bus = None;
                Timer::after(AGAIN_AFTER).await;
                continue;
            }
            Err(Error::Lost(_)) => avahi.bus = None,
        }
        let answering = async {
            if let Err(error) = answer(names).await {
                told.say(Level::Warn, format!("the names of services cannot be found by mDNS: {error}"));
                Timer::after(AGAIN_AFTER).await;
            }
        };
        or(avahi.starts(), answering).await;
    }
}

/// Publishes through avahi. Returns if avahi is not running or exits.
async fn by_avahi(avahi: &mut Avahi, names: &SharedNames) -> Result<(), Error> {
    let bus = avahi.connect().await?;
    if !bus.has(AVAHI).await? {
        return Ok(());
    }
    let mut groups: Vec<String> = Vec::new();
    loop {
        // Avahi immediately tells other machines that the old records were removed.
        // Groups are never reused, because avahi delays a group for minutes if it is committed often in a short time.
        for group in groups.drain(..) {
            bus.call(of_group(&group, "Free"), Body::default()).await?;
        }
        if let Some(wanted) = names.get() {
            add(bus, &mut groups, &wanted).await?;
            names.log_found(&wanted);
        }
        let has_ended = async {
            while new_owner(&bus.signal().await?).is_none() {}
            Ok::<_, Error>(true)
        };
        let changed = returning(names.changed.raised(), Ok(false));
        if or(has_ended, changed).await? {
            return Ok(());
        }
    }
}

/// Publishes the records in as many new groups as are needed, and appends those to `groups`.
async fn add(bus: &mut Bus, groups: &mut Vec<String>, wanted: &Wanted) -> Result<(), Error> {
    let of_name = |name| wanted.networks.iter().map(move |network| (name, network));
    let records: Vec<(&String, &Network)> = wanted.names.iter().flat_map(of_name).collect();
    for records in records.chunks(RECORDS_MAX) {
        let group = bus.call(of_server("EntryGroupNew"), Body::default()).await?.body().text()?;
        for (name, network) in records {
            // Interface indexes always fit in an `i32`.
            let card = i32::try_from(network.card).unwrap_or(ALL);
            let record = Body::default().i32(card).i32(ALL).u32(SHARED).text(name).u16(CLASS_IN);
            let record = match network.address {
                IpAddr::V4(address) => record.u16(TYPE_A).u32(TTL_S).bytes(&address.octets()),
                IpAddr::V6(address) => record.u16(TYPE_AAAA).u32(TTL_S).bytes(&address.octets()),
            };
            bus.call(of_group(&group, "AddRecord"), record).await?;
        }
        bus.call(of_group(&group, "Commit"), Body::default()).await?;
        groups.push(group);
    }
    Ok(())
}

/// Responds to queries without avahi. Returns when there is nothing left to publish.
async fn answer(names: &SharedNames) -> io::Result<()> {
    while let Some(wanted) = names.get() {
        let sockets = Sockets::open(&wanted.networks)?;
        let tell = |ttl_s| {
            for network in &wanted.networks {
                sockets.tell(network, &words::shared(&wanted.names, network.address, ttl_s, None));
            }
        };
        tell(TTL_S);
        names.log_found(&wanted);
        let serving = or(serve(&sockets, &wanted), async {
            Timer::after(REPEAT_AFTER).await;
            tell(TTL_S);
            std::future::pending().await
        });
        let changed = returning(names.changed.raised(), Ok(()));
        let result = or(serving, changed).await;
        // Withdraw the names. If the network is down this fails, but then its caches no longer matter.
        tell(0);
        result?;
    }
    Ok(())
}

async fn serve(sockets: &Sockets, wanted: &Wanted) -> io::Result<()> {
    loop {
        let (query, from) = sockets.receive().await?;
        let Some(network) = network_of(&wanted.networks, from) else { continue };
        let Some(asked) = words::asked(&query, &wanted.names, network.address) else { continue };
        let is_plain_dns = from.port() != super::PORT;
        let answer = words::shared(&asked.names, network.address, TTL_S, is_plain_dns.then_some(&query[..]));
        if is_plain_dns || asked.is_unicast {
            sockets.reply(from, &answer);
        } else {
            sockets.tell(network, &answer);
        }
    }
}

/// Returns the network that a query came from. If the address matches none, as with two subnets on one link, returns
/// the first network of that address family.
fn network_of(networks: &[Network], from: SocketAddr) -> Option<&Network> {
    let mut of_kind = networks.iter().filter(|network| network.address.is_ipv4() == from.is_ipv4());
    of_kind.clone().find(|network| network.has(from)).or_else(|| of_kind.next())
}
