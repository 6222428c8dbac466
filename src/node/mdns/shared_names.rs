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
use super::avahi::{
    AVAHI, Avahi, NO_FLAGS, UNSPECIFIED, call_group, create_group, group_method, new_owner,
};
use super::records::SHARED_NAME_TTL_S;
use super::responder::Publication;
use super::server::MdnsServer;

/// The retry delay after a failure, which may be persistent.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// DNS class and type codes.
const CLASS_IN: u16 = 1;
const TYPE_A: u16 = 1;
const TYPE_AAAA: u16 = 28;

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

/// Each name gets one address record on each network.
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
        let desired = self.desired();
        if desired.names.is_empty() || desired.networks.is_empty() {
            return None;
        }
        Some(desired)
    }

    /// Logs each name once.
    fn log_published(&self, desired: &NameRecords) {
        let addresses: Vec<String> =
            desired.networks.iter().map(|network| network.address.to_string()).collect();
        let addresses = addresses.join(" and ");

        let mut logged = self.logged.borrow_mut();
        for name in &desired.names {
            let is_new = logged.insert(name.clone());
            if is_new {
                log::info!("announcing a service on this network as {name}, at {addresses}");
            }
        }
    }
}

/// Publishes the names for as long as the future is polled. It is idle while there are no names. If
/// avahi is absent, the built-in responder runs until avahi starts. If avahi runs but rejects the
/// records, it is retried after a delay.
pub async fn publish_names<T>(names: &SharedNames) -> T {
    let mut avahi = Avahi::default();
    let logger = DedupLog::default();

    loop {
        while names.non_empty().is_none() {
            // Nothing reads signals during this wait. If avahi started now, the old signal would
            // later look like an exit, and the records in avahi would never be withdrawn.
            avahi.bus = None;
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

/// Why the records in avahi are out of date.
enum Interruption {
    AvahiExited,
    NamesChanged,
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
            call_group(bus, &group, "Free").await?;
        }
        if let Some(desired) = names.non_empty() {
            groups = add_records(bus, &desired).await?;
            names.log_published(&desired);
        }

        let names_changed = returning(names.changed(), Ok(Interruption::NamesChanged));
        match or(wait_for_exit(bus), names_changed).await? {
            Interruption::AvahiExited => return Ok(()),
            Interruption::NamesChanged => {}
        }
    }
}

/// Waits until avahi's D-Bus name changes its owner, which counts as an exit of the running avahi.
async fn wait_for_exit(bus: &mut Bus) -> Result<Interruption, Error> {
    loop {
        let signal = bus.next_signal().await?;
        if new_owner(&signal).is_some() {
            return Ok(Interruption::AvahiExited);
        }
    }
}

/// Publishes the records in as many new groups as are needed, and returns the groups.
async fn add_records(bus: &mut Bus, desired: &NameRecords) -> Result<Vec<String>, Error> {
    let mut records = Vec::new();
    for name in &desired.names {
        for network in &desired.networks {
            records.push((name, network));
        }
    }

    let mut groups = Vec::new();
    for chunk in records.chunks(RECORDS_MAX) {
        let group = create_group(bus).await?;
        for (name, network) in chunk {
            bus.call(group_method(&group, "AddRecord"), record_arguments(name, network)).await?;
        }
        call_group(bus, &group, "Commit").await?;
        groups.push(group);
    }
    Ok(groups)
}

/// The arguments of `AddRecord` for this board's address on one network.
fn record_arguments(name: &str, network: &Network) -> Body {
    // Interface indexes always fit in an `i32`.
    let interface = i32::try_from(network.interface).unwrap_or(UNSPECIFIED);
    let (rtype, data) = match network.address {
        IpAddr::V4(address) => (TYPE_A, address.octets().to_vec()),
        IpAddr::V6(address) => (TYPE_AAAA, address.octets().to_vec()),
    };

    Body::default()
        .i32(interface)
        .i32(UNSPECIFIED) // protocol
        .u32(NO_FLAGS)
        .text(name)
        .u16(CLASS_IN)
        .u16(rtype)
        .u32(SHARED_NAME_TTL_S)
        .bytes(&data)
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
