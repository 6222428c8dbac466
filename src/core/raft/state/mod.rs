//! The state of a member, as in figure 3.1 of the Raft thesis. Only `Node` changes it. The
//! additions get a shared reference.

pub(crate) mod log;
pub(crate) mod log_tail;
mod lost_entries;
pub(crate) mod members;
mod peer_disk;
pub(crate) mod progress;
mod proposals;
mod queue;
pub(crate) mod quorum;
mod reads;
pub(crate) mod role;
pub(crate) mod writes;

use std::collections::BTreeSet;

use solder_base::types::{HardState, Index, NodeId, Term};

use self::log::RaftLog;
use self::members::MembershipTracker;
use self::progress::Progress;
use self::role::{Leadership, RoleState};
use self::writes::PendingWrites;
use crate::{Envelope, Message, Options};

/// No cluster ever reaches this term: at one election per microsecond it takes 146 000 years.
/// Messages with a higher term are ignored, since accepting one could exhaust the terms.
pub(crate) const TERM_MAX: Term = Term(1 << 62);
/// An index that no log ever reaches.
pub(crate) const INDEX_MAX: Index = Index(1 << 62);

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) options: Options,
    /// The current term and vote. `writes` knows whether the disk has them yet.
    pub(crate) hard_state: HardState,
    pub(crate) log: RaftLog,
    pub(crate) members: MembershipTracker,
    pub(crate) writes: PendingWrites,
    pub(crate) role: RoleState,
    pub(crate) leader: Option<NodeId>,
    /// The highest commit index that a leader has reported. This log may end before it.
    pub(crate) leader_commit: Index,
    /// Ticks since the last message from the leader, or since this member last campaigned. On a
    /// leader: ticks since the last quorum check.
    pub(crate) elapsed_ticks: u32,
    /// The random election timeout: the member campaigns when `elapsed_ticks` reaches it.
    pub(crate) timeout_ticks: u32,
    /// This member needs or is receiving a copy of the store, and applies no entries meanwhile.
    pub(crate) catching_up: bool,
}

impl State {
    pub(crate) fn id(&self) -> NodeId {
        self.options.id
    }

    pub(crate) fn term(&self) -> Term {
        self.hard_state.term
    }

    pub(crate) fn is_hard_state_durable(&self) -> bool {
        self.writes.durable() == self.hard_state
    }

    pub(crate) fn voters(&self) -> &BTreeSet<NodeId> {
        &self.members.latest().voters
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.members.is_voter(self.id())
    }

    pub(crate) fn is_sole_voter(&self) -> bool {
        members::is_sole_voter(self.members.latest(), self.id())
    }

    pub(crate) fn is_leader(&self) -> bool {
        matches!(self.role, RoleState::Leader(_))
    }

    pub(crate) fn is_candidate(&self) -> bool {
        matches!(self.role, RoleState::Candidate(_))
    }

    pub(crate) fn leadership(&self) -> Option<&Leadership> {
        let RoleState::Leader(leader) = &self.role else { return None };
        Some(leader)
    }

    /// The progress of a peer, if this member is the leader and sends entries to that peer itself.
    pub(crate) fn peer(&self, id: NodeId) -> Option<&Progress> {
        self.leadership()?.peers.get(&id)
    }

    pub(crate) fn peer_mut(&mut self, id: NodeId) -> Option<&mut Progress> {
        let RoleState::Leader(leader) = &mut self.role else { return None };
        leader.peers.get_mut(&id)
    }

    /// Leader: the peer has responded within two election timeouts.
    pub(crate) fn has_responded(&self, id: NodeId) -> bool {
        let ticks = self.options.election_ticks.saturating_mul(2);
        self.peer(id).is_some_and(|peer| peer.has_responded_within(ticks))
    }

    /// Addresses a message of the current term.
    pub(crate) fn envelope(&self, to: NodeId, message: Message) -> Envelope {
        Envelope { from: self.id(), to, term: self.term(), message }
    }

    /// A pre-vote request carries the term in which the election would be held.
    pub(crate) fn pre_vote_request(&self, to: NodeId) -> Envelope {
        let message = Message::VoteRequest { pre: true, last: self.log.last(), transfer: false };
        Envelope { term: self.term().next(), ..self.envelope(to, message) }
    }
}
