//! Tests salvage, which makes a damaged WAL usable by discarding everything from the damage on.
//!
//! The salvaged WAL must open, and must have exactly the log that it had at some earlier time.
//! That must hold even if power cuts interrupt the salvage.
//!
//! `SampleWal` is a small write-ahead log (WAL) on a simulated disk. `used_slots` are the numbers
//! of its files that hold records, and `history` is its content after each sync. The test flips
//! bits in each file, and also erases the file's headers and first batch.

use fastrand::Rng;
use solder_base::types::{EntryId, Index};
use solder_wal::{DiscardedEntries, Salvage, StoreCheckpoint, WalError};
use test_support::sim_disk::{Faults, SimDisk};
use test_support::wal::{BLOCK, CLUSTER, Model, SEGMENT_HEADERS_BYTES, members};

use super::sample::{APPLIED, LAST, SampleWal};

/// The distance between damaged bytes. A prime, so that it hits different fields in each block.
const DAMAGE_STEP: usize = 67;

#[test]
fn salvage_restores_an_earlier_state() {
    let sample = SampleWal::new();
    let mut salvaged = 0;

    for &slot in &sample.used_slots {
        for offset in (0..sample.file(slot).len()).step_by(DAMAGE_STEP) {
            let disk = sample.damaged_copy(slot, |file| file[offset] ^= 0x30);
            if needs_salvage(&sample, &disk) {
                let seed = offset as u64;
                check_salvage(&sample, disk, seed);
                salvaged += 1;
            }
        }

        let disk = sample.damaged_copy(slot, |file| file[..SEGMENT_HEADERS_BYTES + BLOCK].fill(0));
        if needs_salvage(&sample, &disk) {
            let seed = 1;
            check_salvage(&sample, disk, seed);
            salvaged += 1;
        }
    }

    assert!(salvaged > 20, "only {salvaged} cases needed a salvage");
}

#[test]
fn salvage_replaces_the_missing_wal_of_a_single_board() {
    check_salvage(&SampleWal::new(), SimDisk::new(), 1);
}

#[test]
fn salvage_keeps_corrected_entries_and_counts_those_that_it_discards() {
    let sample = SampleWal::new();
    let [.., entry_15, entry_16, entry_17, _, _] = &sample.batches[..] else { unreachable!() };
    let mut disk = sample.copy();
    for (batch, mask) in [(entry_15, 1), (entry_16, 0xff), (entry_17, 1)] {
        disk.damage(batch.slot, |file| file[batch.bytes.end - 1] ^= mask);
    }

    let checkpoint =
        StoreCheckpoint { applied: Index(APPLIED), catching_up: false, members: &members() };
    let salvage = Salvage::assess(&mut disk, Some((CLUSTER, checkpoint)), &mut |_| {}).unwrap();
    let Salvage::Needed(plan) = salvage else { panic!("{salvage:?}") };

    let indexes = Index(16)..=Index(LAST);
    assert_eq!(plan.discarded, DiscardedEntries { indexes, unreadable: 1, is_end_lost: false });
    plan.execute(&mut disk, &mut Rng::with_seed(1)).unwrap();
    assert_eq!(sample.recover(&disk).unwrap().last(), EntryId::new(2, 15));
}

fn needs_salvage(sample: &SampleWal, disk: &SimDisk) -> bool {
    matches!(sample.recover(disk), Err(WalError::Damaged { .. }))
}

fn check_salvage(sample: &SampleWal, mut disk: SimDisk, seed: u64) {
    salvage_with_power_cuts(&mut disk, seed);

    let content = Model::from(sample.recover(&disk).unwrap());
    let is_earlier_log = sample.history.iter().any(|earlier| earlier.has_same_log(&content));
    assert!(is_earlier_log, "the WAL never had the content {content:?}");
}

/// Repeats the salvage until it is complete. The power fails during the first disk operation of the
/// first attempt, during the second operation of the second attempt, and so on.
fn salvage_with_power_cuts(disk: &mut SimDisk, seed: u64) {
    let checkpoint =
        StoreCheckpoint { applied: Index(APPLIED), catching_up: false, members: &members() };
    for attempt in 1..12 {
        let salvage = Salvage::assess(disk, Some((CLUSTER, checkpoint)), &mut |_discarded| {});
        let Salvage::Needed(plan) = salvage.unwrap() else {
            return;
        };

        // Reads do not count. `crash` restores the power.
        disk.set_faults(Faults { operations_until_power_cut: Some(attempt), ..Faults::default() });
        if plan.execute(disk, &mut Rng::with_seed(seed)).is_err() {
            disk.crash(&mut Rng::with_seed(seed * 31 + attempt));
        }
        disk.set_faults(Faults::default());
    }
}
