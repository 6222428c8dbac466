//! Reads keys without going through a server: `read_prefix` and `count_keys` read a store, and
//! `extract` reads a snapshot file.
//!
//! The selected keys are held in memory, so callers should only ask for small sets of keys.

use std::collections::BTreeMap;
use std::path::Path;

use solder_base::types::{Bytes, KeyRange, KeyRev, LeaseId, NodeId, RangeAt, RangeRequest};
use solder_mvcc::store::{Lease, RangeCursor, ReadError, RevRecord, SliceLimits, Store};

use super::{Block, BlockReader, BlockSource as _, Head, Replay, SnapshotError, open_offline};

/// The size of one read from the store.
const SLICE: SliceLimits = SliceLimits { rows: 1000, bytes: 64 << 10 };

/// Reads all keys with this prefix from a store whose server does not run.
pub fn read_prefix(store: &Store, prefix: &[u8]) -> Result<Vec<RevRecord>, SnapshotError> {
    store.check_once()?;
    Ok(range_prefix(store, prefix)?)
}

/// Like `read_prefix`, but returns the store's own error type.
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
    let Some(offline) = open_offline(dir, Replay::Nothing)? else { return Ok(0) };
    let store = offline.store;
    store.check_once()?;

    let request =
        RangeRequest { range: KeyRange::all(), count_only: true, ..RangeRequest::default() };
    let range = RangeAt { request, at: KeyRev::end_of(store.revision()) };
    let mut cursor = RangeCursor::for_client(range).map_err(ReadError::Refused)?;

    loop {
        let slice = store.range(&mut cursor, SLICE)?;
        if let Some(totals) = slice.end {
            return Ok(totals.count);
        }
    }
}

/// The result of `extract`: a snapshot's head, members and leases, and the requested keys.
pub struct SnapshotExtract {
    pub head: Head,
    /// The encoded rows of the `members` table. Some reserved IDs hold other data, such as the
    /// cluster's settings under ID 0.
    pub members: Vec<(NodeId, Bytes)>,
    pub leases: Vec<(LeaseId, Lease)>,
    /// The newest value of each key that was asked for.
    pub keys: BTreeMap<Bytes, RevRecord>,
}

impl SnapshotExtract {
    /// Applies a change to `keys`. A snapshot's records are in order, so the last change wins.
    fn apply(&mut self, record: RevRecord) {
        if record.tombstone {
            self.keys.remove(&record.key);
        } else {
            self.keys.insert(record.key.clone(), record);
        }
    }
}

/// Reads and checks the whole snapshot, and keeps the present values of the keys that are wanted.
pub fn extract(
    path: &Path,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Result<SnapshotExtract, SnapshotError> {
    let skip_hash_check = false;
    extract_with(path, skip_hash_check, is_wanted)
}

/// Like `extract`, but can accept a snapshot whose final SHA-256 is missing or wrong. The CRCs of
/// its blocks are always checked.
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
                    content.apply(record);
                }
            }
        }
    }

    Ok(content)
}
