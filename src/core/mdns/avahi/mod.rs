//! Publishes through avahi, the mDNS responder of most Linux systems, by its D-Bus API.
//!
//! This file connects to avahi, and notices when it starts and exits. While it runs, a `session`
//! publishes each service and name in a `group`.
//!
//! Avahi withdraws the records when the connection ends, so a server that crashes leaves nothing
//! behind.

mod group;
mod session;

use std::io;
use std::time::Duration;

use async_io::Timer;
use futures_lite::future::or;
use solder_base::dbus::{Bus, Error, Message, Method};

use self::session::AvahiSession;
use super::Announcer;

const AVAHI: &str = "org.freedesktop.Avahi";
const SERVER: &str = "org.freedesktop.Avahi.Server";

/// The retry delay if D-Bus is unavailable. It may be restarting, or be installed later.
const BUS_RETRY_DELAY: Duration = Duration::from_secs(5);

/// A connection to avahi, which is opened on demand.
#[derive(Default)]
pub(super) struct Avahi {
    /// `None`: there is no connection that can be used.
    bus: Option<Bus>,
}

/// Why avahi does not publish the records, or no longer does.
#[derive(Debug, thiserror::Error)]
pub(super) enum AvahiStop {
    #[error("avahi is not running")]
    NotRunning,
    #[error("avahi has exited")]
    Exited,
    #[error("avahi rejected the announcement: {text}")]
    Rejected { text: String },
    #[error("avahi is unreachable over D-Bus: {0}")]
    Unreachable(io::Error),
}

impl Avahi {
    /// Publishes the announcer's records, and returns when avahi stops or fails.
    pub(super) async fn publish(&mut self, announcer: &Announcer) -> AvahiStop {
        match self.try_publish(announcer).await {
            Ok(reason) => reason,
            Err(Error::Remote { text, .. }) => AvahiStop::Rejected { text },
            Err(Error::Connection(error)) => {
                self.bus = None;
                AvahiStop::Unreachable(error)
            }
        }
    }

    async fn try_publish(&mut self, announcer: &Announcer) -> Result<AvahiStop, Error> {
        let bus = self.connect().await?;
        if !bus.name_has_owner(AVAHI).await? {
            return Ok(AvahiStop::NotRunning);
        }

        or(AvahiSession::new(bus, announcer).run(), announcer.send_denials()).await?;
        Ok(AvahiStop::Exited)
    }

    /// Returns the connection. A new connection subscribes to avahi's signals, starts and exits.
    async fn connect(&mut self) -> Result<&mut Bus, Error> {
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

fn server_method(name: &str) -> Method<'_> {
    Method { service: AVAHI, path: "/", interface: SERVER, name }
}

/// Returns the new owner of avahi's bus name if the signal reports a change. An empty owner means
/// that avahi exited.
fn new_owner(signal: &Message) -> Option<String> {
    if signal.name != "NameOwnerChanged" {
        return None;
    }

    let mut body = signal.body();
    let bus_name = body.text().ok()?;
    let _old_owner = body.text().ok()?;
    let new_owner = body.text().ok()?;
    if bus_name == AVAHI { Some(new_owner) } else { None }
}
