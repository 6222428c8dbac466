//! Asks the policies what should happen, and performs it.
//!
//! The other files of `spine` also call policies, to report an event or to ask for a veto. Those
//! calls all go through `self.policies`.

use std::time::Instant;

use solder_base::types::{AlarmKind, Command, Error, NodeId, RoleChange, limits};
use solder_peer::PeerReachability;
use solder_replica::Event;
use solder_replica::autopilot::{HandoverStep, MembershipStep};

use super::{Engine, RequestWaiter};
use crate::input::Recipient;
use crate::options::TimingOptions;
use crate::output::Purpose;
use crate::policy::conflicts::Settlement;
use crate::policy::links::LinkReports;
use crate::policy::{Policies, quotas, timeouts};
use crate::replica_options::replica_options;
use crate::storage::oneshot::{ResultSlot, Slot};
use crate::storage::store_worker::StoreJob;
use crate::{Call, CallResult, EngineEvent, FatalError, Observations, Work, check_level};

impl Engine {
    /// Runs the policies' periodic checks, after Raft's tick.
    pub(super) fn tick_policies(&mut self, observations: Observations) {
        if self.policies.quotas.take_flush_request(&self.view) {
            self.outputs.to_store.push(StoreJob::FlushThrough(self.view.applied_index()));
        }
        self.policies.alarms.on_tick(&self.view);
        self.maybe_propose_alarm();
        self.policies.revision_times.on_tick(&self.view);

        self.policies.demotion.on_tick(&self.view);
        self.check_handover();
        self.run_autopilot(observations.unix_time_s);

        let Policies { publisher, autopilot, .. } = &mut self.policies;
        if let Some(command) = publisher.take_proposal(&self.view, autopilot) {
            self.propose_internal(&command, Recipient::Nobody);
        }

        self.policies.link_tester.on_tick(&self.view);
        self.policies.link_reports.on_tick(&self.view);
        if let Some(links) = &observations.links {
            self.check_links(links);
        }

        if let Some(is_hung) =
            self.policies.hung_disk.on_tick(&self.view, observations.overdue_write)
        {
            self.step(Event::DiskHung(is_hung));
        }
        self.start_due_calls();
    }

    /// Returns whether the tick at this time needs `Observations::links`.
    pub fn needs_links(&mut self, now: Instant) -> bool {
        self.advance(now);
        let Policies { autopilot, link_tester, limits, .. } = &self.policies;
        autopilot.is_link_check_due(&self.view)
            || link_tester.is_check_due(&self.view)
            || limits.is_due(&self.view)
    }

    fn check_links(&mut self, links: &[PeerReachability]) {
        let view = &self.view;
        let connected = links.iter().filter(|link| link.disconnected_for.is_none());
        let connected: Vec<NodeId> = connected.map(|link| link.id).collect();

        let Policies { autopilot, link_tester, limits, .. } = &mut self.policies;
        if autopilot.is_link_check_due(view) {
            autopilot.record_connected(view, &connected);
        }
        if link_tester.is_check_due(view) {
            self.outputs.to_peers.extend(link_tester.take_report(view, links));
        }
        self.outputs.calls.extend(limits.on_tick(view, &connected));
    }

    fn start_due_calls(&mut self) {
        let view = &self.view;
        let Policies { comparisons, conflicts, fresh_copy, repair_space, transfers, .. } =
            &mut self.policies;
        self.outputs.calls.extend(comparisons.on_tick(view, conflicts));
        self.outputs.calls.extend(fresh_copy.on_tick(view));
        self.outputs.calls.extend(repair_space.on_tick(view, transfers));
        self.settle_dispute_if_due();
    }

    pub(super) fn on_call_done(&mut self, call: Call, result: CallResult) {
        let report = match &result {
            CallResult::StoreReport(report) => Some(*report),
            _ => None,
        };

        let Policies { comparisons, conflicts, limits, fresh_copy, repair_space, .. } =
            &mut self.policies;
        match call.purpose {
            Purpose::LeaderComparison => {
                comparisons.on_leader_result(&self.view, conflicts, result)
            }
            Purpose::CheckAfterMismatch => comparisons.on_checked(&self.view, conflicts, &result),
            Purpose::Dispute => {
                comparisons.on_witness_result(&self.view, conflicts, result);
                self.settle_dispute_if_due();
            }
            Purpose::AfterCompaction => {
                self.outputs.calls.extend(comparisons.on_hashed(&self.view, conflicts, &result))
            }
            Purpose::Limits => {
                limits.on_result(&self.view);
                if let (Work::FetchStoreReport(id), Some(report)) = (call.work, report) {
                    self.view.peer_limits.record(id, report.limits);
                }
            }
            Purpose::FreshCopy => {
                if fresh_copy.on_result(&self.view, report) {
                    self.step(Event::FreshCopyFits);
                }
            }
            Purpose::RepairSpace => {
                if repair_space.on_result(&self.view, report) {
                    self.outputs.to_store.push(StoreJob::FreeDamaged);
                }
            }
        }
    }

