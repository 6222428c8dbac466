//! The source's side of relaying: answers each learner's request with committed entries from the in-memory log.
//!
//! Heartbeats are forwarded when they arrive, not on a timer. So they are as fresh at the end of a chain as at its
//! start, and a source that is cut off from the leader goes silent.

use solder_base::types::{Bug, EntryId, Index, NodeId};

use super::{Node, Relay, RelayRequest};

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
    is_due: bool,
}

/// Rate limit for the roots of a large relay tree. Each batch from a root costs two messages for every learner below
/// it, so under sustained load a root sends once per tick. A single burst is not delayed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// The commit index at the last tick.
    commit: Index,
    busy_ticks: u32,
}

/// Load counts as sustained after this many busy ticks. A single burst may span two ticks.
const LASTING_TICKS: u32 = 3;

impl Subscriber {
    fn is_to_be_answered(&self, last: Index) -> bool {
        self.after.is_some_and(|after| self.is_due || after < last)
    }
}

impl Node {
    pub(super) fn on_want(&mut self, from: NodeId, request: RelayRequest, after: Index) {
        // The leader enforces the fanout. Allow more here, because learners that it has moved may still be listed.
        let has_room = self.relaying.subscribers.len() < 2 * self.options.relay_fanout;
        let is_welcome = has_room && self.may_feed() && self.members.latest().contains(from);
        match self.relaying.subscribers.get_mut(&from) {
            Some(known) if request <= known.request => {}
            Some(known) if request.0 == known.request.0 => {
                (known.request, known.after) = (request, Some(after))
            }
            _ if is_welcome => {
                let subscriber =
                    Subscriber { request, after: Some(after), sent: after, quiet_ticks: 0, is_due: true };
                self.relaying.subscribers.insert(from, subscriber);
            }
            _ => self.relay(from, Relay::End { number: request.0 }),
        }
    }

    pub(super) fn on_subscriber_end(&mut self, from: NodeId, number: u64) {
        self.relaying.subscribers.retain(|id, known| (*id, known.request.0) != (from, number));
    }

    /// The lowest index sent to any subscriber. Entries after it may use another `tail_bytes_max` of memory. Otherwise
    /// a few large values would be evicted within one round trip, and healthy learners would need a copy of the store.
    pub(in crate::raft) fn oldest_relayed(&self) -> Option<Index> {
        self.relaying.subscribers.values().map(|one| one.sent).min()
    }

    fn may_feed(&self) -> bool {
        self.may_relay() && self.elapsed_ticks < self.options.election_ticks
    }

    /// Forwards a heartbeat from the leader to the subscribers. A voter receives one at every tick, so it forwards only
    /// as many as learners need.
    pub(in crate::raft) fn pass_on_heartbeat(&mut self) {
        if self.relaying.subscribers.is_empty() {
            return;
        }
        let every_ticks =
            if self.members.is_voter(self.options.id) { self.learner_heartbeat_ticks() } else { 1 };
        self.relaying.subscribers.values_mut().for_each(|one| one.is_due |= one.quiet_ticks >= every_ticks);
    }

    pub(super) fn tick_subscribers(&mut self) {
        let (may_feed, timeout_ticks) = (self.may_feed(), self.options.election_ticks);
        let mut ended = Vec::new();
        self.relaying.subscribers.retain(|id, one| {
            one.quiet_ticks = one.quiet_ticks.saturating_add(1);
            let is_silent = one.after.is_none() && one.quiet_ticks > timeout_ticks;
            ended.extend((is_silent || !may_feed).then_some((*id, one.request.0, is_silent)));
            may_feed && !is_silent
        });
        for (learner, number, is_silent) in ended {
            match self.leader.filter(|_| is_silent) {
                Some(leader) => self.relay(leader, Relay::Silent { number, learner }),
                None => self.relay(learner, Relay::End { number }),
            }
        }
    }

    pub(super) fn tick_pace(&mut self) {
        let (commit, pace) = (self.log.commit(), &self.relaying.pace);
        let is_busy = commit.0.saturating_sub(pace.commit.0) >= self.options.relay_busy_entries
            && self.members.latest().learners.len() > 2 * self.options.relay_fanout
            && self.subscribed_to().is_none();
        self.relaying.pace =
            Pace { commit, busy_ticks: if is_busy { pace.busy_ticks.saturating_add(1) } else { 0 } };
    }

    /// The last entry that may be relayed now.
    fn last_to_relay(&self) -> Index {
        if self.options.bugs.has(Bug::RelayUncommitted) {
            return self.log.last().index;
        }
        let (Pace { commit: paced, busy_ticks }, commit) = (self.relaying.pace, self.log.commit());
        // Delayed entries must stay well within the in-memory log.
        let may_wait = busy_ticks >= LASTING_TICKS
            && paced >= self.log.before().index
            && self.log.bytes_between(paced, commit) < self.options.tail_bytes_max / 8;
        if may_wait { paced } else { commit }
    }

    pub(in crate::raft) fn has_to_feed(&self) -> bool {
        self.relaying.subscribers.values().any(|one| one.is_to_be_answered(self.last_to_relay()))
    }

    pub(in crate::raft) fn feed_subscribers(&mut self) {
        let last = self.last_to_relay();
        while let Some((&id, one)) =
            self.relaying.subscribers.iter_mut().find(|(_, one)| one.is_to_be_answered(last))
        {
            // The learner may be ahead, since the leader has fed it until now.
            let (request, index) = (one.request, one.after.take().unwrap_or(last).min(last));
            (one.quiet_ticks, one.is_due) = (0, false);
            let answer = match (self.leader, self.log.term_at(index)) {
                (Some(leader), Some(term)) if self.may_feed() => {
                    let entries = self.log.slice_to(index.next(), last, self.options.append_bytes_max);
                    let sent = entries.last().map_or(index, |entry| entry.id.index);
                    self.relaying.subscribers.entry(id).and_modify(|one| one.sent = sent);
                    Relay::Entries {
                        request,
                        leader,
                        silent_ticks: self.elapsed_ticks,
                        prev: EntryId { term, index },
                        entries,
                    }
                }
                _ => {
                    self.relaying.subscribers.remove(&id);
                    Relay::End { number: request.0 }
                }
            };
            self.relay(id, answer);
        }
    }
}
