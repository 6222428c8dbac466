//! Handles the reports of the WAL and store workers, and keeps the engine's view of their state.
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

use std::mem;
use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_base::types::reserved::ROLE_TIME_PREFIX;
use solder_base::types::{AuthState, Bytes, Index, NodeId, ROOT, Revision};
use solder_mvcc::store::Store;
use solder_raft::{Node, WriteTicket};
use solder_replica::{Event, TransferDone};

use super::Engine;
use crate::policy::quotas::{self, QuotaUsage};
use crate::storage::failure::StorageFailure;
use crate::storage::reports::{AppliedReport, DatabaseSpace, StorageReport, StoreSize};
use crate::storage::store_worker::StoreJob;
use crate::storage::token_feed::TokenRow;
use crate::storage::wal_worker::WalJob;
use crate::{EngineEvent, FatalError};

/// How long to wait for a flush to free WAL space before rejecting proposals.
const FLUSH_GRACE: Duration = Duration::from_secs(2);

/// The engine's view of the WAL and the store, which the workers own.
pub(crate) struct StorageState {
    pub(crate) progress: LogProgress,
    pub(crate) revision: Revision,
    pub(crate) compacted: Revision,
    pub(crate) usage: QuotaUsage,
    pub(crate) space: DatabaseSpace,
    /// How many entries other than bulk writes this process has appended to the log.
    pub(crate) small_entries: u64,
    /// The store can accept more pending changes.
    pub(crate) store_has_space: bool,
    /// The WAL has a spare segment.
    pub(super) wal_has_space: bool,
    /// When the WAL reported low disk space, while a flush may still free some.
    pub(super) wal_low_since: Option<Instant>,
    /// The number of finished checks of the WAL.
    pub(crate) wal_checks: u64,
    /// When damage to the store was found. `None`: the store is intact.
    pub(crate) repairing_since: Option<Instant>,
    pub(crate) failure: Option<StorageFailure>,
    /// When the WAL and store threads were last pinged.
    pub(super) last_ping: Instant,
}

/// This member's progress through the Raft log.
pub(crate) struct LogProgress {
    /// The first index after the entries that the log held when this process started.
    pub(crate) replay_until: Index,
    /// The last entry that was known to be committed before the start: reads wait until it is
    /// applied.
    pub(crate) serves_from: Index,
    pub(crate) applied: Index,
    pub(crate) flushed: Index,
    /// The last synced index of the WAL that was reported to the store worker.
    pub(super) durable_sent: Index,
    /// The last entry that was passed to the store worker.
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
            revision: store.revision(),
            compacted: store.compacted(),
            usage: QuotaUsage::new(StoreSize::of(store)),
            space: DatabaseSpace::Available,
            small_entries: 0,
            store_has_space: true,
            wal_has_space: true,
            wal_low_since: None,
            wal_checks: 0,
            repairing_since: None,
            failure: None,
            last_ping: now,
        }
    }
}

impl Engine {
    pub(super) fn handle_report(&mut self, report: StorageReport) -> Result<(), FatalError> {
        // A report that was on its way must not make a halted member serve again. `Applied` may
        // withdraw a permission.
        let is_always_needed = matches!(
            report,
            StorageReport::Applied(_) | StorageReport::QueryResults(_) | StorageReport::Failed(_)
        );
        if self.view.has_storage_failed() && !is_always_needed {
            return Ok(());
        }

        match report {
            StorageReport::Persisted { ticket, took } => self.on_persisted(ticket, took),
            StorageReport::WalSpace(has_space) => self.set_wal_space(has_space),
            StorageReport::StoreSpace(has_space) => self.set_store_space(has_space),
            StorageReport::DatabaseSpace(space) => self.set_database_space(space),
            StorageReport::Applied(report) => self.on_applied(*report)?,
            StorageReport::Scanned(_) if self.view.is_repairing() => {}
            StorageReport::Scanned(scanned) => self.watches.on_scanned(scanned, self.view.uptime()),
            StorageReport::Transfer(done) => self.on_transfer_done(done),
            StorageReport::TransferDiskFull(error) => self.policies.transfers.on_disk_full(error),
            StorageReport::QueryResults(results) => {
                for result in &results {
                    result.deliver();
                }
            }
            StorageReport::Flushed { index, size, took } => self.on_flushed(index, size, took),
            StorageReport::StoreDamaged => self.on_store_damaged(),
            StorageReport::StoreRepaired { revision, compacted } => {
                self.on_store_repaired(revision, compacted)
            }
            StorageReport::RecheckFailed => self.policies.recheck.on_failed(self.view.now),
            StorageReport::StoreResumed { at, membership, lineage } => {
                self.step(Event::StoreResumed { at, membership, lineage })
            }
            StorageReport::WalChecked => self.view.storage.wal_checks += 1,
            StorageReport::WalRetired(index) => {
                self.outputs.to_store.push(StoreJob::FlushThrough(index));
                self.outputs.to_wal.push(WalJob::Release(self.view.storage.progress.flushed));
            }
            StorageReport::Failed(error) => self.on_worker_failed(&error)?,
        }
        Ok(())
    }

