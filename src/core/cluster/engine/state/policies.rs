//! Asks the policies what should happen, and performs it.
//!
//! The other files of `state` also call policies, to report an event or to ask for a veto. Those
//! calls all go through `self.policies`.

use std::time::Instant;

use solder_base::logging;
use solder_base::types::{AlarmKind, Command, NodeId, RoleChange, limits};
use solder_replica::Event;
use solder_replica::autopilot::{HandoverStep, MembershipStep};

use super::{EngineState, RequestWaiter};
use crate::board::open_error::check_level;
use crate::board::options::TimingOptions;
use crate::engine::policy::conflicts::Settlement;
use crate::engine::policy::links::LinkReports;
use crate::engine::policy::{Policies, timeouts};
use crate::engine::replica_options::replica_options;
use crate::engine::role_times::issue_stamp;
use crate::engine::{EngineEvent, FatalError};
use crate::threads::oneshot::Slot;
use crate::threads::store_thread::StoreJob;

impl EngineState {
    /// Runs the policies' periodic checks, after Raft's tick.
    pub(super) fn tick_policies(&mut self, now: Instant) {
        if self.policies.quotas.take_flush_request(&self.view) {
            self.outbox.to_store.push(StoreJob::FlushThrough(self.view.applied_index()));
        }
        self.maybe_propose_alarm();
        self.policies.revision_times.on_tick(&self.view, now);

        self.policies.demotion.on_tick(&self.view);
        self.check_handover(now);
        self.run_autopilot(now);

        let Policies { publisher, autopilot, .. } = &mut self.policies;
        if let Some(command) = publisher.take_proposal(&self.view, autopilot, now) {
            self.propose_internal(&command);
        }

        self.policies.link_tester.on_tick(now);
        self.policies.link_reports.on_tick(&self.view, now);
    }

    pub(super) fn maybe_propose_alarm(&mut self) {
        if let Some(command) = self.policies.alarms.take_proposal(&self.view) {
            self.propose_internal(&command);
        }
    }

    /// Reacts to the store's new list of alarms.
    pub(super) fn apply_alarms(
        &mut self,
        active: Vec<(NodeId, AlarmKind)>,
        is_store_replaced: bool,
    ) {
        let Policies { alarms, quotas, .. } = &mut self.policies;
        let was_corrupt = alarms.is_corrupt();
        alarms.on_applied(&self.view, active, is_store_replaced);
        quotas.on_alarms_changed(&self.view, alarms);

        if alarms.is_corrupt() && !was_corrupt {
            self.watches.wake_all();
        }
        self.maybe_propose_alarm();
    }

    /// Moves the leadership if another voter is better connected.
    pub(super) fn check_handover(&mut self, now: Instant) {
        let Policies { autopilot, handover, link_reports, alarms, .. } = &mut self.policies;
        let is_new_term = autopilot.observe_term(&self.view, now);
        if is_new_term {
            *link_reports = LinkReports::default();
            handover.on_new_term();
        }

        match handover.on_tick(&self.view, alarms, link_reports, now) {
            Some(HandoverStep::TestLinks) => {
                self.outbox.to_peers.extend(link_reports.request_tests(&self.view, now));
            }
            Some(HandoverStep::Transfer { to, cut_off }) => self.hand_over(to, cut_off),
            None => {}
        }
    }

    pub(crate) fn hand_over(&mut self, to: NodeId, cut_off: NodeId) {
        log::warn!(
            "moving the leadership to {}, which reaches {} while this board does not",
            self.view.display_name(to),
            self.view.display_name(cut_off)
        );

        let event = |request| Event::TransferLeader { request, to: Some(to) };
        self.submit(RequestWaiter::Done(Slot::new()), event);
    }

    fn run_autopilot(&mut self, now: Instant) {
        let view = &self.view;
        let Policies { autopilot, link_reports, handover, recheck, conflicts, .. } =
            &mut self.policies;
        let is_in_conflict = conflicts.is_in_conflict();
        let decision = autopilot.on_tick(view, link_reports, recheck, is_in_conflict, now);

        if let Some(learners) = decision.to_test {
            self.outbox.to_peers.extend(link_reports.test_learners(view, &learners, now));
        }
        if let Some((step, why)) = decision.step
            && !handover.delays(view, step, now)
        {
            self.propose_step(step, why);
        }
    }

    fn propose_step(&mut self, step: MembershipStep, why: String) {
        let change = step.change();
        let info = RoleChange { since_s: issue_stamp(), why: why.clone() }.encode();
        let event = |request| Event::ChangeMembers { request, change, info };
        self.submit(RequestWaiter::Autopilot(step, why), event);
    }

    /// Called once the other members have had the chance to support this member in a dispute.
    pub(crate) fn act_on_verdict(&mut self) {
        match self.policies.conflicts.settlement(&self.view, &self.policies.alarms) {
            Some(Settlement::ReplaceStore(reason)) => {
                self.stop_serving();
                self.outbox.to_store.push(StoreJob::Diverged(reason));
            }
            Some(Settlement::RaiseAlarm(alarm)) => self.propose_internal(&Command::Alarm(alarm)),
            None => {}
        }
    }

    /// Called when rows of the member table may have changed.
    ///
    /// Fails if the cluster uses a feature level that this version does not support. That happens
    /// if this member was downgraded after it published its level.
    pub(crate) fn member_table_changed(&mut self) -> Result<(), FatalError> {
        self.peers.table_dirty = true;
        self.outbox.events.push_back(EngineEvent::MembersChanged);
        logging::set_member_names(self.view.member_table.names());

        let level = self.view.member_table.cluster.level;
        check_level(level).map_err(|error| FatalError::permanent(error.to_string()))?;
        let allows_large_commands = self.policies.publisher.adopt_level(level);
        if allows_large_commands {
            // Otherwise all other writes would be rejected while one large command is replicated.
            self.view.replica.raise_memory_limits(limits::LARGE_COMMAND_BYTES_MAX as u64);
        }
        self.policies.publisher.schedule_check();

        if let Some(timing) = timeouts::timing_to_adopt(&self.view) {
            self.set_timing(timing);
        }
        Ok(())
    }

    fn set_timing(&mut self, timing: TimingOptions) {
        let view = &mut self.view;
        view.timing = timing;
        view.replica.set_timeouts(&replica_options(&view.options, &timing, view.id()));
        self.leases.set_election_timeout(timing.election);
        self.peers.table_dirty = true;
    }
}
