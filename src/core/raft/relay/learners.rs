//! The leader's record of who sends entries to each learner. `tree` and `recall` update it.
//!
//! A learner's *source* is the member that relays committed entries to it, and the learner is a
//! *subscriber* of that source. An *assignment* is a numbered message that tells a learner its
//! source. The leader repeats it as a periodic *check*, and the learner reports its commit index.
//!
//! ```text
//!   Direct --up to date--> Offered --the source delivers--> Relayed
//!      ^                      |                                |
//!      '----------------------'-- any problem, or a promotion -'
//! ```
//!
//! A learner that is `Relayed` is not in `Leader::peers`, so it adds no work to proposals or
//! acknowledgements.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Index, NodeId};

/// A new learner stays with the leader for this many election timeouts, so that the founding boards
/// of a new cluster can become voters first.
const NEW_LEARNER_TIMEOUTS: u64 = 2;

#[derive(Debug, Default)]
pub(crate) struct RelayTree {
    pub(super) learners: BTreeMap<NodeId, Learner>,
    pub(super) now_tick: u64,
    /// The number of the latest assignment.
    pub(super) assignments: u64,
    /// The commit index at the last planning round. A member that has not reached it is lagging and
    /// cannot be a source.
    pub(super) planned_commit: Index,
}

#[derive(Debug, Default)]
pub(super) struct Learner {
    pub(super) feed: Feed,
    /// The number of the assignment that set `feed`. `sent_tick` is when the leader last sent it.
    pub(super) number: u64,
    pub(super) sent_tick: u64,
    /// The leader's commit index at `sent_tick`.
    pub(super) sent_commit: Index,
    /// The `sent_commit` of the check before, or 0 for a new assignment. Relayed entries arrive
    /// later than a check does, so a learner only counts as lagging if it is below this index.
    pub(super) required_commit: Index,
    pub(super) report: Option<PositionReport>,
    /// The learner is not offered a source before this tick.
    pub(super) held_until_tick: u64,
    /// Consecutive failures of its sources, up to `recall::DOUBLINGS_MAX`.
    pub(super) failures: u32,
    /// Sources that failed this learner, and the tick until which each is excluded. The pause after
    /// each failure keeps this map small.
    pub(super) excluded: BTreeMap<NodeId, u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Feed {
    /// The leader sends the entries.
    #[default]
    Direct,
    /// The learner was assigned this source. The leader keeps sending until the source has
    /// delivered.
    Offered(NodeId),
    /// Only this source sends the entries.
    Relayed(NodeId),
}

/// A learner's last report.
#[derive(Clone, Copy, Debug)]
pub(super) struct PositionReport {
    /// How many committed entries the learner lacked.
    pub(super) behind: u64,
    pub(super) received_tick: u64,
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

    pub(super) fn filter_learners(&self, predicate: impl Fn(&Learner) -> bool) -> Vec<NodeId> {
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

impl Learner {
    /// Returns whether the source delivers, and the learner has responded to the latest check.
    pub(super) fn has_responded(&self) -> bool {
        matches!(self.feed, Feed::Relayed(_))
            && self.report.is_some_and(|report| report.received_tick >= self.sent_tick)
    }
}

impl Feed {
    pub(super) fn source(self) -> Option<NodeId> {
        match self {
            Feed::Direct => None,
            Feed::Offered(source) | Feed::Relayed(source) => Some(source),
        }
    }
}