    /// Checks the quota if applied writes have exceeded it. If the alarm is lost, the next write
    /// causes another check.
    pub(super) fn check_own_quota(&mut self) {
        self.requests.quota_check.take_if(|slot| slot.try_take().is_some());
        if self.requests.quota_check.is_none() && self.policies.quotas.take_exceeded() {
            let slot = self.requests.quota_check.insert(Slot::new()).clone();
            self.enforce_quota(0, slot);
        }
    }

    /// A member that is behind may have yet to apply the compaction that has freed the space, so it
    /// catches up first.
    pub(super) fn enforce_quota(&mut self, bytes: u64, slot: ResultSlot<()>) {
        if self.view.is_leader() {
            self.finish_quota_check(bytes, slot);
        } else if self.check_can_catch_up().is_ok() {
            self.submit_read(RequestWaiter::QuotaBarrier(bytes, slot));
        } else {
            slot.put(Err(Error::NoSpace));
        }
    }

    pub(super) fn finish_quota_check(&mut self, bytes: u64, slot: ResultSlot<()>) {
        let Some(member) = quotas::exceeded_by(&self.view, bytes) else { return slot.put(Ok(())) };

        match self.policies.alarms.begin_quota_alarm(&self.view, member) {
            Some(alarm) if self.check_no_conflict().is_ok() => {
                self.propose_internal(&alarm, Recipient::QuotaCheck(slot))
            }
            _ => slot.put(Err(Error::NoSpace)),
        }
    }

    pub(super) fn maybe_propose_alarm(&mut self) {
        if let Some(command) = self.policies.alarms.take_proposal(&self.view) {
            self.propose_internal(&command, Recipient::Nobody);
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
    pub(super) fn check_handover(&mut self) {
        let Policies { autopilot, handover, link_reports, alarms, .. } = &mut self.policies;
        let is_new_term = autopilot.observe_term(&self.view);
        if is_new_term {
            *link_reports = LinkReports::default();
            handover.on_new_term();
        }

        match handover.on_tick(&self.view, alarms, link_reports) {
            Some(HandoverStep::TestLinks) => {
                self.outputs.to_peers.extend(link_reports.request_tests(&self.view));
            }
            Some(HandoverStep::Transfer { to, cut_off }) => self.hand_over(to, cut_off),
            None => {}
        }
    }

    pub(super) fn hand_over(&mut self, to: NodeId, cut_off: NodeId) {
        log::warn!(
            "moving the leadership to {}, which reaches {} while this board does not",
            self.view.display_name(to),
            self.view.display_name(cut_off)
        );

        let event = |request| Event::TransferLeader { request, to: Some(to) };
        self.submit(RequestWaiter::Done(Slot::new()), event);
    }

    fn run_autopilot(&mut self, unix_time_s: u64) {
        let view = &self.view;
        let Policies { autopilot, link_reports, handover, recheck, conflicts, .. } =
            &mut self.policies;
        let is_in_conflict = conflicts.is_in_conflict();
        let decision = autopilot.on_tick(view, link_reports, recheck, is_in_conflict);

        if let Some(learners) = decision.to_test {
            self.outputs.to_peers.extend(link_reports.test_learners(view, &learners));
        }
        if let Some((step, why)) = decision.step
            && !handover.delays(view, step)
        {
            self.propose_step(step, why, unix_time_s);
        }
    }

    fn propose_step(&mut self, step: MembershipStep, why: String, since_s: u64) {
        self.outputs.events.push(EngineEvent::RoleStamped(since_s));

        let change = step.change();
        let info = RoleChange { since_s, why: why.clone() }.encode();
        let event = |request| Event::ChangeMembers { request, change, info };
        self.submit(RequestWaiter::Autopilot(step, why), event);
    }

    /// Ends a dispute if that is possible, once the other members have had the chance to support
    /// this member.
    fn settle_dispute_if_due(&mut self) {
        if !self.policies.comparisons.take_settlement_due() {
            return;
        }

        match self.policies.conflicts.settlement(&self.view, &self.policies.alarms) {
            Some(Settlement::ReplaceStore(reason)) => {
                self.stop_serving();
                self.outputs.to_store.push(StoreJob::Diverged(reason));
            }
            Some(Settlement::RaiseAlarm(alarm)) => {
                self.propose_internal(&Command::Alarm(alarm), Recipient::Nobody)
            }
            None => {}
        }
    }

    /// Called when rows of the member table may have changed.
    ///
    /// Fails if the cluster uses a feature level that this version does not support. That happens
    /// if this member was downgraded after it published its level.
    pub(super) fn member_table_changed(&mut self) -> Result<(), FatalError> {
        self.peers.table_dirty = true;
        self.outputs.events.push(EngineEvent::MembersChanged);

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
        view.replica.set_timeouts(&replica_options(&view.options, &timing));
        self.leases.set_election_timeout(timing.election);
        self.peers.table_dirty = true;
    }
}
