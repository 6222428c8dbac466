//! The source's side of relaying. A *source* is a member that *feeds* learners, its *subscribers*:
//! it sends them committed entries from its in-memory log, in place of the leader.
//!
//! It works like HTTP long polling:
//!
//! 1. A learner sends `Want { after: 7 }`, and `on_want` records it.
//! 2. Once entry 8 is committed or a heartbeat is due, `respond` sends `Entries`.
//! 3. The learner sends its next `Want`. If it does not, `tick` tells the leader.
//!
//! Heartbeats are forwarded when they arrive, not on a timer. So they are as fresh at the end of a
//! chain as at its start, and a source that is cut off from the leader goes silent.

use std::collections::BTreeMap;

use solder_base::types::{EntryId, Index, NodeId};

use super::throttle::Throttle;
use super::{Context, RelayMessage, RelayRequest};
use crate::state::State;

#[derive(Debug, Default)]
pub(crate) struct Source {
    subscribers: BTreeMap<NodeId, Subscriber>,
    throttle: Throttle,
}

#[derive(Debug)]
struct Subscriber {
    request: RelayRequest,
    /// The index after which the learner wants entries. `None` once the request has been answered.
    wants_after: Option<Index>,
    /// The last entry that the learner has or was sent.
    sent: Index,
    /// Ticks since the last answer.
    quiet_ticks: u32,
    /// Respond even if there are no entries, as a heartbeat.
    heartbeat_due: bool,
}

impl Subscriber {
    /// A new subscriber gets its first response immediately, which shows that this source works.
    fn new(request: RelayRequest, after: Index) -> Subscriber {
        Subscriber {
            request,
            wants_after: Some(after),
            sent: after,
            quiet_ticks: 0,
            heartbeat_due: true,
        }
    }

    /// Returns whether a response is due, given that the entries up to `last` may be relayed.
    fn needs_response(&self, last: Index) -> bool {
        self.wants_after.is_some_and(|after| self.heartbeat_due || after < last)
    }

    /// Builds the response to the request, with entries up to `last`, and records it as sent.
    /// Returns `None` if the entries are no longer in memory.
    fn take_response(&mut self, state: &State, last: Index) -> Option<RelayMessage> {
        let leader = state.leader?;

        // The learner may be ahead, since the leader has fed it until now.
        let after = self.wants_after?.min(last);
        let prev = EntryId { term: state.log.term_at(after)?, index: after };
        let entries = state.log.slice_to(after.next(), last, state.options.append_bytes_max);

        self.wants_after = None;
        self.sent = entries.last().map_or(after, |entry| entry.id.index);
        self.quiet_ticks = 0;
        self.heartbeat_due = false;

        let silent_ticks = state.elapsed_ticks;
        Some(RelayMessage::Entries { request: self.request, leader, silent_ticks, prev, entries })
    }
}

impl Source {
    /// Records a learner's request for the entries after `after`.
    pub(crate) fn on_want(
        &mut self,
        context: &mut Context<'_>,
        from: NodeId,
        request: RelayRequest,
        after: Index,
    ) {
        if let Some(subscriber) = self.subscribers.get_mut(&from) {
            // Ignore a late or duplicate request.
            if request <= subscriber.request {
                return;
            }

            // The next request of the same assignment continues the subscription.
            if request.assignment == subscriber.request.assignment {
                subscriber.request = request;
                subscriber.wants_after = Some(after);
                return;
            }
        }

        // The leader enforces the fanout, the limit on subscribers per source. Allow more here,
        // because learners that it has moved may still be listed.
        let has_capacity = self.subscribers.len() < 2 * context.state.options.relay_fanout;
        if has_capacity && context.may_feed() && context.state.members.latest().contains(from) {
            self.subscribers.insert(from, Subscriber::new(request, after));
        } else {
            context.send(from, RelayMessage::End { number: request.assignment });
        }
    }

