//! A member's counters and measurements, for metrics and status. The `api` crate assigns the
//! metric names.

use solder_base::types::{Histogram, Revision};

use crate::storage::operation_counts::OperationCounts;

#[derive(Clone, Debug, Default)]
pub struct MemberMetrics {
    pub has_leader: bool,
    pub is_leader: bool,
    pub leader_changes: u64,
    /// Raft's commit index.
    pub proposals_committed: u64,
    /// Entries applied since the start.
    pub proposals_applied: u64,
    /// Requests in progress.
    pub proposals_pending: u64,
    pub proposals_failed: u64,
    pub slow_applies: u64,
    pub slow_requests: u64,
    pub operations: OperationCounts,
    /// This count and the next increase only on the leader.
    pub lease_renewals: u64,
    pub lease_expiries: u64,
    /// Linearizable reads that Raft has not confirmed.
    pub failed_reads: u64,
    /// This member is receiving a copy of the store.
    pub is_catching_up: bool,
    /// Reads that were served from the cache of hot keys.
    pub cached_reads: u64,
    /// The time to write and sync each WAL batch.
    pub wal_syncs: DiskLatency,
    /// The time of each transaction that flushes pending changes to the database.
    pub flushes: DiskLatency,
    pub watchers: u64,
    /// Watchers that are behind: some events have not been sent to them yet.
    pub slow_watchers: u64,
    pub watch_streams: u64,
    /// Changes that are held in memory for watchers that have not taken them yet.
    pub pending_events: u64,
    pub revision: Revision,
    pub compacted: Revision,
    /// The size of the database file.
    pub db_file_bytes: u64,
    /// Pages of the file that are in use, as of the last flush.
    pub db_used_bytes: u64,
    pub pending_bytes: u64,
    pub quota_bytes: u64,
    /// The database, the WAL or a small file is damaged, and not repaired yet.
    pub is_storage_damaged: bool,
    /// Separate repairs in the life of the data directory.
    pub storage_repairs: u64,
    /// Scans of the storage that have finished since the start.
    pub storage_checks: u64,
}

/// etcd's buckets: 1 ms to 8.192 s.
pub type DiskLatency = Histogram<1000, 14>;
