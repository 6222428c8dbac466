//! The leader's part: which learner is fed by which member.
//!
//! ```text
//!   leader --+-- voter --+-- learner --+-- learner       the shallowest member with a free place is the next source
//!            '-- voter   '-- ..        '-- ..
//!
//!   Direct --up to date--> Offered --the source delivers--> Fed --any trouble, or a promotion--> Direct
//! ```
//!
//! A learner that is `Fed` is not in `Leader::peers`, so no proposal or acknowledgement spends time on it. A learner that returns keeps
//! its own subscribers, and takes them along to its next source.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use serde::{Deserialize, Serialize};

use crate::{
    raft::{Stage, leader::Leader, node::State, progress::Progress},
    types::{Index, NodeId},
};

use super::{Node, Relay, subscription::FIRST_ANSWER_TIMEOUTS};

/// Without another voter that can be a source, the leader feeds this many learners: as many as it has followers in a cluster of three.
const ROOTS: usize = 2;

/// A source that has never delivered to a learner is not offered to it again for this many checks, unless it restarts.
const SHUNNED_CHECKS: u64 = 20;

/// A learner stays with the leader for an election timeout, doubled this often at most by sources that fail it in a row.
const DOUBLINGS_MAX: u32 = 6;

/// A learner whose promotion was asked for stays with the leader for this many election timeouts: longer than a request is repeated.
const PROMOTION_TIMEOUTS: u64 = 30;

/// How far a member is, as the leader knows it. The order of the fields is a format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub id: NodeId,
    /// The member that sends it entries.
    pub source: NodeId,
    /// Committed entries that it lacks. `None`: it has not told this leader.
    pub behind: Option<u64>,
    /// That was so this long ago.
    pub age_ticks: u64,
}

#[derive(Debug, Default)]
pub(in crate::raft) struct Tree {
    learners: BTreeMap<NodeId, Learner>,
    now_tick: u64,
    decisions: u64,
    /// The commit index at the last plan. A member that still lacks it lags, and is no source.
    planned_commit: Index,
}

#[derive(Debug, Default)]
struct Learner {
    feed: Feed,
    /// The number of the decision for `feed`, and when the learner was last sent it.
    number: u64,
    asked_tick: u64,
    /// The leader's commit index then, and the one before.
    asked_commit: Index,
    earlier_commit: Index,
    /// Its last answer: how far behind it was, and at which tick.
    reported: Option<(u64, u64)>,
    /// It is offered no source before this.
    held_until_tick: u64,
    failures: u32,
    /// Sources that have failed it, and until when that counts. Pauses between failures keep it short.
    shunned: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Feed {
    #[default]
    Direct,
    Offered(NodeId),
    Fed(NodeId),
}

impl Feed {
    fn source(self) -> Option<NodeId> {
        match self {
            Feed::Direct => None,
            Feed::Offered(source) | Feed::Fed(source) => Some(source),
        }
    }
}

/// Why the leader feeds a learner again.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The learner and its source do not work together.
    Failed,
    /// The learner may be gone.
    Silent,
    Moved,
    Promotion,
}

/// A member that can be a source. The least is the best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    depth: usize,
    subscribers: usize,
    id: NodeId,
}

impl Tree {
    pub(in crate::raft) fn is_fed(&self, id: NodeId) -> bool {
        self.learners.get(&id).is_some_and(|learner| matches!(learner.feed, Feed::Fed(_)))
    }

    pub(in crate::raft) fn set_learners(&mut self, ids: &BTreeSet<NodeId>, election_ticks: u32) {
        self.learners.retain(|id, _| ids.contains(id));
        // Boards that found a cluster are voters by then.
        let held_until_tick = self.now_tick + 2 * u64::from(election_ticks);
        for id in ids {
            self.learners.entry(*id).or_insert_with(|| Learner { held_until_tick, ..Learner::default() });
        }
    }

    fn those(&self, is_meant: impl Fn(&Learner) -> bool) -> Vec<NodeId> {
        self.learners.iter().filter(|(_, learner)| is_meant(learner)).map(|(id, _)| *id).collect()
    }

