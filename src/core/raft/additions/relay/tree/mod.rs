//! The leader's side of relaying: assigns each learner a source, and checks that the source works.
//! For a learner L and a source S:
//!
//! ```text
//!   leader                                     L
//!   Assign { number: 4, source: S }   ----->   the *offer*: L subscribes to S
//!   stops sending entries to L        <-----   Position { number: 4, is_fed: true, commit }
//!   the same Assign, periodically     ----->   a *check*
//!   verifies that L keeps up          <-----   Position { number: 4, is_fed: true, commit }
//! ```
//!
//! If a report is missing or bad, the leader feeds L itself again (see `recall`). `planning`
//! chooses the sources.

mod learner;
mod planning;
mod recall;
mod status;

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Index, NodeId};

use self::learner::{Feed, Learner, PositionReport};
use self::planning::PlanStep;
use self::recall::RecallCause;
pub use self::status::ReplicationStatus;
use super::{Action, Context, FIRST_RESPONSE_TIMEOUTS, RelayMessage};
use crate::ProgressState;
use crate::state::State;

/// A new learner stays with the leader for this many election timeouts, so that the founding boards
/// of a new cluster can become voters first.
const NEW_LEARNER_TIMEOUTS: u64 = 2;

#[derive(Debug, Default)]
pub(crate) struct RelayTree {
    learners: BTreeMap<NodeId, Learner>,
    now_tick: u64,
    /// The number of the latest assignment.
    assignments: u64,
    /// The commit index at the last planning round. A member that has not reached it is lagging and
    /// cannot be a source.
    planned_commit: Index,
}

impl RelayTree {
    pub(crate) fn is_relayed(&self, id: NodeId) -> bool {
        self.learners.get(&id).is_some_and(|learner| matches!(learner.feed, Feed::Relayed(_)))
    }

    pub(crate) fn set_learners(&mut self, ids: &BTreeSet<NodeId>, election_ticks: u32) {
        self.learners.retain(|id, _| ids.contains(id));

        let held_until_tick = self.now_tick + NEW_LEARNER_TIMEOUTS * u64::from(election_ticks);
        for id in ids {
            self.learners
                .entry(*id)
                .or_insert_with(|| Learner { held_until_tick, ..Learner::default() });
        }
    }

    /// Runs a planning round once per learner heartbeat: checks the current assignments, then makes
    /// new ones.
    pub(super) fn tick(&mut self, context: &mut Context<'_>) {
        let state = context.state;
        self.now_tick += 1;
        let interval_ticks = u64::from(state.options.learner_heartbeat_ticks());
        if self.learners.is_empty() || !self.now_tick.is_multiple_of(interval_ticks) {
            return;
        }

        let healthy = healthy_peers(state, self.planned_commit);
        self.planned_commit = state.log.commit();
        for learner in self.learners.values_mut() {
            learner.excluded.retain(|_, until_tick| *until_tick > self.now_tick);
        }

        self.recall_from_unusable_sources(context, &healthy);
        self.recall_unresponsive_learners(context);
        self.request_positions(context);

        for step in self.plan(state, &healthy) {
            match step {
                PlanStep::Offer { learner, source } => {
                    self.assign(context, learner, Feed::Offered(source))
                }
                PlanStep::Recall { learner } => self.recall(context, learner, RecallCause::Moved),
            }
        }
    }

    /// Recalls the learners whose source may no longer be receiving entries itself.
    fn recall_from_unusable_sources(
        &mut self,
        context: &mut Context<'_>,
        healthy: &BTreeSet<NodeId>,
    ) {
        // A source that was just recalled is still being probed, and keeps its subscribers. A
        // relayed source has its own checks.
        let is_usable = |id| {
            healthy.contains(&id)
                || self.was_just_recalled(context.state, id)
                || self.is_relayed(id)
        };
        let has_unusable_source =
            |learner: &Learner| learner.feed.source().is_some_and(|source| !is_usable(source));

        for id in self.find_learners(has_unusable_source) {
            self.recall(context, id, RecallCause::Silent);
        }
    }

