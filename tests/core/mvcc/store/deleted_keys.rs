//! Reads of ranges that mostly hold deleted keys, as the queue of a lock does.

use std::collections::BTreeSet;

use solder_base::types::{KeyRange, RangeRequest, Revision, SortOrder, SortTarget};
use solder_mvcc::store::{RangeCursor, SliceLimits};

use super::commands::delete;
use super::fixture::StoreFixture;

const LIMITS: SliceLimits = SliceLimits { rows: 16, bytes: 1 << 20 };

fn queue_key(number: u32) -> Vec<u8> {
    format!("queue/{number:05}").into_bytes()
}

/// A request for each way in which the store walks a range in ascending order.
fn requests(range: &KeyRange, revision: Revision) -> [RangeRequest; 3] {
    let by_key = RangeRequest { range: range.clone(), revision, ..RangeRequest::default() };
    let by_creation = RangeRequest {
        sort_target: SortTarget::Create,
        sort_order: SortOrder::Ascend,
        ..by_key.clone()
    };
    [RangeRequest { count_only: true, ..by_key.clone() }, by_key, by_creation]
}

struct Reading {
    keys: BTreeSet<Vec<u8>>,
    count: u64,
    slices: u32,
}

fn read(fixture: &StoreFixture, request: &RangeRequest) -> Reading {
    let mut cursor = RangeCursor::new(fixture.store.range_at(request).unwrap());
    let mut reading = Reading { keys: BTreeSet::new(), count: 0, slices: 0 };
    loop {
        let slice = fixture.store.range(&mut cursor, LIMITS).unwrap();
        reading.keys.extend(slice.rows.iter().map(|row| row.key.to_vec()));
        reading.slices += 1;
        if let Some(totals) = slice.end {
            return Reading { count: totals.count, ..reading };
        }
    }
}

#[test]
fn earlier_holders_of_a_lock_do_not_slow_its_reads() {
    let queue = KeyRange::prefix(b"queue/");
    for request in requests(&queue, Revision(0)) {
        let mut fixture = StoreFixture::new();
        let mut random = fastrand::Rng::with_seed(1);
        for holder in 0..1000 {
            let key = queue_key(random.u32(..100_000));
            fixture.put(&key, "");

            let reading = read(&fixture, &request);
            assert_eq!(reading.count, 1);
            assert_eq!(reading.slices, 1, "after {holder} holders, with {request:?}");
            fixture.apply_ok(&delete(&key));
        }
    }
}

#[test]
fn reads_find_every_key_among_deleted_ones_at_any_revision() {
    const KEYS: u32 = 300;

    for seed in 0..20 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut fixture = StoreFixture::new();
        let mut keys = BTreeSet::new();
        let mut history = Vec::new();

        for _ in 0..1000 {
            if keys.len() > random.usize(..8) {
                let key: Vec<u8> = random.choice(&keys).cloned().unwrap();
                fixture.apply_ok(&delete(&key));
                keys.remove(&key);
            } else {
                let key = queue_key(random.u32(..KEYS));
                fixture.put(&key, "");
                keys.insert(key);
            }
            history.push((fixture.store.revision(), keys.clone()));

            if random.u8(..100) == 0 {
                fixture.flush();
                fixture.crash();
            }

            let age = [0, 0, 1, random.usize(..50)][random.usize(..4)];
            let (revision, existing) = &history[history.len().saturating_sub(age + 1)];
            let start = random.u32(..KEYS / 2);
            let (first, end) = (queue_key(start), queue_key(random.u32(start + 1..=KEYS)));
            let expected: BTreeSet<_> =
                existing.range(first.clone()..end.clone()).cloned().collect();

            let range = KeyRange::new(first, end);
            let request = &requests(&range, *revision)[random.usize(..3)];
            let reading = read(&fixture, request);
            assert_eq!(reading.count, expected.len() as u64, "seed {seed}: {request:?}");
            if !request.count_only {
                assert_eq!(reading.keys, expected, "seed {seed}: {request:?}");
            }
        }
    }
}
