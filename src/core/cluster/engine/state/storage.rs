//! Handles the reports of the WAL and store threads, and keeps the engine's view of their state.
//!
//! An entry is *durable* once the WAL has synced it, *applied* once the store has executed it in
//! memory, and *flushed* once the database has its changes. Between the last two steps, its changes
//! are *pending*.
//!
//! Three resources can run out, and each has its own report:
//!
//! - `WalSpace`: disk space for the WAL. A flush may free some.
//! - `StoreSpace`: memory for pending changes. Writes are deferred until a flush ends.
//! - `DatabaseSpace`: space for the database, on the disk and in its map. Puts are rejected.
//!
//! `step` passes an event to the *replica*, the Raft state machine.

use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_base::types::{AuthState, Bytes, Index, NodeId, ROOT};
use solder_mvcc::store::Store;
use solder_raft::{Node, WriteTicket};
use solder_replica::Event;

use super::hung_disk::HungDisk;
use super::progress::Transfers;
use super::quotas::QuotaState;
use super::repair::RepairState;
use super::{EngineState, Stage};
use crate::board::storage_failure::StorageFailure;
use crate::engine::quota::QuotaUsage;
use crate::engine::revision_times::RevisionTimes;
use crate::engine::{EngineEvent, FatalError, role_times};
use crate::threads::reports::{AppliedReport, DatabaseSpace, StoreSize, ThreadReport};
use crate::threads::store_thread::StoreJob;
use crate::threads::token_feed::TokenRow;
use crate::threads::wal_thread::WalJob;

/// How long to wait for a flush to free WAL space before rejecting proposals.
const FLUSH_GRACE: Duration = Duration::from_secs(2);

/// The engine's view of the WAL and the store, which other threads own.
pub(crate) struct StorageState {
    pub(crate) progress: LogProgress,
    pub(crate) quota: QuotaState,
    pub(crate) space: DatabaseSpace,
    /// How many entries other than bulk writes this process has appended to the log.
    pub(crate) small_entries: u64,
    /// The store can accept more pending changes.
    pub(super) store_has_space: bool,
    /// The WAL has a spare segment.
    wal_has_space: bool,
    /// When the WAL reported low disk space, while a flush may still free some.
    wal_low_since: Option<Instant>,
    pub(super) revision_times: RevisionTimes,
    pub(super) transfers: Transfers,
    pub(crate) repair: RepairState,
    pub(crate) hung_disk: HungDisk,
    pub(crate) failure: Option<StorageFailure>,
    /// This board's storage had lost acknowledged writes and has now caught up. The event loop must
    /// then reset the list of recent process starts in `member.toml`, by which peers detect such a
    /// loss.
    pub(crate) rollback_repaired: bool,
    /// When the WAL and store threads were last pinged.
    pub(super) last_ping: Instant,
}

/// This member's progress through the Raft log.
pub(crate) struct LogProgress {
    /// The first index after the entries that the log held when this process started.
    pub(crate) replay_until: Index,
    /// The last entry that was known to be committed before the start: reads wait until it is
    /// applied.
    pub(super) serves_from: Index,
    pub(crate) applied: Index,
    pub(crate) flushed: Index,
    /// The last synced index of the WAL that was reported to the store thread.
    pub(super) durable_sent: Index,
    /// The last entry that was passed to the store thread.
    pub(super) apply_sent: Index,
}

impl StorageState {
    pub(super) fn new(node: &Node, store: &Store, now: Instant) -> StorageState {
        StorageState {
            progress: LogProgress {
                replay_until: node.last().index.next(),
                serves_from: node.commit(),
                applied: store.applied().index,
                flushed: store.flushed().index,
                durable_sent: Index(0),
                apply_sent: Index(0),
            },
            quota: QuotaState::new(StoreSize::of(store)),
            space: DatabaseSpace::Available,
            small_entries: 0,
            store_has_space: true,
            wal_has_space: true,
            wal_low_since: None,
            revision_times: RevisionTimes::default(),
            transfers: Transfers::default(),
            repair: RepairState::default(),
            hung_disk: HungDisk::default(),
            failure: None,
            rollback_repaired: false,
            last_ping: now,
        }
    }
}

