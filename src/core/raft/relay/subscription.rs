//! The learner's side of relaying: requests entries from its source, and falls back to the leader
//! on any problem.
//!
//! The *source* is the member that the leader has assigned to send committed entries to this
//! learner. The learner has one request (`Want`) outstanding at a time, and reports to the leader
//! (`Position`) whether the source delivers.
//!
//! ```text
//!   Direct --Assign(source)--> Subscribed --any problem--> Returning --Assign(none)--> Direct
//! ```
//!
//! Relaying spares the leader from sending every entry to every learner. The leader numbers its
//! assignments, and repeats the current `Assign` every `relay_check_ticks` to ask for a report.

use solder_base::types::{Entry, EntryId, NodeId};

use self::SubscriptionState::{Direct, Returning, Subscribed};
use super::{Node, RelayMessage, RelayRequest};
use crate::log_merge::is_valid_append;

/// Election timeouts allowed for a source's first response, which may need a new connection and a
/// handshake.
pub(super) const FIRST_RESPONSE_TIMEOUTS: u32 = 3;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Subscription {
    /// The number of the leader's latest `Assign`.
    number: u64,
    leader: NodeId,
    /// Ticks since the leader last sent that `Assign`.
    assign_age_ticks: u32,
    /// Ticks since the last request, to the source or to the leader.
    waited_ticks: u32,
    stage: SubscriptionState,
}

#[derive(Clone, Copy, Debug, Default)]
enum SubscriptionState {
    /// The leader sends the entries.
    #[default]
    Direct,
    /// This learner requests entries from `source`, which has responded this many times.
    Subscribed { source: NodeId, responses: u64 },
    /// The leader has not confirmed yet that it sends entries again.
    Returning,
}

impl Node {
    pub(super) fn subscribed_to(&self) -> Option<NodeId> {
        let Subscribed { source, .. } = self.relay.subscription.stage else { return None };
        Some(source)
    }

    /// The member that sends entries to this one. `None` if this member is the leader or has no
    /// leader.
    pub fn source(&self) -> Option<NodeId> {
        match self.relay.subscription.stage {
            Subscribed { source, responses: 1.. } => Some(source),
            _ => self.leader.filter(|leader| *leader != self.options.id),
        }
    }

    /// Switches to the source of a new assignment, or to the leader if it has none. A repeated
    /// assignment is the leader's request for a position report. An older assignment is ignored.
    pub(super) fn on_assign(&mut self, leader: NodeId, number: u64, source: Option<NodeId>) {
        if number < self.relay.subscription.number {
            return;
        }
        let is_leader = self.accept_leader(leader);
        if !is_leader {
            return;
        }

        if number == self.relay.subscription.number {
            self.relay.subscription.assign_age_ticks = 0;
            self.report_position();
            return;
        }

        self.unsubscribe();
        let stage = match source {
            Some(source) => Subscribed { source, responses: 0 },
            None => Direct,
        };
        self.relay.subscription = Subscription { number, leader, stage, ..Subscription::default() };
        self.request_entries();
    }

    fn may_subscribe(&self, source: NodeId) -> bool {
        let membership = self.members.latest();
        let is_learner = membership.learners.contains(&self.options.id);
        let is_other_member = membership.contains(source) && source != self.options.id;
        self.may_relay() && is_learner && is_other_member
    }

    fn request_entries(&mut self) {
        let Subscription { number, stage, .. } = self.relay.subscription;
        let Subscribed { source, responses } = stage else { return };
        if !self.may_subscribe(source) {
            self.return_to_leader();
            return;
        }

        self.relay.subscription.waited_ticks = 0;
        let request = RelayRequest { assignment: number, responses };
        let want = RelayMessage::Want { request, after: self.log.commit() };
        self.send_relay(source, want);
    }

    /// Tells the leader whether the source delivers, once that is known.
    fn report_position(&mut self) {
        let Subscription { number, leader, stage, .. } = self.relay.subscription;
        let is_fed = match stage {
            Direct | Subscribed { responses: 0, .. } => return,
            Subscribed { .. } => true,
            Returning => false,
        };

        let position = RelayMessage::Position { number, is_fed, commit: self.log.commit() };
        self.send_relay(leader, position);
    }

    /// Tells the source, if there is one, that the subscription has ended.
    fn unsubscribe(&mut self) {
        if let Some(source) = self.subscribed_to() {
            self.send_relay(source, RelayMessage::End { number: self.relay.subscription.number });
        }
    }

    /// Leaves the source, if there is one, and asks the leader to send entries again.
    pub(super) fn return_to_leader(&mut self) {
        if self.subscribed_to().is_none() {
            return;
        }

        self.unsubscribe();
        self.relay.subscription.stage = Returning;
        self.relay.subscription.waited_ticks = 0;
        self.report_position();
    }

    pub(super) fn on_source_end(&mut self, from: NodeId, number: u64) {
        if self.subscribed_to() == Some(from) && number == self.relay.subscription.number {
            self.return_to_leader();
        }
    }

    pub(super) fn is_current_request(&self, from: NodeId, request: RelayRequest) -> bool {
        let Subscription { number, stage, .. } = self.relay.subscription;
        let Subscribed { source, responses } = stage else { return false };
        source == from && request == RelayRequest { assignment: number, responses }
    }

