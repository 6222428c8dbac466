//! The leader's record of who sends entries to one learner.
//!
//! ```text
//!   Direct --up to date--> Offered --the source delivers--> Relayed
//!      ^                      |                                |
//!      '----------------------'-- any problem, or a promotion -'
//! ```
//!
//! A learner that is `Relayed` is not in `Leadership::peers`, so it adds no work to proposals or
//! acknowledgements.

use std::collections::BTreeMap;

use solder_base::types::{Index, NodeId};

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
