//! Corrupts each byte, sector and block of a sample WAL in turn, and then opens the WAL.
//!
//! A WAL file holds two copies of a header, and then *batches*: groups of records that were synced
//! together. What must happen depends on where the damage is:
//!
//! | Damage in | Result |
//! |---|---|
//! | A batch without entries that the store lacks | Nothing is lost, and the damage is reported once |
//! | One byte of a batch's header, or one bit of its payload | The same |
//! | Any other batch | A loss with the batch's file and offset. The log ends before the batch |
//! | The last batch, if it could be a torn write | The batch is discarded, as after a power cut |
//! | One copy of a header | The copy is repaired, and nothing is lost |
//! | Padding or unused space | None |
//!
//! A *slot* is the number of a file of the write-ahead log (WAL). `sample.batches` has the location
//! of each batch, oldest first. `sample.recover` opens a disk, and may repair it. A `Model` is the
//! logical content of a WAL: its term, vote and entries.

mod discarded;
mod flipped_bits;
mod invalid_files;
mod repair;
mod running;
mod sample;

use std::ops::Range;

use solder_wal::{Recovered, Slot, WalDamage};
use test_support::sim_disk::SimDisk;
use test_support::wal::{BATCH_HEADER_BYTES, BLOCK, Model};

use self::sample::{APPLIED, BatchLocation, LAST, SampleWal, file_name};

const SECTOR: usize = 512;

/// To save time, only one in this many cases opens the WAL a second time.
const REOPEN_INTERVAL: usize = 64;

#[test]
fn a_zeroed_byte_is_detected_or_harmless() {
    damage_each_chunk(&SampleWal::new(), APPLIED, 1, |bytes| bytes.fill(0));
}

#[test]
#[ignore = "slow"]
fn a_flipped_bit_anywhere_loses_nothing() {
    damage_each_chunk(&SampleWal::new(), APPLIED, 1, |bytes| bytes[0] ^= 0x10);
}

#[test]
fn a_lost_sector_is_detected_or_harmless() {
    for applied in [APPLIED, 16, LAST] {
        damage_each_chunk(&SampleWal::new(), applied, SECTOR, |bytes| bytes.fill(0));
        damage_each_chunk(&SampleWal::new(), applied, SECTOR, |bytes| bytes.fill(0xff));
    }
}

#[test]
fn a_lost_block_is_detected_or_harmless() {
    for applied in [APPLIED, 16, LAST] {
        damage_each_chunk(&SampleWal::new(), applied, BLOCK, |bytes| bytes.fill(0));
        damage_each_chunk(&SampleWal::new(), applied, BLOCK, |bytes| bytes.fill(0xa5));
    }
}

#[test]
fn an_unreadable_block_is_never_taken_for_a_torn_write() {
    let sample = SampleWal::new();
    let last = sample.batches.last().unwrap();

    for (slot, file) in &sample.files {
        for offset in (0..file.len()).step_by(BLOCK) {
            let disk = sample.copy();
            disk.make_unreadable(*slot, offset);
            let recovered = sample.recover_for_repair(&disk, LAST);

            // The block after the last batch may have held another batch.
            let end = last.bytes.start..last.bytes.end + BLOCK;
            let hides_end = *slot == last.slot && end.contains(&offset);
            assert_eq!(recovered.loss.is_some(), hides_end, "{slot} at {offset}");
            if !hides_end {
                assert_eq!(Model::from(recovered), sample.content().without_applied(LAST));
            }
        }
    }
}

#[test]
fn sample_wal_covers_all_cases() {
    let sample = SampleWal::new();

    assert!(sample.used_slots.len() >= 3, "{:?}", sample.used_slots);
    assert_eq!(sample.content().entries.len() as u64, LAST - APPLIED);

    let recovered = sample.recover(&sample.copy()).unwrap();
    assert_eq!(&Model::from(recovered), sample.content());
}

/// Applies `change` to one chunk at a time, each time in a fresh copy of the sample.
fn damage_each_chunk(sample: &SampleWal, applied: u64, chunk_bytes: usize, change: fn(&mut [u8])) {
    let mut successful_opens: usize = 0;

    for (slot, file) in &sample.files {
        for start in (0..file.len()).step_by(chunk_bytes) {
            let chunk = start..start + chunk_bytes;
            let damage = Damage::new(*slot, file, chunk.clone(), change);
            // Skip a change that has no effect, such as zeroing a byte that is already zero.
            if damage.offsets.is_empty() {
                continue;
            }

            let disk = sample.damaged_copy(*slot, |file| change(&mut file[chunk]));
            let recovered = sample.recover_for_repair(&disk, applied);
            check_result(sample, applied, &damage, &recovered);

            if recovered.loss.is_none() {
                if successful_opens.is_multiple_of(REOPEN_INTERVAL) {
                    check_repair_is_permanent(sample, applied, &disk, recovered);
                }
                successful_opens += 1;
            }
        }
    }
}