    fn on_persisted(&mut self, ticket: WriteTicket, sync_time: Option<Duration>) {
        if let Some(took) = sync_time {
            self.outputs.events.push(EngineEvent::Synced(took));
            self.metrics.wal_syncs.observe(took);
        }

        self.step(Event::Persisted(ticket));
    }

    fn on_transfer_done(&mut self, done: TransferDone) {
        self.policies.transfers.on_done(&self.view, &done);
        self.step(Event::Transfer(done));
    }

    fn on_flushed(&mut self, index: Index, size: StoreSize, took: Option<Duration>) {
        if let Some(took) = took {
            self.metrics.flushes.observe(took);
        }
        self.view.storage.usage.update(size);

        self.view.storage.progress.flushed = index;
        // The WAL may now reuse the segments that hold only flushed entries.
        self.outputs.to_wal.push(WalJob::Release(index));
    }

    /// The WAL reports low space before it has used up its segments. It can reuse a segment once
    /// the database has that segment's entries, and on a full disk this is the only way to make
    /// space for deletes. So this starts a flush, and proposals are rejected only if the flush does
    /// not help within `FLUSH_GRACE`.
    fn set_wal_space(&mut self, has_space: bool) {
        self.view.storage.wal_has_space = has_space;
        if has_space {
            self.view.storage.wal_low_since = None;
            self.step(Event::WalSpace(true));
        } else {
            self.view.storage.wal_low_since = Some(self.view.now);
            self.outputs.to_store.push(StoreJob::FlushAll);
        }
    }

    /// Makes the replica reject proposals if the flush has not freed WAL space in time.
    pub(super) fn check_wal_space(&mut self) {
        let Some(low_since) = self.view.storage.wal_low_since else { return };

        if self.view.now - low_since >= FLUSH_GRACE {
            self.view.storage.wal_low_since = None;
            self.step(Event::WalSpace(false));
        }
    }

    fn set_database_space(&mut self, space: DatabaseSpace) {
        if self.view.storage.space == space {
            return;
        }
        self.view.storage.space = space;
        if let Some(condition) = quotas::conditions::full_map(&self.view, self.view.id()) {
            log::error!("{condition}");
        }

        let has_space = space == DatabaseSpace::Available;
        if !has_space {
            self.policies.alarms.on_disk_full();
        }
        self.step(Event::DiskSpace(has_space));
        self.maybe_propose_alarm();
    }

    pub(super) fn set_store_space(&mut self, has_space: bool) {
        self.view.storage.store_has_space = has_space;
        self.step(Event::StoreSpace(has_space));

        // Submit the writes that have waited for space.
        while self.view.storage.store_has_space {
            let Some(write) = self.requests.deferred.pop_front() else { break };
            self.submit_write(write);
        }
    }

