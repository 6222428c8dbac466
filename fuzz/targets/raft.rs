//! Fuzz target for the Raft node, with any messages that a peer could send.
//!
//! ```text
//! | 0     | 1 ..                                     |
//! | state | steps                                    |     state: selects the node's state before the first step
//!
//! step:  00..0f  ticks               10..1f  the log and the store finish their work
//!        20..3f  a request to the node
//!        40..ff  a message: | length | postcard(Envelope) |; bits of the step select the fields that are made plausible
//! ```

use solder_base::types::{
    Bugs, Bytes, Entry, EntryId, HardState, Index, Membership, MembershipChange, NodeId, Payload,
    ProposalId, Term,
};
use solder_raft::{Envelope, InitialState, Message, Node, Options, RejectReason, WriteTicket};

const ME: NodeId = NodeId(1);

/// A bit of a message's step: the message is sent to this node by a member.
const ADDRESSED: u8 = 0x80;
/// A bit of a message's step: the message has the node's term, or the next one.
const IN_TERM: u8 = 0x40;
/// A bit of a message's step: if the message is an Append, its entries continue the node's log or
/// replace the last ones.
const FOLLOWING: u8 = 0x20;

/// A Raft node, and the work that its WAL and store have not finished yet.
struct FuzzedNode {
    node: Node,
    ticket: Option<WriteTicket>,
    applied: Option<Index>,
    /// The number of entries that the node may hold at most: the initial ones, those it received,
    /// and those it may have appended for requests and elections.
    entries_max: u64,
}

/// Runs the steps. None of them may make the node panic, create work without end, or hold more
/// entries than `entries_max`.
pub fn raft_step(data: &[u8]) {
    let Some((state, mut rest)) = data.split_first() else { return };
    let mut fuzzed = FuzzedNode::new(*state);
    while let Some((step, after)) = rest.split_first() {
        rest = fuzzed.step(*step, after);
        fuzzed.check();
    }
    fuzzed.settle();
    fuzzed.check();
}

impl FuzzedNode {
    /// Creates a node with up to three entries. It is one of three voters, one of two, a single
    /// voter, a learner, or a node that does not know the membership yet. It may also be a
    /// candidate or leader, or be catching up.
    fn new(state: u8) -> FuzzedNode {
        let mut membership = match state % 5 {
            0 => Membership::from_voters([1, 2, 3].map(NodeId)),
            1 => Membership::from_voters([1, 2].map(NodeId)),
            2 => Membership::from_voters([ME]),
            3 => Membership::from_voters([2, 3].map(NodeId)),
            _ => Membership::default(),
        };
        if state % 5 == 3 {
            membership.learners.insert(ME);
        }
        let entries: Vec<Entry> = (1..=u64::from(state >> 6))
            .map(|index| Entry {
                id: EntryId::new(index.div_ceil(2), index),
                payload: Payload::Empty,
            })
            .collect();
        let hard_state = HardState { term: Term(2), vote: None };
        let restored = InitialState { hard_state, membership, entries, ..InitialState::default() };
        let node = Node::new(options(), restored, fastrand::Rng::with_seed(u64::from(state)));
        let mut fuzzed = FuzzedNode { node, ticket: None, applied: None, entries_max: 8 };
        if state & 0x08 != 0 {
            fuzzed.receive(NodeId(2), Term(2), Message::TimeoutNow);
        }
        if state & 0x18 == 0x18 {
            let term = fuzzed.node.term();
            fuzzed.receive(NodeId(2), term, Message::VoteResponse { pre: false, granted: true });
        }
        if state & 0x20 != 0 && state & 0x08 == 0 {
            fuzzed.node.begin_catch_up();
        }
        fuzzed
    }

    fn receive(&mut self, from: NodeId, term: Term, message: Message) {
        self.node.step(Envelope { from, to: ME, term, message });
        self.settle();
    }

