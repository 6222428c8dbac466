//! Fuzzes the store with corrupt database rows and with invalid transfers from a peer.
//!
//! Each seed corrupts a few bytes of valid data, and then calls all reads and writes. The store may
//! return errors, or accept data that is still well-formed. It must never panic.
//!
//! A *transfer* copies the store to a member that is too far behind to catch up from the Raft log.
//! The sender's `pin_transfer` returns the *base* with which the receiver begins. The records
//! follow in *slices*, and then a *tail* with the remaining state, such as leases. The receiver
//! returns a *cursor*: the position in history up to which it has the records.
//!
//! The `Revs` table holds the records by revision, `Keys` indexes them by key, and `LeaseKeys`
//! lists the keys of each lease.

use std::ops::Range;
use std::sync::Arc;

use fastrand::Rng;
use serde::Serialize;
use serde::de::DeserializeOwned;
use solder_base::types::{
    Bytes, ClusterId, Index, KeyRange, KeyRev, LeaseId, Membership, MembershipChange, NodeId,
    RangeRequest, Revision, SortOrder, SortTarget, limits,
};
use solder_mvcc::store::{
    Lease, Options, RangeCursor, ReceiveResult, SliceLimits, Store, StoreError, Table, TransferId,
    TransferSlice, TransferTail,
};
use test_support::random;
use test_support::store::SimBackend;

use super::commands::{
    checkpoint_lease, command_payload, compact, delete, delete_range, grant_lease,
    membership_payload, put, put_with_lease, revoke_lease, touch,
};
use super::fixture::{LATEST, StoreFixture, TableRow, remove_digests, sim_with_rows};

/// The first 6000 seeds run by default, and all of them with `--include-ignored`.
const SEEDS: Range<u64> = 0..18_000;

const READ_LIMITS: SliceLimits = SliceLimits { rows: 100, bytes: 1 << 16 };
const LEASE: LeaseId = LeaseId(7);

#[test]
#[ignore = "slow"]
fn corrupt_rows_do_not_cause_a_panic() {
    // With digests, less damage would get past opening the store.
    let sample = sample_store();
    remove_digests(&*sample.backend);
    let valid_rows = sample.rows();

    for seed in random::seeds(SEEDS) {
        let mut rng = Rng::with_seed(seed);
        let mut rows = valid_rows.clone();
        for _ in 0..rng.usize(1..3) {
            let row = rng.choice(&mut rows).unwrap();
            let bytes = if rng.u8(..4) == 0 { &mut row.key } else { &mut row.value };
            corrupt(bytes, &mut rng);
        }

        let backend = Arc::new(sim_with_rows(&rows));
        let Ok(mut fixture) = StoreFixture::try_open(backend, Options::default()) else { continue };
        if fixture.store.is_initialised() {
            run_all_reads(&fixture.store);
            let _ = run_all_writes(&mut fixture);
        }
    }
}

/// A slice or a tail that is clearly invalid must leave the database unchanged. Other corrupt data
/// may look valid and be stored, but never as a row with an oversized key or a negative revision.
#[test]
#[ignore = "slow"]
fn invalid_transfer_data_is_not_stored() {
    let mut sender = sample_store().store;
    let base = sender.pin_transfer(TransferId(1)).unwrap();
    let valid_slice = sender.transfer_slice(KeyRev::default(), 1 << 20).unwrap();
    let valid_tail = sender.transfer_tail().unwrap();

    for seed in random::seeds(SEEDS) {
        let mut rng = Rng::with_seed(seed);
        let mut slice = valid_slice.clone();
        let mut tail = valid_tail.clone();
        match rng.u8(..3) {
            0 => corrupt_encoding(&mut slice, &mut rng),
            1 => corrupt_encoding(&mut tail, &mut rng),
            _ => set_extreme_field(&mut slice, &mut tail, &mut rng),
        }

        let mut receiver = empty_receiver();
        receiver.store.receive_begin(base).unwrap();
        let rows_before_slice = receiver.rows();
        let cursor = receiver.store.receive_slice(&slice).unwrap();
        let cursor_after_duplicate = receiver.store.receive_slice(&slice).unwrap();
        assert!(cursor_after_duplicate >= cursor);
        let rows_after_slice = receiver.rows();
        if has_invalid_records(&slice) {
            assert_eq!(rows_after_slice, rows_before_slice);
        }

        let result = receiver.store.receive_finish(&tail).unwrap();
        if has_impossible_revisions(&tail) {
            assert_eq!(result, ReceiveResult::Invalid);
            assert_eq!(receiver.rows(), rows_after_slice);
        }
        if result == ReceiveResult::Done {
            run_all_reads(&receiver.store);
            let _ = run_all_writes(&mut receiver);
        }
        for row in receiver.rows() {
            assert_key_is_valid(&row);
        }
    }
}

