//! Tests of WAL records that are larger than a segment (one WAL file) of the configured size.
//!
//! The write-ahead log (WAL) runs on a simulated disk. `entry(term, index, bytes)` is a log entry
//! with that much data. The fixture's `write` does not sync. Its `append` writes, syncs, and adds
//! the records to a model of the expected content. `reopen(0, seed)` and `assert_recovers_model(0)`
//! restart with an empty store, so all entries must be recovered. `ensure_spare` allocates the next
//! file, and `clear_faults` gives the disk unlimited space.

use test_support::wal::{BLOCK, Model, entry, options};

use super::fixture::{WalFixture, assert_disk_full, set_capacity};

const SEGMENT_BLOCKS: u32 = 4;
const SEGMENT_BYTES: usize = SEGMENT_BLOCKS as usize * BLOCK;

#[test]
fn recovers_records_that_are_larger_than_a_segment() {
    let mut fixture = WalFixture::new(options(SEGMENT_BLOCKS));

    let mut index = 1;
    for bytes in [SEGMENT_BYTES, 10, 9 * SEGMENT_BYTES, 10] {
        // The record under test is between two small ones.
        fixture.append(&[entry(1, index, 10), entry(1, index + 1, bytes), entry(1, index + 2, 10)]);
        fixture.wal.ensure_spare().unwrap();
        index += 3;

        let recovered = fixture.reopen(0, index);
        assert_eq!(Model::from(recovered), fixture.model);
    }
}

#[test]
fn large_record_can_be_retried_after_a_full_disk() {
    let mut fixture = WalFixture::new(options(SEGMENT_BLOCKS));
    let records = [entry(1, 1, 4 * SEGMENT_BYTES)];

    set_capacity(&fixture.disk, 3 * SEGMENT_BYTES);
    assert_disk_full(fixture.write(&records));

    fixture.clear_faults();
    fixture.append(&records);
    fixture.wal.ensure_spare().unwrap();
    fixture.assert_recovers_model(0);
}