    /// Runs one step, and returns the rest of the input.
    fn step<'a>(&mut self, step: u8, rest: &'a [u8]) -> &'a [u8] {
        match step {
            0x00..=0x0f => {
                for _ in 0..=step {
                    self.tick();
                }
            }
            0x10..=0x1f => self.settle(),
            0x20..=0x3f => self.request(step),
            _ => return self.message(step, rest),
        }
        rest
    }

    fn tick(&mut self) {
        self.node.tick();
        // The node may have been elected and have appended an entry.
        self.entries_max += 1;
    }

    fn request(&mut self, step: u8) {
        let id = ProposalId { origin: ME, number: self.entries_max };
        let peer = NodeId(u64::from(step & 3));
        self.entries_max += 1;
        match step >> 2 & 7 {
            0 => self.node.propose(id, Bytes::from(vec![0; 100])),
            1 => self.node.read_index(id),
            2 => {
                self.node.change_members(id, MembershipChange::AddLearner(NodeId(4)), Bytes::new())
            }
            3 => self.node.change_members(id, MembershipChange::Remove(peer), Bytes::new()),
            4 => drop(self.node.transfer_leader(Some(peer))),
            5 => {
                self.node.peer_lost(peer);
                self.node.peer_connected(peer);
            }
            6 => self.node.set_reject_reason((step & 1 == 0).then_some(RejectReason::NoSpace)),
            _ => self.node.set_election_ticks(u32::from(step & 3) + 1),
        }
    }

    fn message<'a>(&mut self, step: u8, rest: &'a [u8]) -> &'a [u8] {
        let Some((&length, rest)) = rest.split_first() else { return rest };
        let (bytes, rest) = rest.split_at(usize::from(length).min(rest.len()));
        if let Ok(mut envelope) = postcard::from_bytes::<Envelope>(bytes) {
            self.make_plausible(step, &mut envelope);
            let received = if let Message::Append { entries, .. } = &envelope.message {
                entries.len()
            } else {
                1
            };
            self.entries_max += received as u64 + 1;
            self.node.step(envelope);
        }
        rest
    }

    fn make_plausible(&self, step: u8, envelope: &mut Envelope) {
        if step & ADDRESSED != 0 {
            envelope.from = NodeId(2 + u64::from(step & 1));
            envelope.to = ME;
        }
        if step & IN_TERM != 0 {
            envelope.term = Term(self.node.term().0 + u64::from(step >> 1 & 1));
        }
        if step & FOLLOWING != 0
            && let Message::Append { prev, entries, .. } = &mut envelope.message
        {
            let last = self.node.last();
            *prev = EntryId {
                index: Index(last.index.0.saturating_sub(u64::from(step >> 2 & 3))),
                ..last
            };
            prev.term = self.node.term_at(prev.index).unwrap_or(last.term);
            for (entry, index) in entries.iter_mut().zip(prev.index.0 + 1..) {
                entry.id = EntryId { term: envelope.term, index: Index(index) };
            }
        }
    }

    /// Lets the log and the store finish their work, until the node has no more of it.
    fn settle(&mut self) {
        for _ in 0..100 {
            while self.node.has_ready() {
                let ready = self.node.ready();
                self.ticket = ready.persist.map(|persist| persist.ticket).or(self.ticket);
                self.applied = ready.apply.last().map(Entry::index).or(self.applied);
            }
            if let Some(ticket) = self.ticket.take() {
                self.node.persisted(ticket);
            }
            if let Some(index) = self.applied.take() {
                self.node.applied(index);
            }
            if !self.node.has_ready() {
                return;
            }
        }
        panic!("the node creates work without end: {:?}", self.node.status());
    }

    fn check(&mut self) {
        self.node.check_invariants();

        let status = self.node.status();
        let held = status.last.index.0 - status.before.index.0;
        assert!(
            held <= self.entries_max,
            "{held} entries held, at most {} expected: {status:?}",
            self.entries_max
        );
        assert!(
            status.durable <= status.last.index && status.commit <= status.last.index,
            "{status:?}"
        );
        assert!(
            status.before.index <= status.applied && status.applied <= status.commit,
            "{status:?}"
        );
    }
}

fn options() -> Options {
    Options {
        id: ME,
        election_ticks: 4,
        heartbeat_ticks: 1,
        power_cut_ticks: 600,
        append_bytes_max: 400,
        window_bytes: 800,
        uncommitted_bytes_max: 2_000,
        tail_bytes_max: 1_000,
        lag_bytes_max: 1_000,
        apply_bytes_max: 2_000,
        reads_max: 4,
        relay_fanout: 2,
        relay_check_ticks: 40,
        relay_busy_entries: 2,
        auto_repair: true,
        bugs: Bugs::default(),
    }
}
