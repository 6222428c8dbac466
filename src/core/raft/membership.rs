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
    changes: VecDeque<(Index, Membership)>,
}

impl MembershipTracker {
    pub(super) fn new<'a>(
        committed: Membership,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> Self {
        let mut members = MembershipTracker { committed, changes: VecDeque::new() };
        entries.into_iter().for_each(|entry| members.appended(entry));
        members
    }

    /// The membership in effect, including uncommitted changes.
    pub(super) fn latest(&self) -> &Membership {
        self.changes.back().map_or(&self.committed, |(_, membership)| membership)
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
            && let Some(next) = self.latest().with_change(change)
        {
            self.changes.push_back((entry.index(), next));
        }
    }

    pub(super) fn truncated_from(&mut self, from: Index) {
        self.changes.retain(|(index, _)| *index < from);
    }

    pub(super) fn committed_to(&mut self, commit: Index) {
        while let Some((_, membership)) =
            pop_front_if(&mut self.changes, |(index, _)| *index <= commit)
        {
            self.committed = membership;
        }
    }
}

/// Returns why `change` is not possible in `membership`, or `None` if it is possible. `with_change`
/// decides. The `match` only picks the reason to report in case it refuses.
fn check_change(membership: &Membership, change: MembershipChange) -> Option<RejectReason> {
    let id = change.node();
    let refusal = match change {
        _ if membership.removed.contains(&id) => RejectReason::MemberRemoved(id),
        MembershipChange::AddVoter(_) | MembershipChange::AddLearner(_)
            if membership.contains(id) =>
        {
            RejectReason::MemberExists
        }
        MembershipChange::Promote(_) if membership.voters.contains(&id) => RejectReason::NotLearner,
        MembershipChange::Demote(_) if membership.learners.contains(&id) => {
            RejectReason::MemberNotFound
        }
        MembershipChange::Remove(_) | MembershipChange::Demote(_) if membership.contains(id) => {
            RejectReason::LastVoter
        }
        _ => RejectReason::MemberNotFound,
    };
    membership.with_change(change).is_none().then_some(refusal)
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
        if let Some(refusal) = check_change(self.members.latest(), change) {
            return Err(refusal);
        }
        // A learner that gets its entries from another member (see `relay`) must first return to
        // the leader. `prepare_promotion` starts that, and returns false while it is in progress.
        if let MembershipChange::Promote(learner) = change {
            if !self.prepare_promotion(learner) {
                return Err(RejectReason::MembershipBusy);
            }
            if !self.is_caught_up(learner) {
                return Err(RejectReason::LearnerNotReady);
            }
        }
        self.append_proposal(Payload::Membership { id, change, info })?;
        self.sync_peers();
        Ok(())
    }

    /// Leader: returns whether the peer is replicating and at most one window behind, or is fed by
    /// a relay source.
    pub fn is_caught_up(&self, id: NodeId) -> bool {
        let RoleState::Leader(leader) = &self.state else { return false };
        leader.tree.is_relayed(id)
            || leader.peers.get(&id).is_some_and(|peer| {
                peer.stage == ProgressState::Replicate
                    && peer.matched >= self.log.before().index
                    && self.log.bytes_between(peer.matched, self.log.last().index)
                        <= self.options.window_bytes
            })
    }

    /// Leader: starts tracking the progress of new members, and drops removed members.
    pub(super) fn sync_peers(&mut self) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let membership = self.members.latest();
        leader.peers.retain(|id, _| membership.contains(*id));
        leader.tree.set_learners(&membership.learners, self.options.election_ticks);
        for id in
            membership.members().filter(|id| *id != self.options.id && !leader.tree.is_relayed(*id))
        {
            leader.peers.entry(id).or_insert_with(|| Progress::new(self.log.last().index.next()));
        }
        if leader
            .transfer
            .as_ref()
            .is_some_and(|transfer| !membership.voters.contains(&transfer.to))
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
