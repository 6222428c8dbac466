//! Publishes names that several boards may have, each with its own addresses: through avahi where that runs, else by answering
//! queries itself.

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

use super::{
    Network,
    announce::Told,
    avahi::{ALL, AVAHI, Avahi, new_owner, of_group, of_server},
    sockets::Sockets,
    words,
};
use crate::{
    dbus::{Body, Bus, Error},
    signal::{Signal, returning},
};

/// Other machines forget a board that has gone without a word after this time.
const TTL_S: u32 = 10;

/// The pause after a failure, which may last.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// News are sent twice, because a packet may get lost (RFC 6762, 8.3).
const REPEAT_AFTER: Duration = Duration::from_secs(1);

/// Of DNS.
const CLASS_IN: u16 = 1;
const TYPE_A: u16 = 1;
const TYPE_AAAA: u16 = 28;

/// Avahi's flags of a record that other machines may have as well: none.
const SHARED: u32 = 0;

/// Avahi's limit for the records of a group (`entries-per-entry-group-max`).
const RECORDS_MAX: usize = 32;

/// What is published now.
#[derive(Debug, Default)]
pub struct SharedNames {
    wanted: RefCell<Wanted>,
    changed: Signal,
    /// The names that the log says can be found.
    logged: RefCell<BTreeSet<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wanted {
    pub(crate) names: BTreeSet<String>,
    pub(crate) networks: Vec<Network>,
}

impl SharedNames {
    /// Names as `web.local`.
    pub fn set(&self, names: BTreeSet<String>, networks: Vec<Network>) {
        let wanted = Wanted { names, networks };
        if *self.wanted.borrow() != wanted {
            self.logged.borrow_mut().retain(|name| wanted.names.contains(name));
            self.wanted.replace(wanted);
            self.changed.raise();
        }
    }

    pub(crate) fn wanted(&self) -> Wanted {
        self.wanted.borrow().clone()
    }

    /// Waits until [SharedNames::set] changes the names or the networks.
    pub(crate) async fn changed(&self) {
        self.changed.raised().await;
    }

    /// What is to be published; `None`: nothing.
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

/// Publishes as long as it is polled. Without names it does nothing.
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
                // It removes what this connection has published in part.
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

/// Ends when avahi does not run.
async fn by_avahi(avahi: &mut Avahi, names: &SharedNames) -> Result<(), Error> {
    let bus = avahi.connect().await?;
    if !bus.has(AVAHI).await? {
        return Ok(());
    }
    let mut groups: Vec<String> = Vec::new();
    loop {
        // Avahi tells other machines at once that the old records are gone.
        for group in &groups {
            bus.call(of_group(group, "Reset"), Body::default()).await?;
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

/// Adds the records to these groups, which are empty, and to as many new ones as are needed.
async fn add(bus: &mut Bus, groups: &mut Vec<String>, wanted: &Wanted) -> Result<(), Error> {
    let of_name = |name| wanted.networks.iter().map(move |network| (name, network));
    let records: Vec<(&String, &Network)> = wanted.names.iter().flat_map(of_name).collect();
    for (place, records) in records.chunks(RECORDS_MAX).enumerate() {
        if place == groups.len() {
            groups.push(bus.call(of_server("EntryGroupNew"), Body::default()).await?.body().text()?);
        }
        for (name, network) in records {
            // A number that the system gives is never negative.
            let card = i32::try_from(network.card).unwrap_or(ALL);
            let record = Body::default().i32(card).i32(ALL).u32(SHARED).text(name).u16(CLASS_IN);
            let record = match network.address {
                IpAddr::V4(address) => record.u16(TYPE_A).u32(TTL_S).bytes(&address.octets()),
                IpAddr::V6(address) => record.u16(TYPE_AAAA).u32(TTL_S).bytes(&address.octets()),
            };
            bus.call(of_group(&groups[place], "AddRecord"), record).await?;
        }
        bus.call(of_group(&groups[place], "Commit"), Body::default()).await?;
    }
    Ok(())
}

/// Answers queries. Ends when there is nothing to publish any more.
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
        // If the network is gone, so are the caches that have the names.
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

/// The network of a querier. Where its address fits none of them, as with two ranges on one wire, it is the first.
fn network_of(networks: &[Network], from: SocketAddr) -> Option<&Network> {
    let mut of_kind = networks.iter().filter(|network| network.address.is_ipv4() == from.is_ipv4());
    of_kind.clone().find(|network| network.has(from)).or_else(|| of_kind.next())
}
