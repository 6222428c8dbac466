//! Tests saving a snapshot of a running store.
//!
//! The store produces a snapshot as a stream of small chunks, and keeps working in between. The
//! stream must still hold the state at the time when it began, or end with an error.
//!
//! `sample_store` is a small store in memory, with two keys, some history, two leases, a learner (a
//! non-voting member) and an active NOSPACE alarm. `writable_sample_store` has no alarm.
//! `snapshot_bytes` reads a whole snapshot without interruption.
//!
//! The store keeps applied changes in memory until a *flush* writes them to its database. A flush
//! also runs garbage collection, which deletes compacted records unless a reader has *pinned* their
//! revision.

use solder_base::types::{EntryId, Error, KeyRange, KeyRev, RangeRequest, Revision};
use solder_mvcc::store::{RangeCursor, ReadError, Store, TransferBase};
use solder_replica::snapshot::{SnapshotCursor, SnapshotScope, next_chunk};

use super::fixture::{
    SAMPLE_LEASE, SnapshotFile, sample_store, snapshot_bytes, with_sha256, writable_sample_store,
};
use crate::mvcc::store::commands::{compact, delete, grant_lease, put_with_lease, revoke_lease};
use crate::mvcc::store::fixture::{LATEST, LIMITS, StoreFixture};

const SMALL_CHUNK_BYTES: usize = 64;

/// The store is changed each time that this many chunks have been read.
const CHUNKS_PER_ROUND: u32 = 5;

#[test]
fn concurrent_writes_do_not_change_a_snapshot() {
    let chunk_bytes = 100;
    check_snapshot_during_writes(chunk_bytes, |_| {});
}

#[test]
fn concurrent_writes_and_flushes_do_not_change_a_snapshot() {
    for chunk_bytes in [SMALL_CHUNK_BYTES, 1000] {
        check_snapshot_during_writes(chunk_bytes, StoreFixture::flush);
    }
}

/// Alternates between reading chunks of a snapshot, and changing and compacting the store.
/// Each chunk has at most `chunk_bytes` bytes. `after_writes` runs after each round of changes.
fn check_snapshot_during_writes(chunk_bytes: usize, after_writes: fn(&mut StoreFixture)) {
    let mut fixture = writable_sample_store();
    for n in 0..300 {
        fixture.put(format!("many/{}", n % 100), [n as u8; 40]);
    }
    // Compact somewhere within the history, so that the snapshot starts from a compacted store.
    fixture.apply_ok(&compact(Revision(60)));
    let expected = snapshot_bytes(&fixture.store);

    let mut cursor = SnapshotCursor::begin(&fixture.store, SnapshotScope::Full).unwrap();
    let pin = fixture.store.pin(cursor.pinned());
    let mut stream = Vec::new();
    let mut chunks: u32 = 0;
    while let Some(chunk) = next_chunk(&fixture.store, &mut cursor, chunk_bytes).unwrap() {
        assert!(chunk.len() <= chunk_bytes);
        stream.extend(chunk);
        if cursor.remaining_bytes() == 0 {
            assert!(next_chunk(&fixture.store, &mut cursor, chunk_bytes).unwrap().is_none());
        }

        chunks += 1;
        if chunks.is_multiple_of(CHUNKS_PER_ROUND) {
            let round = chunks / CHUNKS_PER_ROUND - 1;
            write_and_compact(&mut fixture, round);
            after_writes(&mut fixture);
        }
    }
    assert_eq!(cursor.remaining_bytes(), 0);
    fixture.store.unpin(pin);

    // `snapshot_bytes` returns a whole file, which is the stream followed by its SHA-256.
    assert!(with_sha256(stream) == expected, "differs with chunks of {chunk_bytes} bytes");
}

fn write_and_compact(fixture: &mut StoreFixture, round: u32) {
    fixture.apply_ok(&put_with_lease("a", [round as u8; 10], SAMPLE_LEASE));
    fixture.apply_ok(&delete(format!("many/{round}")));
    fixture.put(format!("new/{round}"), "x");
    if round == 10 {
        // Replace a lease of the snapshot with another one that has the same ID.
        fixture.apply_ok(&revoke_lease(SAMPLE_LEASE));
        fixture.apply_ok(&grant_lease(SAMPLE_LEASE, 5));
    }
    fixture.apply_ok(&compact(Revision(fixture.store.revision().0 - 1)));
}