    /// The learners of each source, also those that it does not feed yet.
    fn subscribers(&self) -> BTreeMap<NodeId, Vec<NodeId>> {
        let mut all = BTreeMap::<NodeId, Vec<NodeId>>::new();
        for (id, source) in
            self.learners.iter().filter_map(|(id, learner)| Some((id, learner.feed.source()?)))
        {
            all.entry(source).or_default().push(*id);
        }
        all
    }
}

impl Node {
    fn leading(&self) -> Option<&Leader> {
        let State::Leader(leader) = &self.state else { return None };
        Some(leader)
    }

    fn learners_that(&self, is_meant: impl Fn(&Learner) -> bool) -> Vec<NodeId> {
        self.leading().map_or_else(Vec::new, |leader| leader.tree.those(is_meant))
    }

    /// Leader: all other members.
    pub fn positions(&self) -> Vec<Position> {
        let Some(Leader { peers, tree, .. }) = self.leading() else { return Vec::new() };
        let position = |id| {
            let learner = tree.learners.get(&id);
            let source = learner.and_then(|learner| learner.feed.source()).filter(|_| tree.is_fed(id));
            let matched = peers.get(&id).map(|peer| peer.matched).filter(|matched| *matched > Index(0));
            let (behind, age_ticks) = match (matched, learner.and_then(|learner| learner.reported)) {
                (Some(matched), _) => (Some(self.log.commit().0.saturating_sub(matched.0)), 0),
                (None, Some((behind, tick))) => (Some(behind), tree.now_tick - tick),
                (None, None) => (None, 0),
            };
            Position { id, source: source.unwrap_or(self.options.id), behind, age_ticks }
        };
        self.members.latest().members().filter(|id| *id != self.options.id).map(position).collect()
    }

    /// Sends a learner the decision about it, a new one if `feed` is given.
    fn assign(&mut self, id: NodeId, feed: Option<Feed>) {
        let State::Leader(leader) = &mut self.state else { return };
        let tree = &mut leader.tree;
        let Some(learner) = tree.learners.get_mut(&id) else { return };
        if let Some(feed) = feed {
            tree.decisions += 1;
            (learner.feed, learner.number, learner.asked_commit) = (feed, tree.decisions, Index(0));
        }
        learner.earlier_commit = std::mem::replace(&mut learner.asked_commit, self.log.commit());
        learner.asked_tick = tree.now_tick;
        let message = Relay::Assign { number: learner.number, source: learner.feed.source() };
        // It may have come back with an older build.
        if self.knows_relay(id) {
            self.relay(id, message);
        }
    }

    fn take_back(&mut self, id: NodeId, cause: Cause) {
        let State::Leader(leader) = &mut self.state else { return };
        let (now_tick, election_ticks) = (leader.tree.now_tick, self.options.election_ticks);
        let Some(learner) = leader.tree.learners.get_mut(&id) else { return };
        let timeouts = if cause == Cause::Promotion { PROMOTION_TIMEOUTS } else { 1 << learner.failures };
        learner.held_until_tick =
            learner.held_until_tick.max(now_tick + timeouts * u64::from(election_ticks));
        let Some(source) = learner.feed.source() else { return };
        if cause == Cause::Failed {
            learner.failures = (learner.failures + 1).min(DOUBLINGS_MAX);
            // After a source has delivered, the cause may be any member's hiccup. If it lasts, the next offer fails.
            let shunned_ticks = match learner.feed {
                Feed::Offered(_) => SHUNNED_CHECKS * u64::from(self.options.relay_check_ticks),
                _ => 2 * timeouts * u64::from(election_ticks),
            };
            learner.shunned.insert(source, now_tick + shunned_ticks);
        }
        leader.peers.entry(id).or_insert_with(|| {
            let mut progress = Progress::new(self.log.last().index.next());
            progress.silent_ticks = Some(if cause == Cause::Silent { election_ticks } else { 0 });
            progress
        });
        self.assign(id, Some(Feed::Direct));
    }

    /// Leader: a voter must have acknowledged entries to the leader itself. False: it has not had the time yet.
    pub(in crate::raft) fn prepare_promotion(&mut self, id: NodeId) -> bool {
        self.take_back(id, Cause::Promotion);
        self.keeps_up(id) || !self.has_just_returned(id)
    }

