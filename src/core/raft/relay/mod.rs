//! Learners are fed by other members, so that a hundred of them cost the leader nothing. A committed entry never changes, so it may come
//! from any member that has it.
//!
//! ```text
//!   leader                      learner                       source
//!     Append, as to any peer -->
//!     Assign(source) ---------->   Want(after) -------------->   answers once it has committed more,
//!                                  <-------------- Entries       or has heard from the leader again
//!     <------- Position(source)    Want(after) -------------->
//!     stops sending                ...
//!     Assign, now and then ---->
//!     <------- Position(source)    ... silence, End, a gap, no room
//!     <--------- Position(none)
//!     Append, as to any peer -->
//! ```
//!
//! - The leader stops only after the source has delivered, so a source that cannot be reached does no harm.
//! - One `Entries` is under way to a learner at a time. So there is no window and no reordering, and batches grow with the load.
//! - Nothing is repaired here: at any trouble the learner returns to the leader. Sources send no stores, and keep no log for a learner
//!   that is silent or far behind.
//! - Nothing here counts for a majority, and all of it ends with the term.
//! - Only members that have said in their greeting that they know these messages get any.
//!
//! `tree` is the leader's part, `source` the source's, and `subscription` the learner's.

mod source;
mod subscription;
mod tree;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::types::{Entry, EntryId, Index, NodeId, limits};

pub use self::tree::Position;
pub(super) use self::tree::Tree;
use self::{
    source::{Pace, Subscriber},
    subscription::Subscription,
};
use super::{Message, Node, message::so_many};

/// The order of fields and variants is a format, as in `Message`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Relay {
    /// Leader to learner: take entries from this source, or from the leader again. `number` rises with each decision of the term.
    Assign { number: u64, source: Option<NodeId> },
    /// Learner to leader: whether the source of that decision feeds it, and how far it is.
    Position { number: u64, is_fed: bool, commit: Index },
    /// Learner to source: send the committed entries after this index.
    Want { request: RelayRequest, after: Index },
    /// Source to learner: committed entries, or none as a heartbeat. `silent_ticks`: how old the source's news of the leader is.
    Entries {
        request: RelayRequest,
        leader: NodeId,
        silent_ticks: u32,
        prev: EntryId,
        #[serde(deserialize_with = "so_many")]
        entries: Vec<Entry>,
    },
    /// Between source and learner, either way: the subscription of that decision is over.
    End { number: u64 },
    /// Source to leader: the learner of that decision no longer asks.
    Silent { number: u64, learner: NodeId },
}

/// The number of the leader's decision, and a count of the learner's requests since. Late and repeated messages are known by it.
pub type RelayRequest = (u64, u64);

/// What every member keeps.
#[derive(Debug, Default)]
pub(super) struct Relaying {
    /// The peers whose builds know these messages.
    capable: BTreeSet<NodeId>,
    subscribers: BTreeMap<NodeId, Subscriber>,
    pace: Pace,
    subscription: Subscription,
    is_corrupt: bool,
    /// Entries from a source are written at the next tick, together. No member waits for that: a majority has them already.
    pub(super) defers_writes: bool,
}

impl Relaying {
    pub(super) fn begin_term(&mut self) {
        self.subscribers.clear();
        self.subscription = Subscription::default();
    }
}

impl Node {
    /// For when the length of a tick has changed.
    pub fn set_relay_check_ticks(&mut self, ticks: u32) {
        self.options.relay_check_ticks = ticks;
    }

    /// A member whose data differs from the majority's feeds no other.
    pub fn set_corrupt(&mut self, is_corrupt: bool) {
        self.relaying.is_corrupt = is_corrupt;
    }

    /// Tells whether this peer's build knows sources and positions.
    pub fn knows_relay(&self, peer: NodeId) -> bool {
        self.relaying.capable.contains(&peer)
    }

    pub(super) fn relay_greeted(&mut self, by: NodeId, is_capable: bool) {
        let capable = &mut self.relaying.capable;
        // A peer may greet before it is known as a member, so others are only dropped when they are many.
        if capable.len() > 2 * limits::LEARNERS_MAX as usize {
            capable.retain(|id| self.members.latest().contains(*id));
        }
        super::storage::set(capable, by, is_capable);
        self.tree_greeted(by);
    }

    /// This peer's process has ended.
    pub(super) fn relay_lost(&mut self, id: NodeId) {
        self.relaying.subscribers.remove(&id);
        self.take_back_with_subscribers(id);
        if self.leader == Some(id) || self.subscribed_to() == Some(id) {
            self.return_to_leader();
        }
    }

    pub(super) fn tick_relay(&mut self) {
        self.relaying.defers_writes = false;
        self.tick_subscription();
        self.tick_pace();
        self.tick_subscribers();
        self.tick_tree();
    }

    pub(super) fn on_relay(&mut self, from: NodeId, message: Relay) {
        match message {
            Relay::Assign { number, source } => self.on_assign(from, number, source),
            Relay::Position { number, is_fed, commit } => self.on_position(from, number, is_fed, commit),
            Relay::Want { request, after } => self.on_want(from, request, after),
            Relay::Entries { request, leader, silent_ticks, prev, entries } => {
                if self.is_awaited(from, request) {
                    self.on_entries(from, (leader, silent_ticks), prev, entries);
                }
            }
            Relay::End { number } => {
                self.on_subscriber_end(from, number);
                self.on_source_end(from, number);
            }
            Relay::Silent { number, learner } => self.on_silent(number, learner),
        }
    }

    fn relay(&mut self, to: NodeId, message: Relay) {
        self.say(to, Message::Relay(message));
    }

    /// Tells whether this member is well enough to feed others or to be fed by them. All other cases are the leader's.
    fn may_relay(&self) -> bool {
        let follows = self.leader.is_some_and(|leader| leader != self.options.id);
        follows && self.is_sound() && !self.catching_up && self.full.is_none() && !self.relaying.is_corrupt
    }

    /// The time between two heartbeats of an idle learner.
    pub(super) fn learner_heartbeat_ticks(&self) -> u32 {
        self.options.heartbeat_ticks.max(self.options.election_ticks / 2)
    }
}
