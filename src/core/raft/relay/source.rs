//! The source's side of relaying. A *source* is a member that *feeds* learners, its *subscribers*:
//! it sends them committed entries from its in-memory log, in place of the leader.
//!
//! It works like HTTP long polling:
//!
//! 1. A learner sends `Want { after: 7 }`, and `on_want` records it.
//! 2. Once entry 8 is committed or a heartbeat is due, `feed_subscribers` responds with `Entries`.
//! 3. The learner sends its next `Want`. If it does not, `tick_subscribers` tells the leader.
//!
//! Heartbeats are forwarded when they arrive, not on a timer. So they are as fresh at the end of a
//! chain as at its start, and a source that is cut off from the leader goes silent.
//!
//! The leader tells each learner its source in a numbered *assignment*. A `RelayRequest` is that
//! number and a counter.

use solder_base::types::{EntryId, Index, NodeId};

use super::{Node, RelayMessage, RelayRequest};

#[derive(Debug)]
pub(super) struct Subscriber {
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
}

/// Why a source ends a subscription.
#[derive(Clone, Copy, PartialEq, Eq)]
enum DropCause {
    LearnerSilent,
    CannotFeed,
}

impl Node {
    /// Records a learner's request for the entries after `after`. `feed_subscribers` responds
    /// later.
    pub(super) fn on_want(&mut self, from: NodeId, request: RelayRequest, after: Index) {
        if let Some(subscriber) = self.relay.subscribers.get_mut(&from) {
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
        let has_capacity = self.relay.subscribers.len() < 2 * self.options.relay_fanout;
        if has_capacity && self.may_feed() && self.members.latest().contains(from) {
            self.relay.subscribers.insert(from, Subscriber::new(request, after));
        } else {
            self.send_relay(from, RelayMessage::End { number: request.assignment });
        }
    }

    /// Answers each request for which there are entries or a heartbeat. Ends the subscription
    /// instead if the entries are no longer in memory, or if this member can no longer be a source.
    pub(crate) fn feed_subscribers(&mut self) {
        let last = self.last_to_relay();
        while let Some(id) = self.next_to_feed(last) {
            if let Some(response) = self.take_response(id, last) {
                self.send_relay(id, response);
            } else {
                self.drop_subscriber(id, DropCause::CannotFeed);
            }
        }
    }

    /// The first subscriber for which a response is due.
    fn next_to_feed(&self, last: Index) -> Option<NodeId> {
        let mut subscribers = self.relay.subscribers.iter();
        let (&id, _) = subscribers.find(|(_, subscriber)| subscriber.needs_response(last))?;
        Some(id)
    }

    /// Builds the response to a subscriber's request, with entries up to `last`, and records it as
    /// sent. Returns `None` if this member cannot serve the request.
    fn take_response(&mut self, id: NodeId, last: Index) -> Option<RelayMessage> {
        if !self.may_feed() {
            return None;
        }
        let leader = self.leader?;
        let subscriber = self.relay.subscribers.get_mut(&id)?;

        // The learner may be ahead, since the leader has fed it until now.
        let after = subscriber.wants_after?.min(last);
        let prev = EntryId { term: self.log.term_at(after)?, index: after };
        let entries = self.log.slice_to(after.next(), last, self.options.append_bytes_max);

        subscriber.wants_after = None;
        subscriber.sent = entries.last().map_or(after, |entry| entry.id.index);
        subscriber.quiet_ticks = 0;
        subscriber.heartbeat_due = false;

        let request = subscriber.request;
        let silent_ticks = self.election.elapsed_ticks;
        Some(RelayMessage::Entries { request, leader, silent_ticks, prev, entries })
    }

    /// Forwards a heartbeat from the leader to the subscribers. A voter receives one at every tick,
    /// so it forwards only as many as learners need.
    pub(crate) fn forward_heartbeat(&mut self) {
        if self.relay.subscribers.is_empty() {
            return;
        }

        let is_voter = self.members.is_voter(self.options.id);
        let interval_ticks = if is_voter { self.learner_heartbeat_ticks() } else { 1 };
        for subscriber in self.relay.subscribers.values_mut() {
            if subscriber.quiet_ticks >= interval_ticks {
                subscriber.heartbeat_due = true;
            }
        }
    }

    /// Returns whether this member is healthy and has heard from the leader within an election
    /// timeout.
    fn may_feed(&self) -> bool {
        self.may_relay() && self.election.elapsed_ticks < self.options.election_ticks
    }

    /// Drops subscribers that have stopped sending requests, and reports them to the leader. If
    /// this member can no longer be a source, it ends the other subscriptions too.
    pub(super) fn tick_subscribers(&mut self) {
        let may_feed = self.may_feed();
        let timeout_ticks = self.options.election_ticks;

        let mut ended = Vec::new();
        for (&learner, subscriber) in &mut self.relay.subscribers {
            subscriber.quiet_ticks = subscriber.quiet_ticks.saturating_add(1);
            let is_silent =
                subscriber.wants_after.is_none() && subscriber.quiet_ticks > timeout_ticks;
            if is_silent {
                ended.push((learner, DropCause::LearnerSilent));
            } else if !may_feed {
                ended.push((learner, DropCause::CannotFeed));
            }
        }

        for (learner, cause) in ended {
            self.drop_subscriber(learner, cause);
        }
    }

    /// Ends a subscription. Notifies the leader if the learner is silent, and otherwise the
    /// learner.
    fn drop_subscriber(&mut self, learner: NodeId, cause: DropCause) {
        let Some(subscriber) = self.relay.subscribers.remove(&learner) else { return };
        let number = subscriber.request.assignment;

        if cause == DropCause::LearnerSilent
            && let Some(leader) = self.leader
        {
            self.send_relay(leader, RelayMessage::Silent { number, learner });
        } else {
            self.send_relay(learner, RelayMessage::End { number });
        }
    }

    pub(super) fn on_subscriber_end(&mut self, from: NodeId, number: u64) {
        if let Some(subscriber) = self.relay.subscribers.get(&from)
            && subscriber.request.assignment == number
        {
            self.relay.subscribers.remove(&from);
        }
    }

    pub(crate) fn has_relay_work(&self) -> bool {
        self.next_to_feed(self.last_to_relay()).is_some()
    }

    /// The lowest index sent to any subscriber. Entries after it may use another `tail_bytes_max`
    /// of memory. Otherwise a few large values would be evicted within one round trip, and healthy
    /// learners would need a copy of the store.
    pub(crate) fn oldest_relayed(&self) -> Option<Index> {
        self.relay.subscribers.values().map(|subscriber| subscriber.sent).min()
    }

    /// The longest time since a subscriber was answered. `idle_ticks` subtracts it from the time
    /// for which this member may sleep.
    ///
    /// After a commit it is `u32::MAX`, which prevents sleeping, because the throttle may be
    /// holding the new entries for the next tick.
    pub(super) fn subscribers_quiet_ticks(&self) -> u32 {
        if self.has_committed_since_tick() {
            return u32::MAX;
        }

        let subscribers = self.relay.subscribers.values();
        subscribers.map(|subscriber| subscriber.quiet_ticks).max().unwrap_or(0)
    }
}
