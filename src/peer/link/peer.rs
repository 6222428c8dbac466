//! One peer: what is known of it, and which lane a message takes.
//!
//! ```text
//!   small  ----------------------------------------> urgent
//!   Append, small  --- unless Appends go by bulk --> urgent
//!   Append, large  --- Appends go by bulk now -----> bulk, followed by a ping with its number
//!                       ^--- until the pong with the number of the last of them
//!   Transfer  -------------------------------------> bulk
//! ```
//!
//! Appends that overtake each other are rejected, and Raft then probes. So they change lanes only when the peer has received
//! everything in the lane that they leave.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::{Duration, Instant},
};

use smol::Task;

use crate::{
    input::Url,
    raft::{Envelope, Memory, Message},
    replica::PeerMessage,
    types::{Bytes, EntryId, NodeId, Start},
};

use crate::peer::{
    protocol::{Bye, Purpose, URGENT_BYTES_MAX, wire_bytes},
    tls::Shown,
};

use super::{PeerFigures, connection::Connection, lane::Lane};

/// See the module.
pub(in crate::peer) struct Peer {
    pub(in crate::peer) id: NodeId,
    pub(in crate::peer) urls: RefCell<Vec<Url>>,
    pub(in crate::peer) is_kept: Cell<bool>,
    pub(in crate::peer) kept_since: Cell<Instant>,
    /// The incarnation of its data directory; 0: unknown. It never changes, since a board with a wiped disk gets another id.
    pub(in crate::peer) incarnation: Cell<u64>,
    /// What this board remembers of it, and sends it when it connects.
    pub(in crate::peer) memory: Cell<Memory>,
    /// SHA-256 of its public key in the member table. Empty: it is identified by certificate files, or not at all.
    key: RefCell<Bytes>,
    /// According to the member table.
    pub(in crate::peer) votes: Cell<bool>,
    /// The bulk connection is kept, too.
    pub(in crate::peer) fills: Cell<bool>,
    /// This board has not seen it in any member table.
    pub(in crate::peer) is_guest: Cell<bool>,
    lanes: [Lane; 2],
    /// The tasks that connect to it. They end with it.
    pub(in crate::peer) dialling: RefCell<Vec<Task<()>>>,
    /// While Appends go by bulk: the number of the last of them.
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
    /// What is counted of it. `figures` completes this.
    pub(in crate::peer) counted: RefCell<PeerFigures>,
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
    pub(in crate::peer) fn keeps(&self, purpose: Purpose) -> bool {
        self.is_kept.get() && (purpose == Purpose::Urgent || self.fills.get())
    }

    /// Takes the incarnation from the member table, which overrides an earlier greeting. 0: the table has none.
    pub(in crate::peer) fn set_incarnation(&self, listed: u64) {
        if listed == 0 || listed == self.incarnation.get() {
            return;
        }
        if self.incarnation.replace(listed) != 0 {
            self.end(Bye::NotMember);
        }
    }

    /// Takes the incarnation from a greeting. Returns false if it belongs to other data.
    pub(super) fn is_incarnation(&self, greeted: u64) -> bool {
        if self.incarnation.get() == 0 {
            self.incarnation.set(greeted);
        }
        self.incarnation.get() == greeted
    }

    /// The peer's process has restarted. Messages of its earlier start that were not read yet no longer count, because that start
    /// cannot be told of the outcome. So its connections end.
    pub(in crate::peer) fn has_started(&self, start: Start) {
        let outdated = |connection: &Rc<Connection>| connection.start != start;
        self.connections().iter().filter(|it| outdated(it)).for_each(|it| it.end(Bye::Replaced));
    }

    /// The peer has sent something on this connection, so it has read this board's greeting. From now on its start is known, and
    /// later greetings need not mention earlier starts.
    pub(super) fn knows_greeting(&self, connection: &Connection) {
        if connection.start != Start::NONE && connection.bye().is_none() {
            self.memory.set(Memory { start: connection.start, ..self.memory.get() });
        }
    }

    pub(super) fn has_said(&self, envelope: &Envelope, term_start: Option<EntryId>) {
        let mut memory = self.memory.get();
        memory.hear(envelope, term_start);
        self.memory.set(memory);
    }

    /// Takes the key from the member table. Connections that were made with another key end.
    pub(in crate::peer) fn set_key(&self, listed: Bytes) {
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

    /// Tells whether the shown key identifies this peer. If the table has no key, any does.
    pub(in crate::peer) fn is_key(&self, shown: Option<&Shown>) -> bool {
        let key = self.key.borrow();
        key.is_empty() || shown.is_some_and(|shown| shown.is(&key))
    }

    pub(in crate::peer) fn has_key(&self) -> bool {
        !self.key.borrow().is_empty()
    }

    pub(in crate::peer) fn lane(&self, purpose: Purpose) -> &Lane {
        &self.lanes[purpose as usize]
    }

    pub(super) fn ping_answered(&self, took: Duration) {
        let mut counted = self.counted.borrow_mut();
        counted.round_trip = Some(took);
        counted.round_trips.add(took);
    }

    pub(in crate::peer) fn send(&self, message: PeerMessage) {
        let purpose = self.purpose_of(&message);
        self.lane(purpose).push(message);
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

    /// Everything in the bulk lane was written: asks the peer to confirm when it has arrived.
    pub(super) fn bulk_written(&self, connection: &Connection) {
        if let Some(number) = self.by_bulk.get() {
            connection.ask(number);
        }
    }

    /// The peer has received all Appends by bulk up to this one.
    pub(super) fn bulk_arrived(&self, number: u64) {
        if self.by_bulk.get() == Some(number) {
            self.by_bulk.set(None);
        }
    }

    /// Appends under way in bulk are lost, and Raft will probe. So Appends may use the urgent lane again.
    pub(super) fn bulk_lost(&self) {
        self.by_bulk.set(None);
    }

    pub(in crate::peer) fn connections(&self) -> Vec<Rc<Connection>> {
        self.lanes.iter().flat_map(Lane::connections).collect()
    }

    /// Ends all connections, and the tasks that connect.
    pub(in crate::peer) fn end(&self, why: Bye) {
        self.dialling.borrow_mut().clear();
        self.connections().iter().for_each(|connection| connection.end(why));
    }

    pub(in crate::peer) fn figures(&self) -> PeerFigures {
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
    use crate::types::{Bytes, Entry, EntryId, Index, Payload, ProposalId, Term};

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
