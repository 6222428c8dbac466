//! Publishes names that several boards share, each with its own addresses. Uses avahi if it is
//! running, and otherwise responds to queries directly.
//!
//! Avahi is the mDNS daemon of most Linux systems, and is controlled over D-Bus. It publishes
//! records in *groups*, which are committed and freed as a whole.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use log::Level;
use solder_base::dbus::{Body, Bus, Error};
use solder_base::signal::{Signal, returning};

use super::Network;
use super::announce::DedupLog;
use super::avahi::{AVAHI, Avahi, UNSPECIFIED, group_method, new_owner, server_method};
use super::records::SHARED_NAME_TTL_S;
use super::responder::Publication;
use super::server::MdnsServer;

/// The retry delay after a failure, which may be persistent.
const RETRY_DELAY: Duration = Duration::from_secs(10);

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
    desired: RefCell<NameRecords>,
    changed: Signal,
    /// The names whose publication has already been logged.
    logged: RefCell<BTreeSet<String>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NameRecords {
    pub names: BTreeSet<String>,
    pub networks: Vec<Network>,
}

impl SharedNames {
    /// Replaces the published names, such as `web.local`, and their networks.
    pub fn set(&self, names: BTreeSet<String>, networks: Vec<Network>) {
        let desired = NameRecords { names, networks };
        if *self.desired.borrow() != desired {
            self.logged.borrow_mut().retain(|name| desired.names.contains(name));
            self.desired.replace(desired);
            self.changed.notify();
        }
    }

    pub fn desired(&self) -> NameRecords {
        self.desired.borrow().clone()
    }

    /// Waits until [SharedNames::set] changes the names or the networks.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns `None` if there is nothing to publish.
    fn non_empty(&self) -> Option<NameRecords> {
        Some(self.desired())
            .filter(|desired| !desired.names.is_empty() && !desired.networks.is_empty())
    }

    /// Logs each name once.
    fn log_published(&self, desired: &NameRecords) {
        let addresses: Vec<String> =
            desired.networks.iter().map(|network| network.address.to_string()).collect();
        let mut logged = self.logged.borrow_mut();
        for name in &desired.names {
            if logged.insert(name.clone()) {
                log::info!(
                    "announcing a service on this network as {name}, at {}",
                    addresses.join(" and ")
                );
            }
        }
    }
}

/// Publishes the names for as long as the future is polled. It is idle while there are no names. If
/// avahi is absent, the built-in responder runs until avahi starts. If avahi runs but rejects the
/// records, it is retried after a delay.
pub async fn publish_names<T>(names: &SharedNames) -> T {
    let (mut avahi, logger) = (Avahi::default(), DedupLog::default());
    loop {
        while names.non_empty().is_none() {
            names.changed.notified().await;
        }
        match publish_via_avahi(&mut avahi, names).await {
            Ok(()) => {}
            Err(Error::Remote { text, .. }) => {
                logger.log(Level::Warn, format!("avahi rejected the service names: {text}"));
                // Closing the connection makes avahi remove the partly published records.
                avahi.bus = None;
                Timer::after(RETRY_DELAY).await;
                continue;
            }
            Err(Error::Connection(_)) => avahi.bus = None,
        }
        let responder = async {
            if let Err(error) = run_responder(names).await {
                logger.log(Level::Warn, format!("cannot announce service names by mDNS: {error}"));
                Timer::after(RETRY_DELAY).await;
            }
        };
        or(avahi.wait_for_start(), responder).await;
    }
}

/// Publishes through avahi. Returns if avahi is not running or exits.
async fn publish_via_avahi(avahi: &mut Avahi, names: &SharedNames) -> Result<(), Error> {
    let bus = avahi.connect().await?;
    if !bus.name_has_owner(AVAHI).await? {
        return Ok(());
    }
    let mut groups: Vec<String> = Vec::new();
    loop {
        // Avahi immediately tells other machines that the old records were removed. Groups are
        // never reused, because avahi delays a group for minutes if it is committed often in a
        // short time.
        for group in groups.drain(..) {
            bus.call(group_method(&group, "Free"), Body::default()).await?;
        }
        if let Some(desired) = names.non_empty() {
            add_records(bus, &mut groups, &desired).await?;
            names.log_published(&desired);
        }
        let avahi_exited = async {
            while new_owner(&bus.next_signal().await?).is_none() {}
            // The flag tells the two futures apart: true if avahi exited, false if the names
            // changed.
            Ok::<_, Error>(true)
        };
        let changed = returning(names.changed.notified(), Ok(false));
        if or(avahi_exited, changed).await? {
            return Ok(());
        }
    }
}

/// Publishes the records in as many new groups as are needed, and appends those to `groups`.
async fn add_records(
    bus: &mut Bus,
    groups: &mut Vec<String>,
    desired: &NameRecords,
) -> Result<(), Error> {
    let records_of = |name| desired.networks.iter().map(move |network| (name, network));
    let records: Vec<(&String, &Network)> = desired.names.iter().flat_map(records_of).collect();
    for records in records.chunks(RECORDS_MAX) {
        let group =
            bus.call(server_method("EntryGroupNew"), Body::default()).await?.body().text()?;
        for (name, network) in records {
            // Interface indexes always fit in an `i32`.
            let interface = i32::try_from(network.interface).unwrap_or(UNSPECIFIED);
            let record = Body::default()
                .i32(interface)
                .i32(UNSPECIFIED)
                .u32(SHARED)
                .text(name)
                .u16(CLASS_IN);
            let record = match network.address {
                IpAddr::V4(address) => {
                    record.u16(TYPE_A).u32(SHARED_NAME_TTL_S).bytes(&address.octets())
                }
                IpAddr::V6(address) => {
                    record.u16(TYPE_AAAA).u32(SHARED_NAME_TTL_S).bytes(&address.octets())
                }
            };
            bus.call(group_method(&group, "AddRecord"), record).await?;
        }
        bus.call(group_method(&group, "Commit"), Body::default()).await?;
        groups.push(group);
    }
    Ok(())
}

/// Responds to queries without avahi. Returns when there is nothing left to publish.
async fn run_responder(names: &SharedNames) -> io::Result<()> {
    let mut server = MdnsServer::default();
    while let Some(desired) = names.non_empty() {
        server.publish(Publication {
            services: Vec::new(),
            shared_names: desired.names.clone(),
            networks: desired.networks.clone(),
        })?;
        names.log_published(&desired);

        or(names.changed(), server.serve()).await;
    }
    Ok(())
}