    /// Recalls the learners that have not responded to an offer or a check in time.
    fn recall_unresponsive_learners(&mut self, context: &mut Context<'_>) {
        let timeout_ticks =
            u64::from(context.state.options.election_ticks) * u64::from(FIRST_RESPONSE_TIMEOUTS);
        let is_overdue = |learner: &Learner| {
            let owes_report = learner.feed != Feed::Direct && !learner.has_responded();
            owes_report && self.now_tick - learner.sent_tick > timeout_ticks
        };

        for id in self.find_learners(is_overdue) {
            // An unanswered offer counts against the source. If the source has delivered before,
            // the learner is more likely to be offline.
            let cause = if self.is_relayed(id) { RecallCause::Silent } else { RecallCause::Failed };
            self.recall(context, id, cause);
        }
    }

    /// Repeats the assignments that are due for a check, so that the learners report their
    /// positions.
    fn request_positions(&mut self, context: &mut Context<'_>) {
        let check_ticks = u64::from(context.state.options.relay_check_ticks);
        let is_due = |learner: &Learner| {
            learner.has_responded() && self.now_tick - learner.sent_tick >= check_ticks
        };

        for id in self.find_learners(is_due) {
            self.send_assignment(context, id);
        }
    }

    /// Makes a new assignment for a learner, and sends it.
    fn assign(&mut self, context: &mut Context<'_>, id: NodeId, feed: Feed) {
        let Some(learner) = self.learners.get_mut(&id) else { return };

        self.assignments += 1;
        learner.feed = feed;
        learner.number = self.assignments;
        learner.sent_commit = Index(0);

        self.send_assignment(context, id);
    }

    fn send_assignment(&mut self, context: &mut Context<'_>, id: NodeId) {
        let Some(learner) = self.learners.get_mut(&id) else { return };

        learner.required_commit = learner.sent_commit;
        learner.sent_commit = context.state.log.commit();
        learner.sent_tick = self.now_tick;

        let source = learner.feed.source();
        context.send(id, RelayMessage::Assign { number: learner.number, source });
    }

    /// Handles a learner's report on assignment `number`. The leader stops sending entries if the
    /// source delivers and the learner keeps up, which means that it has all that was committed at
    /// the previous check. Otherwise the learner is recalled. Reports on an older assignment are
    /// ignored.
    pub(crate) fn on_position(
        &mut self,
        context: &mut Context<'_>,
        id: NodeId,
        number: u64,
        is_fed: bool,
        commit: Index,
    ) {
        let Some(learner) = self.learners.get_mut(&id) else { return };
        let Some(source) = learner.feed.source() else {
            // The learner has missed that it was recalled.
            context.send(id, RelayMessage::Assign { number: learner.number, source: None });
            return;
        };
        if number != learner.number {
            return;
        }

        let behind = learner.sent_commit.0.saturating_sub(commit.0);
        learner.report = Some(PositionReport { behind, received_tick: self.now_tick });

        // The leader also keeps a learner whose store transfer began after the offer.
        let is_in_transfer =
            context.state.peer(id).is_some_and(|peer| peer.stage == ProgressState::CatchUp);
        let is_lagging = commit < learner.required_commit;
        if !is_fed || is_in_transfer || is_lagging {
            self.recall(context, id, RecallCause::Failed);
            return;
        }

        // The first report of an assignment does not show yet that the source keeps working.
        if learner.required_commit > Index(0) {
            learner.failures = 0;
        }
        learner.feed = Feed::Relayed(source);
        context.actions.push(Action::StopReplicating { learner: id });
    }

    fn find_learners(&self, predicate: impl Fn(&Learner) -> bool) -> Vec<NodeId> {
        let matching = self.learners.iter().filter(|(_, learner)| predicate(learner));
        matching.map(|(id, _)| *id).collect()
    }

    pub(crate) fn check_invariants(&self, state: &State) {
        let expected = if state.is_leader() { state.members.latest().learners.len() } else { 0 };
        assert!(self.learners.len() == expected, "the relay tree has outdated learners");
    }
}

/// The healthy peers that the leader feeds directly, and that have acknowledged the commit index of
/// the previous planning round. They can be a source or be assigned one.
fn healthy_peers(state: &State, previous_commit: Index) -> BTreeSet<NodeId> {
    let Some(leader) = state.leadership() else { return BTreeSet::new() };

    let mut healthy = BTreeSet::new();
    for (&id, peer) in &leader.peers {
        let is_responsive = peer.has_responded_within(state.options.election_ticks);
        let is_up_to_date =
            peer.stage == ProgressState::Replicate && peer.matched >= previous_commit;
        if is_responsive && is_up_to_date && !peer.is_rolled_back && peer.disk.is_healthy() {
            healthy.insert(id);
        }
    }
    healthy
}
