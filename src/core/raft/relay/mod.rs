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
//! `tree`, `planning`, `recall`, `learners` and `status` are the leader's side, `source` and
//! `throttle` are the source's, and `subscription` the learner's.

mod learners;
mod planning;
mod recall;
mod source;
mod status;
mod subscription;
mod throttle;
mod tree;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use solder_base::types::{Entry, EntryId, Index, NodeId};

pub(super) use self::learners::RelayTree;
use self::source::Subscriber;
pub use self::status::ReplicationStatus;
use self::subscription::Subscription;
use self::throttle::RelayThrottle;
use super::codec::bounded_entries;
use super::{Message, Node};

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

/// The relay state of a member, both as a source and as a subscriber.
#[derive(Debug, Default)]
pub(super) struct RelayState {
    /// The learners that this member feeds.
    subscribers: BTreeMap<NodeId, Subscriber>,
    throttle: RelayThrottle,
    /// Where this member gets its own entries.
    subscription: Subscription,
    /// Relayed entries are written in one batch at the next tick. No member waits for this, since a
    /// quorum has them.
    pub(super) defers_writes: bool,
}

impl RelayState {
    pub(super) fn begin_term(&mut self) {
        self.subscribers.clear();
        self.subscription = Subscription::default();
    }
}

impl Node {
    /// Updates `Options::relay_check_ticks` after the length of a tick has changed.
    pub fn set_relay_check_ticks(&mut self, ticks: u32) {
        self.options.relay_check_ticks = ticks;
    }

    /// Handles the end of a peer's process. A leader resumes sending entries to that peer and to
    /// the learners that it fed. A learner ends its subscription if the peer was its source or its
    /// leader.
    pub(super) fn relay_on_peer_lost(&mut self, id: NodeId) {
        self.relay.subscribers.remove(&id);
        self.recall_with_subscribers(id);

        if self.leader == Some(id) || self.subscribed_to() == Some(id) {
            self.return_to_leader();
        }
    }

    pub(super) fn tick_relay(&mut self) {
        self.relay.defers_writes = false;
        self.tick_subscription();
        self.tick_throttle();
        self.tick_subscribers();
        self.tick_tree();
    }

    pub(super) fn on_relay(&mut self, from: NodeId, message: RelayMessage) {
        match message {
            RelayMessage::Assign { number, source } => self.on_assign(from, number, source),
            RelayMessage::Position { number, is_fed, commit } => {
                self.on_position(from, number, is_fed, commit)
            }
            RelayMessage::Want { request, after } => self.on_want(from, request, after),
            RelayMessage::Entries { request, leader, silent_ticks, prev, entries } => {
                if self.is_current_request(from, request) {
                    self.on_entries(from, leader, silent_ticks, prev, entries);
                }
            }
            RelayMessage::End { number } => {
                self.on_subscriber_end(from, number);
                self.on_source_end(from, number);
            }
            RelayMessage::Silent { number, learner } => self.on_silent(number, learner),
        }
    }

    fn send_relay(&mut self, to: NodeId, message: RelayMessage) {
        self.send(to, Message::Relay(message));
    }

    /// Returns whether this member is healthy enough to be a source or a subscriber. If not, it
    /// deals only with the leader. Storage is not trusted while it may have lost synced data, and a
    /// member is catching up while it receives a copy of the store.
    fn may_relay(&self) -> bool {
        let follows = self.leader.is_some_and(|leader| leader != self.options.id);
        let is_healthy =
            self.is_storage_trusted() && self.space.disk_full.is_none() && !self.space.is_disk_hung;
        follows && is_healthy && !self.follower.catching_up
    }

    /// The time between two heartbeats of an idle learner.
    pub(super) fn learner_heartbeat_ticks(&self) -> u32 {
        self.options.heartbeat_ticks.max(self.options.election_ticks / 2)
    }
}
