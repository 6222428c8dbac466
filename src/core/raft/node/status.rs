//! Read-only views of a node, for its caller and for status reports. `state::log` explains the
//! indexes. Methods marked "Leader:" return false or nothing on any other member.

use std::collections::BTreeSet;

use solder_base::types::{
    Entry, EntryId, HardState, Index, Lineage, Membership, MembershipChange, NodeId, Term,
};

use super::Node;
use crate::additions::relay::Context;
use crate::additions::rollback;
use crate::state::role::RoleState;
use crate::{HistoryConflict, HistoryReport, PeerStatus, PowerCutWait, ReplicationStatus};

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

impl Node {
    pub fn id(&self) -> NodeId {
        self.state.id()
    }

    pub fn term(&self) -> Term {
        self.state.term()
    }

    pub fn hard_state(&self) -> HardState {
        self.state.hard_state
    }

    pub fn role(&self) -> Role {
        match &self.state.role {
            RoleState::Follower => Role::Follower,
            RoleState::Candidate(candidacy) if candidacy.pre_votes.is_some() => Role::PreCandidate,
            RoleState::Candidate(_) => Role::Candidate,
            RoleState::Leader(_) => Role::Leader,
        }
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.state.leader
    }

    pub fn commit(&self) -> Index {
        self.state.log.commit()
    }

    /// The highest commit index that a leader has reported. This log may end before it.
    pub fn leader_commit(&self) -> Index {
        self.state.leader_commit.max(self.commit())
    }

    pub fn applied_index(&self) -> Index {
        self.state.log.applied()
    }

    pub fn last(&self) -> EntryId {
        self.state.log.last()
    }

    /// This board's own disk holds the log up to here.
    pub fn durable(&self) -> Index {
        self.state.log.durable()
    }

    /// The membership in effect: the latest one in the log, committed or not.
    pub fn membership(&self) -> &Membership {
        self.state.members.latest()
    }

    /// The membership as of the last entry that is known to be committed.
    pub fn committed_membership(&self) -> &Membership {
        self.state.members.committed()
    }

    pub fn is_catching_up(&self) -> bool {
        self.state.catching_up
    }

    /// `None` if the index is older than the log in memory, or beyond its end.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        self.state.log.term_at(index)
    }

    /// The entries after `index` that are still in the log, whether they are committed or not.
    pub fn entries_after(&self, index: Index) -> Vec<Entry> {
        self.state.log.slice(index.max(self.state.log.before().index).next(), u64::MAX)
    }

    pub fn progress_of(&self, peer: NodeId) -> Option<PeerStatus> {
        self.state.peer(peer).map(|progress| progress.status(peer))
    }

    /// The first entry of the current term, if this node is the leader.
    pub fn term_start(&self) -> Option<EntryId> {
        let leader = self.state.leadership()?;
        Some(EntryId { term: self.term(), index: leader.term_start })
    }

    /// The voters, if there are just two.
    pub fn two_voters(&self) -> Option<[NodeId; 2]> {
        let mut voters = self.state.voters().iter().copied();
        match (voters.next(), voters.next(), voters.next()) {
            (Some(first), Some(second), None) => Some([first, second]),
            _ => None,
        }
    }

    /// Leader: the peer has responded within two election timeouts, or it is a learner that gets
    /// its entries from another member, which has not reported it as silent. An open connection is
    /// not enough, because it can outlive the peer's process.
    pub fn is_responsive(&self, peer: NodeId) -> bool {
        self.state.has_responded(peer) || self.relay.tree.is_relayed(peer)
    }

    pub fn status(&self) -> Status {
        let peers = self.state.leadership().into_iter().flat_map(|leader| &leader.peers);
        Status {
            id: self.id(),
            term: self.term(),
            vote: self.state.hard_state.vote,
            role: self.role(),
            leader: self.state.leader,
            commit: self.commit(),
            applied: self.applied_index(),
            before: self.state.log.before(),
            last: self.last(),
            durable: self.durable(),
            membership: self.membership().clone(),
            catching_up: self.state.catching_up,
            peers: peers.map(|(id, peer)| peer.status(*id)).collect(),
        }
    }
}

// Rollbacks and conflicting histories.
impl Node {
    /// Returns whether this member's storage is rolled back. After a recovery, this stays true
    /// until the disk no longer says so, because a crash would bring that state back.
    pub fn is_rolled_back(&self) -> bool {
        self.rollback.is_rolled_back(&self.state)
    }

    /// Returns whether this member may follow its leader. That is not so while it waits for
    /// handshakes after a restart, or while it is rolled back and has not confirmed the leader.
    pub fn is_leader_confirmed(&self) -> bool {
        self.rollback.may_follow(&self.state)
    }

