//! Reports to users how long a peer has been unreachable, at which addresses, and why.
//!
//! A peer is reachable if it is connected and responds to pings. A connection alone proves nothing,
//! because the kernel keeps acknowledging data for a frozen process.

use std::time::{Duration, Instant};

use solder_base::input::Url;
use solder_base::types::{CallTimeouts, NodeId};

use super::connection::Connection;
use super::{DialError, Peer};
use crate::protocol::{PROBE_AFTER, Purpose};

const NOT_RESPONDING: &str = "not responding";

/// Whether one peer can be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerReachability {
    pub id: NodeId,
    /// How long the peer has been disconnected or unresponsive. `None` if it is reachable.
    pub disconnected_for: Option<Duration>,
    /// How long this board has been trying to connect. `None` if the peer is reachable or needs no
    /// permanent connection.
    pub tried_for: Option<Duration>,
    /// Each address with the error of its last attempt, or `None` if it was not tried. Addresses
    /// that belong to another board come last.
    pub attempts: Vec<(Url, Option<String>)>,
    /// The peer runs a version that this board refuses.
    pub is_too_old: bool,
}

impl PeerReachability {
    /// How long the peer is known to have been unreachable. That can be less than
    /// `disconnected_for`, because a peer may be online while this board needs no connection to it.
    pub fn unreachable_for(&self) -> Option<Duration> {
        self.tried_for.or(self.disconnected_for)
    }
}

/// A failed attempt to connect to one address.
pub(super) struct FailedAttempt {
    url: Url,
    reason: String,
}

impl Peer {
    pub(crate) fn set_timeouts(&self, timeouts: CallTimeouts) {
        self.liveness.timeouts.set(timeouts);
    }

    /// Sends a ping, and starts waiting for any data from the peer.
    pub(crate) fn ping(&self, connection: &Connection) {
        connection.ping();
        if self.liveness.awaited_since.get().is_none() {
            self.liveness.awaited_since.set(Some(Instant::now()));
        }
    }

    /// Pings a peer that has been silent for `PROBE_AFTER`, unless a ping is outstanding.
    pub(super) fn probe_if_silent(&self) {
        let is_silent =
            self.liveness.responded_at.get().is_some_and(|at| at.elapsed() >= PROBE_AFTER);
        let is_ping_outstanding = self.liveness.awaited_since.get().is_some();

        if is_silent && !is_ping_outstanding {
            for connection in self.lane(Purpose::Urgent).connections() {
                self.ping(&connection);
            }
        }
    }

    /// Records that the peer has sent data, which counts as the response to any ping.
    pub(super) fn record_response(&self) {
        self.liveness.responded_at.set(Some(Instant::now()));
        self.liveness.awaited_since.set(None);
    }

    /// Returns the time of the first unanswered ping, if its response is overdue.
    pub(super) fn unresponsive_since(&self) -> Option<Instant> {
        let timeout = self.liveness.timeouts.get().ping;
        self.liveness.awaited_since.get().filter(|since| since.elapsed() >= timeout)
    }

    pub(crate) fn reachability(&self) -> PeerReachability {
        let inactive_since = self.liveness.inactive_since.get();
        let is_connected = inactive_since.is_none();
        let frozen_since = if is_connected { self.unresponsive_since() } else { None };
        let disconnected_for = inactive_since.or(frozen_since).map(|since| since.elapsed());

        let tried_for = match (disconnected_for, self.keep_alive_since.get()) {
            (Some(downtime), Some(needed_since)) => Some(downtime.min(needed_since.elapsed())),
            _ => None,
        };

        let attempts = self.attempts(frozen_since.is_some());
        let is_too_old = self.is_too_old();
        PeerReachability { id: self.id, disconnected_for, tried_for, attempts, is_too_old }
    }

    /// Returns `PeerReachability::attempts`. A frozen peer is connected, but does not respond.
    fn attempts(&self, is_frozen: bool) -> Vec<(Url, Option<String>)> {
        let failures = self.liveness.failures.borrow();
        let urls = self.urls.borrow();

        let mut attempts = Vec::with_capacity(urls.len());
        for url in urls.iter() {
            let reason = if is_frozen {
                Some(NOT_RESPONDING.to_owned())
            } else {
                let failure = failures.iter().find(|failure| failure.url == *url);
                failure.map(|failure| failure.reason.clone())
            };
            attempts.push((url.clone(), reason));
        }

        // Addresses that another board has taken are no longer dialled, but they still explain the
        // failure.
        for failure in failures.iter() {
            if !urls.contains(&failure.url) {
                attempts.push((failure.url.clone(), Some(failure.reason.clone())));
            }
        }
        attempts
    }

    /// Replaces the peer's URLs. Returns whether they changed.
    pub(crate) fn set_urls(&self, urls: Vec<Url>) -> bool {
        self.liveness.failures.borrow_mut().retain(|failure| urls.contains(&failure.url));

        let has_changed = *self.urls.borrow() != urls;
        *self.urls.borrow_mut() = urls;
        has_changed
    }

    /// Keeps the reason of a failed attempt, one for each address.
    pub(super) fn record_failure(&self, url: &Url, error: &DialError) {
        let mut failures = self.liveness.failures.borrow_mut();
        failures.retain(|failure| failure.url != *url);
        failures.push(FailedAttempt { url: url.clone(), reason: error.summary(url) });
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    const ECONNREFUSED: i32 = 111;
    const EHOSTUNREACH: i32 = 113;

    #[test]
    fn reports_the_last_failure_of_each_address() {
        let peer = Peer::new(NodeId(2), NodeId(1), 1 << 20);
        let url = |url| Url::parse(url).expect("a URL");
        let plain = url("http://10.0.0.2:2380");
        let tls = url("https://10.0.0.2:2380");
        peer.set_urls(vec![plain.clone(), tls.clone()]);

        peer.record_failure(&plain, &DialError::Io(io::Error::from_raw_os_error(EHOSTUNREACH)));
        peer.record_failure(&plain, &DialError::Io(io::Error::from_raw_os_error(ECONNREFUSED)));
        let handshake = io::Error::new(io::ErrorKind::InvalidData, "unknown issuer");
        peer.record_failure(&tls, &DialError::Io(handshake));

        let reach = peer.reachability();
        assert!(reach.disconnected_for.is_some());
        let reasons = [(plain, "connection refused"), (tls.clone(), "TLS: unknown issuer")];
        assert_eq!(reach.attempts, reasons.map(|(url, why)| (url, Some(why.to_owned()))));

        // The reason is dropped with its address.
        let new = url("http://10.0.0.3:2380");
        assert!(peer.set_urls(vec![new.clone(), tls.clone()]));
        peer.record_failure(&tls, &DialError::TimedOut);
        assert_eq!(
            peer.reachability().attempts,
            [(new, None), (tls.clone(), Some("timed out".to_owned()))]
        );

        // The reason is kept if another board has taken the address, although it is no longer
        // dialled.
        peer.record_failure(&tls, &DialError::OtherMember(NodeId(3)));
        peer.urls.borrow_mut().pop();
        let reach = peer.reachability();
        assert_eq!(reach.attempts[1], (tls, Some("the address belongs to member 3".to_owned())));
    }
}
