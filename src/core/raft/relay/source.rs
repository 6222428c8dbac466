//! The source's side of relaying: answers each learner's request with committed entries from the
//! in-memory log.
//!
//! Heartbeats are forwarded when they arrive, not on a timer. So they are as fresh at the end of a
//! chain as at its start, and a source that is cut off from the leader goes silent.
//!
//! A *source* is a member that sends entries to learners in place of the leader, and those learners
//! are its *subscribers*. A *root* is a source that gets its own entries from the leader. A
//! `RelayRequest` is a pair: the number of the leader's assignment (`request.assignment`), and the
//! count of requests under it.

use solder_base::types::{Bug, EntryId, Index, NodeId};

use super::{Node, RelayMessage, RelayRequest};

#[derive(Debug)]
pub(super) struct Subscriber {
    request: RelayRequest,
    /// The index after which the learner wants entries. `None` once the request has been answered.
    after: Option<Index>,
    /// The last entry that the learner has or was sent.
    sent: Index,
    /// Ticks since the last answer.
    quiet_ticks: u32,
    /// Respond even if there are no entries, as a heartbeat.
    heartbeat_due: bool,
}

/// Rate limit for the roots of a large relay tree. Each batch from a root costs two messages for
/// every learner below it, so under sustained load a root sends once per tick. A single burst is
/// not delayed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RelayThrottle {
    /// The commit index at the last tick.
    commit: Index,
    busy_ticks: u32,
}

/// Load counts as sustained after this many busy ticks. A single burst may span two ticks.
const SUSTAINED_TICKS: u32 = 3;

impl Subscriber {
    fn needs_response(&self, last: Index) -> bool {
        self.after.is_some_and(|after| self.heartbeat_due || after < last)
    }
}

impl Node {
    /// Records a learner's request for the entries after `after`. `feed_subscribers` responds
    /// later. In order:
    ///
    /// 1. A late or duplicate request is ignored.
    /// 2. The next request of the same assignment continues the subscription.
    /// 3. Any other request starts a new subscription, or gets `End` if this member cannot serve
    ///    it.
    pub(super) fn on_want(&mut self, from: NodeId, request: RelayRequest, after: Index) {
        // The leader enforces the fanout. Allow more here, because learners that it has moved may
        // still be listed.
        let has_capacity = self.relay.subscribers.len() < 2 * self.options.relay_fanout;
        let may_subscribe = has_capacity && self.may_feed() && self.members.latest().contains(from);
        let subscriber = Subscriber {
            request,
            after: Some(after),
            sent: after,
            quiet_ticks: 0,
            heartbeat_due: true,
        };
        match self.relay.subscribers.get_mut(&from) {
            Some(existing) if request <= existing.request => {}
            Some(existing) if request.assignment == existing.request.assignment => {
                (existing.request, existing.after) = (request, Some(after))
            }
            _ if may_subscribe => {
                self.relay.subscribers.insert(from, subscriber);
            }
            _ => self.send_relay(from, RelayMessage::End { number: request.assignment }),
        }
    }

    pub(super) fn on_subscriber_end(&mut self, from: NodeId, number: u64) {
        self.relay
            .subscribers
            .retain(|id, existing| (*id, existing.request.assignment) != (from, number));
    }

    /// The lowest index sent to any subscriber. Entries after it may use another `tail_bytes_max`
    /// of memory. Otherwise a few large values would be evicted within one round trip, and healthy
    /// learners would need a copy of the store.
    pub(in crate::raft) fn oldest_relayed(&self) -> Option<Index> {
        self.relay.subscribers.values().map(|sub| sub.sent).min()
    }

    /// Returns whether this member is healthy and has heard from the leader within an election
    /// timeout.
    fn may_feed(&self) -> bool {
        self.may_relay() && self.election.elapsed_ticks < self.options.election_ticks
    }

    /// Forwards a heartbeat from the leader to the subscribers. A voter receives one at every tick,
    /// so it forwards only as many as learners need.
    pub(in crate::raft) fn forward_heartbeat(&mut self) {
        if self.relay.subscribers.is_empty() {
            return;
        }
        let every_ticks =
            if self.members.is_voter(self.options.id) { self.learner_heartbeat_ticks() } else { 1 };
        for sub in self.relay.subscribers.values_mut() {
            sub.heartbeat_due |= sub.quiet_ticks >= every_ticks;
        }
    }

