//! The state of one peer, and the choice of lane for each message.
//!
//! ```text
//!   small  ----------------------------------------> urgent
//!   Append, small  --- unless Appends go by bulk --> urgent
//!   Append, large  --- Appends go by bulk now -----> bulk, followed by a ping with its number
//!                       ^--- until the pong for the last bulk Append arrives
//!   Transfer  -------------------------------------> bulk
//! ```
//!
//! Raft rejects Appends that arrive out of order and falls back to probing. So Appends return to the urgent lane only
//! after the peer has received all Appends in the bulk lane.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::{Duration, Instant},
};

use smol::Task;
use solder_base::{
    input::Url,
    types::{Bytes, EntryId, NodeId, Start},
};
use solder_core::{
    raft::{Envelope, Memory, Message},
    replica::PeerMessage,
};

use super::{PeerFigures, connection::Connection, lane::Lane};
use crate::peer::{
    protocol::{Bye, Purpose, URGENT_BYTES_MAX, wire_bytes},
    tls::Shown,
};

/// Another member: its addresses, identity, two lanes and metrics.
pub(crate) struct Peer {
    pub(crate) id: NodeId,
    pub(crate) urls: RefCell<Vec<Url>>,
    /// Keep the urgent connection open even when it is idle.
    pub(crate) is_kept: Cell<bool>,
    pub(crate) kept_since: Cell<Instant>,
    /// The random ID of the peer's data directory, or 0 if unknown. It never changes, because a board with a wiped disk
    /// gets a new member ID.
    pub(crate) incarnation: Cell<u64>,
    /// What this board remembers about the peer. It is sent to the peer in each greeting.
    pub(crate) memory: Cell<Memory>,
    /// SHA-256 of the peer's public key, from the member table. Empty if the peer is authenticated by certificate
    /// files, or not at all.
    key: RefCell<Bytes>,
    /// The peer is a voter or about to become one, according to the member table.
    pub(crate) votes: Cell<bool>,
    /// Keep the bulk connection open too, because the peer sends its store to this board.
    pub(crate) fills: Cell<bool>,
    /// The peer has not appeared in any member table on this board.
    pub(crate) is_guest: Cell<bool>,
    lanes: [Lane; 2],
    /// The dial tasks. They are cancelled when the peer is dropped.
    pub(crate) dialling: RefCell<Vec<Task<()>>>,
    /// The sequence number of the last Append, while Appends use the bulk lane.
    by_bulk: Cell<Option<u64>>,
    next_by_bulk: Cell<u64>,
    /// `PeerEvent::Lost` was sent, and there was no connection since.
    pub(super) is_lost: Cell<bool>,
    /// Since when there has been an urgent connection without a break. `None` if there is none now.
    pub(super) active_since: Cell<Option<Instant>>,
    /// The time when the last urgent connection ended, or when this peer was added if there was none yet.
    pub(super) inactive_since: Cell<Instant>,
    /// Why the last attempts to connect failed, by address; see `reachability`.
    pub(super) failures: RefCell<Vec<(Url, String)>>,
    /// The peer's counters. `figures` adds the derived values.
    pub(crate) counted: RefCell<PeerFigures>,
}

impl Peer {
    pub(super) fn new(id: NodeId, me: NodeId, queue_bytes_max: u64) -> Peer {
        Peer {
            id,
            urls: RefCell::default(),
            is_kept: Cell::new(false),
            kept_since: Cell::new(Instant::now()),
            incarnation: Cell::new(0),
            memory: Cell::new(Memory::NONE),
            key: RefCell::default(),
            votes: Cell::new(false),
            fills: Cell::new(false),
            is_guest: Cell::new(false),
            lanes: Purpose::LANES.map(|purpose| Lane::new(purpose, me < id, queue_bytes_max)),
            dialling: RefCell::default(),
            by_bulk: Cell::new(None),
            next_by_bulk: Cell::new(0),
            is_lost: Cell::new(false),
            active_since: Cell::new(None),
            inactive_since: Cell::new(Instant::now()),
            failures: RefCell::default(),
            counted: RefCell::default(),
        }
    }