/// The control for the test above: without corruption, the same data is accepted.
#[test]
fn valid_transfer_data_is_stored() {
    let mut sender = sample_store().store;
    let mut receiver = empty_receiver();

    let base = sender.pin_transfer(TransferId(1)).unwrap();
    let mut cursor = receiver.store.receive_begin(base).unwrap();
    loop {
        // A limit of 150 bytes splits the records into several slices.
        let slice = sender.transfer_slice(cursor, 150).unwrap();
        cursor = receiver.store.receive_slice(&slice).unwrap();
        assert_eq!(cursor, slice.next);
        if slice.done {
            break;
        }
    }
    let result = receiver.store.receive_finish(&sender.transfer_tail().unwrap()).unwrap();

    assert_eq!(result, ReceiveResult::Done);
    assert_eq!(receiver.store.state_hash(), sender.state_hash());
    run_all_writes(&mut receiver).unwrap();
}

/// Returns a freshly opened store with rows in every table, and with old versions of its keys.
fn sample_store() -> StoreFixture {
    let mut fixture = StoreFixture::new();
    fixture.apply_ok(&grant_lease(LEASE, 60));
    for n in 0..12 {
        let key = ["a", "b", "c/long/key"][n % 3];
        let lease = [LeaseId::NONE, LEASE][n % 2];
        fixture.apply_ok(&put_with_lease(key, "value", lease));
    }
    fixture.apply_ok(&delete("b"));
    fixture.put("b", "again");
    fixture.apply_ok(&delete("a"));
    fixture.apply_ok(&compact(Revision(5)));
    fixture.apply_ok(&put_with_lease("d", "last", LEASE));
    fixture.apply_payload(membership_payload(MembershipChange::AddLearner(NodeId(2)), "info"));

    fixture.flush();
    // Reopen the store, so that it has nothing cached in memory.
    fixture.crash();
    fixture
}

/// Returns the store of a board that has just joined, and knows no members yet.
fn empty_receiver() -> StoreFixture {
    let backend = Arc::new(SimBackend::new());
    let mut fixture = StoreFixture::try_open(backend, Options::default()).unwrap();
    fixture.store.init(ClusterId(1), Membership::default()).unwrap();
    fixture
}

/// Truncates or extends the bytes, or changes some of them.
fn corrupt(bytes: &mut Vec<u8>, rng: &mut Rng) {
    match rng.u8(..5) {
        0 => bytes.truncate(rng.usize(..=bytes.len())),
        1 => bytes.extend((0..rng.usize(1..20)).map(|_| rng.u8(..))),
        _ if bytes.is_empty() => bytes.push(rng.u8(..)),
        2 => {
            let start = rng.usize(..bytes.len());
            bytes[start..].fill_with(|| rng.u8(..));
        }
        3 => {
            let index = rng.usize(..bytes.len());
            bytes[index] = rng.choice([0, 1, 0x7f, 0x80, 0xff]).unwrap();
        }
        _ => {
            let index = rng.usize(..bytes.len());
            bytes[index] ^= 1 << rng.u8(..8);
        }
    }
}

/// Corrupts a message as the network might. If the result does not decode, it would never reach
/// the store, and the message stays unchanged.
fn corrupt_encoding<T: Serialize + DeserializeOwned>(message: &mut T, rng: &mut Rng) {
    let mut bytes = postcard::to_vec(message).unwrap();
    corrupt(&mut bytes, rng);
    if let Ok(corrupted) = postcard::from_bytes(&bytes) {
        *message = corrupted;
    }
}

