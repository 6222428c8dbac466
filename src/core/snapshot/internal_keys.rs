//! Reads the cluster's internal keys, such as access tokens and invitations, from a store or a
//! snapshot for a restore.
//!
//! A snapshot that was saved without the CA lacks these keys. A snapshot that has them misses all
//! later revocations. So a restore can take them from the store that it replaces.
//!
//! The file also has the general readers for offline use: `read_prefix` and `count_keys` for a
//! store, and `extract` for a snapshot file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use solder_base::types::{
    Bytes, KeyRange, KeyRev, LeaseId, NodeId, PRIVATE_PREFIX, RangeAt, RangeRequest,
};

use super::{Block, BlockReader, Head, SnapshotError, open_read_only};
use crate::store::{Lease, RangeCursor, ReadError, RevRecord, SliceLimits, Store};

const SLICE: SliceLimits = SliceLimits { rows: 1000, bytes: 64 << 10 };

/// The cluster's internal keys: those under `PRIVATE_PREFIX`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InternalKeys {
    pub rows: Vec<InternalKey>,
    /// The leases that the rows are attached to.
    pub leases: Vec<(LeaseId, Lease)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InternalKey {
    pub key: Bytes,
    pub value: Bytes,
    pub lease: LeaseId,
}

impl InternalKeys {
    pub fn new(rows: Vec<InternalKey>, mut leases: Vec<(LeaseId, Lease)>) -> InternalKeys {
        let used: BTreeSet<LeaseId> = rows.iter().map(|row| row.lease).collect();
        leases.retain(|(id, _)| used.contains(id));
        InternalKeys { rows, leases }
    }

    pub fn from_store(store: &Store) -> Result<InternalKeys, SnapshotError> {
        let rows = read_prefix(store, PRIVATE_PREFIX)?.into_iter();
        let rows =
            rows.map(|RevRecord { key, value, lease, .. }| InternalKey { key, value, lease });
        Ok(InternalKeys::new(rows.collect(), store.leases().map_err(ReadError::from)?))
    }
}

/// Reads all keys with this prefix from a store whose server does not run.
pub fn read_prefix(store: &Store, prefix: &[u8]) -> Result<Vec<RevRecord>, SnapshotError> {
    Ok(range_prefix(store, prefix)?)
}

pub(super) fn range_prefix(store: &Store, prefix: &[u8]) -> Result<Vec<RevRecord>, ReadError> {
    let request = RangeRequest { range: KeyRange::prefix(prefix), ..RangeRequest::default() };
    let mut cursor = RangeCursor::new(RangeAt { request, at: KeyRev::end_of(store.revision()) });
    let mut rows = Vec::new();
    loop {
        let slice = store.range(&mut cursor, SLICE)?;
        rows.extend(slice.rows.iter().map(RevRecord::from));
        if slice.end.is_some() {
            return Ok(rows);
        }
    }
}

/// The number of keys that clients see in a data directory whose server does not run.
pub fn count_keys(dir: &Path) -> Result<u64, SnapshotError> {
    let Some(store) = open_read_only(dir)? else { return Ok(0) };
    let request =
        RangeRequest { range: KeyRange::all(), count_only: true, ..RangeRequest::default() };
    let range = RangeAt { request, at: KeyRev::end_of(store.revision()) };
    let mut cursor = RangeCursor::for_client(range).map_err(ReadError::Refused)?;
    loop {
        if let Some(done) = store.range(&mut cursor, SLICE)?.end {
            return Ok(done.count);
        }
    }
}

/// The result of `extract`: a snapshot's head, members and leases, and the requested keys.
pub struct SnapshotExtract {
    pub head: Head,
    /// Row 0 is the cluster's.
    pub members: Vec<(NodeId, Bytes)>,
    pub leases: Vec<(LeaseId, Lease)>,
    /// The newest value of each key that was asked for.
    pub keys: BTreeMap<Bytes, RevRecord>,
}

/// Reads and checks the whole snapshot, and keeps the present values of the keys that are wanted.
pub fn extract(
    path: &Path,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Result<SnapshotExtract, SnapshotError> {
    let skip_hash_check = false;
    extract_with(path, skip_hash_check, is_wanted)
}

/// Like `extract`, but can accept a snapshot whose checksum is missing or wrong.
pub fn extract_with(
    path: &Path,
    skip_hash_check: bool,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Result<SnapshotExtract, SnapshotError> {
    let mut reader = BlockReader::open(path, skip_hash_check)?;
    let head = *reader.head()?;
    let mut content =
        SnapshotExtract { head, members: Vec::new(), leases: Vec::new(), keys: BTreeMap::new() };
    while let Some(block) = reader.next_block()? {
        match block {
            Block::Head(_) => unreachable!("the only head block comes first"),
            Block::Members(rows) => content.members.extend(rows),
            Block::Leases(leases) => content.leases.extend(leases),
            Block::Records(records) => {
                for record in records.into_iter().filter(|record| is_wanted(&record.key)) {
                    if record.tombstone {
                        content.keys.remove(&record.key)
                    } else {
                        content.keys.insert(record.key.clone(), record)
                    };
                }
            }
        }
    }
    Ok(content)
}
