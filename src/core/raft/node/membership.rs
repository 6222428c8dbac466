//! Membership changes (Raft thesis 4.1). A change takes effect as soon as it is appended.
//!
//! Safety rests on four rules. The leader checks the last three before it appends a change:
//! - A change adds or removes at most one voter, so every old quorum overlaps with every new one.
//! - The previous change is committed.
//! - The leader has committed an entry in this term. This is Ongaro's correction of 2015: without
//!   it, two leaders can each commit with quorums that do not overlap.
//! - A removed ID is never added again, because its board may have voted.

use solder_base::types::{Bytes, Membership, MembershipChange, NodeId, Payload, ProposalId};

use super::Node;
use crate::state::progress::Progress;
use crate::state::role::RoleState;
use crate::{Message, ProgressState, RejectReason};

impl Node {
    /// Leader: appends the change, if the rules allow it.
    pub(super) fn append_change(
        &mut self,
        id: ProposalId,
        change: MembershipChange,
        info: Bytes,
    ) -> Result<(), RejectReason> {
        if !self.is_membership_settled() {
            return Err(RejectReason::MembershipBusy);
        }
        check_change(self.state.members.latest(), change)?;

        if let MembershipChange::Promote(learner) = change {
            if !self.recall_for_promotion(learner) {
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

    /// Leader: the previous change and the first entry of this term are committed.
    fn is_membership_settled(&self) -> bool {
        let Some(leader) = self.state.leadership() else { return false };
        self.state.members.is_committed() && self.commit() >= leader.term_start
    }

    /// Leader: returns whether the peer is replicating and lacks no more than may be in flight to
    /// it (`window_bytes`), or gets its entries by relaying.
    pub fn is_caught_up(&self, id: NodeId) -> bool {
        if self.relay.tree.is_relayed(id) {
            return true;
        }

        let Some(peer) = self.state.peer(id) else { return false };
        if peer.stage != ProgressState::Replicate || peer.matched < self.state.log.before().index {
            return false;
        }

        let missing_bytes = self.state.log.bytes_between(peer.matched, self.state.log.last().index);
        missing_bytes <= self.state.options.window_bytes && !peer.disk.is_hung()
    }

    /// Leader: starts tracking the progress of new members, and drops removed members.
    pub(super) fn sync_peers(&mut self) {
        let RoleState::Leader(leader) = &mut self.state.role else { return };
        let membership = self.state.members.latest();
        leader.peers.retain(|id, _| membership.contains(*id));
        self.relay.tree.set_learners(&membership.learners, self.state.options.election_ticks);

        let next = self.state.log.last().index.next();
        for id in membership.members() {
            if id != self.state.options.id && !self.relay.tree.is_relayed(id) {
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
        // A learner that was elected to end a deadlock must first commit an entry of its term.
        if self.state.is_voter() || !self.is_membership_settled() {
            return;
        }

        self.replicate();
        if let Some(to) = self.best_successor() {
            self.send(to, Message::TimeoutNow);
        }
        self.forget_leader();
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
