//! An operator who reads the status, defragments now and then, and follows the advice for a store
//! that has reached its quota: delete keys, compact, and clear the alarm.

use solder_base::types::{
    AlarmAction, AlarmKind, AlarmRequest, Command, DeleteRangeRequest, KeyRange, NodeId, Revision,
};
use solder_engine::storage::oneshot::StoreReply;
use solder_engine::storage::store_worker::StoreJob;
use solder_engine::{Engine, Request};
use test_support::checkers::history::Op;

use crate::simulator::node::SimNode;
use crate::simulator::queue::SimEvent;
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::{Phase, Simulation};
use crate::simulator::{SECOND, SimResult};

/// The number under which the operator's compactions appear in the clients' history.
const OPERATOR: u64 = 1000;

impl Simulation {
    pub fn wake_operator(&mut self) -> SimResult {
        let delay = self.rng.u64(SECOND..4 * SECOND);
        self.schedule(delay, SimEvent::WakeOperator);
        self.check_quota_holds()?;

        let node = self.random_node();
        if !self.is_running(node) || self.is_paused(node) {
            return Ok(());
        }
        self.read_status(node);

        // Only an operator ends the alarm of a member that never returns, or that a rollback has
        // made look new.
        let has_forgotten = |it: &SimNode| it.is_disk_lost || it.was_rolled_back;
        for (member, _) in self.process(node).engine.alarms() {
            if self.nodes.get(&member).is_some_and(has_forgotten) {
                self.disarm(node, member)?;
            }
        }

        if self.config.quota_bytes.is_some() {
            self.free_space(node)
        } else if self.phase == Phase::Recovery && !self.checkers.policies.doubtful.is_empty() {
            self.compact(node, |_| Ok(()))
        } else if self.phase == Phase::Faults && self.rng.one_in(8) {
            let reply = StoreReply::new();
            let request = Request::Store(StoreJob::Defragment(reply.clone()));
            self.submit(node, request, async move { reply.get().await }, |_, _| Ok(()))
        } else {
            Ok(())
        }
    }

    /// The status must be available in every state.
    fn read_status(&mut self, node: NodeId) {
        let now = self.set_clock(node);
        let engine = &mut self.process_mut(node).engine;
        let revision = engine.metrics().revision;

        assert!(engine.revision_age(now, revision).is_none_or(|age| age <= engine.uptime(now)));
        assert_eq!(engine.role_reasons().is_some(), engine.status().is_leader);
        assert!(conditions(engine).iter().all(|text| !text.is_empty()));
    }

    fn free_space(&mut self, node: NodeId) -> SimResult {
        let engine = &self.process(node).engine;
        let alarm = engine.find_quota_alarm();
        let needs_space =
            |it: &SimNode| !it.probe.is_acked || engine.full_map_condition(it.id).is_some();
        let is_needed = self.phase == Phase::Recovery && self.nodes.values().any(needs_space);
        let alarms = engine.alarms();
        if alarm.is_none() && !is_needed && (alarms.is_empty() || self.rng.bool()) {
            return Ok(());
        }

        let delete = DeleteRangeRequest { range: KeyRange::prefix(b"x"), prev_kv: false };
        self.propose(node, Command::DeleteRange(delete), move |sim, _| {
            sim.compact(node, move |sim| {
                alarms.into_iter().try_for_each(|(member, _)| sim.disarm(node, member))
            })
        })
    }

    fn compact(
        &mut self,
        node: NodeId,
        then: impl FnOnce(&mut Simulation) -> SimResult + 'static,
    ) -> SimResult {
        let revision = self.process(node).engine.status().data.revision;
        self.expect_compaction(revision);
        self.propose(node, Command::Compact { revision }, move |sim, _| then(sim))
    }

    fn disarm(&mut self, node: NodeId, member: NodeId) -> SimResult {
        let request =
            AlarmRequest { action: AlarmAction::Deactivate, member, kind: AlarmKind::NoSpace };
        self.propose(node, Command::Alarm(request), |_, _| Ok(()))
    }

    /// A salvage compacts the history without an entry.
    pub fn expect_lost_history(&mut self) {
        for revision in 1..=self.checkers.event_log.last_revision().0 + 20 {
            self.expect_compaction(Revision(revision));
        }
    }

    /// Tells the checkers of a compaction that no client has requested.
    fn expect_compaction(&mut self, revision: Revision) {
        if revision > self.workload.highest_compaction {
            self.workload.highest_compaction = revision;
            let client = OPERATOR + revision.0 as u64;
            self.checkers.history.invoke(client, Op::Compact { revision }, self.stats.events);
        }
    }
}

/// The problems that the engine itself explains.
pub fn conditions(engine: &Engine) -> Vec<String> {
    let mut all = Vec::from_iter(engine.alarms().into_iter().map(|it| engine.alarm_condition(it)));
    all.extend(engine.status().membership.members().filter_map(|id| engine.full_map_condition(id)));
    all.extend(engine.quota_condition());
    all.extend(engine.formation_condition());
    all.extend(engine.timeouts_condition());
    all.extend(engine.link_conditions());
    all.extend(engine.transfer_conditions());

    let mut texts: Vec<String> = all.iter().map(ToString::to_string).collect();
    let checks = [engine.check_intact(), engine.check_no_conflict()];
    texts.extend(checks.iter().filter_map(|check| Some(check.as_ref().err()?.to_string())));
    texts
}
