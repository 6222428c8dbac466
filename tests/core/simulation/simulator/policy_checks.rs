//! The guarantees of the engine's policies. They use what the simulator has injected and what the
//! reference store has applied, and nothing that Solder says about the cause.
//!
//! - **Conflicts.** Only a member that has applied an entry wrongly causes a dispute. It is replaced
//!   if two others agree against it, and otherwise stops serving, also after a restart. One such
//!   member never gets an intact store replaced. If a copy has hidden a wrong result from the
//!   running checksum, the next compaction reveals it.
//! - **Quotas and alarms.** The data stays near the smallest voter's quota. An alarm names only a
//!   member with a full disk or a small quota.
//! - **Leases** do not expire early.
//! - **A leader with a hung disk** resigns if the others are healthy.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{
    AlarmAction, AlarmKind, Command, Entry, Index, KeyRev, LeaseId, NodeId, Outcome, Payload,
};
use solder_mvcc::store::RecheckScope;

use super::node::{NodeProcess, StoreContents, WRITE_OVERDUE};
use super::simulation::Simulation;
use super::{Micros, SECOND, SimResult};

/// How long a leader may keep leading after its write has become overdue.
const RESIGN_TIME: Micros = 3 * SECOND;

#[derive(Default)]
pub struct PolicyChecker {
    /// The nodes whose results have differed from the reference at any time.
    diverged: BTreeSet<NodeId>,
    /// The nodes that may have received wrong records in a copy, or kept their own through one. A
    /// copy brings the sender's running checksum, which then says nothing about those records.
    pub doubtful: BTreeSet<NodeId>,
    pub outvoted: BTreeSet<NodeId>,
    /// When each lease may expire at the earliest.
    lease_deadlines: BTreeMap<LeaseId, Micros>,
    /// The end of the longest log at each lease's last expiry. The leader may have proposed that
    /// expiry again up to there.
    repeated_expiries: BTreeMap<LeaseId, Index>,
}

/// Conflicts.
impl Simulation {
    /// Called when a node has applied an entry with another result than the reference store.
    pub fn on_wrong_result(&mut self, id: NodeId, violation: String) -> SimResult {
        let has_cause = self.nodes[&id].storage.damage.injections > 0
            || self.checkers.policies.doubtful.contains(&id);
        if !has_cause {
            return Err(violation);
        }
        self.checkers.policies.diverged.insert(id);
        Ok(())
    }

    pub fn on_chunk_read(&mut self, sender: NodeId, receiver: NodeId) {
        // With forks, no reference store shows whether the damage has changed a result.
        let may_be_wrong =
            self.config.may_fork() && self.nodes[&sender].storage.damage.injections > 0;
        if may_be_wrong
            || self.is_diverged(sender)
            || self.checkers.policies.doubtful.contains(&sender)
        {
            self.checkers.policies.doubtful.insert(receiver);
        }
    }

    /// The receiver keeps its records up to `cursor`.
    pub fn on_copy_begun(&mut self, id: NodeId, cursor: KeyRev) {
        let PolicyChecker { diverged, doubtful, .. } = &mut self.checkers.policies;
        if cursor > KeyRev::default() && diverged.contains(&id) {
            doubtful.insert(id);
        }
    }

    pub fn check_dispute_has_cause(&self, id: NodeId) -> SimResult {
        if self.checkers.policies.diverged.is_empty() && !self.config.may_fork() {
            return Err(format!("{id} doubts its data, although all results are right"));
        }
        Ok(())
    }

    /// Called when the engine gives up its store because others disagree.
    pub fn check_outvoted(&mut self, id: NodeId) -> SimResult {
        let PolicyChecker { diverged, doubtful, outvoted, .. } = &mut self.checkers.policies;
        let wrong = &*diverged | doubtful;
        if !wrong.contains(&id) && wrong.len() < 2 && !self.config.may_fork() {
            return Err(format!("{id} gives up its intact store for that of {wrong:?}"));
        }
        outvoted.insert(id);
        self.stats.stores_outvoted += 1;
        Ok(())
    }