    /// Tells whether to keep a connection even if there is nothing to send.
    pub(crate) fn keeps(&self, purpose: Purpose) -> bool {
        self.is_kept.get() && (purpose == Purpose::Urgent || self.fills.get())
    }

    /// Takes the incarnation from the member table, which overrides an earlier greeting. 0: the table has none.
    pub(crate) fn set_incarnation(&self, listed: u64) {
        if listed == 0 || listed == self.incarnation.get() {
            return;
        }
        if self.incarnation.replace(listed) != 0 {
            self.end(Bye::NotMember);
        }
    }

    /// Checks the incarnation in a greeting, and adopts it if none is known yet. Returns false on a mismatch.
    pub(super) fn is_incarnation(&self, greeted: u64) -> bool {
        if self.incarnation.get() == 0 {
            self.incarnation.set(greeted);
        }
        self.incarnation.get() == greeted
    }

    /// Closes connections from earlier runs of the peer's process. Their unread messages are discarded, because the
    /// process that sent them can no longer learn the outcome.
    pub(crate) fn has_started(&self, start: Start) {
        self.connections().iter().filter(|old| old.start != start).for_each(|old| old.end(Bye::Replaced));
    }

    /// Records the peer's current `Start` once it has sent a frame, which shows that it has read this board's greeting.
    /// Later greetings then need not mention its earlier starts.
    pub(super) fn knows_greeting(&self, connection: &Connection) {
        if connection.start != Start::NONE && connection.bye().is_none() {
            self.memory.set(Memory { start: connection.start, ..self.memory.get() });
        }
    }

    /// Updates `memory` with the promises in a Raft message from the peer.
    pub(super) fn has_said(&self, envelope: &Envelope, term_start: Option<EntryId>) {
        let mut memory = self.memory.get();
        memory.hear(envelope, term_start);
        self.memory.set(memory);
    }

    /// Sets the key from the member table, and closes connections that presented a different key.
    pub(crate) fn set_key(&self, listed: Bytes) {
        if *self.key.borrow() == listed {
            return;
        }
        *self.key.borrow_mut() = listed;
        for connection in self.connections() {
            if !self.is_key(connection.shown.as_ref()) {
                connection.end(Bye::WrongKey);
            }
        }
    }

    /// Whether the presented key identifies this peer. If the table lists no key, any key is accepted.
    pub(crate) fn is_key(&self, shown: Option<&Shown>) -> bool {
        let key = self.key.borrow();
        key.is_empty() || shown.is_some_and(|shown| shown.is(&key))
    }

    pub(crate) fn has_key(&self) -> bool {
        !self.key.borrow().is_empty()
    }

    pub(crate) fn lane(&self, purpose: Purpose) -> &Lane {
        &self.lanes[purpose as usize]
    }

    pub(super) fn ping_answered(&self, took: Duration) {
        let mut counted = self.counted.borrow_mut();
        counted.round_trip = Some(took);
        counted.round_trips.add(took);
    }

    pub(crate) fn send(&self, message: PeerMessage) {
        self.lane(self.purpose_of(&message)).push(message);
    }

    fn purpose_of(&self, message: &PeerMessage) -> Purpose {
        let envelope = match message {
            PeerMessage::Raft(envelope) => envelope,
            PeerMessage::Transfer { .. } => return Purpose::Bulk,
            _ if wire_bytes(message) > URGENT_BYTES_MAX => return Purpose::Bulk,
            _ => return Purpose::Urgent,
        };
        let is_append = match &envelope.message {
            Message::Append { .. } => true,
            Message::Propose { .. } | Message::ChangeMembers { .. } | Message::Relay(_) => false,
            _ => return Purpose::Urgent,
        };
        let is_large = wire_bytes(message) > URGENT_BYTES_MAX;
        if !is_append || !(is_large || self.by_bulk.get().is_some()) {
            return if is_large { Purpose::Bulk } else { Purpose::Urgent };
        }
        // While the bulk lane is down, a large Append is dropped, so the following ones need not go by bulk.
        if !self.lane(Purpose::Bulk).queue.borrow().is_down() {
            let number = self.next_by_bulk.get();
            self.next_by_bulk.set(number + 1);
            self.by_bulk.set(Some(number));
        }
        Purpose::Bulk
    }

