//! Sends and receives snapshots on a simulated node's store thread.
//!
//! A follower that lags too far gets a copy of the leader's store in chunks, which Solder's code
//! calls a transfer. The node's replica (its Raft core) requests each step as a `TransferJob`, and
//! gets the result as a completion event. An installed snapshot must be correct and on disk.

use solder_base::types::{EntryId, NodeId};
use solder_mvcc::store::StoreError;
use solder_replica::{Event, TransferDone, TransferJob, jobs};

use super::store::StoreJob;
use crate::simulator::SimResult;
use crate::simulator::simulation::Simulation;

impl Simulation {
    pub(super) fn run_snapshot_job(&mut self, id: NodeId, job: TransferJob) -> SimResult {
        if let TransferJob::Read { .. } = job {
            self.stop_sender_if_diverged(id);
        }

        let chunk_bytes = self.config.limits.snapshot_chunk_bytes;
        let process = self.process_mut(id);
        // Opening a snapshot and receiving one change data that a flush works on, so Solder
        // requires that no flush is in progress during those steps.
        if jobs::conflicts_with_flush(&job) && process.flush_thread.is_flushing() {
            self.retry_store_job_later(id, StoreJob::Snapshot(job));
            return Ok(());
        }

        let was_damaged = process.store.is_damaged();
        match jobs::transfer(&mut process.store, job.clone(), chunk_bytes) {
            // This step has no result for the replica.
            Ok(None) => {}
            Ok(Some(done)) => {
                if self.config.may_fork() {
                    self.model_snapshot_step(id, &done);
                }
                if was_damaged && matches!(done, TransferDone::Begun { .. }) {
                    let damage = &mut self.node_mut(id).storage.damage;
                    damage.is_store_suspect = false;
                    damage.earlier_rows = None;
                }
                if let TransferDone::Finished { at, .. } = &done {
                    self.on_snapshot_installed(id, *at)?;
                }
                self.send_completion(id, Event::Transfer(done));
            }
            Err(StoreError::Full { .. }) => self.retry_store_job_later(id, StoreJob::Snapshot(job)),
            Err(error) => {
                self.on_store_error(id, &format!("run {job:?}"), &error)?;
                if let Some(failed) = jobs::failure(&job) {
                    self.send_completion(id, Event::Transfer(failed));
                }
            }
        }
        self.wake_store_thread(id);
        Ok(())
    }

    fn on_snapshot_installed(&mut self, id: NodeId, last_entry: EntryId) -> SimResult {
        if !self.config.may_fork() {
            // The store must have the hash that the other nodes had at this index.
            let hash = self.process(id).store.state_hash();
            self.checkers.raft_safety.on_apply(id, last_entry.index, hash)?;
            self.check_received_history(id)?;
        }
        self.node_mut(id).storage.damage.is_store_lost = false;
        self.finish_store_repair(id);

        let process = self.process_mut(id);
        // Installing a snapshot bypasses the WAL, so the store must have flushed it. The node may
        // then acknowledge those entries although its WAL lacks them.
        assert_eq!(process.store.flushed().index, last_entry.index, "the snapshot is not on disk");
        process.wal_thread.durability.on_snapshot_synced(last_entry);
        Ok(())
    }
}
