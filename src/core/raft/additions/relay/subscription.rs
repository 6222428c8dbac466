//! The learner's side of relaying: requests entries from its source, and falls back to the leader
//! on any problem.
//!
//! The learner has one request (`Want`) outstanding at a time, and reports to the leader
//! (`Position`) whether the source delivers.
//!
//! ```text
//!   Direct --Assign(source)--> Subscribed --any problem--> Returning --Assign(none)--> Direct
//! ```
//!
//! The leader numbers its assignments, and repeats the current `Assign` every `relay_check_ticks`
//! to ask for a report.

use solder_base::types::NodeId;

use self::SubscriptionState::{Direct, Returning, Subscribed};
use super::{Context, FIRST_RESPONSE_TIMEOUTS, RelayMessage, RelayRequest};
use crate::state::State;

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Subscription {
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

impl Subscription {
    pub(super) fn source(&self) -> Option<NodeId> {
        let Subscribed { source, .. } = self.stage else { return None };
        Some(source)
    }

    /// The source, once it has responded.
    pub(crate) fn delivering_source(&self) -> Option<NodeId> {
        let Subscribed { source, responses: 1.. } = self.stage else { return None };
        Some(source)
    }

    pub(crate) fn is_outdated(&self, assignment: u64) -> bool {
        assignment < self.number
    }

    pub(crate) fn is_current_request(&self, from: NodeId, request: RelayRequest) -> bool {
        let Subscribed { source, responses } = self.stage else { return false };
        source == from && request == RelayRequest { assignment: self.number, responses }
    }

    /// Switches to the source of a new assignment, or to the leader if it has none. A repeated
    /// assignment is the leader's request for a position report.
    pub(crate) fn on_assign(
        &mut self,
        context: &mut Context<'_>,
        leader: NodeId,
        number: u64,
        source: Option<NodeId>,
    ) {
        if number == self.number {
            self.assign_age_ticks = 0;
            self.report_position(context);
            return;
        }

        if let Some(old_source) = self.source() {
            context.send(old_source, RelayMessage::End { number: self.number });
        }
        let stage = source.map_or(Direct, |source| Subscribed { source, responses: 0 });
        *self = Subscription { number, leader, stage, ..Subscription::default() };
        self.request_entries(context);
    }

    /// The source's response is in the log. The first one is reported to the leader, which then
    /// stops sending entries.
    pub(crate) fn on_delivery(&mut self, context: &mut Context<'_>) {
        if let Subscribed { responses, .. } = &mut self.stage {
            *responses += 1;
            if *responses == 1 {
                self.report_position(context);
            }
        }
        self.request_entries(context);
    }

    fn request_entries(&mut self, context: &mut Context<'_>) {
        let Subscribed { source, responses } = self.stage else { return };
        if !context.may_subscribe(source) {
            self.return_to_leader(context);
            return;
        }

        self.waited_ticks = 0;
        let request = RelayRequest { assignment: self.number, responses };
        context.send(source, RelayMessage::Want { request, after: context.state.log.commit() });
    }

    /// Tells the leader whether the source delivers, once that is known.
    fn report_position(&self, context: &mut Context<'_>) {
        let is_fed = match self.stage {
            Direct | Subscribed { responses: 0, .. } => return,
            Subscribed { .. } => true,
            Returning => false,
        };

        let commit = context.state.log.commit();
        context.send(self.leader, RelayMessage::Position { number: self.number, is_fed, commit });
    }

    /// Leaves the source, if there is one, and asks the leader to send entries again.
    pub(crate) fn return_to_leader(&mut self, context: &mut Context<'_>) {
        let Some(source) = self.source() else { return };

        context.send(source, RelayMessage::End { number: self.number });
        self.stage = Returning;
        self.waited_ticks = 0;
        self.report_position(context);
    }

    pub(super) fn on_end(&mut self, context: &mut Context<'_>, from: NodeId, number: u64) {
        if self.source() == Some(from) && number == self.number {
            self.return_to_leader(context);
        }
    }

    /// Falls back to the leader if the source or the leader has been silent for too long. After
    /// that, repeats the report until the leader responds.
    pub(super) fn tick(&mut self, context: &mut Context<'_>) {
        self.waited_ticks = self.waited_ticks.saturating_add(1);
        self.assign_age_ticks = self.assign_age_ticks.saturating_add(1);

        let state = context.state;
        match self.stage {
            Direct => {}
            Subscribed { source, responses } => {
                if self.has_timed_out(state, responses) || !context.may_subscribe(source) {
                    self.return_to_leader(context);
                }
            }
            Returning => {
                if self.waited_ticks.is_multiple_of(state.options.learner_heartbeat_ticks()) {
                    self.report_position(context);
                }
            }
        }
    }

    /// Returns whether the leader, or a source that has sent this many responses, has been silent
    /// for too long.
    fn has_timed_out(&self, state: &State, responses: u64) -> bool {
        let long_timeout = state.options.election_ticks.saturating_mul(FIRST_RESPONSE_TIMEOUTS);
        let source_timeout =
            if responses == 0 { long_timeout } else { source_timeout_ticks(state) };

        // Client requests go to the leader, so a learner that reaches only its source must not
        // appear to have a leader.
        let leader_timeout = state.options.relay_check_ticks.saturating_add(long_timeout);

        self.waited_ticks >= source_timeout || self.assign_age_ticks > leader_timeout
    }

    /// For how long the source's response or the leader's next `Assign` has been due. `u32::MAX` if
    /// the next tick may have something to do.
    pub(super) fn quiet_ticks(&self, context: &Context<'_>) -> u32 {
        match self.stage {
            Direct => 0,
            Subscribed { source, .. } if context.may_subscribe(source) => {
                let check_ticks = context.state.options.relay_check_ticks;
                self.waited_ticks.max(self.assign_age_ticks.saturating_sub(check_ticks))
            }
            Subscribed { .. } | Returning => u32::MAX,
        }
    }
}

/// Four fifths of an election timeout: longer than the heartbeat interval, but short enough for the
/// leader to take over within an election timeout.
pub(super) fn source_timeout_ticks(state: &State) -> u32 {
    state.options.election_ticks - state.options.election_ticks / 5
}
