//! Reports to users how long a peer has been unreachable, at which addresses, and why.
//!
//! A peer is reachable if it is connected and responds to pings. A connection alone proves nothing,
//! because the kernel keeps acknowledging data for a frozen process.

use std::time::{Duration, Instant};

use solder_base::input::Url;
use solder_base::types::NodeId;

use super::connection::Connection;
use super::{DialError, Peer};
use crate::peer::protocol::{PROBE_AFTER, Purpose, RESPONSE_TIMEOUT};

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
}

impl Peer {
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
        if is_silent && self.liveness.awaited_since.get().is_none() {
            for connection in self.lane(Purpose::Urgent).connections() {
                self.ping(&connection);
            }
        }
    }

    pub(super) fn record_response(&self) {
        self.liveness.responded_at.set(Some(Instant::now()));
        self.liveness.awaited_since.set(None);
    }

    /// Returns the time of the first unanswered ping, if its response is overdue.
    pub(super) fn unresponsive_since(&self) -> Option<Instant> {
        self.liveness.awaited_since.get().filter(|since| since.elapsed() >= RESPONSE_TIMEOUT)
    }

    pub(crate) fn reachability(&self) -> PeerReachability {
        let failures = self.liveness.failures.borrow();
        let frozen_since =
            self.unresponsive_since().filter(|_| self.liveness.inactive_since.get().is_none());
        let reason = |url: &Url| match frozen_since {
            Some(_) => Some(NOT_RESPONDING.to_owned()),
            None => failures.iter().find(|(at, _)| at == url).map(|(_, why)| why.clone()),
        };
        let urls = self.urls.borrow();
        // Addresses that another board has taken are no longer dialled, but they still explain the
        // failure.
        let reassigned = failures.iter().filter(|(at, _)| !urls.contains(at));
        let reassigned = reassigned.map(|(at, why)| (at.clone(), Some(why.clone())));
        let disconnected_for =
            self.liveness.inactive_since.get().or(frozen_since).map(|since| since.elapsed());
        let keep_alive_for = self.keep_alive_since.get().map(|since| since.elapsed());
        PeerReachability {
            id: self.id,
            disconnected_for,
            tried_for: disconnected_for.zip(keep_alive_for).map(|(down, kept)| down.min(kept)),
            attempts: urls.iter().map(|url| (url.clone(), reason(url))).chain(reassigned).collect(),
        }
    }

    /// Replaces the peer's URLs. Returns whether they changed.
    pub(crate) fn set_urls(&self, urls: Vec<Url>) -> bool {
        self.liveness.failures.borrow_mut().retain(|(at, _)| urls.contains(at));
        self.urls.replace(urls) != *self.urls.borrow()
    }

    /// Keeps the reason of a failed attempt, one for each address.
    pub(super) fn record_failure(&self, url: &Url, error: &DialError) {
        let mut failures = self.liveness.failures.borrow_mut();
        failures.retain(|(at, _)| at != url);
        failures.push((url.clone(), error.summary(url)));
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn reasons_of_failed_attempts() {
        let peer = Peer::new(NodeId(2), NodeId(1), 1 << 20);
        let url = |url| Url::parse(url).expect("a URL");
        let (plain, tls) = (url("http://10.0.0.2:2380"), url("https://10.0.0.2:2380"));
        peer.set_urls(vec![plain.clone(), tls.clone()]);
        let os = io::Error::from_raw_os_error;
        peer.record_failure(&plain, &DialError::Io(os(113)));
        peer.record_failure(&plain, &DialError::Io(os(111)));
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
