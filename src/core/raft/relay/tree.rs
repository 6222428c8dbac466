//! The leader's side of relaying: assigns a source to each learner.
//!
//! ```text
//!   leader --+-- voter --+-- learner --+-- learner       the shallowest member with a free slot is the next source
//!            '-- voter   '-- ..        '-- ..
//!
//!   Direct --up to date--> Offered --the source delivers--> Relayed --any problem, or a promotion--> Direct
//! ```
//!
//! A learner that is `Relayed` is not in `Leader::peers`, so it adds no work to proposals or
//! acknowledgements. A learner that falls back to the leader keeps its own subscribers, and takes
//! them along to its next source.
//!
//! A learner's *source* is the member that *feeds* it, by sending it committed entries, and the
//! learner is a *subscriber* of that source. A source has `relay_fanout` slots for subscribers. To
//! *recall* a learner is to feed it from the leader again. The *roots* are the sources that the
//! leader feeds itself.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use solder_base::types::{Index, NodeId};

use super::subscription::FIRST_RESPONSE_TIMEOUTS;
use super::{Node, RelayMessage};
use crate::raft::ProgressState;
use crate::raft::leader::Leader;
use crate::raft::node::RoleState;
use crate::raft::progress::Progress;

/// If no other voter can be a source, the leader feeds this many learners, like the followers of a
/// three-node cluster.
const ROOTS: usize = 2;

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
    /// The leader's commit index at `sent_tick`. `earlier_commit` is its previous value.
    sent_commit: Index,
    earlier_commit: Index,
    /// The learner's last report: how many entries it was behind, and at which tick.
    reported: Option<(u64, u64)>,
    /// The learner is not offered a source before this tick.
    held_until_tick: u64,
    failures: u32,
    /// Sources that failed this learner, and the tick until which each is excluded. The pause after
    /// each failure keeps this map small.
    excluded: BTreeMap<NodeId, u64>,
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

/// A candidate source and its position in the tree. The best candidate sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct SourceCandidate {
    depth: usize,
    subscribers: usize,
    id: NodeId,
}

impl RelayTree {
    pub(in crate::raft) fn is_relayed(&self, id: NodeId) -> bool {
        self.learners.get(&id).is_some_and(|learner| matches!(learner.feed, Feed::Relayed(_)))
    }

    pub(in crate::raft) fn set_learners(&mut self, ids: &BTreeSet<NodeId>, election_ticks: u32) {
        self.learners.retain(|id, _| ids.contains(id));
        // Wait until the founding boards of a new cluster have become voters.
        let held_until_tick = self.now_tick + 2 * u64::from(election_ticks);
        for id in ids {
            self.learners
                .entry(*id)
                .or_insert_with(|| Learner { held_until_tick, ..Learner::default() });
        }
    }

    fn filter_learners(&self, predicate: impl Fn(&Learner) -> bool) -> Vec<NodeId> {
        self.learners.iter().filter(|(_, learner)| predicate(learner)).map(|(id, _)| *id).collect()
    }

    /// The learners assigned to each source, including those that it has not delivered to yet.
    fn subscribers(&self) -> BTreeMap<NodeId, Vec<NodeId>> {
        let mut all = BTreeMap::<NodeId, Vec<NodeId>>::new();
        for (id, learner) in &self.learners {
            if let Some(source) = learner.feed.source() {
                all.entry(source).or_default().push(*id);
            }
        }
        all
    }
}

impl Node {
    fn as_leader(&self) -> Option<&Leader> {
        let RoleState::Leader(leader) = &self.state else { return None };
        Some(leader)
    }

    fn learner(&self, id: NodeId) -> Option<&Learner> {
        self.as_leader()?.tree.learners.get(&id)
    }

    fn find_learners(&self, predicate: impl Fn(&Learner) -> bool) -> Vec<NodeId> {
        self.as_leader().map_or_else(Vec::new, |leader| leader.tree.filter_learners(predicate))
    }

