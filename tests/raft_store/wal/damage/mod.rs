//! Corrupts each byte, sector and block of a sample WAL in turn, and then opens the WAL.
//!
//! A WAL file holds two copies of a header, and then *batches*: groups of records that were synced
//! together. What must happen depends on where the damage is:
//!
//! | Damage in | Result |
//! |---|---|
//! | Only the last batch | That batch is discarded with a warning, as after a power cut |
//! | An earlier batch | Opening fails, and the error has the batch's file and offset |
//! | One copy of a header | The copy is repaired, and nothing is lost |
//! | Padding or unused space | None |
//!
//! A *slot* is the number of a file of the write-ahead log (WAL). `sample.batches` has the location
//! of each batch, oldest first. `sample.recover` opens a disk, and may repair it. A `Model` is the
//! logical content of a WAL: its term, vote and entries.

mod invalid_files;
mod salvage;
mod sample;

use std::ops::Range;

use solder_raft_store::wal::{Recovered, Slot, WalError};
use test_support::sim_disk::SimDisk;
use test_support::wal::{BATCH_HEADER_BYTES, BLOCK, Model};

use self::sample::{BatchLocation, SampleWal, file_name};

const SECTOR: usize = 512;

/// The first bytes of a batch header identify the batch. Damage of this size can destroy all of
/// them. The batch then looks as if it was never written, so recovery cannot warn about it.
const BATCH_IDENTITY_BYTES: usize = 24;

/// To save time, only one in this many cases opens the WAL a second time.
const REOPEN_INTERVAL: usize = 64;

#[test]
fn a_zeroed_byte_is_detected_or_harmless() {
    damage_each_chunk(1, |bytes| bytes.fill(0));
}

#[test]
#[ignore = "slow"]
fn a_flipped_bit_is_detected_or_harmless() {
    damage_each_chunk(1, |bytes| bytes[0] ^= 0x10);
}

#[test]
fn a_lost_sector_is_detected_or_harmless() {
    damage_each_chunk(SECTOR, |bytes| bytes.fill(0));
    damage_each_chunk(SECTOR, |bytes| bytes.fill(0xff));
}

#[test]
fn a_lost_block_is_detected_or_harmless() {
    damage_each_chunk(BLOCK, |bytes| bytes.fill(0));
    damage_each_chunk(BLOCK, |bytes| bytes.fill(0xa5));
}

#[test]
fn sample_wal_covers_all_cases() {
    let sample = SampleWal::new();

    assert!(sample.used_slots.len() >= 3, "{:?}", sample.used_slots);
    // The sample restarts its log after entry 40, and then adds entries 41 to 43.
    assert_eq!(sample.content().entries.len(), 3);
    assert_ne!(sample.content(), sample.content_without_last_batch());

    let recovered = sample.recover(&sample.copy()).unwrap();
    assert_eq!(&Model::from(recovered), sample.content());
}

/// Applies `change` to one chunk at a time, each time in a fresh copy of the sample.
fn damage_each_chunk(chunk_bytes: usize, change: fn(&mut [u8])) {
    let sample = SampleWal::new();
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
            let result = sample.recover(&disk);
            check_result(&sample, &damage, &result);

            if let Ok(recovered) = result {
                if successful_opens.is_multiple_of(REOPEN_INTERVAL) {
                    check_repair_is_permanent(&sample, &disk, recovered);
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
}

impl Damage {
    fn new(slot: Slot, file: &[u8], chunk: Range<usize>, change: fn(&mut [u8])) -> Damage {
        let start = chunk.start;
        let mut changed = file[chunk.clone()].to_vec();
        change(&mut changed);

        let offsets = chunk.filter(|&offset| file[offset] != changed[offset - start]).collect();
        Damage { slot, offsets }
    }

    fn touches(&self, bytes: &Range<usize>) -> bool {
        self.offsets.iter().any(|offset| bytes.contains(offset))
    }

    fn touches_batch(&self, batch: &BatchLocation) -> bool {
        batch.slot == self.slot && self.touches(&batch.bytes)
    }
}

/// Checks the result of opening the WAL against the table at the top of this file.
fn check_result(sample: &SampleWal, damage: &Damage, result: &Result<Recovered, WalError>) {
    let first_damaged_batch = sample.batches.iter().find(|batch| damage.touches_batch(batch));
    let is_last_batch = first_damaged_batch == sample.batches.last();

    match (first_damaged_batch, result) {
        (None, Ok(recovered)) => check_nothing_is_lost(sample, damage, recovered),
        (Some(batch), Ok(recovered)) if is_last_batch => {
            check_last_batch_is_discarded(sample, damage, batch, recovered);
        }
        (Some(batch), Err(WalError::Damaged { file, offset, .. })) if !is_last_batch => {
            assert_eq!(*file, file_name(batch.slot), "{damage:?}");
            assert_eq!(*offset, batch.bytes.start as u64, "{damage:?}");
        }
        _ => panic!("{damage:?} gives {:?}", result.clone().map(Model::from)),
    }
}

fn check_nothing_is_lost(sample: &SampleWal, damage: &Damage, recovered: &Recovered) {
    assert_eq!(&Model::from(recovered.clone()), sample.content(), "{damage:?}");
    assert_eq!(recovered.warning, None, "{damage:?}");

    // The header of a spare file needs no repair.
    let mut expected_repairs = 0;
    if sample.used_slots.contains(&damage.slot) {
        let header_copies = [0..BLOCK, BLOCK..2 * BLOCK];
        expected_repairs = header_copies.iter().filter(|copy| damage.touches(copy)).count();
    }
    assert_eq!(recovered.repaired.len(), expected_repairs, "{damage:?}");
}

fn check_last_batch_is_discarded(
    sample: &SampleWal,
    damage: &Damage,
    batch: &BatchLocation,
    recovered: &Recovered,
) {
    assert_eq!(&Model::from(recovered.clone()), sample.content_without_last_batch(), "{damage:?}");
    if damage.offsets.len() >= BATCH_IDENTITY_BYTES {
        return;
    }

    let Some(warning) = &recovered.warning else { panic!("no warning for {damage:?}") };
    assert_eq!(warning.file, file_name(batch.slot), "{damage:?}");
    assert_eq!(warning.offset, batch.bytes.start as u64, "{damage:?}");
    if let Some(payload_bytes) = warning.payload_bytes {
        assert_eq!(payload_bytes as usize, batch.bytes.len() - BATCH_HEADER_BYTES, "{damage:?}");
    }
}

/// Checks that a second recovery returns the same content, and finds nothing left to repair.
fn check_repair_is_permanent(sample: &SampleWal, disk: &SimDisk, first: Recovered) {
    let second = sample.recover(disk).unwrap();

    assert_eq!(second.warning, None);
    assert_eq!(second.repaired, []);
    assert_eq!(Model::from(second), Model::from(first));
}
