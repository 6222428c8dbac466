//! The state that a member has only as a candidate, or only as the leader.

use std::collections::BTreeMap;

use solder_base::types::{Index, NodeId};

use super::progress::Progress;
use super::proposals::SeenProposals;
use super::reads::ReadQueue;

#[derive(Debug)]
pub(crate) enum RoleState {
    Follower,
    Candidate(Candidacy),
    Leader(Box<Leadership>),
}

/// Whether each voter that has responded granted its vote.
pub(crate) type Votes = BTreeMap<NodeId, bool>;

#[derive(Debug)]
pub(crate) struct Candidacy {
    /// The responses to the pre-vote for the next term, if one is in progress.
    pub(crate) pre_votes: Option<Votes>,
    /// The election of the current term, if this member has begun it. It stays open during later
    /// pre-votes, so that a late vote still wins it.
    pub(crate) votes: Option<Votes>,
}

#[derive(Debug, Default)]
pub(crate) struct Leadership {
    /// All other members, except the learners that get their entries by relaying.
    pub(crate) peers: BTreeMap<NodeId, Progress>,
    pub(crate) reads: ReadQueue,
    /// The forwarded proposals of this term, so that a duplicate is not appended again.
    pub(crate) proposals: SeenProposals,
    /// The index of the first entry of this term. Once it is committed, so is everything that
    /// earlier leaders committed.
    pub(crate) term_start: Index,
    pub(crate) transfer: Option<LeaderTransfer>,
    /// Ticks since the election.
    pub(crate) age_ticks: u32,
    pub(crate) heartbeat_elapsed_ticks: u32,
}

impl Leadership {
    /// Advances the counters of elapsed time by one tick.
    pub(crate) fn count_tick(&mut self) {
        self.age_ticks = self.age_ticks.saturating_add(1);
        self.heartbeat_elapsed_ticks += 1;

        for peer in self.peers.values_mut() {
            if let Some(ticks) = &mut peer.silent_ticks {
                *ticks = ticks.saturating_add(1);
            }
        }
    }
}

#[derive(Debug)]
pub(crate) struct LeaderTransfer {
    pub(crate) to: NodeId,
    pub(crate) elapsed_ticks: u32,
    /// The leader has asked the target to campaign.
    pub(crate) timeout_now_sent: bool,
}