impl EngineState {
    pub(super) fn handle_report(&mut self, report: ThreadReport) -> Result<(), FatalError> {
        // A report that was on its way must not make a halted member serve again. `Applied` may
        // withdraw a permission.
        let is_always_needed = matches!(
            report,
            ThreadReport::Applied(_) | ThreadReport::QueryResults(_) | ThreadReport::Failed(_)
        );
        if self.has_storage_failed() && !is_always_needed {
            return Ok(());
        }

        match report {
            ThreadReport::Persisted { ticket, took } => self.on_persisted(ticket, took),
            ThreadReport::WalSpace(has_space) => self.set_wal_space(has_space),
            ThreadReport::StoreSpace(has_space) => self.set_store_space(has_space),
            ThreadReport::DatabaseSpace(space) => self.set_database_space(space),
            ThreadReport::Applied(report) => self.on_applied(*report)?,
            ThreadReport::Scanned(_) if self.is_repairing() => {}
            ThreadReport::Scanned(scanned) => self.watches.on_scanned(scanned, self.leases.now()),
            ThreadReport::Transfer(done) => {
                self.storage.transfers.on_done(&done);
                self.step(Event::Transfer(done));
            }
            ThreadReport::TransferDiskFull(error) => self.storage.transfers.on_disk_full(error),
            ThreadReport::QueryResults(results) => {
                for result in &results {
                    result.deliver();
                }
            }
            ThreadReport::Flushed { index, size, took } => self.on_flushed(index, size, took),
            ThreadReport::StoreDamaged => self.on_store_damaged(),
            ThreadReport::StoreRepaired { revision, compacted } => {
                self.on_store_repaired(revision, compacted)
            }
            ThreadReport::RecheckFailed => self.storage.repair.recheck.on_failed(Instant::now()),
            ThreadReport::StoreResumed { at, membership, lineage } => {
                self.step(Event::StoreResumed { at, membership, lineage })
            }
            ThreadReport::WalChecked => self.storage.repair.wal_checks += 1,
            ThreadReport::WalRetired(index) => {
                self.outbox.to_store.push(StoreJob::FlushThrough(index));
                self.outbox.to_wal.push(WalJob::Release(self.storage.progress.flushed));
            }
            ThreadReport::Failed(error) => self.on_thread_failed(&error)?,
        }
        Ok(())
    }

    fn on_persisted(&mut self, ticket: WriteTicket, sync_time: Option<Duration>) {
        if let Some(took) = sync_time {
            self.requests.timings.record_sync(took);
            self.outbox.events.push_back(EngineEvent::Synced(took));
            self.metrics.wal_syncs.observe(took);
        }

        self.step(Event::Persisted(ticket));
    }

    fn on_flushed(&mut self, index: Index, size: StoreSize, took: Option<Duration>) {
        if let Some(took) = took {
            self.metrics.flushes.observe(took);
        }
        self.record_size(size);

        self.storage.progress.flushed = index;
        // The WAL may now reuse the segments that hold only flushed entries.
        self.outbox.to_wal.push(WalJob::Release(index));
    }

    fn record_size(&mut self, size: StoreSize) {
        self.metrics.db_file_bytes = size.database.file_bytes;
        self.metrics.db_used_bytes = size.database.used_bytes;
        self.storage.quota.usage.update(size);
    }

    /// The WAL reports low space before it has used up its segments. It can reuse a segment once
    /// the database has that segment's entries, and on a full disk this is the only way to make
    /// space for deletes. So this starts a flush, and proposals are rejected only if the flush does
    /// not help within `FLUSH_GRACE`.
    fn set_wal_space(&mut self, has_space: bool) {
        self.storage.wal_has_space = has_space;
        if has_space {
            self.storage.wal_low_since = None;
            self.step(Event::WalSpace(true));
        } else {
            self.storage.wal_low_since = Some(Instant::now());
            self.outbox.to_store.push(StoreJob::FlushAll);
        }
    }

    /// Makes the replica reject proposals if the flush has not freed WAL space in time.
    pub(super) fn check_wal_space(&mut self, now: Instant) {
        let Some(low_since) = self.storage.wal_low_since else { return };

        if now - low_since >= FLUSH_GRACE {
            self.storage.wal_low_since = None;
            self.step(Event::WalSpace(false));
        }
    }

    fn set_database_space(&mut self, space: DatabaseSpace) {
        if self.storage.space == space {
            return;
        }
        self.storage.space = space;
        if let Some(condition) = self.full_map_condition(self.id()) {
            log::error!("{condition}");
        }

        let has_space = space == DatabaseSpace::Available;
        if !has_space {
            self.alarms.is_for_full_disk = true;
        }
        self.step(Event::DiskSpace(has_space));
        self.maybe_propose_alarm();
    }

    pub(super) fn set_store_space(&mut self, has_space: bool) {
        self.storage.store_has_space = has_space;
        self.step(Event::StoreSpace(has_space));

        // Submit the writes that have waited for space.
        while self.storage.store_has_space {
            let Some(incoming) = self.requests.deferred.pop_front() else { break };
            self.requests.timings.record_resumed(Stage::Queue);
            self.handle_request(incoming);
        }
    }

