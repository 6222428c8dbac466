//! Does what a real server does around a repair: it scans the store and the WAL, reports damage to
//! the replica, and gives a damaged leader that is the only voter a successor.

use solder_base::types::{Bytes, MembershipChange, NodeId};
use solder_mvcc::store::StoreError;
use solder_replica::Event;
use solder_wal::{CheckStatus, WalCheck, WalError};

use super::{NodeProcess, Task};
use crate::simulator::rng::RngExt;
use crate::simulator::simulation::Simulation;
use crate::simulator::{MILLI, SECOND, SimResult, trace};

impl NodeProcess {
    pub fn is_under_repair(&self) -> bool {
        self.raft().is_store_damaged() || self.raft().is_rolled_back()
    }
}

impl Simulation {
    pub fn schedule_scan(&mut self, id: NodeId) {
        let delay_max = self.rng.pick(&[50 * MILLI, 2 * SECOND]);
        let delay = self.rng.u64(..delay_max);
        self.schedule_task(id, delay, Task::Scan);
    }

    pub(super) fn scan(&mut self, id: NodeId) -> SimResult {
        match self.process(id).store.check_now() {
            Ok(()) => self.node_mut(id).storage.damage.is_store_suspect = false,
            Err(error) => self.on_store_error(id, "pass a scan", &error)?,
        }

        if self.process(id).wal_thread.is_syncing() {
            self.schedule_scan(id);
            return Ok(());
        }
        match self.scan_wal(id) {
            Ok(()) => self.node_mut(id).storage.damage.is_wal_suspect = false,
            Err(WalError::Full { .. }) => self.schedule_scan(id),
            Err(WalError::Io { .. }) => self.restart_after_io_error(id),
            Err(error) => return Err(format!("{id} cannot scan its WAL: {error}")),
        }
        Ok(())
    }

    fn scan_wal(&mut self, id: NodeId) -> Result<(), WalError> {
        let was_damaged = self.nodes[&id].storage.damage.was_wal_damaged;
        let NodeProcess { wal_thread, replica, .. } = self.process_mut(id);

        let mut check = WalCheck::default();
        loop {
            match wal_thread.wal.check(&mut check, u64::MAX)? {
                CheckStatus::Unfinished => {}
                CheckStatus::Intact => return Ok(()),
                CheckStatus::Damaged(_) if was_damaged => break,
                CheckStatus::Damaged(damage) => return Err(damage.into()),
            }
        }

        wal_thread.wal.retire_segments(replica.node().membership())?;
        self.stats.wals_retired += 1;
        Ok(())
    }

    /// Ends the run, unless the error reports damage that was injected.
    pub(super) fn on_store_error(
        &mut self,
        id: NodeId,
        action: &str,
        error: &StoreError,
    ) -> SimResult {
        let message = || format!("{id} cannot {action}: {error}");
        if !matches!(error, StoreError::Corrupt { .. })
            || !self.nodes[&id].storage.damage.is_store_suspect
        {
            return Err(message());
        }

        trace::log(self.now, message);
        self.mark_store_damaged(id);
        Ok(())
    }

    fn mark_store_damaged(&mut self, id: NodeId) {
        if !self.process(id).store.is_damaged() {
            self.process_mut(id).store.mark_damaged();
            self.send_completion(id, Event::StoreDamaged);
            self.maybe_aim_fault_at_repair(id);
        }
    }

    /// Excludes a known limit (see `docs/internals/testing.md`).
    pub(super) fn stop_sender_if_diverged(&mut self, id: NodeId) {
        let store = &self.process(id).store;
        if self.nodes[&id].storage.damage.is_store_suspect
            && !store.is_damaged()
            && self
                .checkers
                .reference
                .as_ref()
                .is_none_or(|reference| reference.disagrees_with(store))
        {
            self.stats.diverged_senders_stopped += 1;
            self.mark_store_damaged(id);
        }
    }

    /// Called after a snapshot was installed.
    pub(super) fn finish_store_repair(&mut self, id: NodeId) {
        let store = &self.process(id).store;
        if !store.has_set_aside() {
            return;
        }
        store.discard_set_aside().unwrap();

        let membership = store.membership();
        let intact = membership.voters.iter().filter(|&&id| self.is_intact(id)).count();
        self.stats.repairs_without_intact_quorum += u64::from(intact < membership.quorum_size());
        self.stats.stores_repaired += 1;
    }

    /// Called after a flush, to keep rows that can come back later as stale pages.
    pub(super) fn maybe_remember_rows(&mut self, id: NodeId) {
        if self.config.fault_intervals.store_damage.is_none() {
            return;
        }

        let storage = &mut self.nodes.get_mut(&id).unwrap().storage;
        let is_due = storage.damage.earlier_rows.is_none() || self.rng.one_in(20);
        if is_due && !storage.damage.is_store_suspect {
            storage.damage.earlier_rows = Some(storage.database.rows().copy());
        }
    }

    pub(super) fn maybe_promote_successor(&mut self, id: NodeId) -> SimResult {
        let Some(raft) = self.raft(id).filter(|raft| raft.is_caretaker()) else { return Ok(()) };

        let learners = raft.membership().learners.iter().copied();
        let mut ready = learners.filter(|&id| raft.is_responsive(id) && raft.is_caught_up(id));
        let change = ready.next().map(MembershipChange::Promote);
        let Some(change) = change.filter(|&change| raft.promotes_successor(change)) else {
            return Ok(());
        };

        self.stats.promotions_by_caretakers += 1;
        let request = self.register_unchecked_request(id);
        self.step_replica(id, Event::ChangeMembers { request, change, info: Bytes::new() })
    }
}