    /// Called after a start, and after each tick.
    pub fn check_conflict_is_remembered(&self, id: NodeId) -> SimResult {
        let process = self.process(id);
        let may_be_over =
            !process.has_old_conflict || !process.raft().membership().removed.is_empty();
        if !may_be_over && process.engine.check_no_conflict().is_ok() {
            return Err(format!("{id} serves again after a restart, despite its conflict"));
        }
        Ok(())
    }

    /// A member that is alone applies its whole WAL, and may compact without an entry.
    pub fn check_recheck_scope(&self, id: NodeId, scope: RecheckScope) -> SimResult {
        let has_others = self.process(id).raft().membership().members().any(|other| other != id);
        if has_others && (scope.is_alone || scope.may_salvage) {
            return Err(format!("{id} rechecks its store as if it were alone"));
        }
        Ok(())
    }

    /// Returns the members whose results are wrong now, and the other members.
    fn split_by_results(&self) -> (Vec<NodeId>, Vec<NodeId>) {
        let Some(reference) = &self.checkers.reference else { return Default::default() };
        let has_wrong_records = |id| {
            let is_level = |it: &NodeProcess| it.store().applied() == reference.store.applied();
            self.checkers.policies.doubtful.contains(&id)
                && self.nodes[&id].process.as_ref().is_some_and(is_level)
                && self.contents(id).is_some_and(|contents| {
                    contents != StoreContents::read(&reference.store, false).unwrap()
                })
        };
        let members = reference.store.membership().members();
        members.partition(|&id| self.is_diverged(id) || has_wrong_records(id))
    }

    fn contents(&self, id: NodeId) -> Option<StoreContents> {
        let process = self.nodes[&id].process.as_ref().filter(|it| it.has_readable_store())?;
        StoreContents::read(process.store(), false).ok()
    }

    /// Returns whether all members have the same wrong results. Solder cannot notice that. It needs
    /// a member that is alone, or that has sent its store before anybody noticed.
    pub fn has_wrong_data_won(&self) -> bool {
        let (wrong, others) = self.split_by_results();
        let has_spread = !self.checkers.policies.doubtful.is_empty();
        others.is_empty()
            && (wrong.len() == 1 || has_spread)
            && wrong.array_windows().all(|&[a, b]| self.contents(a) == self.contents(b))
    }

    /// Fails while a wrong result has yet to be replaced.
    pub fn check_results_agree(&self) -> SimResult {
        let (wrong, _) = self.split_by_results();
        if wrong.is_empty() || self.has_wrong_data_won() {
            return Ok(());
        }
        Err(format!("{wrong:?} keep their wrong results"))
    }

    /// Returns whether the cluster waits for an operator, as it must if the evidence is too weak to
    /// replace a wrong store.
    pub fn is_stopped_by_conflict(&self) -> bool {
        let (wrong, others) = self.split_by_results();
        let has_stopped = |&id: &NodeId| {
            !self.is_running(id) || self.process(id).engine.store_report().is_incomplete
        };

        // A wrong copy that has spread may have the majority.
        if !self.checkers.policies.doubtful.is_empty() {
            return !wrong.is_empty() && wrong.iter().chain(&others).any(has_stopped);
        }

        // Two intact members outvote one.
        let witnesses = others.iter().filter(|&&id| self.is_intact(id)).count();
        let is_decidable = wrong.len() == 1 && witnesses >= 2;
        !wrong.is_empty() && !is_decidable && wrong.iter().all(has_stopped)
    }
}