    /// Leader: returns the replication status of all other members.
    pub fn replication_statuses(&self) -> Vec<ReplicationStatus> {
        let Some(Leader { peers, tree, .. }) = self.as_leader() else { return Vec::new() };
        let position = |id| {
            let learner = tree.learners.get(&id);
            let source =
                learner.and_then(|learner| learner.feed.source()).filter(|_| tree.is_relayed(id));
            let matched =
                peers.get(&id).map(|peer| peer.matched).filter(|matched| *matched > Index(0));
            let (behind, age_ticks) = match (matched, learner.and_then(|learner| learner.reported))
            {
                (Some(matched), _) => (Some(self.log.commit().0.saturating_sub(matched.0)), 0),
                (None, Some((behind, tick))) => (Some(behind), tree.now_tick - tick),
                (None, None) => (None, 0),
            };
            ReplicationStatus { id, source: source.unwrap_or(self.options.id), behind, age_ticks }
        };
        self.members.latest().members().filter(|id| *id != self.options.id).map(position).collect()
    }

    /// Sends a learner its assignment. If `feed` is given, makes a new assignment first.
    fn assign(&mut self, id: NodeId, feed: Option<Feed>) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let tree = &mut leader.tree;
        let Some(learner) = tree.learners.get_mut(&id) else { return };
        if let Some(feed) = feed {
            tree.assignments += 1;
            (learner.feed, learner.number, learner.sent_commit) =
                (feed, tree.assignments, Index(0));
        }
        learner.earlier_commit = std::mem::replace(&mut learner.sent_commit, self.log.commit());
        learner.sent_tick = tree.now_tick;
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
        let (now_tick, election_ticks) = (leader.tree.now_tick, self.options.election_ticks);
        let Some(learner) = leader.tree.learners.get_mut(&id) else { return };
        let timeouts = if cause == RecallCause::Promotion {
            PROMOTION_TIMEOUTS
        } else {
            1 << learner.failures
        };
        learner.held_until_tick =
            learner.held_until_tick.max(now_tick + timeouts * u64::from(election_ticks));
        let Some(source) = learner.feed.source() else { return };
        if cause == RecallCause::Failed {
            learner.failures = (learner.failures + 1).min(DOUBLINGS_MAX);
            // If the source had delivered before, the cause may be a brief problem on any member.
            // If the problem lasts, the next offer fails.
            let excluded_ticks = match learner.feed {
                Feed::Offered(_) => EXCLUDED_CHECKS * u64::from(self.options.relay_check_ticks),
                _ => 2 * timeouts * u64::from(election_ticks),
            };
            learner.excluded.insert(source, now_tick + excluded_ticks);
        }
        leader.peers.entry(id).or_insert_with(|| {
            let mut progress = Progress::new(self.log.last().index.next());
            progress.silent_ticks =
                Some(if cause == RecallCause::Silent { election_ticks } else { 0 });
            progress
        });
        self.assign(id, Some(Feed::Direct));
    }

    /// Leader: recalls a learner from its source, because it must acknowledge entries directly to
    /// the leader before it can become a voter. Returns false if it has not had time to do so yet.
    pub(in crate::raft) fn prepare_promotion(&mut self, id: NodeId) -> bool {
        self.recall(id, RecallCause::Promotion);
        self.is_caught_up(id) || !self.was_just_recalled(id)
    }

    /// Returns whether the learner was recalled so recently that the leader may still be probing
    /// its log.
    fn was_just_recalled(&self, id: NodeId) -> bool {
        let Some(Leader { tree, .. }) = self.as_leader() else { return false };
        let is_recent = |learner: &Learner| {
            tree.now_tick - learner.sent_tick < self.options.election_ticks.into()
        };
        let was_recalled = |learner: &Learner| learner.number > 0 && learner.feed == Feed::Direct;
        tree.learners.get(&id).is_some_and(|learner| was_recalled(learner) && is_recent(learner))
    }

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
        if let RoleState::Leader(leader) = &mut self.state {
            for learner in leader.tree.learners.values_mut() {
                learner.excluded.remove(&peer);
            }
        }
    }

    pub(super) fn on_silent(&mut self, number: u64, id: NodeId) {
        if self.learner(id).is_some_and(|learner| learner.number == number) {
            self.recall_with_subscribers(id);
        }
    }

    /// Handles a learner's report on assignment `number`. The leader stops sending entries if the
    /// source delivers and the learner keeps up, which means that it has all that was committed at
    /// the previous check. Otherwise the learner is recalled. Reports on an older assignment are
    /// ignored.
    pub(super) fn on_position(&mut self, id: NodeId, number: u64, is_relayed: bool, commit: Index) {
        let RoleState::Leader(leader) = &mut self.state else { return };
        let Some(learner) = leader.tree.learners.get_mut(&id) else { return };
        let source = match learner.feed.source() {
            Some(source) if number == learner.number => source,
            Some(_) => return,
            // The learner has missed that it was recalled.
            None => {
                let message = RelayMessage::Assign { number: learner.number, source: None };
                return self.send_relay(id, message);
            }
        };
        learner.reported =
            Some((learner.sent_commit.0.saturating_sub(commit.0), leader.tree.now_tick));
        // The leader also keeps a learner whose store transfer began after the offer.
        let is_in_transfer =
            leader.peers.get(&id).is_some_and(|peer| peer.stage == ProgressState::CatchUp);
        if !is_relayed || is_in_transfer || commit < learner.earlier_commit {
            return self.recall(id, RecallCause::Failed);
        }
        if learner.earlier_commit > Index(0) {
            learner.failures = 0;
        }
        learner.feed = Feed::Relayed(source);
        leader.peers.remove(&id);
    }

    /// Runs a planning round once per learner heartbeat: checks the current assignments, then makes
    /// new ones.
    pub(super) fn tick_tree(&mut self) {
        let every_ticks = self.learner_heartbeat_ticks().into();
        let RoleState::Leader(leader) = &mut self.state else { return };
        let tree = &mut leader.tree;
        tree.now_tick += 1;
        if tree.learners.is_empty() || !tree.now_tick.is_multiple_of(every_ticks) {
            return;
        }
        let (now_tick, due) =
            (tree.now_tick, std::mem::replace(&mut tree.planned_commit, self.log.commit()));
        for learner in tree.learners.values_mut() {
            learner.excluded.retain(|_, until_tick| *until_tick > now_tick);
        }
        let healthy = self.healthy_peers(due);
        self.check_learners(now_tick, &healthy);
        for (id, source) in self.plan_assignments(&healthy) {
            match source {
                Some(source) => self.assign(id, Some(Feed::Offered(source))),
                None => self.recall(id, RecallCause::Moved),
            }
        }
    }

    /// The healthy, up-to-date peers that the leader feeds directly. They can be a source or be
    /// assigned one.
    ///
    /// A peer is up to date if it has acknowledged `due`, the commit index of the previous planning
    /// round.
    fn healthy_peers(&self, due: Index) -> BTreeSet<NodeId> {
        let is_healthy = |(id, peer): &(&NodeId, &Progress)| {
            let is_responsive =
                peer.silent_ticks.is_some_and(|ticks| ticks <= self.options.election_ticks);
            is_responsive
                && peer.stage == ProgressState::Replicate
                && peer.matched >= due
                && !peer.is_rolled_back
                && !peer.space.is_disk_full
                && self.supports_relay(**id)
        };
        let peers = self.as_leader().into_iter().flat_map(|leader| &leader.peers);
        peers.filter(is_healthy).map(|(id, _)| *id).collect()
    }

    /// Asks learners for their positions. Recalls those that do not respond or whose source is no
    /// longer usable.
    fn check_learners(&mut self, now_tick: u64, healthy: &BTreeSet<NodeId>) {
        let is_usable = |id| {
            healthy.contains(&id)
                || self.was_just_recalled(id)
                || self.as_leader().is_some_and(|leader| leader.tree.is_relayed(id))
        };
        for id in self
            .find_learners(|learner| learner.feed.source().is_some_and(|source| !is_usable(source)))
        {
            self.recall(id, RecallCause::Silent);
        }
        let timeout_ticks =
            u64::from(self.options.election_ticks) * u64::from(FIRST_RESPONSE_TIMEOUTS);
        let has_answered = |learner: &Learner| {
            matches!(learner.feed, Feed::Relayed(_))
                && learner.reported.is_some_and(|(.., tick)| tick >= learner.sent_tick)
        };
        for id in self.find_learners(|learner| {
            learner.feed != Feed::Direct
                && !has_answered(learner)
                && now_tick - learner.sent_tick > timeout_ticks
        }) {
            let is_relayed = self.as_leader().is_some_and(|leader| leader.tree.is_relayed(id));
            self.recall(id, if is_relayed { RecallCause::Silent } else { RecallCause::Failed });
        }
        let check_ticks = self.options.relay_check_ticks.into();
        let is_due = |learner: &Learner| now_tick - learner.sent_tick >= check_ticks;
        for id in self.find_learners(|learner| has_answered(learner) && is_due(learner)) {
            // Repeating the assignment makes the learner report its position.
            self.assign(id, None);
        }
    }

    /// The members that can be sources, shallowest first. Each is connected to a root by working
    /// subscriptions, so a learner that the leader feeds is never offered one of its subscribers.
    ///
    /// The roots are the healthy voters. If there are none, they are the `ROOTS` healthy learners
    /// with the most subscribers among those that the leader feeds. Relayed learners follow in
    /// breadth-first order.
    fn candidates(&self, tree: &RelayTree, healthy: &BTreeSet<NodeId>) -> Vec<SourceCandidate> {
        let subscribers = tree.subscribers();
        let count = |id: &NodeId| subscribers.get(id).map_or(0, Vec::len);
        let candidate =
            |id: &NodeId, depth| SourceCandidate { depth, subscribers: count(id), id: *id };
        let mut candidates: Vec<SourceCandidate> = healthy
            .iter()
            .filter(|id| self.members.is_voter(**id))
            .map(|id| candidate(id, 0))
            .collect();
        if candidates.is_empty() {
            let direct = tree.filter_learners(|learner| learner.feed == Feed::Direct);
            candidates
                .extend(direct.iter().filter(|id| healthy.contains(id)).map(|id| candidate(id, 0)));
            candidates.sort_by_key(|candidate| Reverse(candidate.subscribers));
            candidates.truncate(ROOTS);
        }
        let mut next = 0;
        while let Some(&SourceCandidate { id, depth, .. }) = candidates.get(next) {
            let fed = subscribers.get(&id).into_iter().flatten().filter(|id| tree.is_relayed(**id));
            candidates.extend(fed.map(|id| candidate(id, depth + 1)));
            next += 1;
        }
        candidates
    }

    /// Returns the learners to assign now, each with its source. If there are none, it may instead
    /// return the deepest learner with `None`, to recall it because a slot closer to the leader is
    /// free.
    fn plan_assignments(&self, healthy: &BTreeSet<NodeId>) -> Vec<(NodeId, Option<NodeId>)> {
        let Some(Leader { tree, .. }) = self.as_leader() else { return Vec::new() };
        let mut candidates = self.candidates(tree, healthy);
        // The index of the best candidate that has a free slot and is not excluded for learner
        // `id`.
        let best = |candidates: &[SourceCandidate], id: NodeId| {
            let is_free = |candidate: &SourceCandidate| {
                candidate.subscribers < self.options.relay_fanout
                    && !tree.learners[&id].excluded.contains_key(&candidate.id)
            };
            (0..candidates.len())
                .filter(|at| is_free(&candidates[*at]))
                .min_by_key(|at| candidates[*at])
        };
        let mut steps = Vec::new();
        for id in tree.filter_learners(|learner| {
            learner.feed == Feed::Direct && learner.held_until_tick <= tree.now_tick
        }) {
            if healthy.contains(&id)
                && candidates.iter().all(|candidate| candidate.id != id)
                && let Some(at) = best(&candidates, id)
            {
                candidates[at].subscribers += 1;
                steps.push((id, Some(candidates[at].id)));
            }
        }
        // A learner that was just recalled may be about to fill the free slot.
        let is_stable =
            steps.is_empty() && !tree.learners.keys().any(|id| self.was_just_recalled(*id));
        if let Some(deepest) = candidates.last().filter(|deepest| is_stable && deepest.depth > 1)
            && best(&candidates, deepest.id)
                .is_some_and(|at| candidates[at].depth + 1 < deepest.depth)
        {
            steps.push((deepest.id, None));
        }
        steps
    }
}