    /// Updates the engine's copies of the store's state from a batch of applied entries.
    fn on_applied(&mut self, mut report: AppliedReport) -> Result<(), FatalError> {
        // Raft must first know that its log restarts after the last applied entry.
        if let Some(done) = report.finished_transfer.take() {
            self.on_transfer_done(done);
        }

        self.view.storage.revision = report.revision;
        let previous_compaction = mem::replace(&mut self.view.storage.compacted, report.compacted);
        self.record_apply_metrics(&report);
        self.policies.conflicts.on_applied(&report);
        self.view.storage.usage.update(report.size);

        let alarms_affected = report.alarms.is_some() || report.members.is_some();
        if let Some(alarms) = report.alarms.take() {
            // Growth before an alarm or a copy of the store must not count against later writes.
            self.view.storage.usage = QuotaUsage::new(report.size);

            let is_store_replaced = report.all_leases.is_some();
            self.apply_alarms(alarms, is_store_replaced);
        }
        self.policies.quotas.check_applied_writes(&self.view, &self.policies.alarms, &report);
        if let Some(members) = report.members {
            self.update_member_table(&members)?;
        }
        if alarms_affected {
            self.maybe_propose_alarm();
        }

        if let Some(leases) = report.all_leases {
            self.leases.restore(leases);
        }
        if let Some(compaction) = report.compaction {
            let comparisons = &mut self.policies.comparisons;
            let calls = comparisons.on_compacted(&self.view, previous_compaction, compaction);
            self.outputs.calls.extend(calls);
        }

        self.view.storage.progress.applied = report.index;
        if let Some(rows) = report.tokens {
            self.update_access_rows(rows);
        }

        // The WAL reports low space only once. These entries may have missed the flush that
        // `set_wal_space` started.
        if !self.view.storage.wal_has_space {
            self.outputs.to_store.push(StoreJob::FlushAll);
        }

        if !self.view.is_repairing() {
            self.watches.on_applied(report.watch_events, report.revision, report.compacted);
        }
        self.leases.on_applied(&report.leases, self.view.uptime());

        // The replica is last, because it completes the waiting requests. Their responses may still
        // read old values, which the report's *pin* protects from compaction. Each result takes a
        // reference to the pin from `requests.pin` during this step.
        self.requests.pin = report.pin.map(Rc::new);
        self.step(Event::Applied { index: report.index, outcomes: report.outcomes });
        self.requests.pin = None;
        Ok(())
    }

    fn record_apply_metrics(&mut self, report: &AppliedReport) {
        self.metrics.proposals_applied += report.entries;
        self.metrics.operations.merge(report.operations);
        if report.took >= self.view.timing.slow_request {
            self.metrics.slow_applies += 1;
        }
    }

    fn update_member_table(&mut self, rows: &[(NodeId, Bytes)]) -> Result<(), FatalError> {
        let users_before = self.view.member_table.users.clone();
        self.view.member_table_mut().update(rows);
        self.view.peer_limits.forget(&self.view.replica.node().membership().removed);

        log_root_password_change(&users_before, &self.view.member_table.users);
        self.member_table_changed()
    }

    /// Passes on the keys under `/_solder/access/`. Besides the access tokens, they hold
    /// corrections to the times of role changes, and the guest secrets.
    pub(super) fn update_access_rows(&mut self, rows: Vec<TokenRow>) {
        self.view.members_mut().role_time_corrections =
            rows.iter().filter_map(parse_role_time).collect();

        if self.view.member_table_mut().set_guest_secrets(&rows) {
            self.peers.table_dirty = true;
            // After a power cut, the secrets must hold before a leader confirms the WAL's entries.
            self.outputs.to_store.push(StoreJob::FlushThrough(self.view.applied_index()));
        }

        let cluster_ids = self.view.own_cluster_ids();
        self.outputs.events.push(EngineEvent::AccessRows { rows, cluster_ids });
    }

    /// Tells the store worker how far the WAL is durable. The store flushes only entries that this
    /// board's WAL has.
    pub(super) fn send_durable_index(&mut self) {
        let LogProgress { applied, durable_sent, apply_sent, .. } = self.view.storage.progress;
        let durable = self.view.node().durable();

        // Usually the store may already flush all its entries, and waking it would be wasted. The
        // next entries to apply come with the durable index. `applied` is the later index after a
        // restart or a transfer.
        let store_is_waiting = durable_sent < apply_sent.max(applied);
        if store_is_waiting && durable != durable_sent {
            self.view.storage.progress.durable_sent = durable;
            self.outputs.to_store.push(StoreJob::Durable(durable));
        }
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

/// Decodes a row under `ROLE_TIME_PREFIX` into the issued time and the corrected time.
fn parse_role_time(row: &TokenRow) -> Option<(u64, u64)> {
    let issued_s = row.name.strip_prefix(ROLE_TIME_PREFIX)?.parse().ok()?;
    let corrected_s = str::from_utf8(&row.value).ok()?.parse().ok()?;
    Some((issued_s, corrected_s))
}
