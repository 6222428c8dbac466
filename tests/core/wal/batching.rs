//! Counts the disk writes and syncs of the write-ahead log (WAL). It groups records into *batches*,
//! each of which costs one write of whole blocks and one sync.
//!
//! A *segment* is one WAL file. `entry(term, index, bytes)` is a log entry with that much data.

use solder_base::types::limits::COMMAND_BYTES_MAX;
use solder_wal::{Options, Record};
use test_support::wal::{BLOCK, entry, options};

use super::fixture::WalFixture;

fn wal_with_segment_bytes(segment_bytes: u32) -> WalFixture {
    WalFixture::new(options(segment_bytes / BLOCK as u32))
}

#[test]
fn small_record_costs_one_block_and_one_sync() {
    let mut fixture = wal_with_segment_bytes(Options::SEGMENT_BYTES);
    let before = fixture.disk.counts();

    fixture.write_and_sync(&[entry(1, 1, 200)]);
    // The WAL's user is meant to call this after a sync. A spare file is already available, so the
    // call must add no write or sync.
    fixture.wal.ensure_spare().unwrap();

    let after = fixture.disk.counts();
    assert_eq!(after.bytes_written - before.bytes_written, BLOCK as u64);
    assert_eq!(after.syncs - before.syncs, 1);
}

#[test]
fn empty_write_does_not_touch_the_disk() {
    let mut fixture = wal_with_segment_bytes(Options::SEGMENT_BYTES);
    fixture.write_and_sync(&[entry(1, 1, 200)]);
    let before = fixture.disk.counts();

    fixture.write_and_sync(&[]);

    assert_eq!(fixture.disk.counts(), before);
}

#[test]
fn many_small_records_cost_one_write_and_one_sync() {
    let mut fixture = wal_with_segment_bytes(Options::SEGMENT_BYTES);
    let before = fixture.disk.counts();

    let records: Vec<Record> = (1..=64).map(|index| entry(1, index, 200)).collect();
    fixture.write_and_sync(&records);

    let after = fixture.disk.counts();
    assert_eq!(after.writes - before.writes, 1);
    assert_eq!(after.syncs - before.syncs, 1);
}

#[test]
fn large_write_is_split_into_batches() {
    let mut fixture = wal_with_segment_bytes(Options::SEGMENT_BYTES_MIN);
    let before = fixture.disk.counts();

    fixture.write_and_sync(&[
        entry(1, 1, 700_000),
        entry(1, 2, 700_000),
        entry(1, 3, COMMAND_BYTES_MAX),
        entry(1, 4, 1),
    ]);

    // A batch holds 1 MiB, or a single larger record. No two neighbours fit into one batch, so
    // there are four batches. The fifth write is the header of a new segment: the largest record
    // (1.5 MiB) does not fit into the rest of the first segment (2 MiB).
    let after = fixture.disk.counts();
    assert_eq!(after.writes - before.writes, 5);
    assert_eq!(after.syncs - before.syncs, 5);
    fixture.assert_recovers_all();
}

/// Recovery relies on this order: it treats a later batch as proof that an earlier one was synced.
#[test]
#[should_panic(expected = "batch 2 is written before the one before is durable")]
fn second_write_without_a_sync_panics() {
    let mut fixture = wal_with_segment_bytes(5 * BLOCK as u32);
    fixture.write_without_sync(&[entry(1, 1, 10)]).unwrap();

    let _ = fixture.write_without_sync(&[entry(1, 2, 10)]);
}
