//! Tests WAL files that are truncated, missing, unreadable, or not its own.
//! Each test changes a copy of the same sample WAL. A *slot* is the number of a WAL file.
//!
//! Each file of the write-ahead log (WAL) starts with two copies of a header, one block each. The
//! sample's `used_slots` are the files with records, oldest first. Any other file is an unused
//! *spare*. `sample.recover` opens a disk for a store that has applied the entries up to `APPLIED`.

use arbtest::arbitrary::{self, Unstructured};
use solder_base::types::NodeId;
use solder_wal::{Options, Slot, WalDamage, WalError};
use test_support::sim_disk::SimDisk;
use test_support::wal::{BLOCK, Model, SEGMENT_HEADERS_BYTES, open, options};

use super::sample::{APPLIED, LAST, RECOVERY_SEED, SEGMENT_BLOCKS, SampleWal, file_name};
use crate::wal::fixture::set_format_version;

/// Two header blocks and one batch.
const SEGMENT_BYTES_MIN: usize = 3 * BLOCK;

#[test]
fn a_truncated_file_is_a_loss_only_if_it_may_hide_the_end() {
    let sample = SampleWal::new();
    let last = sample.batches.last().unwrap();

    for (slot, original) in &sample.files {
        for length in (0..original.len()).step_by(64) {
            let disk = sample.damaged_copy(*slot, |file| file.truncate(length));
            let recovered = sample.recover_for_repair(&disk, LAST);

            let length_min = if *slot == last.slot {
                last.bytes.end.next_multiple_of(BLOCK) + BLOCK
            } else if sample.used_slots.contains(slot) {
                // One copy of the header shows that the segment is old.
                BLOCK
            } else {
                SEGMENT_BYTES_MIN
            };
            assert_eq!(recovered.loss.is_some(), length < length_min, "{slot}, {length} bytes");
            if recovered.loss.is_none() {
                assert_eq!(Model::from(recovered), sample.content().without_applied(LAST));
            }
        }
    }
}

#[test]
fn reads_files_that_lost_both_header_copies() {
    let sample = SampleWal::new();

    for slots in sample.used_slots.chunks(1).chain([&sample.used_slots[..]]) {
        let disk = sample.copy();
        for &slot in slots {
            disk.damage(slot, |file| file[..SEGMENT_HEADERS_BYTES].fill(0));
        }

        assert_eq!(&Model::from(sample.recover(&disk).unwrap()), sample.content(), "{slots:?}");
    }
}

#[test]
fn a_missing_old_file_is_covered_by_the_store() {
    let sample = SampleWal::without_trailers();
    let (_newest, older_slots) = sample.used_slots.split_last().unwrap();

    for missing in older_slots {
        let remaining = sample.files.iter().filter(|(slot, _)| slot != missing).cloned();
        let recovered = sample.recover_for_repair(&SimDisk::with_files(remaining), LAST);

        assert_eq!(recovered.loss, None);
        assert_eq!(Model::from(recovered), sample.content().without_applied(LAST));
    }
}

#[test]
fn rejects_a_wal_with_a_missing_file() {
    let sample = SampleWal::new();
    // The WAL cannot notice that its newest file is missing.
    let (_newest, older_slots) = sample.used_slots.split_last().unwrap();

    for missing in older_slots {
        let remaining = sample.files.iter().filter(|(slot, _)| slot != missing).cloned();
        // With an empty store, all files are needed.
        let applied = 0;
        let error =
            open(SimDisk::with_files(remaining), &sample.options, applied, RECOVERY_SEED).err();

        let is_rejected = matches!(error, Some(WalError::Damaged(_)));
        assert!(is_rejected, "slot {missing}: {error:?}");
    }
}

#[test]
fn rejects_an_empty_disk_if_the_store_has_entries() {
    let applied = 7;

    let error = open(SimDisk::new(), &options(SEGMENT_BLOCKS), applied, RECOVERY_SEED).err();

    assert!(matches!(error, Some(WalError::Damaged(WalDamage::Missing { .. }))), "{error:?}");
}

#[test]
fn rejects_the_wal_of_another_member() {
    let sample = SampleWal::new();
    let other_member = Options { member: NodeId(9), ..sample.options.clone() };

    let error = open(sample.copy(), &other_member, APPLIED, RECOVERY_SEED).err();

    assert!(matches!(error, Some(WalError::Foreign { .. })), "{error:?}");
}

/// The current format is version 2.
#[test]
fn rejects_a_newer_format() {
    let sample = SampleWal::new();
    let slot = *sample.used_slots.last().unwrap();

    let disk = sample.damaged_copy(slot, |file| set_format_version(&mut file[..BLOCK], 3));

    assert_eq!(sample.recover(&disk), Err(WalError::Version { file: file_name(slot), version: 3 }));
}

#[test]
#[ignore = "slow"]
fn opening_arbitrary_files_does_not_panic() {
    let sample = SampleWal::new();

    arbtest::arbtest(|input| {
        let mut files =
            if input.arbitrary()? { sample.files.clone() } else { random_files(input)? };
        for _ in 0..input.int_in_range(0..=8)? {
            let position = input.choose_index(files.len())?;
            let (_, file) = &mut files[position];
            copy_random_range(file, input)?;
        }

        let applied = input.int_in_range(0..=50)?;
        if let Ok((_, recovered)) =
            open(SimDisk::with_files(files), &sample.options, applied, RECOVERY_SEED)
        {
            // The sample never had this many entries.
            assert!(recovered.entries.len() <= 50);
        }
        Ok(())
    })
    .budget_ms(3_000);
}

fn random_files(input: &mut Unstructured) -> arbitrary::Result<Vec<(Slot, Vec<u8>)>> {
    let mut files = Vec::new();
    for slot in 0..input.int_in_range(1..=3)? {
        let length = input.len().min(3 * BLOCK) / 2;
        files.push((Slot(slot), input.bytes(length)?.to_vec()));
    }
    Ok(files)
}

/// Overwrites a part of the file with another part, so that the damage can look like valid data.
fn copy_random_range(file: &mut [u8], input: &mut Unstructured) -> arbitrary::Result<()> {
    if file.is_empty() {
        return Ok(());
    }

    let from = input.choose_index(file.len())?;
    let to = input.choose_index(file.len())?;
    let length = input.int_in_range(0..=600)?.min(file.len() - from.max(to));
    file.copy_within(from..from + length, to);
    Ok(())
}
