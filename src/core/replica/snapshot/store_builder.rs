//! Builds the database of a restore from the blocks of a snapshot.
//!
//! The new store is filled like a store that receives a copy from another board, with the snapshot
//! file as the sender: first *slices* of records, then a *tail* with the remaining state. The store
//! validates both.
//!
//! *Internal keys* hold the cluster's own data, such as access tokens. If the options replace them,
//! the snapshot's internal keys are dropped, and the new keys are added in one last revision.

use std::collections::BTreeSet;
use std::mem;
use std::path::Path;
use std::sync::Arc;

use solder_base::types::reserved::SETTINGS_ROW;
use solder_base::types::{
    Bytes, ClusterRow, Command, EntryId, KeyRev, LeaseId, Lineage, Membership, NodeId, Revision,
    USERS_ROW, is_private, limits,
};
use solder_mvcc::store::{
    self, Lease, Lmdb, ReceiveResult, RevRecord, Store, StoreError, TransferBase, TransferSlice,
    TransferTail,
};

use super::{Block, BlockSource, Head, InternalKeys, RestoreOptions, RestoreReport, SnapshotError};

/// The size of one transaction of records: a compromise between LMDB's memory and the number of
/// syncs.
const SLICE_BYTES: u64 = 256 << 10;

/// Creates a database in the directory `db`, and fills it with the blocks that follow `head`.
pub(super) fn fill_store(
    reader: &mut dyn BlockSource,
    head: &Head,
    db: &Path,
    options: &RestoreOptions,
) -> Result<RestoreReport, SnapshotError> {
    let mut builder = StoreBuilder::new(head, reader.finished_compaction(head), db, options)?;
    while let Some(block) = reader.next_block()? {
        builder
            .add_block(block, options)
            .map_err(|error| error.into_snapshot_error(reader, "the records are invalid"))?;
    }

    builder
        .finish(head, options)
        .map_err(|error| error.into_snapshot_error(reader, "the contents are inconsistent"))
}

#[derive(derive_more::From)]
enum BuildError {
    /// The data does not form a valid store.
    Invalid,
    OverQuota {
        used_bytes: u64,
        quota_bytes: u64,
    },
    #[from]
    Store(StoreError),
}

impl BuildError {
    /// Reports invalid data as `what`, at the reader's position in the file.
    fn into_snapshot_error(self, reader: &dyn BlockSource, what: &'static str) -> SnapshotError {
        match self {
            BuildError::Invalid => reader.corrupt(what),
            BuildError::OverQuota { used_bytes, quota_bytes } => {
                SnapshotError::OverQuota { path: reader.path().to_owned(), used_bytes, quota_bytes }
            }
            BuildError::Store(error) => error.into(),
        }
    }
}

/// A store that is being restored.
struct StoreBuilder {
    store: Store,
    /// The position of the last record in the store.
    cursor: KeyRev,
    applied: EntryId,
    /// Records that are not written yet.
    buffer: Vec<RevRecord>,
    buffer_bytes: u64,
    leases: Vec<(LeaseId, Lease)>,
    /// The leases of the snapshot's internal keys, which are dropped along with those keys.
    dropped_leases: BTreeSet<LeaseId>,
    /// The row of users and roles, if there is one.
    users: Vec<(NodeId, Bytes)>,
    records: u64,
    /// A value is so large that it needs `Command::LARGE_LEVEL`.
    has_large_value: bool,
}

impl StoreBuilder {
    fn new(
        head: &Head,
        finished_compaction: Revision,
        db: &Path,
        options: &RestoreOptions,
    ) -> Result<StoreBuilder, SnapshotError> {
        let lmdb = Arc::new(Lmdb::open(db, &options.lmdb)?);
        let mut store = Store::open(lmdb, store::Options::default())?;
        store.init(options.cluster, Membership::default())?;

        // All obsolete records before `done` are absent. Those before `reach` may be absent.
        let done = KeyRev { main: finished_compaction.max(Revision(0)), sub: 0 };
        let reach = KeyRev { main: head.compacted.max(Revision(0)), sub: 0 };
        let base = TransferBase { done, reach, applied: head.applied };
        let cursor = store.receive_begin(base)?;

        let users = match &options.users {
            Some(row) if !row.is_empty() => vec![(USERS_ROW, row.clone())],
            _ => Vec::new(),
        };
        Ok(StoreBuilder {
            store,
            cursor,
            applied: head.applied,
            buffer: Vec::new(),
            buffer_bytes: 0,
            leases: Vec::new(),
            dropped_leases: BTreeSet::new(),
            users,
            records: 0,
            has_large_value: false,
        })
    }