    /// Called when the bulk queue is drained. Sends a ping, whose pong confirms that the Appends have arrived.
    pub(super) fn bulk_written(&self, connection: &Connection) {
        if let Some(number) = self.by_bulk.get() {
            connection.ask(number);
        }
    }

    /// Called when the peer has received all bulk Appends up to `number`.
    pub(super) fn bulk_arrived(&self, number: u64) {
        if self.by_bulk.get() == Some(number) {
            self.by_bulk.set(None);
        }
    }

    /// Called when in-flight bulk Appends are lost. Raft will probe anyway, so Appends may use the urgent lane again.
    pub(super) fn bulk_lost(&self) {
        self.by_bulk.set(None);
    }

    pub(crate) fn connections(&self) -> Vec<Rc<Connection>> {
        self.lanes.iter().flat_map(Lane::connections).collect()
    }

    /// Closes all connections and cancels the dial tasks.
    pub(crate) fn end(&self, why: Bye) {
        self.dialling.borrow_mut().clear();
        self.connections().iter().for_each(|connection| connection.end(why));
    }

    pub(crate) fn figures(&self) -> PeerFigures {
        let counted = self.counted.borrow().clone();
        let dropped: u64 = self.lanes.iter().map(|lane| lane.queue.borrow().dropped()).sum();
        PeerFigures {
            id: self.id,
            is_active: self.lane(Purpose::Urgent).is_connected(),
            active_for: self.active_since.get().map(|since| since.elapsed()),
            dropped: counted.dropped + dropped,
            ..counted
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use solder_base::types::{Bytes, Entry, EntryId, Index, Payload, ProposalId, Term};

    fn raft(message: Message) -> PeerMessage {
        PeerMessage::Raft(Envelope { from: NodeId(1), to: NodeId(2), term: Term(1), message })
    }

    fn append(bytes: usize) -> PeerMessage {
        let payload = Payload::Command { id: ProposalId::default(), data: Bytes::from(vec![0; bytes]) };
        let entries = vec![Entry { id: EntryId::new(1, 1), payload }];
        raft(Message::Append { prev: EntryId::default(), entries, commit: Index(0) })
    }

    #[test]
    fn appends_leave_a_lane_only_when_it_is_empty() {
        let peer = Peer::new(NodeId(2), NodeId(1), 1 << 20);
        let large = URGENT_BYTES_MAX as usize;
        assert_eq!(peer.purpose_of(&append(10)), Purpose::Urgent);
        assert_eq!(peer.purpose_of(&append(large)), Purpose::Bulk, "number 0");
        assert_eq!(peer.purpose_of(&append(10)), Purpose::Bulk, "number 1");
        let heartbeat = raft(Message::Heartbeat { commit: Index(0), round: 1 });
        assert_eq!(peer.purpose_of(&heartbeat), Purpose::Urgent);
        peer.bulk_arrived(0);
        assert_eq!(peer.purpose_of(&append(10)), Purpose::Bulk, "number 2: 1 may be under way");
        peer.bulk_arrived(2);
        assert_eq!(peer.purpose_of(&append(10)), Purpose::Urgent);
        let propose = raft(Message::Propose { id: ProposalId::default(), data: vec![0; large].into() });
        assert_eq!(peer.purpose_of(&propose), Purpose::Bulk);
        assert_eq!(peer.purpose_of(&append(10)), Purpose::Urgent, "proposals bind nobody");
        peer.lane(Purpose::Bulk).queue.borrow_mut().down();
        assert_eq!(peer.purpose_of(&append(large)), Purpose::Bulk, "to be dropped");
        assert_eq!(peer.purpose_of(&append(10)), Purpose::Urgent, "nothing is before it");
    }
}
