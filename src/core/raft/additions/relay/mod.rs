//! Relays committed entries to learners through other members, so that a hundred learners do not
//! load the leader. A committed entry never changes, so it can come from any member that has it.
//! The member that *feeds* a learner, by sending it entries, is the learner's *source*.
//!
//! ```text
//!   leader                      learner                  source
//!     Append, as to any peer -->
//!     Assign(source) ---------->   Want(after) --------->  responds once it has committed more,
//!                                  <--------- Entries      or has heard from the leader again
//!     <------- Position(source)    Want(after) --------->
//!     stops sending                ...
//!     Assign, periodically ---->
//!     <------- Position(source)    ... silence, End, a gap, memory limit
//!     <--------- Position(none)
//!     Append, as to any peer -->
//! ```
//!
//! - The leader stops sending only after the source has delivered, so an unreachable source is
//!   harmless.
//! - At most one `Entries` message is in flight to a learner. So there is no window and no
//!   reordering, and batches grow with the load.
//! - Relaying does no recovery: on any problem the learner falls back to the leader. A source never
//!   sends the store, and keeps no entries for a learner that is silent or far behind.
//! - Relayed entries do not count towards a quorum, and all subscriptions end with the term.
//!
//! | A learner falls back if | After |
//! |---|---|
//! | its source exits, or it is about to be promoted | one round trip |
//! | the entries do not continue its log, or do not fit in memory | one round trip |
//! | its source is damaged, rolled back or full, or no longer has the entries | one tick |
//! | its source is silent, or has lost contact with the leader | 0.8 election timeouts |
//! | its source is removed, or does not acknowledge committed entries | one election timeout |
//! | it lacks entries from before the last check, or cannot reach the leader | one check |
//! | a new leader is elected, which then feeds it for two election timeouts | the election |
//!
//! A source reports a silent learner to the leader, so an offline board shows as unreachable within
//! three election timeouts.
//!
//! `tree` is the leader's side, `source` and `throttle` are the source's, and `subscription` is the
//! learner's.

mod source;
mod subscription;
mod throttle;
mod tree;

use serde::{Deserialize, Serialize};
use solder_base::types::{Entry, EntryId, Index, NodeId};

use self::source::Source;
use self::subscription::Subscription;
use self::tree::RelayTree;
pub use self::tree::ReplicationStatus;
use crate::codec::bounded_entries;
use crate::state::State;

/// Election timeouts allowed for a source's first response, which may need a new connection and a
/// handshake.
const FIRST_RESPONSE_TIMEOUTS: u32 = 3;

/// A relay message. The order of fields and variants is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RelayMessage {
    /// Leader to learner: get entries from this source, or from the leader if `None`. `number`
    /// identifies the assignment, and increases with each new assignment in the term.
    Assign { number: u64, source: Option<NodeId> },
    /// Learner to leader: whether the source of assignment `number` is delivering, and the
    /// learner's commit index.
    Position { number: u64, is_fed: bool, commit: Index },
    /// Learner to source: send the committed entries after this index.
    Want { request: RelayRequest, after: Index },
    /// Source to learner: committed entries, or none as a heartbeat. `silent_ticks` is the time
    /// since the source last heard from the leader, directly or through its own source.
    Entries {
        request: RelayRequest,
        leader: NodeId,
        silent_ticks: u32,
        prev: EntryId,
        #[serde(deserialize_with = "bounded_entries")]
        entries: Vec<Entry>,
    },
    /// Between source and learner, in either direction: the subscription of assignment `number` has
    /// ended.
    End { number: u64 },
    /// Source to leader: the learner of assignment `number` has stopped sending requests.
    Silent { number: u64, learner: NodeId },
}

/// Identifies a learner's request, to detect late and duplicate messages. Later requests are
/// greater. The order of the fields is part of the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RelayRequest {
    /// The `number` of the `Assign` message.
    pub assignment: u64,
    /// The count of responses that the learner has received under this assignment.
    pub responses: u64,
}

/// What the node must do after an event.
#[derive(Debug)]
pub(crate) enum Action {
    Send {
        to: NodeId,
        message: RelayMessage,
    },
    /// Leader: send entries to the learner again. It counts as last heard from that long ago.
    Replicate {
        learner: NodeId,
        silent_ticks: u32,
    },
    /// Leader: the learner's source delivers.
    StopReplicating {
        learner: NodeId,
    },
}

