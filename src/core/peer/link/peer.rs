//! The state of one peer: its queues, its connections and its identity.
//!
//! `lane_choice` assigns messages to the peer's two [lanes](crate#behaviour).
//!
//! The member table lists the peer's key and its incarnation. A connection presents the key in the
//! TLS handshake, and the incarnation in its [`Greeting`]. `Peer` closes
//! connections that no longer match the table.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use smol::Task;
use solder_base::input::Url;
use solder_base::tls::sha256;
use solder_base::types::{Bytes, CallTimeouts, EntryId, NodeId, ProcessStart};
use solder_raft::{Envelope, PeerMemory};

use super::PeerMetrics;
use super::connection::Connection;
use super::lane::Lane;
use super::lane_choice::BulkAppends;
use super::reachability::FailedAttempt;
use crate::protocol::{CloseReason, Greeting, Purpose, version};
use crate::tls::PresentedKeys;

/// Another member: its addresses, identity, two lanes and metrics.
#[derive(Default)]
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    pub(crate) urls: RefCell<Vec<Url>>,
    /// The peer's end of the latest connection.
    pub(crate) last_address: Cell<Option<IpAddr>>,
    /// Since when the urgent connection is kept open even when it is idle. `None` if it is not kept
    /// open.
    pub(crate) keep_alive_since: Cell<Option<Instant>>,
    /// The random ID of the peer's data directory, or 0 if unknown. A member keeps it for life,
    /// because a board with a wiped disk gets a new member ID.
    pub(crate) incarnation: Cell<u64>,
    /// The latest run of the peer's process, and the votes and acknowledgements that it has sent.
    /// Each greeting returns this to the peer, which can then tell whether its disk has lost them.
    pub(crate) memory: Cell<PeerMemory>,
    /// SHA-256 of the peer's public key, from the member table. Empty if the peer is authenticated
    /// by certificate files, or not at all.
    key: RefCell<Bytes>,
    /// The peer is a voter or about to become one, according to the member table.
    pub(crate) is_voter: Cell<bool>,
    /// Keep the bulk connection open too, because the peer sends its store to this board.
    pub(crate) keep_bulk_alive: Cell<bool>,
    /// The peer has not appeared in any member table on this board.
    pub(crate) is_guest: Cell<bool>,
    /// The peer's last greeting had a version that is too old (see `protocol::version`).
    is_too_old: Cell<bool>,
    lanes: [Lane; 2],
    /// The dial tasks. They are cancelled when the peer is dropped.
    pub(crate) dial_tasks: RefCell<Vec<Task<()>>>,
    pub(super) bulk_appends: BulkAppends,
    pub(super) liveness: Liveness,
    /// The peer's counters. `metrics` adds the derived values.
    pub(crate) counters: RefCell<PeerMetrics>,
}

/// Whether a peer is connected and responds, and since when.
#[derive(Default)]
pub(super) struct Liveness {
    /// `PeerEvent::Disconnected` was sent, and there was no connection since.
    pub(super) reported_lost: Cell<bool>,
    /// Since when there has been an urgent connection without a break. `None` if there is none now.
    pub(super) active_since: Cell<Option<Instant>>,
    /// The time when the last urgent connection ended, or when this peer was added if there was
    /// none yet. `None` while there is an urgent connection.
    pub(super) inactive_since: Cell<Option<Instant>>,
    /// When the peer last sent anything.
    pub(super) responded_at: Cell<Option<Instant>>,
    /// When this board sent the first ping after `responded_at`.
    pub(super) awaited_since: Cell<Option<Instant>>,
    pub(super) timeouts: Cell<CallTimeouts>,
    /// The last failed attempt to connect to each address.
    pub(super) failures: RefCell<Vec<FailedAttempt>>,
}

impl Peer {
    pub(super) fn new(id: NodeId, local_id: NodeId, queue_bytes_max: u64) -> Peer {
        let prefers_outbound = local_id < id;
        let lanes =
            Purpose::LANES.map(|purpose| Lane::new(purpose, prefers_outbound, queue_bytes_max));

        let liveness =
            Liveness { inactive_since: Cell::new(Some(Instant::now())), ..Liveness::default() };
        Peer { id, lanes, liveness, ..Peer::default() }
    }

    /// Tells whether to keep a connection even if there is nothing to send.
    pub(crate) fn keeps_alive(&self, purpose: Purpose) -> bool {
        let applies_to_lane = purpose == Purpose::Urgent || self.keep_bulk_alive.get();
        self.keep_alive_since.get().is_some() && applies_to_lane
    }

    /// Sets whether to keep the urgent connection open. Enabling it again keeps the earlier time.
    pub(crate) fn set_keep_alive(&self, keep_alive: bool) {
        if !keep_alive {
            self.keep_alive_since.set(None);
        } else if self.keep_alive_since.get().is_none() {
            self.keep_alive_since.set(Some(Instant::now()));
        }
    }

    /// Takes the incarnation from the member table, which overrides an earlier greeting. 0: the
    /// table has none.
    pub(crate) fn set_incarnation(&self, listed: u64) {
        if listed == 0 || listed == self.incarnation.get() {
            return;
        }

        // Connections that greeted with another incarnation are not from this member.
        let previous = self.incarnation.replace(listed);
        if previous != 0 {
            self.close_connections(CloseReason::NotMember);
        }
    }

