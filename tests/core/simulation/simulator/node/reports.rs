//! Carries the workers' reports to a node's engine, after a random delay but never out of order.
//! The checkers read each report on its way.

use std::task::Waker;

use solder_base::types::{EntryId, Index, NodeId};
use solder_engine::storage::reports::{AppliedReport, StorageReport};
use solder_replica::TransferDone;

use super::Task;
use crate::simulator::simulation::Simulation;
use crate::simulator::{SimResult, trace};

impl Simulation {
    /// Called after each step of a worker.
    pub(super) fn collect_reports(&mut self, id: NodeId) -> SimResult {
        let mut reports = Vec::new();
        self.process(id).inbox.take(&mut reports, Waker::noop());

        for report in reports {
            self.inspect_new_report(id, &report)?;

            let earliest = self.now + self.rng.u64(..=self.config.disk.completion_delay_max);
            let process = self.process_mut(id);
            let arrives_at = earliest.max(process.last_report_at);
            process.last_report_at = arrives_at;
            process.reports.push_back(report);
            self.schedule_task(id, arrives_at - self.now, Task::DeliverReport);
        }
        Ok(())
    }

    fn inspect_new_report(&mut self, id: NodeId, report: &StorageReport) -> SimResult {
        let damage = &mut self.node_mut(id).storage.damage;
        match report {
            StorageReport::Applied(report) => return self.check_applied(id, report),
            StorageReport::Transfer(done) => return self.inspect_snapshot_step(id, done),
            StorageReport::StoreDamaged => return self.check_damage_has_cause(id),
            StorageReport::StoreResumed { at, .. } => return self.on_store_resumed(id, *at),
            StorageReport::WalChecked => damage.is_wal_suspect = false,
            StorageReport::WalRetired(index) if damage.was_wal_damaged => {
                damage.wal_retired_at = *index;
                self.stats.wals_retired += 1;
            }
            StorageReport::WalRetired(_) => return Err(format!("{id} reports a damaged WAL")),
            _ => {}
        }
        Ok(())
    }

    /// All nodes must have the same hash at the same index.
    fn check_applied(&mut self, id: NodeId, report: &AppliedReport) -> SimResult {
        if let Some(done) = &report.finished_transfer {
            self.inspect_snapshot_step(id, done)?;
        }

        self.stats.committed_entries = self.stats.committed_entries.max(report.index.0);
        let store = self.process(id).store();
        if report.members.is_some() && self.process(id).has_readable_store() {
            // The fault injector needs the current voters, to avoid destroying the quorum.
            let (applied, membership) = (store.applied(), store.membership().clone());
            self.faults.record_membership(applied, membership);
        }
        if self.config.may_fork() {
            return Ok(());
        }

        for &(entry, hash) in &report.checksums {
            if let Err(violation) = self.checkers.raft_safety.on_apply(id, entry.index, hash) {
                self.on_wrong_result(id, violation.into())?;
            }
        }
        Ok(())
    }

    fn inspect_snapshot_step(&mut self, id: NodeId, done: &TransferDone) -> SimResult {
        if self.config.may_fork() {
            self.model_snapshot_step(id, done);
        }

        match done {
            TransferDone::Read { peer, .. } => self.on_chunk_read(id, *peer),
            TransferDone::Begun { after, .. } => {
                self.node_mut(id).storage.damage.has_partial_copy = true;
                self.on_copy_begun(id, *after);
            }
            // The damaged database may already have been set aside.
            TransferDone::Failed { .. } => self.node_mut(id).storage.damage.has_partial_copy = true,
            TransferDone::Finished { at, .. } => self.on_snapshot_installed(id, *at)?,
            _ => {}
        }
        Ok(())
    }

    fn on_snapshot_installed(&mut self, id: NodeId, last_entry: EntryId) -> SimResult {
        self.check_received_store(id)?;

        // Installing a snapshot bypasses the WAL, so the store must have flushed it. The node may
        // then acknowledge those entries although its WAL lacks them.
        let process = self.process_mut(id);
        assert_eq!(
            process.store().flushed().index,
            last_entry.index,
            "the snapshot is not on disk"
        );
        process.wal_thread.durability.on_snapshot_synced(last_entry);
        Ok(())
    }

    /// A sole member's recheck also applies the synced entries that it had yet to commit.
    fn on_store_resumed(&mut self, id: NodeId, at: EntryId) -> SimResult {
        self.stats.stores_resumed += 1;
        self.node_mut(id).storage.damage.on_store_complete();

        let mut entries = self.process(id).host.replayed.lock().unwrap().clone();
        let known: Index = self.checkers.raft_safety.commit_index();
        entries.retain(|entry| known < entry.index() && entry.index() <= at.index);
        if !entries.is_empty() && !self.config.may_fork() {
            self.checkers.raft_safety.on_start(REPLAY, known)?;
            for entry in &entries {
                self.checkers.raft_safety.on_commit(
                    REPLAY,
                    self.process(id).raft().term(),
                    entry,
                )?;
                self.apply_to_reference(entry)?;
            }
        }
        Ok(())
    }

    pub(super) fn deliver_report(&mut self, id: NodeId) -> SimResult {
        let report = self.process_mut(id).reports.pop_front().unwrap();
        trace::log(self.now, || format!("{id} <- {}", trace::describe_report(&report)));

        let restarts_at = match &report {
            StorageReport::Applied(report) if report.finished_transfer.is_some() => {
                Some(report.index)
            }
            StorageReport::StoreResumed { at, .. } => Some(at.index),
            _ => None,
        };
        let is_damage = matches!(report, StorageReport::StoreDamaged);
        if (restarts_at.is_none() && !is_damage) || self.config.may_fork() {
            return self.send_input(id, |inputs| inputs.reports.push(report));
        }

        // The checker must see the entries before and after this report apart.
        let incarnation = self.nodes[&id].incarnation;
        self.turn(id)?;
        if !self.has_process(id, incarnation) {
            return Ok(());
        }

        let checker = &mut self.checkers.raft_safety;
        match restarts_at {
            Some(index) => checker.on_snapshot(id, index)?,
            None => checker.on_store_damaged(id),
        }
        self.process_mut(id).inputs.reports.push(report);
        self.turn(id)
    }
}

/// The name under which the safety checker learns of entries that a recheck has committed.
const REPLAY: NodeId = NodeId(0);
