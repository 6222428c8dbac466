//! Publishes all of this board's mDNS records through one responder: avahi, the system's mDNS
//! daemon, while it is running, and otherwise the built-in responder.
//!
//! Other tasks tell the [Announcer] what to publish. While there is nothing, it has no socket.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::pending;
use std::io;
use std::rc::Rc;
use std::time::{Duration, Instant};

use async_io::Timer;
use futures_lite::future::or;
use if_addrs::IfAddr;
use log::Level;
use solder_base::blocking::unblock;
use solder_base::signal::{Signal, sleep_until};

use super::avahi::{Avahi, AvahiStop};
use super::responder::Publication;
use super::server::MdnsServer;
use super::{MdnsService, Network, ServiceRecords};

/// How long to wait for avahi to restart, as it does during an upgrade. Two responders would steal
/// each other's packets, but no service name resolves during the wait.
const RESTART_GRACE: Duration = Duration::from_secs(3);

/// The retry delay after a failure, which may be persistent.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(10);

/// How often the built-in responder looks for changed addresses, as after a new DHCP lease.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Holds what this board publishes. [Announcer::run] publishes it.
#[derive(Default)]
pub struct Announcer {
    member: RefCell<Option<MdnsService>>,
    records: RefCell<Rc<ServiceRecords>>,
    /// Wakes the responder.
    changed: Signal,
    /// Wakes `wait_empty`. A signal has only one waiter.
    changed_for_run: Signal,
    changed_for_denials: Signal,
    last_logged: RefCell<String>,
}

impl Announcer {
    /// Announces the member until the future is dropped.
    pub async fn announce_member<T>(&self, service: &MdnsService) -> T {
        self.member.replace(Some(service.clone()));
        self.notify();

        let _withdrawal = WithdrawMember(self);
        pending().await
    }

    /// Replaces the records of the users' services.
    pub fn set_records(&self, records: ServiceRecords) {
        if *self.records() != records {
            self.records.replace(Rc::new(records));
            self.notify();
        }
    }

    /// Publishes for as long as the future is polled. Dropping it withdraws all records.
    pub async fn run(&self) {
        loop {
            self.wait_empty(false).await;
            or(self.wait_empty(true), Box::pin(self.publish())).await;
        }
    }

    /// Waits until there is nothing (`true`) or something (`false`) to publish.
    async fn wait_empty(&self, expected: bool) {
        let is_empty = || self.member().is_none() && self.records().is_empty();
        while is_empty() != expected {
            self.changed_for_run.notified().await;
        }
    }

    /// Alternates between avahi and the built-in responder, as avahi stops and starts.
    async fn publish(&self) {
        let mut pause = Duration::ZERO;
        loop {
            // Closing the previous connection makes avahi free whatever is left of it.
            let mut avahi = Avahi::default();
            let reason = avahi.publish(self).await;
            if let AvahiStop::Exited = reason {
                pause = RESTART_GRACE;
                continue;
            }

            let responder = async {
                Timer::after(pause).await;
                self.run_responder(&reason).await;
            };
            or(avahi.wait_for_start(), responder).await;
        }
    }

    /// Runs the built-in responder, and restarts it after each failure.
    async fn run_responder(&self, reason: &AvahiStop) {
        loop {
            let Err(error) = self.try_run_responder(reason).await;
            let text = format!(
                "cannot announce this board by mDNS: {reason}, and the built-in responder failed: \
                 {error}"
            );
            self.log(Level::Warn, text);
            Timer::after(RETRY_DELAY).await;
        }
    }

    async fn try_run_responder(&self, reason: &AvahiStop) -> io::Result<Infallible> {
        let mut server = MdnsServer::default();
        loop {
            // The services come with their networks, but the member is announced on all networks.
            let member = self.member();
            let mut member_networks = Vec::new();
            let mut recheck_at = None;
            if member.is_some() {
                // The server keeps responding while the addresses are being listed.
                member_networks = or(unblock(multicast_networks), server.serve()).await?;
                recheck_at = Some(Instant::now() + ADDRESS_CHECK_INTERVAL);
            }

            server.publish(Publication::new(member.clone(), member_networks, self.records()))?;
            if let Some(MdnsService { name, .. }) = member {
                let text = format!(
                    "announcing this board by mDNS as {name:?} with the built-in responder, \
                     because {reason}"
                );
                self.log(Level::Info, text);
            }

            let outdated = or(self.changed(), sleep_until(recheck_at));
            or(outdated, server.serve()).await;
        }
    }

    /// Denies the types that the shared names lack, for as long as avahi publishes those names.
    pub(super) async fn send_denials<T>(&self) -> T {
        let mut server = MdnsServer::default();
        let mut level = Level::Warn;
        loop {
            let mut retry_at = None;
            if let Err(error) = server.publish(Publication::denials_only(self.records())) {
                log::log!(
                    level,
                    "cannot share the mDNS port with avahi, so lookups of .local names may be \
                     slow: {error}. Check disallow-other-stacks in avahi-daemon.conf"
                );
                level = Level::Debug;
                retry_at = Some(Instant::now() + RETRY_DELAY);
                // The previous denials may no longer be true.
                server = MdnsServer::default();
            }

            let outdated = or(self.changed_for_denials.notified(), sleep_until(retry_at));
            or(outdated, server.serve()).await;
        }
    }

    pub(super) fn member(&self) -> Option<MdnsService> {
        self.member.borrow().clone()
    }

    pub(super) fn records(&self) -> Rc<ServiceRecords> {
        self.records.borrow().clone()
    }

    /// Waits until the member or the records change.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    fn notify(&self) {
        self.changed.notify();
        self.changed_for_run.notify();
        self.changed_for_denials.notify();
    }

    /// Logs a message, but not the same message twice in a row.
    pub(super) fn log(&self, level: Level, text: String) {
        if *self.last_logged.borrow() != text {
            log::log!(level, "{text}");
            self.last_logged.replace(text);
        }
    }
}

/// Ends the announcement of the member when it is dropped.
struct WithdrawMember<'a>(&'a Announcer);

impl Drop for WithdrawMember<'_> {
    fn drop(&mut self) {
        self.0.member.take();
        self.0.last_logged.take();
        self.0.notify();
    }
}

/// Lists all addresses of the connected interfaces, except loopback and tunnels. This can block
/// while a network driver is busy.
fn multicast_networks() -> io::Result<Vec<Network>> {
    let mut networks = Vec::new();
    for entry in if_addrs::get_if_addrs()? {
        let Some(interface) = entry.index else { continue };
        if !entry.is_oper_up() || entry.is_loopback() || entry.is_p2p() {
            continue;
        }

        let prefix_len = match &entry.addr {
            IfAddr::V4(address) => address.prefixlen,
            IfAddr::V6(address) => address.prefixlen,
        };
        networks.push(Network { interface, address: entry.ip(), prefix_len });
    }
    Ok(networks)
}