    /// The voters that must connect before this rolled-back member can vote again. Empty until it
    /// has all lost entries again.
    pub fn awaited_voters(&self) -> impl Iterator<Item = NodeId> {
        self.rollback.awaited_voters(&self.state)
    }

    /// True from a start after a power cut until this member hears from a leader.
    pub fn has_lost_power(&self) -> bool {
        self.rollback.has_lost_power()
    }

    /// Set while the election waits for voters to boot after a power cut.
    pub fn power_cut_wait(&self) -> Option<PowerCutWait> {
        self.rollback.power_cut_wait(&self.state)
    }

    /// Leader: the peer last reported that it is rolled back, so it does not vote.
    pub fn is_peer_rolled_back(&self, peer: NodeId) -> bool {
        self.state.peer(peer).is_some_and(|progress| progress.is_rolled_back)
    }

    /// The members whose handshakes said that they are rolled back.
    pub fn rolled_back_peers(&self) -> &BTreeSet<NodeId> {
        self.rollback.reports().rolled_back()
    }

    /// The ends of other members' logs in their handshakes.
    pub fn peer_log_ends(&self) -> impl Iterator<Item = (NodeId, EntryId)> {
        self.rollback.reports().log_ends()
    }

    /// The highest term in which this member may have been a candidate. It is sent in handshakes.
    pub fn last_candidacy(&self) -> Term {
        rollback::last_candidacy(&self.state)
    }

    /// A peer must receive this before any message, unless it has a report that this one does not
    /// supersede.
    pub fn history_report(&self) -> HistoryReport {
        self.histories.own_report(&self.state)
    }

    /// The lineage that a peer has last reported.
    pub fn lineage_of(&self, peer: NodeId) -> Lineage {
        self.histories.lineage_of(peer)
    }

    pub fn history_conflicts(&self) -> impl Iterator<Item = HistoryConflict> {
        self.histories.conflicts()
    }

    pub fn has_history_conflict(&self) -> bool {
        self.histories.has_conflict(&self.state)
    }
}

// Disks and stores.
impl Node {
    /// The members that receive entries despite a nearly full disk, because the quorum needs them.
    /// A leader knows this for all voters. Any other member knows it only for itself.
    pub fn needed_despite_full(&self) -> Vec<NodeId> {
        self.disk.needed_despite_full(&self.state)
    }

    /// Leader: nothing can be committed until a voter with a full disk has received the store.
    pub fn is_blocked_by_full_disk(&self) -> bool {
        self.disk.is_blocked(&self.state)
    }

    /// Leader: this peer gets no entries, because its disk is nearly full.
    pub fn is_peer_paused(&self, peer: NodeId) -> bool {
        self.state.peer(peer).is_some_and(|progress| progress.disk.is_paused())
    }

    /// A leader knows this for all members. Any other member knows it only for itself.
    pub fn has_hung_disk(&self, id: NodeId) -> bool {
        if id == self.id() {
            return self.disk.is_hung();
        }
        self.is_responsive(id) && self.state.peer(id).is_some_and(|peer| peer.disk.is_hung())
    }

    /// True from `store_damaged` until `finish_catch_up`.
    pub fn is_store_damaged(&self) -> bool {
        self.disk.is_store_damaged()
    }

    /// Returns whether the store is damaged, and must not be replaced automatically.
    pub fn awaits_manual_repair(&self) -> bool {
        self.is_store_damaged() && !self.state.options.auto_repair
    }

    /// Returns whether this member leads without a usable store.
    pub fn is_caretaker(&self) -> bool {
        self.state.is_leader() && self.state.catching_up
    }

    /// Returns whether `change` gives a caretaker that is the only voter a successor. A caretaker
    /// accepts no other proposal.
    pub fn promotes_successor(&self, change: MembershipChange) -> bool {
        self.is_caretaker()
            && matches!(change, MembershipChange::Promote(_))
            && self.state.is_sole_voter()
    }
}

// Relaying.
impl Node {
    /// The member that sends entries to this one. `None` if this member is the leader or has no
    /// leader.
    pub fn source(&self) -> Option<NodeId> {
        let leader = self.leader().filter(|leader| *leader != self.id());
        self.relay.subscription.delivering_source().or(leader)
    }

    /// Leader: returns the replication status of all other members.
    pub fn replication_statuses(&self) -> Vec<ReplicationStatus> {
        self.relay.tree.statuses(&self.state)
    }

    /// How many of the next ticks only advance counters, provided that no other input arrives. The
    /// caller may sleep through them, which saves wake-ups on an idle board.
    pub fn idle_ticks(&self) -> u32 {
        self.relay.idle_ticks(&Context::new(&self.state, self.is_fit_to_relay()))
    }
}
