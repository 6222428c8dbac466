//! Tests what a recovery gets from a WAL that has lost entries: the log before the damage, and a
//! list of the entries after it.
//!
//! `SampleWal` is a small write-ahead log (WAL) on a simulated disk. `used_slots` are the numbers
//! of its files that hold records, and `history` is its content after each sync. The test flips
//! bits in each file, and also erases the file's headers and first batch.

use solder_base::types::{EntryId, Index};
use solder_wal::{DiscardedEntries, Recovered, StoreCheckpoint, WalError, peek_despite_loss};
use test_support::sim_disk::SimDisk;
use test_support::wal::{BLOCK, Model, SEGMENT_HEADERS_BYTES, members};

use super::sample::{APPLIED, LAST, SampleWal};

/// The distance between damaged bytes. A prime, so that it hits different fields in each block.
const DAMAGE_STEP: usize = 67;

#[test]
fn the_usable_part_is_an_earlier_log_and_no_entry_is_both_kept_and_discarded() {
    let sample = SampleWal::new();
    let mut lossy_cases = 0;

    for &slot in &sample.used_slots {
        let offsets = (0..sample.file(slot).len()).step_by(DAMAGE_STEP);
        let flipped = offsets.map(|offset| sample.damaged_copy(slot, |file| file[offset] ^= 0x30));
        let erased =
            sample.damaged_copy(slot, |file| file[..SEGMENT_HEADERS_BYTES + BLOCK].fill(0));

        for mut disk in flipped.chain([erased]) {
            if !matches!(sample.recover(&disk), Err(WalError::Damaged { .. })) {
                continue;
            }
            lossy_cases += 1;

            let (kept, discarded) = examine(&mut disk);
            let content = Model::from(kept);
            let is_earlier_log =
                sample.history.iter().any(|earlier| earlier.has_same_log(&content));
            assert!(is_earlier_log, "the WAL never had the content {content:?}");
            assert!(discarded.readable.keys().all(|&index| index > content.last().index));
        }
    }

    assert!(lossy_cases > 20, "only {lossy_cases} cases have lost entries");
}

#[test]
fn keeps_corrected_entries_and_counts_those_that_are_discarded() {
    let sample = SampleWal::new();
    let [.., entry_15, entry_16, entry_17, _, _] = &sample.batches[..] else { unreachable!() };
    let mut disk = sample.copy();
    for (batch, mask) in [(entry_15, 1), (entry_16, 0xff), (entry_17, 1)] {
        disk.damage(batch.slot, |file| file[batch.bytes.end - 1] ^= mask);
    }

    let (kept, discarded) = examine(&mut disk);

    assert_eq!(Model::from(kept).last(), EntryId::new(2, 15));
    assert_eq!(discarded.unreadable, 1);
    assert!(discarded.readable.into_keys().eq((17..=LAST).map(Index)));
}

fn examine(disk: &mut SimDisk) -> (Recovered, DiscardedEntries) {
    let checkpoint =
        StoreCheckpoint { applied: Index(APPLIED), catching_up: false, members: &members() };
    let (_, kept) = peek_despite_loss(disk, checkpoint).unwrap().unwrap();
    (kept, DiscardedEntries::find(disk, checkpoint).unwrap())
}
