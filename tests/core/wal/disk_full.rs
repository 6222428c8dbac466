//! Tests the WAL on a full disk. A write that does not fit must fail with `WalError::Full`, change
//! nothing, and succeed once there is space.
//!
//! The WAL allocates space in *segments*, which are files of a fixed size. `ensure_spare` allocates
//! the next segment in advance.
//!
//! `entry(term, index, bytes)` is a log entry with that much data. Each write is padded to whole
//! blocks of 4096 bytes. `fixture.model` is the content that the WAL should have.

use fastrand::Rng;
use solder_base::types::{EntryId, Index};
use solder_wal::{Record, Slot, WalError};
use test_support::random;
use test_support::wal::{
    BLOCK, MEMBER, Model, SEGMENT_HEADERS_BYTES, commit_mark, entry, hard_state,
    open_with_empty_store, options,
};

use super::fixture::{
    Restart, WalFixture, assert_disk_full, set_capacity, set_format_version, small_disk,
};

/// Two header blocks, and three blocks for records.
const SEGMENT_BLOCKS: u32 = 5;
const SEGMENT_BYTES: usize = SEGMENT_BLOCKS as usize * BLOCK;

/// Returns two entries that take two blocks together. A segment can hold one such pair.
fn entry_pair(term: u64, first_index: u64) -> [Record; 2] {
    [entry(term, first_index, 5000), entry(term, first_index + 1, 10)]
}

#[test]
fn creating_a_wal_needs_space_for_one_segment() {
    let disk = small_disk(SEGMENT_BYTES / 2);

    let error = open_with_empty_store(disk.clone(), &options(SEGMENT_BLOCKS)).err();
    let Some(WalError::Full { needed_bytes, .. }) = error else { panic!("{error:?}") };
    assert_eq!(needed_bytes, SEGMENT_BYTES as u64);

    set_capacity(&disk, SEGMENT_BYTES);
    let segments = 1;
    check_fill_and_resume(WalFixture::on_disk(disk, options(SEGMENT_BLOCKS)), segments);
}

#[test]
fn writes_resume_after_any_segment_allocation_fails() {
    for segments in 1..8 {
        let capacity_bytes = segments * SEGMENT_BYTES + SEGMENT_BYTES / 2;
        let fixture = WalFixture::with_capacity(options(SEGMENT_BLOCKS), capacity_bytes);
        check_fill_and_resume(fixture, segments as u64);
    }
}

/// Fills a disk that has space for this many segments, and then removes the limit.
fn check_fill_and_resume(mut fixture: WalFixture, segments: u64) {
    for segment in 0..segments {
        fixture.write_and_sync(&entry_pair(1, 2 * segment + 1));
        // This fails when the disk is nearly full. The test continues until a write fails too.
        let _ = fixture.wal.ensure_spare();
    }
    let next_index = 2 * segments + 1;
    assert_disk_full(fixture.write_without_sync(&entry_pair(1, next_index)));
    // Less than the three record blocks of a segment are free, so there is no spare segment.
    assert!(fixture.wal.available_bytes() < 3 * BLOCK as u64);

    // The last segment has one block left, which is enough for a vote.
    let new_term = 7;
    fixture.write_and_sync(&[hard_state(new_term, MEMBER.0)]);
    fixture.assert_recovers_all();

    // The WAL can be opened while the disk is full.
    fixture.reopen(Restart { applied: 0, seed: 1 });
    assert_disk_full(fixture.wal.ensure_spare());

    fixture.clear_faults_and_size_limit();
    fixture.write_and_sync(&entry_pair(new_term, next_index));
    fixture.wal.ensure_spare().unwrap();
    fixture.assert_recovers_all();
}

