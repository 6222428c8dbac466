//! The leader's side of relaying: assigns each learner a source, and checks that the source works.
//!
//! A leader cannot afford to send every entry to a hundred learners. So another member, the
//! learner's *source*, *feeds* it committed entries. For a learner L and a source S:
//!
//! ```text
//!   leader                                     L
//!   Assign { number: 4, source: S }   ----->   the offer: L subscribes to S
//!   stops sending entries to L        <-----   Position { number: 4, is_fed: true, commit }
//!   the same Assign, periodically     ----->   a check
//!   verifies that L keeps up          <-----   Position { number: 4, is_fed: true, commit }
//! ```
//!
//! If a report is missing or bad, the leader *recalls* L: it feeds L itself again (see `recall`).
//! `planning` chooses the sources, and `learners` holds the state.

use std::collections::BTreeSet;

use solder_base::types::{Index, NodeId};

use super::learners::{Feed, Learner, PositionReport};
use super::planning::PlanStep;
use super::recall::RecallCause;
use super::subscription::FIRST_RESPONSE_TIMEOUTS;
use super::{Node, RelayMessage};
use crate::ProgressState;
use crate::node::RoleState;

impl Node {
    /// Runs a planning round once per learner heartbeat: checks the current assignments, then makes
    /// new ones.
    pub(super) fn tick_tree(&mut self) {
        let interval_ticks = u64::from(self.learner_heartbeat_ticks());
        let RoleState::Leader(leader) = &mut self.state else { return };
        let tree = &mut leader.tree;
        tree.now_tick += 1;
        if tree.learners.is_empty() || !tree.now_tick.is_multiple_of(interval_ticks) {
            return;
        }

        let now_tick = tree.now_tick;
        let previous_commit = tree.planned_commit;
        tree.planned_commit = self.log.commit();
        for learner in tree.learners.values_mut() {
            learner.excluded.retain(|_, until_tick| *until_tick > now_tick);
        }

        let healthy = self.healthy_peers(previous_commit);
        self.recall_from_unusable_sources(&healthy);
        self.recall_unresponsive_learners(now_tick);
        self.request_positions(now_tick);

        for step in self.plan_assignments(&healthy) {
            match step {
                PlanStep::Offer { learner, source } => self.assign(learner, Feed::Offered(source)),
                PlanStep::Recall { learner } => self.recall(learner, RecallCause::Moved),
            }
        }
    }

    /// The healthy, up-to-date peers that the leader feeds directly. They can be a source or be
    /// assigned one.
    ///
    /// A peer is up to date if it has acknowledged the commit index of the previous planning round.
    fn healthy_peers(&self, previous_commit: Index) -> BTreeSet<NodeId> {
        let RoleState::Leader(leader) = &self.state else { return BTreeSet::new() };

        let mut healthy = BTreeSet::new();
        for (&id, peer) in &leader.peers {
            let is_responsive = peer.has_responded_within(self.options.election_ticks);
            let is_up_to_date =
                peer.stage == ProgressState::Replicate && peer.matched >= previous_commit;
            let has_good_storage =
                !peer.is_rolled_back && !peer.space.is_disk_full && !peer.space.is_disk_hung;
            if is_responsive && is_up_to_date && has_good_storage {
                healthy.insert(id);
            }
        }
        healthy
    }

    /// Recalls the learners whose source may no longer be receiving entries itself.
    fn recall_from_unusable_sources(&mut self, healthy: &BTreeSet<NodeId>) {
        // A source that was just recalled is still being probed, and keeps its subscribers. A
        // relayed source has its own checks.
        let is_usable =
            |id| healthy.contains(&id) || self.was_just_recalled(id) || self.is_relayed(id);
        let has_unusable_source =
            |learner: &Learner| learner.feed.source().is_some_and(|source| !is_usable(source));

        for id in self.find_learners(has_unusable_source) {
            self.recall(id, RecallCause::Silent);
        }
    }

