//! Publishes through avahi, the mDNS responder of most Linux systems, by its D-Bus API.
//!
//! Avahi publishes records in *entry groups*, which are committed and freed as a whole.
//!
//! ```text
//!   EntryGroupNew --> AddService --> Commit --> established
//!                         ^                 --> collision: avahi suggests a name, like "hall #2"
//!                         +-- avahi's host name changed, or avahi restarted
//! ```
//!
//! Avahi withdraws the service when this connection ends, so a board that crashes leaves nothing
//! behind.

use std::io;
use std::time::Duration;

use async_io::Timer;
use log::Level;
use solder_base::dbus::{Body, Bus, Error, Message, Method};

use super::announce::DedupLog;
use super::{MdnsService, SERVICE_TYPE};

pub(super) const AVAHI: &str = "org.freedesktop.Avahi";
const SERVER: &str = "org.freedesktop.Avahi.Server";
const GROUP: &str = "org.freedesktop.Avahi.EntryGroup";

const NAME_TAKEN: &str = "org.freedesktop.Avahi.CollisionError";

/// The retry delay if D-Bus is unavailable. It may be restarting, or be installed later.
const BUS_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The most names to try after collisions. A cluster has fewer members, so more collisions are not
/// accidental.
const NAMES_MAX: usize = 100;

/// On all interfaces, by IPv4 and IPv6.
pub(super) const UNSPECIFIED: i32 = -1;

/// Avahi's default options. A plain record without flags is shared with other machines.
pub(super) const NO_FLAGS: u32 = 0;

/// States of avahi, and of a group of records.
const RUNNING: u32 = 2;
const ESTABLISHED: u32 = 2;
const COLLISION: u32 = 3;
const FAILURE: u32 = 4;

/// A connection to avahi, which is opened on demand.
#[derive(Default)]
pub(super) struct Avahi {
    /// `None`: there is no connection that can be used.
    pub(super) bus: Option<Bus>,
}

/// Why avahi does not publish the service, or no longer does.
#[derive(Debug, thiserror::Error)]
pub(super) enum AvahiStop {
    #[error("avahi is not running")]
    NotRunning,
    #[error("avahi rejected the announcement: {text}")]
    Rejected { text: String },
    #[error("avahi is unreachable over D-Bus: {0}")]
    Unreachable(io::Error),
}

/// The end of an attempt to publish through avahi.
pub(super) struct Unpublished {
    pub(super) reason: AvahiStop,
    pub(super) was_published: bool,
}

impl Avahi {
    /// Publishes the service, and returns when avahi stops or fails.
    pub(super) async fn publish(
        &mut self,
        service: &MdnsService,
        logger: &DedupLog,
    ) -> Unpublished {
        let mut publisher =
            Publisher { service, name: service.name.clone(), was_published: false, logger };

        let reason = match self.try_publish(&mut publisher).await {
            Ok(()) => AvahiStop::NotRunning,
            Err(Error::Remote { text, .. }) => AvahiStop::Rejected { text },
            Err(Error::Connection(error)) => {
                self.bus = None;
                AvahiStop::Unreachable(error)
            }
        };
        Unpublished { reason, was_published: publisher.was_published }
    }

    /// Publishes the service in a new group each time avahi restarts. Returns `Ok` once avahi is
    /// not running.
    async fn try_publish(&mut self, publisher: &mut Publisher<'_>) -> Result<(), Error> {
        let bus = self.connect().await?;
        while bus.name_has_owner(AVAHI).await? {
            let group = create_group(bus).await?;
            let result = publisher.maintain(bus, &group).await;
            if let Err(Error::Remote { .. }) = &result {
                // Free the group, or its leftover records would coexist with those of the built-in
                // responder.
                call_group(bus, &group, "Free").await?;
            }
            result?;
        }
        Ok(())
    }

    /// Returns the connection. A new connection subscribes to avahi's signals, starts and exits.
    pub(super) async fn connect(&mut self) -> Result<&mut Bus, Error> {
        if self.bus.is_none() {
            let mut bus = Bus::connect().await?;
            bus.add_match(&format!("type='signal',sender='{AVAHI}'")).await?;
            bus.add_match(&format!("type='signal',member='NameOwnerChanged',arg0='{AVAHI}'"))
                .await?;
            self.bus = Some(bus);
        }
        Ok(self.bus.as_mut().expect("the bus is connected"))
    }

    /// Waits until avahi starts.
    pub(super) async fn wait_for_start(&mut self) {
        loop {
            if let Some(bus) = &mut self.bus {
                while let Ok(signal) = bus.next_signal().await {
                    if new_owner(&signal).is_some_and(|owner| !owner.is_empty()) {
                        return;
                    }
                }
                self.bus = None;
            }

            Timer::after(BUS_RETRY_DELAY).await;
            if let Ok(true) = self.is_running().await {
                return;
            }
        }
    }

