//! The leader's side of relaying: tracks the source of each learner, and checks that it works.
//! `planning` chooses the sources.
//!
//! A leader cannot afford to send every entry to a hundred learners, so other members relay
//! committed entries to them. Each learner is in one of these states:
//!
//! ```text
//!   Direct --up to date--> Offered --the source delivers--> Relayed
//!      ^                      |                                |
//!      '----------------------'-- any problem, or a promotion -'
//! ```
//!
//! A learner that is `Relayed` is not in `Leader::peers`, so it adds no work to proposals or
//! acknowledgements. A learner that falls back to the leader keeps its own subscribers, and takes
//! them along to its next source.
//!
//! A learner's *source* is the member that *feeds* it, by sending it committed entries, and the
//! learner is a *subscriber* of that source. To *recall* a learner is to feed it from the leader
//! again. An *assignment* is a numbered message that tells a learner its source. The leader repeats
//! it as a periodic *check*, and the learner responds with a report of its position.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use solder_base::types::{Index, NodeId};

use super::planning::PlanStep;
use super::subscription::FIRST_RESPONSE_TIMEOUTS;
use super::{Node, RelayMessage};
use crate::raft::ProgressState;
use crate::raft::leader::Leader;
use crate::raft::node::RoleState;
use crate::raft::progress::Progress;

/// A new learner stays with the leader for this many election timeouts, so that the founding boards
/// of a new cluster can become voters first.
const NEW_LEARNER_TIMEOUTS: u64 = 2;

/// A source that never delivered to a learner is not offered to it again for this many check
/// intervals, unless the source restarts.
const EXCLUDED_CHECKS: u64 = 20;

/// After a source fails, the learner stays with the leader for an election timeout. The time
/// doubles with each consecutive failure, at most this many times.
const DOUBLINGS_MAX: u32 = 6;

/// After a promotion request, the learner stays with the leader for this many election timeouts.
/// That is longer than the request is retried.
const PROMOTION_TIMEOUTS: u64 = 30;

/// A member's replication status, as the leader knows it. The order of the fields is part of the
/// wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationStatus {
    pub id: NodeId,
    /// The member that sends it entries.
    pub source: NodeId,
    /// The number of committed entries that the member lacks. `None` if it has not reported to this
    /// leader.
    pub behind: Option<u64>,
    /// The age of `behind`.
    pub age_ticks: u64,
}

#[derive(Debug, Default)]
pub(in crate::raft) struct RelayTree {
    learners: BTreeMap<NodeId, Learner>,
    now_tick: u64,
    /// The number of the latest assignment.
    assignments: u64,
    /// The commit index at the last planning round. A member that has not reached it is lagging and
    /// cannot be a source.
    planned_commit: Index,
}

#[derive(Debug, Default)]
struct Learner {
    feed: Feed,
    /// The number of the assignment that set `feed`. `sent_tick` is when the leader last sent it.
    number: u64,
    sent_tick: u64,
    /// The leader's commit index at `sent_tick`.
    sent_commit: Index,
    /// The `sent_commit` of the check before, or 0 for a new assignment. Relayed entries arrive
    /// later than a check does, so a learner only counts as lagging if it is below this index.
    required_commit: Index,
    report: Option<PositionReport>,
    /// The learner is not offered a source before this tick.
    held_until_tick: u64,
    /// Consecutive failures of its sources, up to `DOUBLINGS_MAX`.
    failures: u32,
    /// Sources that failed this learner, and the tick until which each is excluded. The pause after
    /// each failure keeps this map small.
    excluded: BTreeMap<NodeId, u64>,
}

/// A learner's last report.
#[derive(Clone, Copy, Debug)]
struct PositionReport {
    /// How many committed entries the learner lacked.
    behind: u64,
    received_tick: u64,
}

impl Learner {
    /// Returns whether the source delivers, and the learner has responded to the latest check.
    fn has_responded(&self) -> bool {
        matches!(self.feed, Feed::Relayed(_))
            && self.report.is_some_and(|report| report.received_tick >= self.sent_tick)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Feed {
    /// The leader sends the entries.
    #[default]
    Direct,
    /// The learner was assigned this source. The leader keeps sending until the source has
    /// delivered.
    Offered(NodeId),
    /// Only this source sends the entries.
    Relayed(NodeId),
}

impl Feed {
    fn source(self) -> Option<NodeId> {
        match self {
            Feed::Direct => None,
            Feed::Offered(source) | Feed::Relayed(source) => Some(source),
        }
    }
}

/// Why the leader feeds a learner again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RecallCause {
    /// The learner and its source do not work together.
    Failed,
    /// The learner may be offline.
    Silent,
    /// The learner has reconnected, or is to get a source closer to the leader.
    Moved,
    /// The learner is about to become a voter.
    Promotion,
}

impl RelayTree {
    pub(in crate::raft) fn is_relayed(&self, id: NodeId) -> bool {
        self.learners.get(&id).is_some_and(|learner| matches!(learner.feed, Feed::Relayed(_)))
    }