    /// The leader is still finding out where its log ends.
    fn has_just_returned(&self, id: NodeId) -> bool {
        let Some(Leader { tree, .. }) = self.leading() else { return false };
        let is_recent =
            |learner: &Learner| tree.now_tick - learner.asked_tick < self.options.election_ticks.into();
        tree.learners
            .get(&id)
            .is_some_and(|learner| learner.number > 0 && learner.feed == Feed::Direct && is_recent(learner))
    }

    pub(super) fn take_back_with_subscribers(&mut self, id: NodeId) {
        self.take_back(id, Cause::Silent);
        for subscriber in self.learners_that(|learner| learner.feed.source() == Some(id)) {
            self.take_back(subscriber, Cause::Silent);
        }
    }

    /// A new connection may be that of a new process, which knows no source.
    pub(super) fn tree_greeted(&mut self, by: NodeId) {
        self.take_back(by, Cause::Moved);
        if let State::Leader(leader) = &mut self.state {
            leader
                .tree
                .learners
                .values_mut()
                .for_each(|learner| learner.shunned.retain(|source, _| *source != by));
        }
    }

    pub(super) fn on_silent(&mut self, number: u64, id: NodeId) {
        if self
            .leading()
            .and_then(|leader| leader.tree.learners.get(&id))
            .is_some_and(|learner| learner.number == number)
        {
            self.take_back_with_subscribers(id);
        }
    }

    pub(super) fn on_position(&mut self, id: NodeId, number: u64, is_fed: bool, commit: Index) {
        let State::Leader(leader) = &mut self.state else { return };
        let Some(learner) = leader.tree.learners.get_mut(&id) else { return };
        let source = match learner.feed.source() {
            Some(source) if number == learner.number => source,
            Some(_) => return,
            // The learner has missed that it was taken back.
            None => {
                let message = Relay::Assign { number: learner.number, source: None };
                return self.relay(id, message);
            }
        };
        learner.reported = Some((learner.asked_commit.0.saturating_sub(commit.0), leader.tree.now_tick));
        // A transfer that has begun since the offer needs the leader, too.
        let is_in_transfer = leader.peers.get(&id).is_some_and(|peer| peer.stage == Stage::CatchUp);
        if !is_fed || is_in_transfer || commit < learner.earlier_commit {
            return self.take_back(id, Cause::Failed);
        }
        if learner.earlier_commit > Index(0) {
            learner.failures = 0;
        }
        learner.feed = Feed::Fed(source);
        leader.peers.remove(&id);
    }

    pub(super) fn tick_tree(&mut self) {
        let every_ticks = self.learner_heartbeat_ticks().into();
        let State::Leader(leader) = &mut self.state else { return };
        let tree = &mut leader.tree;
        tree.now_tick += 1;
        if tree.learners.is_empty() || !tree.now_tick.is_multiple_of(every_ticks) {
            return;
        }
        let (now_tick, due) = (tree.now_tick, std::mem::replace(&mut tree.planned_commit, self.log.commit()));
        tree.learners
            .values_mut()
            .for_each(|learner| learner.shunned.retain(|_, until_tick| *until_tick > now_tick));
        let steady = self.steady_peers(due);
        self.check_learners(now_tick, &steady);
        for (id, source) in self.plan(&steady) {
            match source {
                Some(source) => self.assign(id, Some(Feed::Offered(source))),
                None => self.take_back(id, Cause::Moved),
            }
        }
    }