/// A snapshot omits compacted records, whether or not garbage collection has deleted them yet.
#[test]
fn garbage_collection_does_not_change_a_snapshot() {
    let mut fixture = writable_sample_store();
    for n in 0..2000 {
        fixture.put(format!("many/{}", n % 700), [n as u8; 200]);
        if n % 3 == 0 {
            fixture.apply_ok(&delete(format!("many/{}", n % 500)));
        }
    }
    fixture.apply_ok(&compact(Revision(fixture.store.revision().0 - 100)));
    let expected = snapshot_bytes(&fixture.store);

    let mut flushes = 0;
    // Each call runs one flush, and returns false once nothing is left to do. The sample store's
    // flushes are small, so the snapshot is compared at several stages of garbage collection.
    while fixture.try_flush_once().unwrap() {
        flushes += 1;
        assert!(snapshot_bytes(&fixture.store) == expected, "differs after {flushes} flushes");
    }
    assert!(flushes > 3, "only {flushes} flushes");

    // `total_keys` counts records (changes), and not distinct keys. Of more than 2000, about 800
    // can be left: one per key at the compacted revision, and one for each of the 100 later
    // revisions. The bound has some slack.
    let summary = SnapshotFile::with_bytes(&expected).verify().unwrap();
    assert!(summary.total_keys < 900, "{summary:?}");
}

/// Without a pin, garbage collection may delete records that the stream has yet to read.
#[test]
fn unpinned_stream_fails_instead_of_omitting_records() {
    let mut fixture = writable_sample_store();
    for n in 0..50 {
        fixture.put("a", [n; 100]);
    }
    let mut cursor = SnapshotCursor::begin(&fixture.store, SnapshotScope::Full).unwrap();
    // Read only the start of the stream.
    for _ in 0..3 {
        let chunk = next_chunk(&fixture.store, &mut cursor, SMALL_CHUNK_BYTES).unwrap().unwrap();
        assert!(chunk.len() <= SMALL_CHUNK_BYTES);
    }

    fixture.compact_all();
    fixture.flush();

    let error = read_until_error(&fixture.store, &mut cursor, SMALL_CHUNK_BYTES);
    assert!(matches!(error, ReadError::Refused(Error::Compacted(_))), "{error}");
}

/// While a store receives a transfer from another board, its content is incomplete.
#[test]
fn store_that_is_catching_up_rejects_snapshots_and_reads() {
    let mut fixture = sample_store();
    let request = RangeRequest { range: KeyRange::all(), ..RangeRequest::default() };
    let mut range_cursor = RangeCursor::new(fixture.store.range_at(&request).unwrap());
    let mut hash_cursor = fixture.store.hash_at(LATEST).unwrap();
    let mut snapshot_cursor = SnapshotCursor::begin(&fixture.store, SnapshotScope::Full).unwrap();
    fixture.flush();

    let store = &mut fixture.store;
    // The sender describes itself in a `TransferBase`. It is far ahead, at index 1000 of term 3,
    // and has collected no garbage. So this store keeps its flushed records, and the reads below
    // fail only because the transfer is unfinished.
    let base = TransferBase { applied: EntryId::new(3, 1000), ..TransferBase::default() };
    // Start to copy the sender's store. This drops unflushed changes, hence the flush above.
    store.receive_begin(base).unwrap();

    // New reads fail.
    let now = KeyRev::end_of(store.revision());
    assert_not_ready(SnapshotCursor::begin(store, SnapshotScope::Full));
    assert_not_ready(store.range_at(&request));
    assert_not_ready(store.get(b"a", now));
    // This record exists: revision 8 is the last put of "a" in the sample store.
    assert_not_ready(store.record(KeyRev::new(8, 0)));
    assert_not_ready(store.history(now, &KeyRange::all(), LIMITS));
    assert_not_ready(store.hash_at(LATEST));
    assert!(store.start_defragment().is_none());

    // So do the reads that began earlier.
    assert_not_ready(store.range(&mut range_cursor, LIMITS));
    assert_not_ready(store.hash(&mut hash_cursor, LIMITS));
    let error = read_until_error(store, &mut snapshot_cursor, 1 << 20);
    assert!(matches!(error, ReadError::Refused(Error::NotReady)), "{error}");
}

/// Reads a stream that must fail before it is complete. It may still return buffered chunks first.
fn read_until_error(store: &Store, cursor: &mut SnapshotCursor, chunk_bytes: usize) -> ReadError {
    loop {
        match next_chunk(store, cursor, chunk_bytes) {
            Ok(Some(_)) if cursor.remaining_bytes() > 0 => {}
            Ok(_) => panic!("the stream ended without an error"),
            Err(error) => return error,
        }
    }
}

#[track_caller]
fn assert_not_ready<T>(result: Result<T, impl Into<ReadError>>) {
    let error: Option<ReadError> = result.err().map(Into::into);
    assert!(matches!(error, Some(ReadError::Refused(Error::NotReady))), "{error:?}");
}