#[test]
fn write_that_does_not_fit_writes_nothing() {
    let mut fixture = WalFixture::with_capacity(options(SEGMENT_BLOCKS), 2 * SEGMENT_BYTES);
    // Each of these entries needs a separate segment.
    let entries: Vec<Record> = (1..=4).map(|index| entry(1, index, 8000)).collect();

    let writes_before = fixture.disk.counts().writes;
    assert_disk_full(fixture.write_without_sync(&entries));
    assert_eq!(fixture.disk.counts().writes, writes_before);

    // Two entries fit, but not a third.
    fixture.write_and_sync(&entries[..2]);
    assert_disk_full(fixture.write_without_sync(&entries[2..3]));

    // Once the store has the first entry, the WAL can reuse its segment.
    fixture.wal.release(Index(1));
    fixture.write_and_sync(&entries[2..3]);
    let recovered = Model::from(fixture.recover_after(1));
    assert_eq!(recovered.entry_ids(), [EntryId::new(1, 2), EntryId::new(1, 3)]);
}

/// A commit mark records the commit index. The older segment format 1 does not support marks, so
/// they need a new segment in format 2. If there is no space for it, the WAL must leave out the
/// marks and still write entries.
#[test]
fn format_1_segment_continues_without_commit_marks() {
    let segment_blocks = 6;
    let space_for_one_segment = segment_blocks as usize * BLOCK;
    let mut fixture = WalFixture::with_capacity(options(segment_blocks), space_for_one_segment);
    fixture.disk.damage(Slot(0), |file| downgrade_to_format_1(file));
    fixture.reopen(Restart { applied: 0, seed: 2 });

    // The entries are written. A mark alone causes no write at all.
    fixture.write_and_sync(&[entry(1, 1, 10), entry(1, 2, 10), commit_mark(1, 1)]);
    let writes_before = fixture.disk.counts().writes;
    fixture.write_and_sync(&[commit_mark(1, 2)]);
    assert_eq!(fixture.disk.counts().writes, writes_before);
    assert_eq!(fixture.wal.segments(), (1, 0), "one live segment and no spare");

    let recovered = fixture.recover_all();
    assert_eq!(recovered.last(), EntryId::new(1, 2));
    assert_eq!(recovered.committed, None);

    // With more space, the mark goes into a second segment.
    fixture.clear_faults_and_size_limit();
    fixture.wal.ensure_spare().unwrap();
    fixture.write_and_sync(&[commit_mark(1, 2)]);
    let (live_segments, _) = fixture.wal.segments();
    assert_eq!(live_segments, 2);
    assert_eq!(fixture.recover_all().committed, Some(EntryId::new(1, 2)));
}

fn downgrade_to_format_1(segment: &mut [u8]) {
    for header in segment[..SEGMENT_HEADERS_BYTES].as_chunks_mut::<BLOCK>().0 {
        set_format_version(header, 1);
    }
}

/// A copy-on-write file system needs space even to overwrite data, so any write can fail halfway.
#[test]
fn full_copy_on_write_disk_loses_nothing() {
    let simulate = |seed| {
        write_to_a_disk_that_is_often_full(seed);
        Ok(())
    };
    random::run_seeds(0..60, simulate, |()| {});
}

fn write_to_a_disk_that_is_often_full(seed: u64) {
    let mut fixture = WalFixture::new(options(SEGMENT_BLOCKS));
    let mut rng = Rng::with_seed(seed);

    for index in 1..=40 {
        let records = [entry(1, index, rng.usize(..9000))];
        if rng.u8(..3) == 0 {
            fixture.disk.set_full_for_writes(true);
            assert_disk_full(fixture.write_without_sync(&records));

            // Sometimes the process restarts on the full disk, with or without a power cut.
            if rng.bool() {
                if rng.bool() {
                    fixture.disk.crash(&mut rng);
                }
                let recovered = fixture.reopen(Restart { applied: 0, seed: index });
                assert_eq!(Model::from(recovered), fixture.model, "before entry {index}");
                assert_disk_full(fixture.write_without_sync(&records));
            }
            fixture.disk.set_full_for_writes(false);
        }

        fixture.write_and_sync(&records);
        fixture.wal.ensure_spare().unwrap();
    }

    fixture.disk.crash(&mut rng);
    fixture.assert_recovers_all();
}