    /// Recalls the learners that have not responded to an offer or a check in time.
    fn recall_unresponsive_learners(&mut self, now_tick: u64) {
        let timeout_ticks =
            u64::from(self.options.election_ticks) * u64::from(FIRST_RESPONSE_TIMEOUTS);
        let is_overdue = |learner: &Learner| {
            let owes_report = learner.feed != Feed::Direct && !learner.has_responded();
            owes_report && now_tick - learner.sent_tick > timeout_ticks
        };

        for id in self.find_learners(is_overdue) {
            // An unanswered offer counts against the source. If the source has delivered before,
            // the learner is more likely to be offline.
            let cause = if self.is_relayed(id) { RecallCause::Silent } else { RecallCause::Failed };
            self.recall(id, cause);
        }
    }

    /// Asks the learners that are due for a check to report their positions.
    fn request_positions(&mut self, now_tick: u64) {
        let check_ticks = u64::from(self.options.relay_check_ticks);
        let is_due = |learner: &Learner| {
            learner.has_responded() && now_tick - learner.sent_tick >= check_ticks
        };

        for id in self.find_learners(is_due) {
            // Repeating the assignment makes the learner report its position.
            self.send_assignment(id);
        }
    }

    /// Makes a new assignment for a learner, and sends it.
    pub(super) fn assign(&mut self, id: NodeId, feed: Feed) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let tree = &mut leader.tree;
        let Some(learner) = tree.learners.get_mut(&id) else { return };

        tree.assignments += 1;
        learner.feed = feed;
        learner.number = tree.assignments;
        learner.sent_commit = Index(0);

        self.send_assignment(id);
    }

    /// Sends a learner its current assignment.
    fn send_assignment(&mut self, id: NodeId) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let Some(learner) = leader.tree.learners.get_mut(&id) else { return };

        learner.required_commit = learner.sent_commit;
        learner.sent_commit = self.log.commit();
        learner.sent_tick = leader.tree.now_tick;

        let message =
            RelayMessage::Assign { number: learner.number, source: learner.feed.source() };
        self.send_relay(id, message);
    }

    /// Handles a learner's report on assignment `number`. The leader stops sending entries if the
    /// source delivers and the learner keeps up, which means that it has all that was committed at
    /// the previous check. Otherwise the learner is recalled. Reports on an older assignment are
    /// ignored.
    pub(super) fn on_position(&mut self, id: NodeId, number: u64, is_fed: bool, commit: Index) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let Some(learner) = leader.tree.learners.get_mut(&id) else { return };

        let Some(source) = learner.feed.source() else {
            // The learner has missed that it was recalled.
            let message = RelayMessage::Assign { number: learner.number, source: None };
            self.send_relay(id, message);
            return;
        };
        if number != learner.number {
            return;
        }

        let behind = learner.sent_commit.0.saturating_sub(commit.0);
        learner.report = Some(PositionReport { behind, received_tick: leader.tree.now_tick });

        // The leader also keeps a learner whose store transfer began after the offer.
        let is_in_transfer =
            leader.peers.get(&id).is_some_and(|peer| peer.stage == ProgressState::CatchUp);
        let is_lagging = commit < learner.required_commit;
        if !is_fed || is_in_transfer || is_lagging {
            self.recall(id, RecallCause::Failed);
            return;
        }

        // The first report of an assignment does not show yet that the source keeps working.
        if learner.required_commit > Index(0) {
            learner.failures = 0;
        }
        learner.feed = Feed::Relayed(source);
        leader.peers.remove(&id);
    }

    fn is_relayed(&self, id: NodeId) -> bool {
        self.state.as_leader().is_some_and(|leader| leader.tree.is_relayed(id))
    }

    pub(super) fn find_learners(&self, predicate: impl Fn(&Learner) -> bool) -> Vec<NodeId> {
        let RoleState::Leader(leader) = &self.state else { return Vec::new() };
        leader.tree.filter_learners(predicate)
    }
}
