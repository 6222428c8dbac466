//! The learner's side of relaying: requests entries from its source, and falls back to the leader on any problem.

use std::iter::once;

use solder_base::types::{Entry, EntryId, NodeId};

use super::{Node, Relay, RelayRequest};
use crate::raft::{Notice, replication::is_sound};

/// Election timeouts allowed for a source's first response, which may need a new connection and a handshake.
pub(super) const FIRST_ANSWER_TIMEOUTS: u32 = 3;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Subscription {
    /// The number of the leader's latest `Assign`.
    number: u64,
    leader: NodeId,
    /// Ticks since the leader last sent that `Assign`.
    unchecked_ticks: u32,
    /// Ticks since the last request, to the source or to the leader.
    waited_ticks: u32,
    stage: Stage,
}

#[derive(Clone, Copy, Debug, Default)]
enum Stage {
    #[default]
    Direct,
    Subscribed {
        source: NodeId,
        answers: u64,
    },
    /// The leader has not confirmed yet that it sends entries again.
    Returning,
}

impl Node {
    pub(super) fn subscribed_to(&self) -> Option<NodeId> {
        let Stage::Subscribed { source, .. } = self.relaying.subscription.stage else { return None };
        Some(source)
    }

    /// The member that sends entries to this one. `None` if this member is the leader or has no leader.
    pub fn source(&self) -> Option<NodeId> {
        match self.relaying.subscription.stage {
            Stage::Subscribed { source, answers: 1.. } => Some(source),
            _ => self.leader.filter(|leader| *leader != self.options.id),
        }
    }

    pub(super) fn on_assign(&mut self, leader: NodeId, number: u64, source: Option<NodeId>) {
        if number < self.relaying.subscription.number || !self.accept_leader(leader) {
            return;
        }
        if number == self.relaying.subscription.number {
            self.relaying.subscription.unchecked_ticks = 0;
            return self.tell_position();
        }
        self.leave_source();
        let stage = source.map_or(Stage::Direct, |source| Stage::Subscribed { source, answers: 0 });
        self.relaying.subscription = Subscription { number, leader, stage, ..Subscription::default() };
        self.ask_source();
    }

    fn may_subscribe(&self, source: NodeId) -> bool {
        let (members, own) = (self.members.latest(), self.options.id);
        self.may_relay() && members.learners.contains(&own) && members.contains(source) && source != own
    }

    fn ask_source(&mut self) {
        let Subscription { number, stage: Stage::Subscribed { source, answers }, .. } =
            self.relaying.subscription
        else {
            return;
        };
        if !self.may_subscribe(source) {
            return self.return_to_leader();
        }
        self.relaying.subscription.waited_ticks = 0;
        self.relay(source, Relay::Want { request: (number, answers), after: self.log.commit() });
    }

    fn tell_position(&mut self) {
        let Subscription { number, leader, stage, .. } = self.relaying.subscription;
        let is_fed = match stage {
            Stage::Direct | Stage::Subscribed { answers: 0, .. } => return,
            Stage::Subscribed { .. } => true,
            Stage::Returning => false,
        };
        self.relay(leader, Relay::Position { number, is_fed, commit: self.log.commit() });
    }

    /// Ends the subscription. Returns false if there was none.
    fn leave_source(&mut self) -> bool {
        let end = Relay::End { number: self.relaying.subscription.number };
        self.subscribed_to().map(|source| self.relay(source, end)).is_some()
    }

    pub(super) fn return_to_leader(&mut self) {
        if self.leave_source() {
            let subscription = &mut self.relaying.subscription;
            (subscription.stage, subscription.waited_ticks) = (Stage::Returning, 0);
            self.tell_position();
        }
    }

    pub(super) fn on_source_end(&mut self, from: NodeId, number: u64) {
        if self.subscribed_to() == Some(from) && number == self.relaying.subscription.number {
            self.return_to_leader();
        }
    }

    pub(super) fn is_awaited(&self, from: NodeId, request: RelayRequest) -> bool {
        let Subscription { number, stage, .. } = self.relaying.subscription;
        matches!(stage, Stage::Subscribed { source, answers } if (source, (number, answers)) == (from, request))
    }

    pub(super) fn on_entries(
        &mut self,
        source: NodeId,
        (leader, silent_ticks): (NodeId, u32),
        prev: EntryId,
        entries: Vec<Entry>,
    ) {
        let is_led = self.leader == Some(leader) && silent_ticks < self.options.election_ticks;
        if !is_led || !self.may_subscribe(source) || !self.take_committed(source, prev, entries) {
            return self.return_to_leader();
        }
        self.elapsed_ticks = self.elapsed_ticks.min(silent_ticks);
        self.pass_on_heartbeat();
        if let Stage::Subscribed { answers, .. } = &mut self.relaying.subscription.stage {
            *answers += 1;
            if *answers == 1 {
                self.tell_position();
            }
        }
        self.ask_source();
    }

    /// Appends and commits relayed entries. Returns false if they do not continue this log or do not all fit in memory.
    fn take_committed(&mut self, source: NodeId, prev: EntryId, entries: Vec<Entry>) -> bool {
        let term = self.hard_state.term;
        if !is_sound(prev, &entries, term) {
            return false;
        }
        let mut known = once(prev)
            .chain(entries.iter().map(|entry| entry.id))
            .take_while(|id| id.index <= self.log.commit());
        if let Some(entry) = known.find(|id| self.log.term_at(id.index).is_some_and(|term| term != id.term)) {
            self.out.notices.push(Notice::SourceDiffers { source, entry });
            return false;
        }
        let (prev, entries) = self.behind_commit(prev, entries);
        if !self.log.holds(prev) {
            return false;
        }
        let last = entries.last().map_or(prev.index, Entry::index);
        let taken = self.take(prev, entries, last);
        self.heard_commit = self.heard_commit.max(taken);
        self.commit_to(taken);
        self.relaying.defers_writes =
            self.log.unwritten_bytes() < self.options.append_bytes_max.min(self.held_bytes_max() / 2);
        taken == last
    }

    pub(super) fn tick_subscription(&mut self) {
        let subscription = &mut self.relaying.subscription;
        subscription.waited_ticks = subscription.waited_ticks.saturating_add(1);
        subscription.unchecked_ticks = subscription.unchecked_ticks.saturating_add(1);
        let (Subscription { waited_ticks, unchecked_ticks, stage, .. }, election_ticks) =
            (*subscription, self.options.election_ticks);
        match stage {
            Stage::Subscribed { source, answers } => {
                let long_ticks = election_ticks.saturating_mul(FIRST_ANSWER_TIMEOUTS);
                // Longer than the heartbeat interval, but short enough for the leader to take over within an
                // election timeout.
                let timeout_ticks =
                    if answers == 0 { long_ticks } else { election_ticks - election_ticks / 5 };
                // Client requests go to the leader, so a learner that reaches only its source must not appear to
                // have a leader.
                let is_cut_off = unchecked_ticks > self.options.relay_check_ticks.saturating_add(long_ticks);
                if waited_ticks >= timeout_ticks || is_cut_off || !self.may_subscribe(source) {
                    self.return_to_leader();
                }
            }
            Stage::Returning if waited_ticks.is_multiple_of(self.learner_heartbeat_ticks()) => {
                self.tell_position()
            }
            Stage::Returning | Stage::Direct => {}
        }
    }
}