    /// Checks the incarnation in a greeting, and adopts it if none is known yet. Returns false on a
    /// mismatch.
    pub(super) fn check_incarnation(&self, incarnation: u64) -> bool {
        if self.incarnation.get() == 0 {
            self.incarnation.set(incarnation);
        }
        self.incarnation.get() == incarnation
    }

    pub(crate) fn is_too_old(&self) -> bool {
        self.is_too_old.get()
    }

    /// Updates `is_too_old` from an authenticated greeting, and disconnects a peer that is.
    pub(crate) fn record_version(&self, theirs: &Greeting) {
        let was_too_old = self.is_too_old.replace(theirs.is_too_old());
        if theirs.is_too_old() && !was_too_old {
            log::warn!("refused member {}: {}", self.id, version::TOO_OLD);
            // Other reasons would tell the peer that it was removed, or that this board is off.
            self.close_connections(CloseReason::Idle);
        }
    }

    /// Closes connections from earlier runs of the peer's process. Their unread messages are
    /// discarded, because the process that sent them can no longer learn the outcome.
    pub(crate) fn close_stale_connections(&self, start: ProcessStart) {
        for connection in self.connections() {
            if connection.peer_start != start {
                connection.close(CloseReason::Replaced);
            }
        }
    }

    /// Remembers the current run of the peer's process instead of the previous run. Call it only
    /// after the peer has sent a frame, which shows that it has read this board's greeting. The
    /// peer needs the previous run from that greeting to check its disk.
    pub(super) fn record_start(&self, connection: &Connection) {
        if connection.peer_start != ProcessStart::NONE && connection.is_open() {
            self.memory.set(PeerMemory { start: connection.peer_start, ..self.memory.get() });
        }
    }

    /// Adds a vote or an acknowledgement from the peer to `memory`. `term_start` is the first entry
    /// of the latest term in which this board has led.
    pub(super) fn record_message(&self, envelope: &Envelope, term_start: Option<EntryId>) {
        let mut memory = self.memory.get();
        memory.observe(envelope, term_start);
        self.memory.set(memory);
    }

    /// Sets the key from the member table, and closes connections that presented a different key.
    pub(crate) fn set_key(&self, listed: Bytes) {
        if *self.key.borrow() == listed {
            return;
        }

        *self.key.borrow_mut() = listed;
        for connection in self.connections() {
            if !self.key_matches(connection.peer_keys.as_ref()) {
                connection.close(CloseReason::WrongKey);
            }
        }
    }

    /// Whether the presented key identifies this peer. If the table lists no key, any key is
    /// accepted.
    pub(crate) fn key_matches(&self, presented: Option<&PresentedKeys>) -> bool {
        let key = self.key.borrow();
        key.is_empty() || presented.is_some_and(|presented| presented.contains(&key))
    }

    /// Whether the member table lists exactly this public key.
    pub(crate) fn is_listed_key(&self, public_key: &[u8]) -> bool {
        self.key.borrow()[..] == sha256(public_key)
    }

    pub(crate) fn has_key(&self) -> bool {
        !self.key.borrow().is_empty()
    }

    pub(crate) fn lane(&self, purpose: Purpose) -> &Lane {
        &self.lanes[purpose as usize]
    }

    pub(super) fn record_round_trip(&self, round_trip: Duration) {
        let mut counters = self.counters.borrow_mut();
        counters.round_trip = Some(round_trip);
        counters.round_trips.observe(round_trip);
    }

    pub(crate) fn connections(&self) -> Vec<Rc<Connection>> {
        self.lanes.iter().flat_map(Lane::connections).collect()
    }

    /// Closes all connections and cancels the dial tasks.
    pub(crate) fn disconnect(&self, reason: CloseReason) {
        self.dial_tasks.borrow_mut().clear();
        self.close_connections(reason);
    }

    fn close_connections(&self, reason: CloseReason) {
        for connection in self.connections() {
            connection.close(reason);
        }
    }

    pub(crate) fn metrics(&self) -> PeerMetrics {
        let counters = self.counters.borrow().clone();
        let dropped: u64 = self.lanes.iter().map(|lane| lane.queue.borrow().dropped()).sum();

        let is_active =
            self.lane(Purpose::Urgent).is_connected() && self.unresponsive_since().is_none();
        let active_since = if is_active { self.liveness.active_since.get() } else { None };

        PeerMetrics {
            id: self.id,
            is_active,
            active_for: active_since.map(|since| since.elapsed()),
            dropped: counters.dropped + dropped,
            ..counters
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_dialling_after_the_incarnation_is_corrected() {
        let executor = smol::LocalExecutor::new();
        let peer = Peer::new(NodeId(2), NodeId(1), 1 << 20);
        peer.dial_tasks.borrow_mut().push(executor.spawn(std::future::pending()));
        assert!(peer.check_incarnation(7));

        peer.set_incarnation(8);

        assert!(!peer.check_incarnation(7));
        assert_eq!(peer.dial_tasks.borrow().len(), 1);
    }
}