    /// Drops subscribers that have stopped sending requests, and reports them to the leader. If
    /// this member can no longer be a source, it ends the other subscriptions too.
    pub(super) fn tick_subscribers(&mut self) {
        let (may_feed, timeout_ticks) = (self.may_feed(), self.options.election_ticks);
        let mut ended = Vec::new();
        self.relay.subscribers.retain(|id, sub| {
            sub.quiet_ticks = sub.quiet_ticks.saturating_add(1);
            let is_silent = sub.after.is_none() && sub.quiet_ticks > timeout_ticks;
            ended.extend((is_silent || !may_feed).then_some((
                *id,
                sub.request.assignment,
                is_silent,
            )));
            may_feed && !is_silent
        });
        for (learner, number, is_silent) in ended {
            match self.leader.filter(|_| is_silent) {
                Some(leader) => self.send_relay(leader, RelayMessage::Silent { number, learner }),
                None => self.send_relay(learner, RelayMessage::End { number }),
            }
        }
    }

    /// The longest time since a subscriber was answered. After a commit, the result is the maximum
    /// until the next tick, because the rate limit may hold the new entries until then.
    pub(super) fn subscribers_quiet_ticks(&self) -> u32 {
        let quiet_ticks = self.relay.subscribers.values().map(|sub| sub.quiet_ticks).max();
        if self.relay.throttle.commit < self.log.commit() {
            u32::MAX
        } else {
            quiet_ticks.unwrap_or(0)
        }
    }

    /// Counts consecutive busy ticks: those in which a root of a large cluster commits
    /// `relay_busy_entries` or more.
    pub(super) fn tick_throttle(&mut self) {
        let (commit, throttle) = (self.log.commit(), &self.relay.throttle);
        let is_busy = commit.0.saturating_sub(throttle.commit.0) >= self.options.relay_busy_entries
            && self.members.latest().learners.len() > 2 * self.options.relay_fanout
            && self.subscribed_to().is_none();
        let busy_ticks = if is_busy { throttle.busy_ticks.saturating_add(1) } else { 0 };
        self.relay.throttle = RelayThrottle { commit, busy_ticks };
    }

    /// The last entry that may be relayed now.
    fn last_to_relay(&self) -> Index {
        if self.options.bugs.has(Bug::RelayUncommitted) {
            return self.log.last().index;
        }
        let RelayThrottle { commit: throttled, busy_ticks } = self.relay.throttle;
        let commit = self.log.commit();
        // Delayed entries must stay well within the in-memory log.
        let may_wait = busy_ticks >= SUSTAINED_TICKS
            && throttled >= self.log.before().index
            && self.log.bytes_between(throttled, commit) < self.options.tail_bytes_max / 8;
        if may_wait { throttled } else { commit }
    }

    pub(in crate::raft) fn has_relay_work(&self) -> bool {
        self.relay.subscribers.values().any(|sub| sub.needs_response(self.last_to_relay()))
    }

    /// Answers each request for which there are entries or a heartbeat. Ends the subscription
    /// instead if the entries are no longer in memory, or if this member can no longer be a source.
    pub(in crate::raft) fn feed_subscribers(&mut self) {
        let last = self.last_to_relay();
        while let Some((&id, sub)) =
            self.relay.subscribers.iter_mut().find(|(_, sub)| sub.needs_response(last))
        {
            // The learner may be ahead, since the leader has fed it until now.
            let (request, index) = (sub.request, sub.after.take().unwrap_or(last).min(last));
            (sub.quiet_ticks, sub.heartbeat_due) = (0, false);
            let answer = match (self.leader, self.log.term_at(index)) {
                (Some(leader), Some(term)) if self.may_feed() => {
                    let entries =
                        self.log.slice_to(index.next(), last, self.options.append_bytes_max);
                    let sent = entries.last().map_or(index, |entry| entry.id.index);
                    if let Some(sub) = self.relay.subscribers.get_mut(&id) {
                        sub.sent = sent;
                    }
                    let (prev, silent_ticks) =
                        (EntryId { term, index }, self.election.elapsed_ticks);
                    RelayMessage::Entries { request, leader, silent_ticks, prev, entries }
                }
                _ => {
                    self.relay.subscribers.remove(&id);
                    RelayMessage::End { number: request.assignment }
                }
            };
            self.send_relay(id, answer);
        }
    }
}