    /// The peers that the leader feeds itself, and that may be or get a source.
    fn steady_peers(&self, due: Index) -> BTreeSet<NodeId> {
        let is_steady = |(id, peer): &(&NodeId, &Progress)| {
            let is_heard = peer.silent_ticks.is_some_and(|ticks| ticks <= self.options.election_ticks);
            is_heard
                && peer.stage == Stage::Replicate
                && peer.matched >= due
                && !peer.is_old
                && !peer.is_full
                && self.knows_relay(**id)
        };
        self.leading()
            .into_iter()
            .flat_map(|leader| &leader.peers)
            .filter(is_steady)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Asks learners for their positions, and takes back those that do not answer or whose source is of no use.
    fn check_learners(&mut self, now_tick: u64, steady: &BTreeSet<NodeId>) {
        let is_of_use = |id| {
            steady.contains(&id)
                || self.has_just_returned(id)
                || self.leading().is_some_and(|leader| leader.tree.is_fed(id))
        };
        for id in self.learners_that(|learner| learner.feed.source().is_some_and(|source| !is_of_use(source)))
        {
            self.take_back(id, Cause::Silent);
        }
        let timeout_ticks = u64::from(self.options.election_ticks) * u64::from(FIRST_ANSWER_TIMEOUTS);
        let has_answered = |learner: &Learner| {
            matches!(learner.feed, Feed::Fed(_))
                && learner.reported.is_some_and(|(.., tick)| tick >= learner.asked_tick)
        };
        for id in self.learners_that(|learner| {
            learner.feed != Feed::Direct
                && !has_answered(learner)
                && now_tick - learner.asked_tick > timeout_ticks
        }) {
            let is_fed = self.leading().is_some_and(|leader| leader.tree.is_fed(id));
            self.take_back(id, if is_fed { Cause::Silent } else { Cause::Failed });
        }
        let check_ticks = self.options.relay_check_ticks.into();
        for id in self
            .learners_that(|learner| has_answered(learner) && now_tick - learner.asked_tick >= check_ticks)
        {
            self.assign(id, None);
        }
    }

    /// The members that can be sources, the shallowest first. They hang from the roots by working subscriptions, so a learner that the
    /// leader feeds is never offered one of its own subscribers.
    fn places(&self, tree: &Tree, steady: &BTreeSet<NodeId>) -> Vec<Place> {
        let subscribers = tree.subscribers();
        let place = |id: &NodeId, depth| Place {
            depth,
            subscribers: subscribers.get(id).map_or(0, Vec::len),
            id: *id,
        };
        let mut places: Vec<Place> =
            steady.iter().filter(|id| self.members.is_voter(**id)).map(|id| place(id, 0)).collect();
        if places.is_empty() {
            places.extend(
                tree.those(|learner| learner.feed == Feed::Direct)
                    .iter()
                    .filter(|id| steady.contains(id))
                    .map(|id| place(id, 0)),
            );
            places.sort_by_key(|place| Reverse(place.subscribers));
            places.truncate(ROOTS);
        }
        let mut next = 0;
        while let Some(&Place { id, depth, .. }) = places.get(next) {
            let fed = subscribers.get(&id).into_iter().flatten().filter(|id| tree.is_fed(**id));
            places.extend(fed.map(|id| place(id, depth + 1)));
            next += 1;
        }
        places
    }

    /// The learners that get a source now. If there are none: one that is taken back, because a place nearer to the leader is free.
    fn plan(&self, steady: &BTreeSet<NodeId>) -> Vec<(NodeId, Option<NodeId>)> {
        let Some(Leader { tree, .. }) = self.leading() else { return Vec::new() };
        let mut places = self.places(tree, steady);
        let best = |places: &[Place], id: NodeId| {
            let is_free = |place: &Place| {
                place.subscribers < self.options.relay_fanout
                    && !tree.learners[&id].shunned.contains_key(&place.id)
            };
            (0..places.len()).filter(|at| is_free(&places[*at])).min_by_key(|at| places[*at])
        };
        let mut steps = Vec::new();
        for id in
            tree.those(|learner| learner.feed == Feed::Direct && learner.held_until_tick <= tree.now_tick)
        {
            if steady.contains(&id)
                && places.iter().all(|place| place.id != id)
                && let Some(at) = best(&places, id)
            {
                places[at].subscribers += 1;
                steps.push((id, Some(places[at].id)));
            }
        }
        // A learner that has just returned may be about to take that place.
        let is_calm = steps.is_empty() && !tree.learners.keys().any(|id| self.has_just_returned(*id));
        if let Some(deepest) = places.last().filter(|deepest| is_calm && deepest.depth > 1)
            && best(&places, deepest.id).is_some_and(|at| places[at].depth + 1 < deepest.depth)
        {
            steps.push((deepest.id, None));
        }
        steps
    }
}