    /// Appends the source's response and requests more. The response also counts as a heartbeat
    /// from the leader that is `silent_ticks` old. The first response is reported to the leader,
    /// which then stops sending entries.
    pub(super) fn on_entries(
        &mut self,
        source: NodeId,
        leader: NodeId,
        silent_ticks: u32,
        prev: EntryId,
        entries: Vec<Entry>,
    ) {
        let has_leader = self.leader == Some(leader) && silent_ticks < self.options.election_ticks;
        if !has_leader || !self.may_subscribe(source) {
            self.return_to_leader();
            return;
        }

        let has_appended_all = self.append_relayed(source, prev, entries);
        if !has_appended_all {
            self.return_to_leader();
            return;
        }

        self.election.elapsed_ticks = self.election.elapsed_ticks.min(silent_ticks);
        // This learner may itself be the source of other learners.
        self.forward_heartbeat();

        if let Subscribed { responses, .. } = &mut self.relay.subscription.stage {
            *responses += 1;
            if *responses == 1 {
                self.report_position();
            }
        }
        self.request_entries();
    }

    /// Appends and commits relayed entries. Returns false if they do not continue this log or do
    /// not all fit in memory.
    fn append_relayed(&mut self, source: NodeId, prev: EntryId, entries: Vec<Entry>) -> bool {
        if !is_valid_append(prev, &entries, self.hard_state.term) {
            return false;
        }
        if !self.check_against_committed(source, prev, &entries) {
            return false;
        }

        let (prev, entries) = self.skip_committed(prev, entries);
        if !self.log.contains(prev) {
            return false;
        }

        let last = entries.last().map_or(prev.index, Entry::index);
        let matched = self.append_entries(prev, entries, last);
        self.follower.leader_commit = self.follower.leader_commit.max(matched);
        self.commit_to(matched);

        // A quorum already has these entries, so a small amount may wait for the next tick and
        // share one WAL write.
        let deferred_bytes_max = self.options.append_bytes_max.min(self.pinned_bytes_max() / 2);
        self.relay.defers_writes = self.log.unwritten_bytes() < deferred_bytes_max;

        matched == last
    }

    /// How many of the next ticks only advance counters, provided that no other input arrives. The
    /// caller may sleep through them, which saves wake-ups on an idle board.
    ///
    /// A learner has timers for its source, the leader's next `Assign`, the election and its own
    /// subscribers. To stay on the safe side, this compares the timer that has run the longest with
    /// the shortest timeout, that of the source, and stops one tick early.
    ///
    /// A voter has no idle ticks, so that its elections never depend on this calculation.
    pub fn idle_ticks(&self) -> u32 {
        let is_healthy_learner = !self.members.may_be_voter(self.options.id) && self.may_relay();
        if !is_healthy_learner || self.log.has_unwritten() {
            return 0;
        }

        let Subscription { waited_ticks, assign_age_ticks, stage, .. } = self.relay.subscription;
        let subscription_ticks = match stage {
            Direct => 0,
            Subscribed { source, .. } if self.may_subscribe(source) => {
                let overdue_ticks = assign_age_ticks.saturating_sub(self.options.relay_check_ticks);
                waited_ticks.max(overdue_ticks)
            }
            Subscribed { .. } | Returning => return 0,
        };

        let silent_ticks =
            subscription_ticks.max(self.election.elapsed_ticks).max(self.subscribers_quiet_ticks());
        (self.source_timeout_ticks() - 1).saturating_sub(silent_ticks)
    }

    /// Four fifths of an election timeout: longer than the heartbeat interval, but short enough for
    /// the leader to take over within an election timeout.
    fn source_timeout_ticks(&self) -> u32 {
        self.options.election_ticks - self.options.election_ticks / 5
    }

    /// Falls back to the leader if the source or the leader has been silent for too long. After
    /// that, repeats the report until the leader responds.
    pub(super) fn tick_subscription(&mut self) {
        let subscription = &mut self.relay.subscription;
        subscription.waited_ticks = subscription.waited_ticks.saturating_add(1);
        subscription.assign_age_ticks = subscription.assign_age_ticks.saturating_add(1);

        let Subscription { waited_ticks, stage, .. } = *subscription;
        match stage {
            Direct => {}
            Subscribed { source, responses } => {
                if self.has_subscription_timed_out(responses) || !self.may_subscribe(source) {
                    self.return_to_leader();
                }
            }
            Returning => {
                if waited_ticks.is_multiple_of(self.learner_heartbeat_ticks()) {
                    self.report_position();
                }
            }
        }
    }

    /// Returns whether the leader, or a source that has sent this many responses, has been silent
    /// for too long.
    fn has_subscription_timed_out(&self, responses: u64) -> bool {
        let Subscription { waited_ticks, assign_age_ticks, .. } = self.relay.subscription;
        let long_timeout = self.options.election_ticks.saturating_mul(FIRST_RESPONSE_TIMEOUTS);
        let source_timeout =
            if responses == 0 { long_timeout } else { self.source_timeout_ticks() };

        // Client requests go to the leader, so a learner that reaches only its source must not
        // appear to have a leader.
        let leader_timeout = self.options.relay_check_ticks.saturating_add(long_timeout);

        waited_ticks >= source_timeout || assign_age_ticks > leader_timeout
    }
}
