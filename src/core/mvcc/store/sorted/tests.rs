//! The cost of sorting and counting, and sorts that exceed their memory. The store's model tests
//! cover limits, filters and concurrent writes.

use std::cmp::Reverse;
use std::io;
use std::sync::Arc;

use solder_base::types::{
    ClusterId, Command, DeleteRangeRequest, Entry, EntryId, Error, KeyRange, Membership, NodeId,
    Payload, ProposalId, PutRequest, RangeRequest, SortOrder, SortTarget, Term,
};

use crate::store::{
    Backend, Lmdb, LmdbOptions, Options, RangeCursor, ReadError, RevRecord, SliceLimits, Store,
};
use crate::test_support::{SimBackend, StoreExt as _};

const KEYS: usize = 2500;
const LIMITS: SliceLimits = SliceLimits { rows: 50, bytes: 8 << 10 };
const SLICES_PER_WALK: usize = KEYS / LIMITS.rows as usize;

fn apply(store: &mut Store, command: &Command) {
    let id = EntryId { term: Term(1), index: store.applied().index.next() };
    let payload = Payload::Command { id: ProposalId::default(), data: command.encode() };
    store.apply_fully(&Entry { id, payload }).expect("the command is applied");
}

/// Writes `KEYS` keys in random order, some of them twice. Sorts get no shared memory.
fn filled_store(backend: Arc<dyn Backend>) -> Store {
    let mut store = Store::open(backend, Options::default()).expect("the store opens");
    store.init(ClusterId(1), Membership::from_voters([NodeId(1)])).expect("the disk has space");
    store.sort_space.memory_bytes_max = 0;

    let mut rng = fastrand::Rng::with_seed(1);
    let mut numbers: Vec<usize> = (0..KEYS).chain((0..KEYS).step_by(7)).collect();
    rng.shuffle(&mut numbers);
    for number in numbers {
        let key = format!("{number:04}").into_bytes().into();
        let value = vec![rng.u8(..)].into();
        apply(&mut store, &Command::Put(PutRequest { key, value, ..PutRequest::default() }));
    }
    store
}

fn request(sort_target: SortTarget, sort_order: SortOrder) -> RangeRequest {
    RangeRequest { range: KeyRange::all(), sort_target, sort_order, ..RangeRequest::default() }
}

/// Returns the rows, and the number of slices that it took to read them.
fn read(store: &Store, request: &RangeRequest) -> Result<(Vec<RevRecord>, usize), ReadError> {
    let mut cursor = RangeCursor::new(store.range_at(request)?);
    let mut rows = Vec::new();
    let mut slices = 0;
    loop {
        let slice = store.range(&mut cursor, LIMITS)?;
        rows.extend(slice.rows.iter().map(RevRecord::from));
        slices += 1;

        if slice.end.is_some() {
            assert_eq!(store.sort_space.used_bytes(), 0, "a finished cursor holds no rows");
            return Ok((rows, slices));
        }
    }
}

#[test]
fn a_range_that_exceeds_the_memory_is_sorted_in_a_few_passes() {
    let dir = tempfile::tempdir().expect("a directory");
    let lmdb = Lmdb::open(dir.path(), &LmdbOptions::default()).expect("LMDB opens");
    let store = filled_store(Arc::new(lmdb));
    let (by_key, _) = read(&store, &request(SortTarget::Key, SortOrder::Ascend)).expect("rows");

    for target in [SortTarget::Mod, SortTarget::Create, SortTarget::Version, SortTarget::Value] {
        let mut expected = by_key.clone();
        expected.sort_by_key(|row| match target {
            SortTarget::Mod => Reverse(row.rev.main.0),
            SortTarget::Create => Reverse(row.create.0),
            SortTarget::Version => Reverse(row.version),
            _ => Reverse(row.value[0].into()),
        });

        let (rows, slices) = read(&store, &request(target, SortOrder::Descend)).expect("rows");

        assert!(rows == expected, "wrong order for {target:?}");
        assert!(slices < 5 * SLICES_PER_WALK, "{slices} slices for {target:?}");
    }
}

#[test]
fn only_a_large_result_needs_a_temporary_file() {
    let store = filled_store(Arc::new(SimBackend::default()));
    let all = request(SortTarget::Create, SortOrder::Ascend);

    let Err(ReadError::Refused(error)) = read(&store, &all) else { panic!("expected a refusal") };
    assert_eq!(error, Error::CannotSort(io::ErrorKind::Unsupported));

    let (rows, _) = read(&store, &RangeRequest { limit: 50, ..all }).expect("rows");
    assert_eq!(rows.len(), 50);
}

#[test]
fn a_cloned_cursor_reads_the_same_slice_again() {
    let store = filled_store(Arc::new(SimBackend::default()));
    let range = KeyRange::prefix(b"000");
    let request = RangeRequest { range, ..request(SortTarget::Mod, SortOrder::Ascend) };
    let cursor = RangeCursor::new(store.range_at(&request).expect("a valid request"));

    for _ in 0..2 {
        let slice = store.range(&mut cursor.clone(), LIMITS).expect("a slice");
        assert_eq!(slice.rows.len(), 10);
        assert_eq!(slice.end.map(|totals| totals.count), Some(10));
    }
}

#[test]
fn deleted_keys_count_against_a_slice_in_every_order() {
    let ascending = request(SortTarget::Key, SortOrder::Ascend);
    let count = RangeRequest { count_only: true, ..ascending.clone() };
    let cases = [
        (count.clone(), 0),
        (ascending, 2),
        (request(SortTarget::Key, SortOrder::Descend), 2),
        (request(SortTarget::Mod, SortOrder::Ascend), 2),
    ];
    for (request, expected_rows) in cases {
        let mut store = filled_store(Arc::new(SimBackend::default()));
        let range = KeyRange::new("0001", "2499");
        apply(&mut store, &Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false }));

        let (rows, slices) = read(&store, &request).expect("rows");
        assert_eq!(rows.len(), expected_rows);
        assert!(slices > 10, "{slices} slices for {request:?}");

        read(&store, &count).expect("a count");
        let (_, slices) = read(&store, &count).expect("a count");
        assert!(slices <= 3, "the cached count took {slices} slices");
    }
}

#[test]
fn pages_of_an_older_revision_reuse_their_counts() {
    let mut store = filled_store(Arc::new(SimBackend::default()));
    let revision = store.revision();
    let range = KeyRange::prefix(b"1");
    apply(&mut store, &Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false }));

    let limits = SliceLimits { rows: 1000, ..LIMITS };
    let mut further_slices = 0;
    for first in (0..KEYS).step_by(50) {
        let range = KeyRange::new(format!("{first:04}").into_bytes(), "9");
        let page = RangeRequest { range, revision, limit: 50, ..RangeRequest::default() };
        let mut cursor = RangeCursor::new(store.range_at(&page).expect("a valid request"));

        let totals = loop {
            match store.range(&mut cursor, limits).expect("a slice").end {
                Some(totals) => break totals,
                None => further_slices += 1,
            }
        };
        assert_eq!(totals.count, (KEYS - first) as u64);
    }
    assert!(further_slices < 10, "counting took {further_slices} slices");
}