    pub(in crate::raft) fn set_learners(&mut self, ids: &BTreeSet<NodeId>, election_ticks: u32) {
        self.learners.retain(|id, _| ids.contains(id));

        let held_until_tick = self.now_tick + NEW_LEARNER_TIMEOUTS * u64::from(election_ticks);
        for id in ids {
            self.learners
                .entry(*id)
                .or_insert_with(|| Learner { held_until_tick, ..Learner::default() });
        }
    }

    fn filter_learners(&self, predicate: impl Fn(&Learner) -> bool) -> Vec<NodeId> {
        let matching = self.learners.iter().filter(|(_, learner)| predicate(learner));
        matching.map(|(id, _)| *id).collect()
    }

    pub(super) fn learner_ids(&self) -> impl Iterator<Item = NodeId> {
        self.learners.keys().copied()
    }

    /// The learners without a source.
    pub(super) fn direct_learners(&self) -> Vec<NodeId> {
        self.filter_learners(|learner| learner.feed == Feed::Direct)
    }

    /// The learners without a source that may be offered one now.
    pub(super) fn assignable_learners(&self) -> Vec<NodeId> {
        self.filter_learners(|learner| {
            learner.feed == Feed::Direct && learner.held_until_tick <= self.now_tick
        })
    }

    /// Returns whether `source` has recently failed this learner, which must be in the tree.
    pub(super) fn is_excluded(&self, learner: NodeId, source: NodeId) -> bool {
        self.learners[&learner].excluded.contains_key(&source)
    }

    /// The learners assigned to each source, including those that it has not delivered to yet.
    pub(super) fn subscribers(&self) -> BTreeMap<NodeId, Vec<NodeId>> {
        let mut by_source = BTreeMap::<NodeId, Vec<NodeId>>::new();
        for (id, learner) in &self.learners {
            if let Some(source) = learner.feed.source() {
                by_source.entry(source).or_default().push(*id);
            }
        }
        by_source
    }
}

impl Node {
    fn learner(&self, id: NodeId) -> Option<&Learner> {
        self.state.as_leader()?.tree.learners.get(&id)
    }

    fn is_relayed(&self, id: NodeId) -> bool {
        self.state.as_leader().is_some_and(|leader| leader.tree.is_relayed(id))
    }

    fn find_learners(&self, predicate: impl Fn(&Learner) -> bool) -> Vec<NodeId> {
        let RoleState::Leader(leader) = &self.state else { return Vec::new() };
        leader.tree.filter_learners(predicate)
    }

    /// Leader: returns the replication status of all other members.
    pub fn replication_statuses(&self) -> Vec<ReplicationStatus> {
        let RoleState::Leader(leader) = &self.state else { return Vec::new() };

        let others = self.members.latest().members().filter(|id| *id != self.options.id);
        others.map(|id| self.replication_status(leader, id)).collect()
    }

    fn replication_status(&self, leader: &Leader, id: NodeId) -> ReplicationStatus {
        let learner = leader.tree.learners.get(&id);
        let source = match learner.map(|learner| learner.feed) {
            Some(Feed::Relayed(source)) => source,
            _ => self.options.id,
        };

        // An acknowledgement to the leader is current, whereas a learner's report has an age.
        let mut status = ReplicationStatus { id, source, behind: None, age_ticks: 0 };
        if let Some(peer) = leader.peers.get(&id)
            && peer.matched > Index(0)
        {
            status.behind = Some(self.log.commit().0.saturating_sub(peer.matched.0));
        } else if let Some(report) = learner.and_then(|learner| learner.report) {
            status.behind = Some(report.behind);
            status.age_ticks = leader.tree.now_tick - report.received_tick;
        }
        status
    }

    /// Makes a new assignment for a learner, and sends it.
    fn assign(&mut self, id: NodeId, feed: Feed) {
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
        // The learner may have restarted with version 0.1.
        if self.supports_relay(id) {
            self.send_relay(id, message);
        }
    }

