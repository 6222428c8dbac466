//! Membership changes (Raft thesis 4.1). A change takes effect as soon as it is appended to the
//! log, and is undone if its entry is replaced.
//!
//! Safety rests on four rules. The leader checks the last three before it appends a change:
//! - A change adds or removes at most one voter, so every old quorum overlaps with every new one.
//! - The previous change is committed.
//! - The leader has committed an entry in this term. This is Ongaro's correction of 2015: without
//!   it, two leaders can each commit with quorums that do not overlap.
//! - A removed ID is never added again, because its board may have voted.

use std::collections::VecDeque;

use solder_base::types::{
    Bytes, Entry, Index, Membership, MembershipChange, NodeId, Payload, ProposalId,
};

use super::node::RoleState;
use super::progress::{Progress, ProgressState};
use super::queue::pop_front_if;
use super::{Message, Node, RejectReason};

/// The committed membership, and the membership after each uncommitted change.
#[derive(Debug)]
pub(super) struct MembershipTracker {
    committed: Membership,
    /// Changes that are not known to be committed; ascending.
    changes: VecDeque<UncommittedChange>,
}

#[derive(Debug)]
struct UncommittedChange {
    index: Index,
    /// The membership after the change.
    membership: Membership,
}

impl MembershipTracker {
    pub(super) fn new<'a>(
        committed: Membership,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> Self {
        let mut members = MembershipTracker { committed, changes: VecDeque::new() };
        for entry in entries {
            members.appended(entry);
        }
        members
    }

    /// The membership in effect, including uncommitted changes.
    pub(super) fn latest(&self) -> &Membership {
        self.changes.back().map_or(&self.committed, |change| &change.membership)
    }

    pub(super) fn is_voter(&self, id: NodeId) -> bool {
        self.latest().voters.contains(&id)
    }

    /// Tells whether the node is a voter as of the last entry, or as of the last committed one.
    pub(super) fn may_be_voter(&self, id: NodeId) -> bool {
        self.is_voter(id) || self.committed.voters.contains(&id)
    }

    pub(super) fn is_committed(&self) -> bool {
        self.changes.is_empty()
    }

    pub(super) fn appended(&mut self, entry: &Entry) {
        if let Payload::Membership { change, .. } = entry.payload
            && let Some(membership) = self.latest().with_change(change)
        {
            self.changes.push_back(UncommittedChange { index: entry.index(), membership });
        }
    }

    pub(super) fn truncated_from(&mut self, from: Index) {
        self.changes.retain(|change| change.index < from);
    }

    pub(super) fn committed_to(&mut self, commit: Index) {
        while let Some(change) = pop_front_if(&mut self.changes, |change| change.index <= commit) {
            self.committed = change.membership;
        }
    }
}

/// Checks that `change` is possible in `membership`.
fn check_change(membership: &Membership, change: MembershipChange) -> Result<(), RejectReason> {
    use MembershipChange::{AddLearner, AddVoter, Demote, Promote, Remove};

    // `with_change` decides. The rest only picks the reason to report.
    if membership.with_change(change).is_some() {
        return Ok(());
    }

    let id = change.node();
    if membership.removed.contains(&id) {
        return Err(RejectReason::MemberRemoved(id));
    }

    let reason = match change {
        AddVoter(_) | AddLearner(_) if membership.contains(id) => RejectReason::MemberExists,
        Promote(_) if membership.voters.contains(&id) => RejectReason::NotLearner,
        Demote(_) if membership.learners.contains(&id) => RejectReason::MemberNotFound,
        Remove(_) | Demote(_) if membership.contains(id) => RejectReason::LastVoter,
        _ => RejectReason::MemberNotFound,
    };
    Err(reason)
}

impl Node {
    /// Leader: appends the change, if the rules allow it.
    pub(super) fn append_change(
        &mut self,
        id: ProposalId,
        change: MembershipChange,
        info: Bytes,
    ) -> Result<(), RejectReason> {
        let RoleState::Leader(leader) = &self.state else { return Err(RejectReason::NotLeader) };

        // The membership is uncertain until the previous change and the first entry of this term
        // are committed.
        if !self.members.is_committed() || self.log.commit() < leader.term_start {
            return Err(RejectReason::MembershipBusy);
        }
        check_change(self.members.latest(), change)?;

        // A learner that gets its entries from another member (see `relay`) must first return to
        // the leader. `prepare_promotion` starts that, and returns false while it is in progress.
        if let MembershipChange::Promote(learner) = change {
            let has_returned = self.prepare_promotion(learner);
            if !has_returned {
                return Err(RejectReason::MembershipBusy);
            }
            if !self.is_caught_up(learner) {
                return Err(RejectReason::LearnerNotReady);
            }
        }

        let payload = Payload::Membership { id, change, info };
        if self.promotes_successor(change) {
            // The memory limits do not apply, because a caretaker's store frees no entries.
            self.append(payload);
        } else {
            self.append_proposal(payload)?;
        }
        self.sync_peers();
        Ok(())
    }

    /// Leader: returns whether the peer is replicating and lacks no more than may be in flight to
    /// it (`window_bytes`), or gets its entries from another member (see `relay`).
    pub fn is_caught_up(&self, id: NodeId) -> bool {
        let RoleState::Leader(leader) = &self.state else { return false };
        if leader.tree.is_relayed(id) {
            return true;
        }

        let Some(peer) = leader.peers.get(&id) else { return false };
        if peer.stage != ProgressState::Replicate || peer.matched < self.log.before().index {
            return false;
        }

        let missing_bytes = self.log.bytes_between(peer.matched, self.log.last().index);
        missing_bytes <= self.options.window_bytes && !peer.space.is_disk_hung
    }

    /// Leader: starts tracking the progress of new members, and drops removed members.
    pub(super) fn sync_peers(&mut self) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let membership = self.members.latest();
        leader.peers.retain(|id, _| membership.contains(*id));
        leader.tree.set_learners(&membership.learners, self.options.election_ticks);

        let next = self.log.last().index.next();
        for id in membership.members() {
            if id != self.options.id && !leader.tree.is_relayed(id) {
                leader.peers.entry(id).or_insert_with(|| Progress::new(next));
            }
        }

        // Only a voter can take over the leadership.
        if let Some(transfer) = &leader.transfer
            && !membership.voters.contains(&transfer.to)
        {
            leader.transfer = None;
        }
    }

    /// Leader: steps down once its own removal or demotion is committed. Until then it leads
    /// without counting itself (thesis 4.2.2). Before stepping down, it sends the commit index and
    /// tells the best successor to campaign.
    pub(super) fn maybe_step_down(&mut self) {
        let RoleState::Leader(leader) = &self.state else { return };

        // A learner that was elected to end a deadlock (see `election`) must first commit an entry
        // of its term.
        let is_needed = !self.members.is_committed() || self.log.commit() < leader.term_start;
        if is_needed || self.members.is_voter(self.options.id) {
            return;
        }

        self.replicate();
        if let Some(to) = self.best_successor() {
            self.send(to, Message::TimeoutNow);
        }
        self.become_follower(self.hard_state.term, None);
    }
}