    /// Returns whether `respond` has something to do.
    pub(crate) fn has_responses(&self, state: &State) -> bool {
        if self.subscribers.is_empty() {
            return false;
        }

        let last = self.throttle.last_to_relay(state);
        self.subscribers.values().any(|subscriber| subscriber.needs_response(last))
    }

    /// Answers each request for which there are entries or a heartbeat. Ends the subscription
    /// instead if the entries are no longer in memory, or if this member can no longer be a source.
    pub(crate) fn respond(&mut self, context: &mut Context<'_>) {
        let last = self.throttle.last_to_relay(context.state);
        self.subscribers.retain(|&learner, subscriber| {
            if !subscriber.needs_response(last) {
                return true;
            }

            if context.may_feed()
                && let Some(response) = subscriber.take_response(context.state, last)
            {
                context.send(learner, response);
                return true;
            }
            context.send(learner, RelayMessage::End { number: subscriber.request.assignment });
            false
        });
    }

    /// Forwards a heartbeat from the leader to the subscribers. A voter receives one at every tick,
    /// so it forwards only as many as learners need.
    pub(crate) fn forward_heartbeat(&mut self, state: &State) {
        if self.subscribers.is_empty() {
            return;
        }

        let interval_ticks =
            if state.is_voter() { state.options.learner_heartbeat_ticks() } else { 1 };
        for subscriber in self.subscribers.values_mut() {
            if subscriber.quiet_ticks >= interval_ticks {
                subscriber.heartbeat_due = true;
            }
        }
    }

    /// Drops subscribers that have stopped sending requests, and reports them to the leader. If
    /// this member can no longer be a source, it ends the other subscriptions too.
    pub(super) fn tick(&mut self, context: &mut Context<'_>, is_root: bool) {
        let state = context.state;
        self.throttle.tick(state, is_root);

        self.subscribers.retain(|&learner, subscriber| {
            subscriber.quiet_ticks = subscriber.quiet_ticks.saturating_add(1);
            let is_silent = subscriber.wants_after.is_none()
                && subscriber.quiet_ticks > state.options.election_ticks;
            if !is_silent && context.may_feed() {
                return true;
            }

            let number = subscriber.request.assignment;
            if is_silent && let Some(leader) = state.leader {
                context.send(leader, RelayMessage::Silent { number, learner });
            } else {
                context.send(learner, RelayMessage::End { number });
            }
            false
        });
    }

    pub(super) fn on_end(&mut self, from: NodeId, number: u64) {
        if let Some(subscriber) = self.subscribers.get(&from)
            && subscriber.request.assignment == number
        {
            self.remove(from);
        }
    }

    pub(super) fn remove(&mut self, learner: NodeId) {
        self.subscribers.remove(&learner);
    }

    pub(super) fn remove_all(&mut self) {
        self.subscribers.clear();
    }

    /// The lowest index sent to any subscriber. Entries after it may use another `tail_bytes_max`
    /// of memory. Otherwise a few large values would be evicted within one round trip, and healthy
    /// learners would need a copy of the store.
    pub(crate) fn oldest_sent(&self) -> Option<Index> {
        if self.subscribers.is_empty() {
            return None;
        }
        self.subscribers.values().map(|subscriber| subscriber.sent).min()
    }

    /// The longest time since a subscriber was answered. After a commit it is `u32::MAX`, which
    /// prevents sleeping, because the throttle may be holding the new entries for the next tick.
    pub(super) fn quiet_ticks(&self, state: &State) -> u32 {
        if self.throttle.has_committed_since_tick(state) {
            return u32::MAX;
        }
        self.subscribers.values().map(|subscriber| subscriber.quiet_ticks).max().unwrap_or(0)
    }

    pub(crate) fn check_invariants(&self, state: &State) {
        assert!(self.subscribers.len() <= 2 * state.options.relay_fanout, "too many subscribers");
    }
}