/// The bytes of one file that differ from the sample.
#[derive(Debug)]
struct Damage {
    slot: Slot,
    offsets: Vec<usize>,
    flipped_bits: u32,
}

impl Damage {
    fn new(slot: Slot, file: &[u8], chunk: Range<usize>, change: fn(&mut [u8])) -> Damage {
        let start = chunk.start;
        let mut changed = file[chunk.clone()].to_vec();
        change(&mut changed);

        let flipped_bits =
            file[start..].iter().zip(&changed).map(|(old, new)| (old ^ new).count_ones()).sum();
        let offsets = chunk.filter(|&offset| file[offset] != changed[offset - start]).collect();
        Damage { slot, offsets, flipped_bits }
    }

    fn touches(&self, bytes: &Range<usize>) -> bool {
        self.offsets.iter().any(|offset| bytes.contains(offset))
    }

    fn touches_batch(&self, batch: &BatchLocation) -> bool {
        batch.slot == self.slot && self.touches(&batch.bytes)
    }
}

/// Checks the result of opening the WAL against the table at the top of this file.
fn check_result(sample: &SampleWal, applied: u64, damage: &Damage, recovered: &Recovered) {
    let actual = Model::from(recovered.clone());
    let complete = sample.content().without_applied(applied);
    let Some(position) = sample.batches.iter().position(|batch| damage.touches_batch(batch)) else {
        assert_eq!(actual, complete, "{damage:?}");
        return check_no_batch_is_reported(sample, damage, recovered);
    };

    let batch = &sample.batches[position];
    let (before, after) = sample.content_around(position);
    let header = batch.bytes.start..batch.bytes.start + BATCH_HEADER_BYTES;
    let is_header_byte = damage.offsets.len() == 1 && damage.touches(&header);
    let may_be_torn = position == sample.batches.len() - 1;
    let is_needed = !after.has_same_log(before) && after.last().index.0 > applied;

    if is_header_byte || damage.flipped_bits == 1 || !(is_needed || may_be_torn) {
        assert_eq!(actual, complete, "{damage:?}");
        assert_names_batch(recovered.damage.as_ref(), batch, damage);
    } else if may_be_torn {
        assert_eq!(actual, before.without_applied(applied), "{damage:?}");
        assert_eq!(recovered.loss, None, "{damage:?}");
        // Without its header, the batch looks as if it was never written.
        assert_eq!(recovered.warning.is_none(), damage.touches(&header), "{damage:?}");
    } else {
        assert!(actual.has_same_log(&before.without_applied(applied)), "{damage:?}: {actual:?}");
        assert_eq!(actual.hard_state, complete.hard_state, "{damage:?}");
        assert_names_batch(recovered.loss.as_ref(), batch, damage);
    }
}

#[track_caller]
fn assert_names_batch(report: Option<&WalDamage>, batch: &BatchLocation, damage: &Damage) {
    let Some(WalDamage::Corrupt { file, offset, .. }) = report else {
        panic!("{damage:?} gives {report:?}");
    };
    assert_eq!(*file, file_name(batch.slot), "{damage:?}");
    assert_eq!(*offset, batch.bytes.start as u64, "{damage:?}");
}

fn check_no_batch_is_reported(sample: &SampleWal, damage: &Damage, recovered: &Recovered) {
    assert_eq!((&recovered.damage, &recovered.loss), (&None, &None), "{damage:?}");
    assert_eq!(recovered.warning, None, "{damage:?}");

    // The header of a spare file needs no repair.
    let mut expected_repairs = 0;
    if sample.used_slots.contains(&damage.slot) {
        let header_copies = [0..BLOCK, BLOCK..2 * BLOCK];
        expected_repairs = header_copies.iter().filter(|copy| damage.touches(copy)).count();
    }
    assert_eq!(recovered.repaired.len(), expected_repairs, "{damage:?}");
}

/// Checks that a second recovery returns the same content, and finds nothing left to repair.
fn check_repair_is_permanent(sample: &SampleWal, applied: u64, disk: &SimDisk, first: Recovered) {
    let second = sample.recover_for_repair(disk, applied);

    assert_eq!((&second.damage, &second.loss), (&None, &None));
    assert_eq!(second.warning, None);
    assert_eq!(second.repaired, []);
    assert_eq!(Model::from(second), Model::from(first));
}