    /// Takes a learner back from its source, so that the leader sends it entries directly again.
    ///
    /// The learner gets no new source for a while: `PROMOTION_TIMEOUTS` election timeouts before a
    /// promotion, otherwise one, doubled for each consecutive failure. After a failure, that source
    /// is also excluded for this learner.
    fn recall(&mut self, id: NodeId, cause: RecallCause) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let now_tick = leader.tree.now_tick;
        let Some(learner) = leader.tree.learners.get_mut(&id) else { return };

        let timeouts = if cause == RecallCause::Promotion {
            PROMOTION_TIMEOUTS
        } else {
            1 << learner.failures
        };
        let hold_ticks = timeouts * u64::from(self.options.election_ticks);
        learner.held_until_tick = learner.held_until_tick.max(now_tick + hold_ticks);

        let Some(source) = learner.feed.source() else { return };
        if cause == RecallCause::Failed {
            learner.failures = (learner.failures + 1).min(DOUBLINGS_MAX);
            // If the source had delivered before, the cause may be a brief problem on any member.
            // If the problem lasts, the next offer fails.
            let excluded_ticks = match learner.feed {
                Feed::Offered(_) => EXCLUDED_CHECKS * u64::from(self.options.relay_check_ticks),
                _ => 2 * hold_ticks,
            };
            learner.excluded.insert(source, now_tick + excluded_ticks);
        }

        self.resume_replication(id, cause);
        self.assign(id, Feed::Direct);
    }

    /// Puts a recalled learner back among the peers to which the leader sends entries.
    fn resume_replication(&mut self, id: NodeId, cause: RecallCause) {
        let RoleState::Leader(leader) = &mut self.state else { return };

        // A learner that may be offline starts out as silent, so that the next planning round does
        // not consider it healthy unless it has responded.
        let silent_ticks =
            if cause == RecallCause::Silent { self.options.election_ticks } else { 0 };
        let mut progress = Progress::new(self.log.last().index.next());
        progress.silent_ticks = Some(silent_ticks);

        // A learner that was only offered a source still has its progress.
        leader.peers.entry(id).or_insert(progress);
    }

    /// Leader: recalls a learner from its source, because it must acknowledge entries directly to
    /// the leader before it can become a voter. Returns false if it has not had time to do so yet.
    pub(in crate::raft) fn prepare_promotion(&mut self, id: NodeId) -> bool {
        self.recall(id, RecallCause::Promotion);
        self.is_caught_up(id) || !self.was_just_recalled(id)
    }

    /// Returns whether the learner was recalled so recently that the leader may still be probing
    /// its log.
    pub(super) fn was_just_recalled(&self, id: NodeId) -> bool {
        let RoleState::Leader(leader) = &self.state else { return false };
        let Some(learner) = leader.tree.learners.get(&id) else { return false };

        let was_recalled = learner.number > 0 && learner.feed == Feed::Direct;
        let age_ticks = leader.tree.now_tick - learner.sent_tick;
        was_recalled && age_ticks < u64::from(self.options.election_ticks)
    }

    /// Recalls a member that may be offline, and the learners that it feeds.
    pub(super) fn recall_with_subscribers(&mut self, id: NodeId) {
        self.recall(id, RecallCause::Silent);
        for subscriber in self.find_learners(|learner| learner.feed.source() == Some(id)) {
            self.recall(subscriber, RecallCause::Silent);
        }
    }

    /// Handles a peer's handshake. The peer may have restarted and forgotten its source, so the
    /// leader recalls it.
    pub(super) fn tree_on_handshake(&mut self, peer: NodeId) {
        self.recall(peer, RecallCause::Moved);

        // A restart may also have fixed whatever made it fail as a source.
        if let RoleState::Leader(leader) = &mut self.state {
            for learner in leader.tree.learners.values_mut() {
                learner.excluded.remove(&peer);
            }
        }
    }

    /// Handles a source's report that the learner of assignment `number` sends no more requests.
    pub(super) fn on_silent(&mut self, number: u64, id: NodeId) {
        if self.learner(id).is_some_and(|learner| learner.number == number) {
            self.recall_with_subscribers(id);
        }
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
            let has_good_storage = !peer.is_rolled_back && !peer.space.is_disk_full;
            if is_responsive && is_up_to_date && has_good_storage && self.supports_relay(id) {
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
}
