//! Tests flushes that are interrupted by a power loss or a full disk.
//!
//! A flush is a series of transactions, and only the last one advances the applied index. An
//! interrupted flush therefore leaves *orphan rows*: changes of entries that do not count as
//! applied. Reads must never return orphan rows, and the store must delete them when it can.
//!
//! The store keeps applied changes in memory until a *flush* writes them to its database. A *pause*
//! is the moment between two transactions of a flush. The fixture's `rows` returns the raw rows of
//! the in-memory database, including orphan rows, and `crash` reopens the store. A *transfer*
//! copies the store to a member that is too far behind to catch up from the Raft log.

use std::fmt::Write;

use solder_base::types::{KeyRange, KeyRev, RangeRequest, SortOrder};
use solder_mvcc::store::{
    Options, RangeCursor, RevRecord, SliceLimits, Store, StoreError, Table, TransferBase,
};
use test_support::store::{Fault, SimBackend};

use super::commands::delete_range;
use super::fixture::{ALL_SYNCED, StoreFixture, hash_at, run_until_power_loss};

const KEYS: u32 = 300;

#[test]
fn restart_deletes_orphan_rows() {
    // Build the expected rows, and count the pauses of a flush.
    let mut uninterrupted = open(&SimBackend::new());
    let empty_rows = uninterrupted.rows();
    put_all_keys(&mut uninterrupted, "old");
    let pauses = flush_and_count_pauses(&mut uninterrupted);
    assert!(pauses > 5, "only {pauses} pauses");
    put_all_keys(&mut uninterrupted, "new");
    uninterrupted.flush();

    for pause in 1..=pauses {
        let mut fixture = open(&SimBackend::new());
        put_all_keys(&mut fixture, "lost");
        // The later entries never write this key, so they cannot hide an orphan row by overwriting
        // it.
        fixture.put("also", "");
        flush_until_power_loss_at(&mut fixture, pause);
        assert_ne!(fixture.rows(), empty_rows);

        fixture.crash();
        assert_eq!(fixture.rows(), empty_rows, "power loss at pause {pause}");

        // The log continues with different entries, which reuse the lost revisions.
        put_all_keys(&mut fixture, "old");
        fixture.flush();
        put_all_keys(&mut fixture, "new");
        fixture.flush();
        assert_eq!(fixture.rows(), uninterrupted.rows());
    }
}

/// Deleting rows needs disk space, so a store that restarts on a full disk keeps its orphan rows.
#[test]
fn reads_ignore_orphan_rows_while_the_disk_is_full() {
    let clean = SimBackend::new();
    let mut fixture = open(&clean);
    put_all_keys(&mut fixture, "first");
    fixture.flush();

    let open_with_unflushed_puts = |sim: &SimBackend| {
        let mut fixture = open(sim);
        put_all_keys(&mut fixture, "lost");
        fixture.put("also lost", "");
        fixture
    };
    let pauses = flush_and_count_pauses(&mut open_with_unflushed_puts(&clean.copy()));
    assert!(pauses > 5, "only {pauses} pauses");

    for pause in 1..=pauses {
        let with_orphans = clean.copy();
        flush_until_power_loss_at(&mut open_with_unflushed_puts(&with_orphans), pause);
        check_restart_on_full_disk(&with_orphans, open(&clean.copy()));
    }
}

/// Checks that the store in `sim` always looks like `expected`, which has no orphan rows.
fn check_restart_on_full_disk(sim: &SimBackend, mut expected: StoreFixture) {
    sim.set_fault(Some(Fault::Full));
    let mut actual = open(sim);
    assert_ne!(actual.rows(), expected.rows());
    assert_eq!(visible_state(&actual.store), visible_state(&expected.store));

    // Create enough revisions to reuse those of all orphan rows.
    for fixture in [&mut actual, &mut expected] {
        for _ in 0..=KEYS {
            fixture.put("key-007", "");
        }
        fixture.apply_ok(&delete_range(KeyRange::prefix(b"key-1")));
    }
    assert_eq!(visible_state(&actual.store), visible_state(&expected.store));

    assert!(matches!(actual.try_flush_once(), Err(StoreError::Full { .. })));
    assert_eq!(visible_state(&actual.store), visible_state(&expected.store));

    // Once there is space, a flush deletes the orphan rows.
    sim.set_fault(None);
    actual.flush();
    expected.flush();
    assert_eq!(visible_state(&actual.store), visible_state(&expected.store));
    assert_eq!(actual.rows(), expected.rows());
}

