//! Finds unreachable instances while this board is cut off from the cluster.
//!
//! Such a board does not learn when instances fail. So before a lookup returns instances, it
//! *probes* them by connecting to them. Concurrent lookups share the probes and their results.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use async_io::Async;
use futures_lite::future::yield_now;
use solder_base::signal::{join_all, within};
use solder_event_loop::Waiters;

use crate::instance::Instance;

/// The most probes in progress, because each needs a file descriptor.
const RUNNING_MAX: usize = 100;

/// Instances on a local network respond much sooner, and DNS clients wait longer than this.
const TIMEOUT: Duration = Duration::from_millis(500);

/// An endpoint is probed again when its result is this old.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a successful probe counts for a reader that starts no probes, such as the metrics.
const SUCCESS_LIFETIME: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Endpoint {
    pub(super) address: SocketAddr,
    pub(super) udp: bool,
}

impl Endpoint {
    /// Returns `None` if the instance is already known to be unhealthy, or has no IP address.
    pub(super) fn of_healthy(instance: &Instance) -> Option<Endpoint> {
        let address = instance.socket_addr().filter(|_| instance.healthy)?;
        Some(Endpoint { address, udp: instance.accepts_udp() })
    }

    /// Connects by TCP. For a service that uses UDP or has no port, a refused connection counts as
    /// success: it shows that the machine is up, which is all that can be checked.
    async fn is_reachable(self) -> bool {
        let has_tcp_port = !self.udp && self.address.port() != 0;

        match within(TIMEOUT, Async::<TcpStream>::connect(self.address)).await {
            Some(Ok(_)) => true,
            Some(Err(error)) => !has_tcp_port && error.kind() == io::ErrorKind::ConnectionRefused,
            None => false,
        }
    }
}

#[derive(Default)]
pub(super) struct Probes {
    probed_at: RefCell<BTreeMap<Endpoint, Instant>>,
    unreachable: RefCell<BTreeSet<Endpoint>>,
    running: RefCell<BTreeSet<Endpoint>>,
    on_finish: Waiters,
}

impl Probes {
    /// The endpoints whose last probe has failed.
    pub(super) fn unreachable(&self) -> BTreeSet<Endpoint> {
        self.unreachable.borrow().clone()
    }

    pub(super) fn has_reached(&self, endpoint: Endpoint) -> bool {
        self.probed_at.borrow().get(&endpoint).is_some_and(|at| at.elapsed() < SUCCESS_LIFETIME)
            && !self.unreachable.borrow().contains(&endpoint)
    }

    pub(super) fn clear(&self) {
        self.probed_at.borrow_mut().clear();
        self.unreachable.borrow_mut().clear();
    }

    /// Probes the endpoints that have no recent result. No probe starts after `TIMEOUT`, so if
    /// hundreds of endpoints are silent, some are left for the next lookup.
    pub(super) async fn refresh(&self, endpoints: &BTreeSet<Endpoint>) {
        let started_at = Instant::now();

        while started_at.elapsed() < TIMEOUT {
            let due = self.due(endpoints);
            if due.is_empty() {
                return;
            }

            let claims: Vec<_> =
                due.into_iter().filter_map(|endpoint| self.claim(endpoint)).collect();
            if claims.is_empty() {
                self.wait_for_running().await;
            } else {
                join_all(claims.into_iter().map(Claim::probe)).await;
            }
            yield_now().await;
        }
    }

    /// Returns the endpoints without a recent result, starting with those that have waited longest.
    fn due(&self, endpoints: &BTreeSet<Endpoint>) -> Vec<Endpoint> {
        let probed_at = self.probed_at.borrow();

        let mut due = Vec::new();
        for endpoint in endpoints {
            if probed_at.get(endpoint).is_none_or(|time| time.elapsed() >= PROBE_INTERVAL) {
                due.push(*endpoint);
            }
        }
        due.sort_unstable_by_key(|endpoint| probed_at.get(endpoint));
        due
    }

    /// Returns `None` if the endpoint is being probed, or too many others are.
    fn claim(&self, endpoint: Endpoint) -> Option<Claim<'_>> {
        let mut running = self.running.borrow_mut();
        if running.len() >= RUNNING_MAX || !running.insert(endpoint) {
            return None;
        }
        Some(Claim { probes: self, endpoint })
    }

    /// Waits for the probes that other lookups have started.
    async fn wait_for_running(&self) {
        let awaited = self.running.borrow().clone();
        self.on_finish.wait_until(|| self.running.borrow().is_disjoint(&awaited)).await;
    }
}

/// The right to probe an endpoint. Dropping it releases the right, so a lookup may be cancelled.
struct Claim<'a> {
    probes: &'a Probes,
    endpoint: Endpoint,
}

impl Claim<'_> {
    async fn probe(self) {
        if self.endpoint.is_reachable().await {
            self.probes.unreachable.borrow_mut().remove(&self.endpoint);
        } else {
            self.probes.unreachable.borrow_mut().insert(self.endpoint);
        }
        self.probes.probed_at.borrow_mut().insert(self.endpoint, Instant::now());
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.probes.running.borrow_mut().remove(&self.endpoint);
        self.probes.on_finish.wake_all();
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_refused_connection_fails_only_the_probe_of_a_tcp_port() {
        let is_reachable = |address, udp| smol::block_on(Endpoint { address, udp }.is_reachable());
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("bound");
        assert!(is_reachable(address, false));

        // No test listens at this address.
        let closed = SocketAddr::from(([127, 0, 0, 7], address.port()));
        assert!(!is_reachable(closed, false), "TCP");
        assert!(is_reachable(closed, true), "UDP");
        assert!(is_reachable(SocketAddr::new(closed.ip(), 0), false), "no port");
    }
}
