//! Slow reads for the model test: a range, a hash and a snapshot, read one small slice at a time
//! while the store keeps applying, compacting and flushing.
//!
//! The reads *pin* their revision, so that garbage collection keeps the records they need. Each
//! read must therefore return the state at the time when it started.
//!
//! The range is compared with `Model`, a simple in-memory store. The model has no hash or snapshot,
//! so their expected values are read from real stores, without interruption, when the reads start.

use solder_base::types::RangeAt;
use solder_mvcc::store::{
    HashCursor, PinId, RangeCursor, RangeTotals, RevRecord, RevisionHash, SliceLimits, Store,
    check_range,
};
use solder_replica::snapshot::{SnapshotCursor, SnapshotScope, next_chunk};

use super::driver::Driver;
use super::reference::Model;
use crate::mvcc::store::fixture::{LATEST, hash_at};

const SMALL_SLICE: SliceLimits = SliceLimits { rows: 2, bytes: 300 };
const SMALL_CHUNK_BYTES: usize = 100;

pub(super) struct PinnedReads {
    pin: PinId,

    range: RangeAt,
    range_cursor: RangeCursor,
    /// The rows of the range that have been read so far.
    rows: Vec<RevRecord>,

    hash_cursor: HashCursor,
    expected_hash: RevisionHash,

    snapshot_cursor: SnapshotCursor,
    /// The bytes of the snapshot that have been read so far.
    snapshot: Vec<u8>,
    expected_snapshot: Vec<u8>,
}

impl PinnedReads {
    /// Starts the reads on `store`, unless the random range request is invalid. `other` has applied
    /// the same entries, and provides the expected snapshot.
    pub(super) fn start(driver: &mut Driver, store: &mut Store, other: &Store) -> Option<Self> {
        let request = driver.generator.range_request(driver.model.revision);
        let range = store.range_at(&request).ok()?;
        check_range(&request).ok()?;

        let expected_hash = hash_at(store, LATEST, driver.generator.slice_limits()).unwrap();
        let mut other_cursor = SnapshotCursor::begin(other, SnapshotScope::Full).unwrap();
        let expected_snapshot = read_remaining_chunks(other, &mut other_cursor);

        let range_cursor = RangeCursor::new(range.clone());
        let hash_cursor = store.hash_at(LATEST).unwrap();
        let snapshot_cursor = SnapshotCursor::begin(store, SnapshotScope::Full).unwrap();
        // One pin at the oldest of the three revisions protects all three reads.
        let oldest = range_cursor.at().main.min(hash_cursor.pinned()).min(snapshot_cursor.pinned());

        Some(PinnedReads {
            pin: store.pin(oldest),
            range,
            range_cursor,
            rows: Vec::new(),
            hash_cursor,
            expected_hash,
            snapshot_cursor,
            snapshot: Vec::new(),
            expected_snapshot,
        })
    }

    /// Reads one more slice of each. When the range ends, checks all results and returns `None`.
    pub(super) fn advance(mut self, model: &Model, store: &mut Store) -> Option<Self> {
        let slice = store.range(&mut self.range_cursor, SMALL_SLICE).unwrap();
        self.rows.extend(slice.rows.iter().map(RevRecord::from));
        if let Some(totals) = slice.end {
            self.finish(totals, model, store);
            return None;
        }

        if let Some(chunk) =
            next_chunk(store, &mut self.snapshot_cursor, SMALL_CHUNK_BYTES).unwrap()
        {
            self.snapshot.extend(chunk);
        }
        if let Some(hash) = store.hash(&mut self.hash_cursor, SMALL_SLICE).unwrap() {
            assert_eq!(hash, self.expected_hash);
        }
        Some(self)
    }

    /// Reads the rest of the hash and the snapshot, checks the results, and releases the pin.
    fn finish(mut self, totals: RangeTotals, model: &Model, store: &mut Store) {
        assert_eq!((self.rows, totals), model.range(&self.range), "{:?}", self.range);

        let hash = loop {
            if let Some(hash) = store.hash(&mut self.hash_cursor, SMALL_SLICE).unwrap() {
                break hash;
            }
        };
        assert_eq!(hash, self.expected_hash);

        self.snapshot.extend(read_remaining_chunks(store, &mut self.snapshot_cursor));
        assert!(self.snapshot == self.expected_snapshot, "{:?}", self.snapshot_cursor);

        store.unpin(self.pin);
    }
}

fn read_remaining_chunks(store: &Store, cursor: &mut SnapshotCursor) -> Vec<u8> {
    let mut bytes = Vec::new();
    while let Some(chunk) = next_chunk(store, cursor, 1000).unwrap() {
        bytes.extend(chunk);
    }
    bytes
}
