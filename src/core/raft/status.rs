//! Read-only views of a node's state, for its caller and for status reports.
//!
//! `log` explains the indexes. A member is *catching up* while it receives a copy of the store
//! (Raft's snapshot). Methods marked "Leader:" return false on any other member.

use solder_base::types::{EntryId, HardState, Index, Membership, NodeId, Term};

use super::node::RoleState;
use super::{Node, ProgressState};

/// The current role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Follower,
    PreCandidate,
    Candidate,
    Leader,
}

/// A snapshot of a node's state for status reports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    pub id: NodeId,
    pub term: Term,
    pub vote: Option<NodeId>,
    pub role: Role,
    pub leader: Option<NodeId>,
    pub commit: Index,
    pub applied: Index,
    /// The entry before the first one in memory.
    pub before: EntryId,
    pub last: EntryId,
    /// This board's own disk holds the log up to here.
    pub durable: Index,
    pub membership: Membership,
    pub catching_up: bool,
    /// Filled only on a leader.
    pub peers: Vec<PeerStatus>,
}

/// The leader's view of a peer's replication progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    pub id: NodeId,
    pub stage: ProgressState,
    /// The peer has acknowledged all entries up to here.
    pub matched: Index,
    /// The next entry to send.
    pub next: Index,
}

impl Node {
    pub fn id(&self) -> NodeId {
        self.options.id
    }

    pub fn term(&self) -> Term {
        self.hard_state.term
    }

    pub fn hard_state(&self) -> HardState {
        self.hard_state
    }

    pub fn role(&self) -> Role {
        match &self.state {
            RoleState::Follower => Role::Follower,
            RoleState::Candidate(candidacy) if candidacy.pre => Role::PreCandidate,
            RoleState::Candidate(_) => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    pub fn commit(&self) -> Index {
        self.log.commit()
    }

    pub fn applied_index(&self) -> Index {
        self.log.applied()
    }

    pub fn last(&self) -> EntryId {
        self.log.last()
    }

    /// This board's own disk holds the log up to here.
    pub fn durable(&self) -> Index {
        self.log.durable()
    }

    /// The membership in effect: the latest one in the log, committed or not.
    pub fn membership(&self) -> &Membership {
        self.members.latest()
    }

    pub fn is_catching_up(&self) -> bool {
        self.follower.catching_up
    }

    /// `None` if the index is older than the log in memory, or beyond its end.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.log.term_at(index)
    }

    pub fn progress_of(&self, peer: NodeId) -> Option<PeerStatus> {
        self.state.peer(peer).map(|progress| progress.status(peer))
    }

    /// The first entry of the current term, if this node is the leader.
    pub fn term_start(&self) -> Option<EntryId> {
        let RoleState::Leader(leader) = &self.state else { return None };
        Some(EntryId { term: self.hard_state.term, index: leader.term_start })
    }

    /// The voters, if there are just two.
    pub fn two_voters(&self) -> Option<[NodeId; 2]> {
        let mut voters = self.members.latest().voters.iter().copied();
        match (voters.next(), voters.next(), voters.next()) {
            (Some(first), Some(second), None) => Some([first, second]),
            _ => None,
        }
    }

    /// Leader: the peer last reported that its storage was rolled back, so it does not count
    /// towards a quorum.
    pub fn is_peer_rolled_back(&self, peer: NodeId) -> bool {
        self.state.peer(peer).is_some_and(|progress| progress.is_rolled_back)
    }

    /// Leader: the peer has responded within two election timeouts, or it is a learner that gets
    /// its entries from another member, which has not reported it as silent. An open connection is
    /// not enough, because it can outlive the peer's process.
    pub fn is_responsive(&self, peer: NodeId) -> bool {
        let RoleState::Leader(leader) = &self.state else { return false };

        let has_responded = leader
            .peers
            .get(&peer)
            .is_some_and(|progress| progress.has_responded_within(self.silent_ticks_max()));
        has_responded || leader.tree.is_relayed(peer)
    }

    pub fn status(&self) -> Status {
        let peers = match &self.state {
            RoleState::Leader(leader) => {
                leader.peers.iter().map(|(id, peer)| peer.status(*id)).collect()
            }
            RoleState::Follower | RoleState::Candidate(_) => Vec::new(),
        };

        Status {
            id: self.id(),
            term: self.term(),
            vote: self.hard_state.vote,
            role: self.role(),
            leader: self.leader,
            commit: self.commit(),
            applied: self.applied_index(),
            before: self.log.before(),
            last: self.last(),
            durable: self.durable(),
            membership: self.membership().clone(),
            catching_up: self.follower.catching_up,
            peers,
        }
    }
}