/// Quotas, alarms and leases.
impl Simulation {
    /// Called when the reference store has applied an entry.
    pub fn check_committed_entry(&mut self, entry: &Entry, outcome: &Outcome) -> SimResult {
        let Payload::Command { data, .. } = &entry.payload else { return Ok(()) };

        match outcome {
            Outcome::LeaseGranted { .. } | Outcome::LeaseRevoked { .. } | Outcome::Alarm { .. } => {
            }
            _ => return Ok(()),
        }
        match Command::decode(data).unwrap() {
            Command::LeaseGrant { id, ttl_s } => {
                let deadline =
                    self.checkers.policies.lease_deadlines.entry(id).or_insert(Micros::MAX);
                *deadline = (*deadline).min(self.now + ttl_s as u64 * SECOND);
            }
            // Only an expiry is tied to a term.
            Command::LeaseRevoke { id, only_in: Some(_) } => {
                self.check_expiry(id, entry.index())?
            }
            Command::Alarm(alarm) if alarm.action == AlarmAction::Activate => {
                self.stats.alarms_raised += 1;
                self.check_alarm_has_cause(alarm.member, alarm.kind)?;
            }
            Command::Alarm(_) => self.stats.alarms_cleared += 1,
            _ => {}
        }
        Ok(())
    }

    /// As in etcd, a late expiry ends a new lease with the same ID. So a client's revocation keeps
    /// the old deadline, and a repeated expiry passes.
    fn check_expiry(&mut self, id: LeaseId, index: Index) -> SimResult {
        self.stats.leases_expired += 1;
        let log_end = self.processes().map(|process| process.raft().last().index).max();
        let checker = &mut self.checkers.policies;
        let earlier = checker.repeated_expiries.insert(id, log_end.unwrap_or(index));

        let is_early = checker.lease_deadlines.remove(&id).is_some_and(|end| self.now < end);
        if is_early && earlier.is_none_or(|end| index > end) {
            return Err(format!("the lease {id} has expired early"));
        }
        Ok(())
    }

    fn check_alarm_has_cause(&self, member: NodeId, kind: AlarmKind) -> SimResult {
        let has_cause = match kind {
            AlarmKind::Corrupt => self.stats.damage_injected + self.stats.altered_entries > 0,
            AlarmKind::NoSpace => {
                let could_vote = member.0 <= self.config.voters || self.config.autopilot.is_some();
                let has_small_quota = could_vote && self.config.quota_of(member).is_some();
                has_small_quota || self.faults.had_full_disk.contains(&member)
            }
        };
        if has_cause { Ok(()) } else { Err(format!("the alarm {kind:?} of {member} has no cause")) }
    }

    /// Called when a member finds that a write of this size exceeds a quota. A learner's quota, which
    /// is a third of a voter's, counts only for a learner that knows no voter's quota.
    pub fn check_quota_is_near(&self, id: NodeId, bytes: u64) -> SimResult {
        let used = self.process(id).engine.status().storage.used_bytes;
        let is_far = self.config.quota_bytes.is_none_or(|quota| used + bytes < quota / 2);
        if is_far && id.0 <= self.config.voters {
            return Err(format!("{id} holds back a write, although the data takes {used} bytes"));
        }
        Ok(())
    }

    /// The data may exceed a quota by the writes that were in progress, and by half while compacted
    /// history is being removed.
    pub fn check_quota_holds(&self) -> SimResult {
        let Some(quota) = self.config.quota_bytes else { return Ok(()) };
        let Some(leader) = self.leader() else { return Ok(()) };

        let used = self.process(leader).engine.status().storage.used_bytes;
        if used > 3 * quota {
            return Err(format!("the data takes {used} bytes, with a quota of {quota}"));
        }
        Ok(())
    }
}

impl Simulation {
    /// Called after each tick, in runs where a hung disk is the only fault.
    pub fn check_hung_leader_resigns(&mut self, id: NodeId) -> SimResult {
        if !self.config.expects_handovers || !self.is_running(id) || !self.process(id).is_leader() {
            return Ok(());
        }
        let Some(since) = self.overdue_write(id) else { return Ok(()) };

        self.stats.hung_leaders += 1;
        if self.now - since > WRITE_OVERDUE + RESIGN_TIME {
            return Err(format!("{id} keeps leading with a hung disk"));
        }
        Ok(())
    }
}