    fn add_block(&mut self, block: Block, options: &RestoreOptions) -> Result<(), BuildError> {
        match block {
            Block::Head(_) => unreachable!("the only head block comes first"),
            // These rows describe the old cluster. Only the users are kept.
            Block::Members(rows) => {
                if options.users.is_none() {
                    self.users.extend(rows.into_iter().filter(|(id, _)| *id == USERS_ROW));
                }
            }
            Block::Leases(leases) => self.leases.extend(leases),
            Block::Records(records) => {
                for record in records {
                    let is_replaced = options.internal_keys.is_some() && is_private(&record.key);
                    if is_replaced {
                        self.dropped_leases.insert(record.lease);
                    } else {
                        self.add_record(record)?;
                    }
                }
            }
        }
        Ok(())
    }

    fn add_record(&mut self, record: RevRecord) -> Result<(), BuildError> {
        self.has_large_value |= record.value.len() > limits::COMMAND_BYTES_MAX;
        self.buffer_bytes += record.weight_bytes();
        self.buffer.push(record);

        if self.buffer_bytes >= SLICE_BYTES {
            self.flush()?;
        }
        Ok(())
    }

    /// Writes the buffered records.
    fn flush(&mut self) -> Result<(), BuildError> {
        let records = mem::take(&mut self.buffer);
        self.buffer_bytes = 0;
        let Some(last) = records.last() else { return Ok(()) };
        self.records += records.len() as u64;

        let next = last.rev;
        let slice =
            TransferSlice { after: self.cursor, records, next, done: false, applied: self.applied };
        self.cursor = self.store.receive_slice(&slice)?;

        // The store ignores an invalid slice, and does not move its cursor.
        if self.cursor != next {
            return Err(BuildError::Invalid);
        }
        Ok(())
    }

    /// Writes the remaining records and the tail, which completes the store.
    fn finish(
        mut self,
        head: &Head,
        options: &RestoreOptions,
    ) -> Result<RestoreReport, BuildError> {
        let revision = final_revision(head, options).ok_or(BuildError::Invalid)?;
        if let Some(internal) = &options.internal_keys {
            self.add_internal_keys(internal, revision)?;
        }
        self.flush()?;

        let tail = self.tail(head, options, revision);
        let result = self.store.receive_finish(&tail)?;
        if result != ReceiveResult::Done {
            return Err(BuildError::Invalid);
        }

        let used_bytes = self.store.in_use_bytes();
        if let Some(quota_bytes) = options.quota_bytes
            && used_bytes > quota_bytes
        {
            return Err(BuildError::OverQuota { used_bytes, quota_bytes });
        }

        Ok(RestoreReport {
            applied: self.store.applied(),
            revision: self.store.revision(),
            records: self.records,
        })
    }

    /// Adds the internal keys in `revision`. Their leases replace those of the dropped keys.
    fn add_internal_keys(
        &mut self,
        internal: &InternalKeys,
        revision: Revision,
    ) -> Result<(), BuildError> {
        self.leases.retain(|(id, _)| !self.dropped_leases.contains(id));
        self.leases.extend(internal.leases.iter().copied());
        self.leases.sort_by_key(|(id, _)| *id);
        self.leases.dedup_by_key(|(id, _)| *id);

        for (sub, row) in (0..).zip(&internal.rows) {
            self.add_record(RevRecord {
                rev: KeyRev { main: revision, sub },
                key: row.key.clone(),
                value: row.value.clone(),
                create: revision,
                version: 1,
                lease: row.lease,
                tombstone: false,
            })?;
        }
        Ok(())
    }

    fn tail(&mut self, head: &Head, options: &RestoreOptions, revision: Revision) -> TransferTail {
        let mut members = [&options.members[..], &self.users].concat();
        if self.has_large_value {
            raise_to_large_level(&mut members);
        }

        TransferTail {
            cluster: options.cluster,
            at: head.applied,
            revision,
            compacted: if options.mark_compacted { revision } else { head.compacted },
            last: self.cursor,
            state_hash: head.state_hash,
            membership: options.membership.clone(),
            members,
            alarms: Vec::new(),
            leases: mem::take(&mut self.leases),
            lineage: Lineage::default(),
        }
    }
}

/// Raises the feature level in the cluster's settings, which keeps out members with a lower level.
fn raise_to_large_level(members: &mut Vec<(NodeId, Bytes)>) {
    let stored = members.iter().find(|(id, _)| *id == SETTINGS_ROW);
    let mut settings = stored.and_then(|(_, row)| ClusterRow::decode(row).ok()).unwrap_or_default();
    settings.level = settings.level.max(Command::LARGE_LEVEL);

    members.retain(|(id, _)| *id != SETTINGS_ROW);
    members.insert(0, (SETTINGS_ROW, settings.encode()));
}

/// The revision of the restored store, or `None` if it overflows.
fn final_revision(head: &Head, options: &RestoreOptions) -> Option<Revision> {
    let bump = i64::try_from(options.bump_revision).ok()?;
    let mut revision = head.revision.0.checked_add(bump)?;

    // The internal keys take one more revision, unless there are none.
    if let Some(internal) = &options.internal_keys
        && !internal.rows.is_empty()
    {
        revision = revision.checked_add(1)?;
    }
    Some(Revision(revision))
}