#[test]
fn flush_can_be_retried_after_the_disk_filled_up_midway() {
    let mut expected = open(&SimBackend::new());
    put_all_keys(&mut expected, "new");
    expected.flush();

    let mut fixture = half_flushed_store();
    fixture.flush();

    assert_eq!(fixture.rows(), expected.rows());
}

#[test]
fn receiving_a_transfer_deletes_orphan_rows() {
    let mut fixture = half_flushed_store();

    fixture.store.receive_begin(TransferBase::default()).unwrap();

    // Only metadata is left, as in an empty store.
    let mut rows = fixture.rows();
    rows.retain(|row| row.table != Table::Meta);
    assert_eq!(rows, []);
}

/// Opens a store that flushes only a few dozen changes in each transaction.
fn open(sim: &SimBackend) -> StoreFixture {
    StoreFixture::on_sim(sim, Options { flush_pages_max: 1, ..Options::default() })
}

fn put_all_keys(fixture: &mut StoreFixture, value: &str) {
    for n in 0..KEYS {
        fixture.put(format!("key-{n:03}"), value);
    }
}

fn flush_and_count_pauses(fixture: &mut StoreFixture) -> u32 {
    run_flush(fixture, None)
}

#[track_caller]
fn flush_until_power_loss_at(fixture: &mut StoreFixture, pause: u32) {
    assert_eq!(run_flush(fixture, Some(pause)), pause, "the flush ended before the power loss");
}

/// Flushes everything, unless the power fails at the given pause between two transactions. Returns
/// the number of pauses that were reached.
fn run_flush(fixture: &mut StoreFixture, fail_at_pause: Option<u32>) -> u32 {
    let mut pauses = 0;
    while let Some(job) = fixture.store.start_flush(ALL_SYNCED) {
        let power_fails = || {
            pauses += 1;
            fail_at_pause == Some(pauses)
        };
        let Some(result) = run_until_power_loss(&job, &*fixture.backend, power_fails) else {
            break;
        };
        fixture.store.finish_flush(result).unwrap();
    }
    pauses
}

/// Returns a store whose first flush ran out of space after one transaction. It has space again.
fn half_flushed_store() -> StoreFixture {
    let sim = SimBackend::new();
    let mut fixture = open(&sim);
    let empty_rows = fixture.rows();
    put_all_keys(&mut fixture, "new");

    let job = fixture.store.start_flush(ALL_SYNCED).unwrap();
    // The callback runs at each pause, so the disk is full from the second transaction on.
    let result = job.run_with_pauses(&sim, &mut || sim.set_fault(Some(Fault::Full)));
    sim.set_fault(None);

    assert!(matches!(fixture.store.finish_flush(result), Err(StoreError::Full { .. })));
    assert_ne!(fixture.rows(), empty_rows);
    fixture
}

/// Describes what clients and other boards can read: ranges in both directions, the history, the
/// hashes, and the data of a transfer.
fn visible_state(store: &Store) -> String {
    let one_slice = SliceLimits { rows: 100_000, bytes: 1 << 30 };
    let mut text = format!("{} {:08x}\n", store.revision(), store.state_hash());

    for sort_order in [SortOrder::None, SortOrder::Descend] {
        let request =
            RangeRequest { range: KeyRange::all(), sort_order, ..RangeRequest::default() };
        let mut cursor = RangeCursor::new(store.range_at(&request).unwrap());
        let slice = store.range(&mut cursor, one_slice).unwrap();
        assert!(slice.end.is_some());
        for row in slice.rows.iter() {
            writeln!(text, "{:?}", RevRecord::from(row)).unwrap();
        }
    }

    let history = store.history(KeyRev::new(1, 0), &KeyRange::all(), one_slice).unwrap();
    // The history of a single key comes from the index.
    if let Some(last) = history.events.last() {
        let key = KeyRange::single(last.key.clone());
        let events = store.history(KeyRev::new(1, 0), &key, one_slice).unwrap().events;
        assert!(events.iter().eq(history.events.iter().filter(|event| event.key == last.key)));
    }
    let hash = hash_at(store, store.revision(), one_slice).unwrap();
    let slice = store.transfer_slice(KeyRev::default(), one_slice.bytes).unwrap();
    let tail = store.transfer_tail().unwrap();
    text + &format!("{:?}\n{hash:?}\n{slice:?}\n{tail:?}", history.events)
}