/// What relaying can see during one event, and the actions that it has chosen so far.
pub(crate) struct Context<'a> {
    state: &'a State,
    /// This member follows a leader, and its storage has no problem.
    is_fit: bool,
    actions: Vec<Action>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(state: &'a State, is_fit: bool) -> Context<'a> {
        Context { state, is_fit, actions: Vec::new() }
    }

    pub(crate) fn into_actions(self) -> Vec<Action> {
        self.actions
    }

    fn send(&mut self, to: NodeId, message: RelayMessage) {
        self.actions.push(Action::Send { to, message });
    }

    pub(crate) fn may_subscribe(&self, source: NodeId) -> bool {
        let membership = self.state.members.latest();
        let is_learner = membership.learners.contains(&self.state.id());
        let is_other_member = membership.contains(source) && source != self.state.id();
        self.is_fit && is_learner && is_other_member
    }

    /// A source must have heard from the leader within an election timeout.
    fn may_feed(&self) -> bool {
        self.is_fit && self.state.elapsed_ticks < self.state.options.election_ticks
    }
}

/// The three parts that a member can play.
#[derive(Debug, Default)]
pub(crate) struct Relay {
    /// Empty unless this member leads.
    pub(crate) tree: RelayTree,
    pub(crate) source: Source,
    pub(crate) subscription: Subscription,
    defers_writes: bool,
}

impl Relay {
    pub(crate) fn tick(&mut self, context: &mut Context<'_>) {
        self.defers_writes = false;
        self.subscription.tick(context);
        let is_root = self.subscription.source().is_none();
        self.source.tick(context, is_root);
        if context.state.is_leader() {
            self.tree.tick(context);
        }
    }

    pub(crate) fn on_new_term(&mut self) {
        self.source.remove_all();
        self.subscription = Subscription::default();
    }

    pub(crate) fn on_step_down(&mut self) {
        self.tree = RelayTree::default();
    }

    /// Handles the end of a peer's process. A leader resumes sending entries to that peer and to
    /// the learners that it fed. A learner ends its subscription if the peer was its source or its
    /// leader.
    pub(crate) fn on_peer_lost(&mut self, context: &mut Context<'_>, id: NodeId) {
        self.source.remove(id);
        self.tree.recall_with_subscribers(context, id);

        if context.state.leader == Some(id) || self.subscription.source() == Some(id) {
            self.subscription.return_to_leader(context);
        }
    }

    /// `End` can come from a subscriber or from this member's source.
    pub(crate) fn on_end(&mut self, context: &mut Context<'_>, from: NodeId, number: u64) {
        self.source.on_end(from, number);
        self.subscription.on_end(context, from, number);
    }

    /// A quorum already has relayed entries, so a small amount may wait for the next tick and share
    /// one WAL write.
    pub(crate) fn on_appended(&mut self, state: &State) {
        let bytes_max = state.options.append_bytes_max.min(state.options.pending_bytes_max() / 2);
        self.defers_writes = state.log.unwritten_bytes() < bytes_max;
    }

    pub(crate) fn defers_writes(&self) -> bool {
        self.defers_writes
    }

    pub(crate) fn stop_deferring_writes(&mut self) {
        self.defers_writes = false;
    }

    /// A learner has timers for its source, the leader's next `Assign`, the election and its own
    /// subscribers. To stay on the safe side, this compares the timer that has run the longest with
    /// the shortest timeout, that of the source, and stops one tick early.
    ///
    /// A voter has no idle ticks, so that its elections never depend on this calculation.
    pub(crate) fn idle_ticks(&self, context: &Context<'_>) -> u32 {
        let state = context.state;
        if state.members.may_be_voter(state.id()) || !context.is_fit || state.log.has_unwritten() {
            return 0;
        }

        let subscription_ticks = self.subscription.quiet_ticks(context);
        let quiet_ticks =
            state.elapsed_ticks.max(subscription_ticks).max(self.source.quiet_ticks(state));
        (subscription::source_timeout_ticks(state) - 1).saturating_sub(quiet_ticks)
    }
}