    async fn is_running(&mut self) -> Result<bool, Error> {
        let bus = self.connect().await?;
        bus.name_has_owner(AVAHI).await
    }
}

/// Keeps one service published through avahi.
struct Publisher<'a> {
    service: &'a MdnsService,
    /// The service's name, or another one if that is taken.
    name: String,
    was_published: bool,
    logger: &'a DedupLog,
}

impl Publisher<'_> {
    /// Keeps an entry group up to date. Returns when avahi exits or restarts.
    async fn maintain(&mut self, bus: &mut Bus, group: &str) -> Result<(), Error> {
        let reply = bus.call(server_method("GetState"), Body::default()).await?;
        let state = reply.body().u32()?;
        if state == RUNNING {
            self.add_service(bus, group).await?;
        }

        loop {
            let signal = bus.next_signal().await?;
            if new_owner(&signal).is_some() {
                return Ok(());
            }
            if signal.name == "StateChanged" {
                self.handle_state_change(bus, group, &signal).await?;
            }
        }
    }

    /// Handles a new state of avahi itself, or of the entry group.
    async fn handle_state_change(
        &mut self,
        bus: &mut Bus,
        group: &str,
        signal: &Message,
    ) -> Result<(), Error> {
        let mut body = signal.body();
        let state = body.u32()?;
        let is_group = signal.path == group;

        match state {
            // The records must point to avahi's new host name.
            RUNNING if signal.interface == SERVER => self.add_service(bus, group).await?,
            ESTABLISHED if is_group => {
                self.was_published = true;
                let text =
                    format!("announcing this board by mDNS as {:?} through avahi", self.name);
                self.logger.log(Level::Info, text);
            }
            COLLISION if is_group => {
                self.rename(bus).await?;
                self.add_service(bus, group).await?;
            }
            FAILURE if is_group => return Err(refused(body.text()?)),
            _ => {}
        }
        Ok(())
    }

    /// Replaces the group's contents with the service, under the first name that is free.
    async fn add_service(&mut self, bus: &mut Bus, group: &str) -> Result<(), Error> {
        for _ in 0..NAMES_MAX {
            call_group(bus, group, "Reset").await?;
            match bus.call(group_method(group, "AddService"), self.service_arguments()).await {
                Ok(_) => return call_group(bus, group, "Commit").await,
                Err(Error::Remote { name, .. }) if name == NAME_TAKEN => self.rename(bus).await?,
                Err(error) => return Err(error),
            }
        }

        let last = &self.name;
        Err(refused(format!("tried {NAMES_MAX} names, but all are taken. The last was {last:?}")))
    }

    /// The arguments of `AddService`. Domain and host are empty, so avahi uses its own and this
    /// board claims no host name.
    fn service_arguments(&self) -> Body {
        Body::default()
            .i32(UNSPECIFIED) // interface
            .i32(UNSPECIFIED) // protocol
            .u32(NO_FLAGS)
            .text(&self.name)
            .text(SERVICE_TYPE)
            .text("") // domain
            .text("") // host
            .u16(self.service.port)
            .empty_byte_arrays() // TXT records
    }

    async fn rename(&mut self, bus: &mut Bus) -> Result<(), Error> {
        let taken = Body::default().text(&self.name);
        let reply = bus.call(server_method("GetAlternativeServiceName"), taken).await?;
        self.name = reply.body().text()?;
        Ok(())
    }
}

/// Creates an entry group, and returns its object path.
pub(super) async fn create_group(bus: &mut Bus) -> Result<String, Error> {
    let reply = bus.call(server_method("EntryGroupNew"), Body::default()).await?;
    let path = reply.body().text()?;
    Ok(path)
}

/// Calls a method of an entry group that has no arguments and no result.
pub(super) async fn call_group(bus: &mut Bus, group: &str, method: &str) -> Result<(), Error> {
    bus.call(group_method(group, method), Body::default()).await?;
    Ok(())
}

fn refused(text: String) -> Error {
    Error::Remote { name: String::new(), text }
}

fn server_method(name: &str) -> Method<'_> {
    Method { service: AVAHI, path: "/", interface: SERVER, name }
}

pub(super) fn group_method<'a>(path: &'a str, name: &'a str) -> Method<'a> {
    Method { service: AVAHI, path, interface: GROUP, name }
}

/// Returns the new owner of avahi's bus name if the signal reports a change. An empty owner means
/// that avahi exited.
pub(super) fn new_owner(signal: &Message) -> Option<String> {
    if signal.name != "NameOwnerChanged" {
        return None;
    }

    let mut body = signal.body();
    let bus_name = body.text().ok()?;
    let _old_owner = body.text().ok()?;
    let new_owner = body.text().ok()?;
    if bus_name == AVAHI { Some(new_owner) } else { None }
}