    /// Updates the engine's copies of the store's state from a batch of applied entries.
    fn on_applied(&mut self, mut report: AppliedReport) -> Result<(), FatalError> {
        self.record_apply_metrics(&report);
        self.record_checksums(&report);
        self.record_size(report.size);
        if report.alarms.is_some() {
            // Growth before an alarm or a copy of the store must not count against later writes.
            self.storage.quota.usage = QuotaUsage::new(report.size);
        }

        let alarms_affected = report.alarms.is_some() || report.members.is_some();
        self.apply_alarms(&mut report);
        self.check_applied_writes(&report);
        if let Some(members) = report.members {
            self.update_member_table(&members)?;
        }
        if alarms_affected {
            self.maybe_propose_alarm();
        }

        if let Some(leases) = report.all_leases {
            self.leases.restore(leases);
        }
        if let Some(rows) = report.tokens {
            self.update_access_rows(rows);
        }
        // Each compaction checks the store, and members then compare their checksums.
        if let Some(compaction) = report.compaction {
            self.alarms.next_comparison = Some(compaction);
        }

        self.storage.progress.applied = report.index;
        self.requests.timings.committed_at = Some(report.queued_at);

        // The WAL reports low space only once. These entries may have missed the flush that
        // `set_wal_space` started.
        if !self.storage.wal_has_space {
            self.outbox.to_store.push(StoreJob::FlushAll);
        }

        if !self.is_repairing() {
            self.watches.on_applied(report.watch_events, report.revision, report.compacted);
        }
        self.leases.on_applied(&report.leases);

        // The replica is last, because it completes the waiting requests. Their responses may still
        // read old values, which the report's *pin* protects from compaction. Each result takes a
        // reference to the pin from `requests.pin` during this step.
        self.requests.pin = report.pin.map(Rc::new);
        self.step(Event::Applied { index: report.index, outcomes: report.outcomes });
        self.requests.pin = None;
        Ok(())
    }

    fn record_apply_metrics(&mut self, report: &AppliedReport) {
        self.metrics.revision = report.revision;
        self.metrics.compacted = report.compacted;
        self.metrics.proposals_applied += report.entries;
        self.metrics.operations.merge(report.operations);
        if report.took >= self.options.timing.slow_request {
            self.metrics.slow_applies += 1;
        }
    }

    fn update_member_table(&mut self, rows: &[(NodeId, Bytes)]) -> Result<(), FatalError> {
        let users_before = self.member_table.users.clone();
        self.member_table.update(rows);
        self.storage.quota.peers.forget(&self.replica.node().membership().removed);

        log_root_password_change(&users_before, &self.member_table.users);
        self.member_table_changed()
    }

    /// Passes on the keys under `/_solder/access/`. Besides the access tokens, they hold
    /// corrections to the times of role changes.
    pub(crate) fn update_access_rows(&mut self, rows: Vec<TokenRow>) {
        self.role_time_corrections = rows.iter().filter_map(role_times::parse_correction).collect();

        let cluster_ids = self.own_cluster_ids();
        self.outbox.events.push_back(EngineEvent::AccessRows { rows, cluster_ids });
    }

    /// Tells the store thread how far the WAL is durable. The store flushes only entries that this
    /// board's WAL has.
    pub(super) fn send_durable_index(&mut self) {
        let LogProgress { applied, durable_sent, apply_sent, .. } = self.storage.progress;
        let durable = self.replica.node().durable();

        // Usually the store may already flush all its entries, and waking it would be wasted. The
        // next entries to apply come with the durable index. `applied` is the later index after a
        // restart or a transfer.
        let store_is_waiting = durable_sent < apply_sent.max(applied);
        if store_is_waiting && durable != durable_sent {
            self.storage.progress.durable_sent = durable;
            self.outbox.to_store.push(StoreJob::Durable(durable));
        }
    }

    /// While the log is being replayed, returns the applied index and the index that must be
    /// applied before reads are served. Waiting ensures that the member never serves older data
    /// than it did before the restart.
    ///
    /// Returns `None` once replay is complete, or while the member is receiving a store, which
    /// replaces its data.
    pub(crate) fn replay_progress(&self) -> Option<(Index, Index)> {
        let LogProgress { applied, serves_from, .. } = self.storage.progress;
        let is_replaying =
            applied < serves_from && !self.is_repairing() && !self.replica.node().is_catching_up();
        if is_replaying { Some((applied, serves_from)) } else { None }
    }
}

/// Logs a change of root's password. Every board logs it, so that it cannot go unnoticed.
fn log_root_password_change(before: &AuthState, after: &AuthState) {
    if let Some(old_root) = before.users.get(ROOT)
        && let Some(new_root) = after.users.get(ROOT)
        && old_root.password != new_root.password
    {
        log::warn!("the root user's password was changed");
    }
}
