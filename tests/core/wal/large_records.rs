//! Tests records that are larger than a segment (one file) of the write-ahead log (WAL).
//!
//! `entry(term, index, bytes)` is a log entry with that much data. `fixture.model` is the content
//! that the WAL should have. `ensure_spare` allocates the next segment.

use test_support::wal::{BLOCK, Model, entry, options};

use super::fixture::{Restart, WalFixture, assert_disk_full, set_capacity};

const SEGMENT_BLOCKS: u32 = 4;
const SEGMENT_BYTES: usize = SEGMENT_BLOCKS as usize * BLOCK;

#[test]
fn recovers_records_that_are_larger_than_a_segment() {
    let mut fixture = WalFixture::new(options(SEGMENT_BLOCKS));

    let mut index = 1;
    for bytes in [SEGMENT_BYTES, 10, 9 * SEGMENT_BYTES, 10] {
        // The record under test is between two small ones.
        fixture.write_and_sync(&[
            entry(1, index, 10),
            entry(1, index + 1, bytes),
            entry(1, index + 2, 10),
        ]);
        fixture.wal.ensure_spare().unwrap();
        index += 3;

        let recovered = fixture.reopen(Restart { applied: 0, seed: index });
        assert_eq!(Model::from(recovered), fixture.model);
    }
}

#[test]
fn large_record_can_be_retried_after_a_full_disk() {
    let mut fixture = WalFixture::new(options(SEGMENT_BLOCKS));
    let records = [entry(1, 1, 4 * SEGMENT_BYTES)];

    set_capacity(&fixture.disk, 3 * SEGMENT_BYTES);
    assert_disk_full(fixture.write_without_sync(&records));

    fixture.clear_faults_and_size_limit();
    fixture.write_and_sync(&records);
    fixture.wal.ensure_spare().unwrap();
    fixture.assert_recovers_all();
}