/// Sets one field to a value that corrupting a few bytes would rarely produce.
fn set_extreme_field(slice: &mut TransferSlice, tail: &mut TransferTail, rng: &mut Rng) {
    const EXTREMES: [i64; 9] = [i64::MIN, -1, 0, 1, 3, 1 << 40, 1 << 61, i64::MAX - 1, i64::MAX];
    let mut extreme = || rng.choice(EXTREMES).unwrap();
    let first_number = extreme();
    let position = KeyRev::new(first_number, extreme() as u32);
    let second_number = extreme();
    let index = rng.usize(..slice.records.len());

    match rng.u8(..12) {
        0 => slice.next = position,
        1 => slice.records[index].rev = position,
        2 => slice.records[index].key = vec![b'k'; limits::KEY_BYTES_MAX + 1].into(),
        3 => slice.records[index].key = Bytes::new(),
        4 => slice.records[index].version = first_number,
        5 => slice.records.swap(0, index),
        6 => tail.revision = Revision(second_number),
        7 => tail.compacted = Revision(second_number),
        8 => tail.last = position,
        9 => tail.at.index = Index(second_number as u64),
        10 => {
            let lease = Lease { ttl_s: first_number, remaining_s: None };
            tail.leases.push((LeaseId(second_number), lease));
        }
        _ => slice.after = position,
    }
}

fn has_invalid_records(slice: &TransferSlice) -> bool {
    let is_in_order = slice.records.is_sorted_by(|a, b| a.rev < b.rev);
    let mut keys = slice.records.iter().map(|record| &record.key);
    !is_in_order || keys.any(|key| key.is_empty() || key.len() > limits::KEY_BYTES_MAX)
}

/// Even an empty store is at revision 1, and no store can compact a future revision.
fn has_impossible_revisions(tail: &TransferTail) -> bool {
    tail.revision < Revision(1) || tail.compacted > tail.revision
}

/// Checks that a row holds neither an oversized user key nor a negative revision.
fn assert_key_is_valid(row: &TableRow) {
    const LEASE_ID_BYTES: usize = 8;
    // A generous bound for an encoded user key of this test, followed by a revision.
    const INDEX_KEY_BYTES_MAX: usize = 1161 + 12;

    match row.table {
        Table::LeaseKeys => assert!(row.key.len() <= LEASE_ID_BYTES + limits::KEY_BYTES_MAX),
        Table::Keys => assert!(row.key.len() <= INDEX_KEY_BYTES_MAX),
        // The row key starts with the big-endian revision, so this is its sign bit.
        Table::Revs => assert!(row.key[0] < 0x80, "negative revision in {row:?}"),
        _ => {}
    }
}

/// Calls every kind of read, and ignores the results.
fn run_all_reads(store: &Store) {
    let _ = store.leases();
    let _ = store.members();
    let _ = store.lease_keys(LEASE, None, 9);

    for sort_order in [SortOrder::None, SortOrder::Ascend, SortOrder::Descend] {
        for sort_target in [SortTarget::Key, SortTarget::Version, SortTarget::Value] {
            let range = KeyRange::all();
            let request =
                RangeRequest { range, sort_order, sort_target, limit: 2, ..Default::default() };
            let Ok(range) = store.range_at(&request) else { continue };
            let mut cursor = RangeCursor::new(range);
            while store.range(&mut cursor, READ_LIMITS).is_ok_and(|slice| slice.end.is_none()) {}
        }
    }

    for position in [KeyRev::new(5, 0), KeyRev::end_of(store.revision())] {
        let _ = store.history(position, &KeyRange::all(), READ_LIMITS);
        let _ = store.history(position, &KeyRange::single("a"), READ_LIMITS);
        let _ = store.record(position);
        let _ = store.get(b"a", position);
        let _ = store.get(b"d", position);
        let _ = store.transfer_slice(position, 1 << 20);
    }
    let _ = store.transfer_tail();

    if let Ok(mut cursor) = store.checked_hash_at(LATEST) {
        while let Ok(None) = store.hash(&mut cursor, READ_LIMITS) {}
    }
}

/// Applies every kind of write and flushes. Stops at the first storage error.
fn run_all_writes(fixture: &mut StoreFixture) -> Result<(), StoreError> {
    let commands = [
        put("a", "1"),
        touch("d"),
        put_with_lease("c/long/key", "2", LEASE),
        grant_lease(LeaseId(8), 60),
        checkpoint_lease(LEASE, 3),
        revoke_lease(LEASE),
        delete_range(KeyRange::prefix(b"c")),
        compact(fixture.store.revision()),
        delete_range(KeyRange::all()),
    ];
    for command in &commands {
        fixture.try_apply_payload(command_payload(command))?;
    }
    fixture.try_flush()
}
