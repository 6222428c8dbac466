//! Tests of `WalDirectory`, which stores the WAL in real files.
//!
//! The WAL refers to a file by its number, the *slot*. Slot 3 is `03.seg`, and is called `03.new`
//! until it has been filled with zeros.
//!
//! A file of the write-ahead log (WAL) has two header blocks, and then *batches*: records that were
//! synced together, padded to blocks of 4096 bytes. `WalFiles::sample` writes four files with
//! records, and the *spare* `04.seg`, which is allocated but unused. `ensure_spare` allocates such
//! a file. `entry(term, index, bytes)` is a log entry with that much data. The last two arguments
//! of `open` are the last index that the store has applied, and a random seed.

use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::Path;

use solder_base::types::EntryId;
use solder_wal::{Disk, Record, Slot, WalDamage, WalDirectory, WalError};
use test_support::fault::SmallDisk;
use test_support::files::permissions;
use test_support::wal::{BLOCK, Model, entry, members, open, options, write_and_sync};

use super::fixture::{IN_FIRST_BATCH, SEGMENT_BYTES, WalFiles, read_files, sample_content};

const MIB: u64 = 1 << 20;

#[test]
fn recovers_a_wal_from_real_files() {
    let files = WalFiles::sample();

    assert_eq!(files.recover(), sample_content());
    assert_eq!(files.names(), ["00.seg", "01.seg", "02.seg", "03.seg", "04.seg"]);
}

#[test]
fn covered_damage_moves_the_wal_to_a_new_file() {
    let files = WalFiles::sample();
    // This batch holds only a vote, which later batches repeat.
    files.corrupt("00.seg", IN_FIRST_BATCH);

    let (mut wal, recovered) = files.open().unwrap();
    assert!(recovered.damage.is_some());
    assert!(files.path("00.damaged").exists());

    wal.discard_damaged_files().unwrap();
    assert_eq!(files.names(), ["00.seg", "05.seg"]);
    assert_eq!(files.recover(), sample_content());
}

#[test]
fn opening_for_writing_removes_an_unfinished_file() {
    let files = WalFiles::sample();
    fs::write(files.path("07.new"), [0; 5000]).unwrap();
    fs::write(files.path("notes.txt"), "not part of the WAL").unwrap();

    // A reader ignores the file, which a running server may be creating.
    let slots = WalDirectory::open_read_only(files.wal_dir()).unwrap().list().unwrap();
    assert!(slots.iter().all(|(slot, _)| *slot != Slot(7)), "{slots:?}");
    assert!(files.path("07.new").exists());

    assert_eq!(files.recover(), sample_content());
    assert!(!files.path("07.new").exists());
    assert!(files.path("notes.txt").exists());
}

#[test]
fn background_allocation_can_be_aborted_and_retried() {
    let files = WalFiles::empty();
    let mut disk = WalDirectory::open(files.wal_dir()).unwrap();
    let pending = disk.allocate_later(Slot(3), MIB).unwrap();

    // The callback runs between chunks, and aborts by returning false.
    let mut calls = 0;
    let result = pending.create(&mut || {
        assert_eq!(files.names(), ["03.new"]);
        calls += 1;
        calls < 4
    });
    assert_eq!(result.unwrap_err().kind(), ErrorKind::Interrupted);
    assert_eq!(calls, 4);
    assert!(files.names().is_empty());

    pending.create(&mut || true).unwrap();
    assert_eq!(disk.list().unwrap(), [(Slot(3), MIB)]);
    // The buffer starts with ones, so any zeros come from the file.
    let mut bytes = vec![1; MIB as usize];
    disk.read(Slot(3), 0, &mut bytes).unwrap();
    assert!(bytes.iter().all(|&byte| byte == 0));
}

#[test]
fn allocated_file_has_a_fixed_size_and_no_holes() {
    let files = WalFiles::empty();
    let mut disk = WalDirectory::open(files.wal_dir()).unwrap();

    disk.allocate(Slot(0), MIB, &[]).unwrap();

    let metadata = fs::metadata(disk.path(Slot(0))).unwrap();
    assert_eq!(metadata.len(), MIB);
    assert!(metadata.blocks() * 512 >= MIB, "only {} sectors", metadata.blocks());
    assert!(disk.read(Slot(0), MIB, &mut [0]).is_err(), "read beyond the end");

    disk.remove(Slot(0)).unwrap();
    assert_eq!(disk.list().unwrap(), []);
}

#[test]
#[ignore = "needs root"]
fn full_file_system_leaves_no_partial_file() {
    let disk = SmallDisk::mount(MIB);
    let wal_dir = disk.path().join("wal");
    let options = options(10);
    let open_wal = || open(WalDirectory::open(&wal_dir).unwrap(), &options, 0, 1).unwrap();

    // There is space for one file of ten blocks, and for a part of a second file.
    disk.fill(16 * BLOCK as u64);
    let (mut wal, _) = open_wal();
    let error = wal.ensure_spare().unwrap_err();
    let WalError::Full { directory, needed_bytes, .. } = error else { panic!("{error:?}") };
    assert_eq!(Path::new(&directory), wal_dir);
    assert_eq!(needed_bytes, u64::from(options.segment_bytes));
    assert!(read_files(&wal_dir).keys().eq(["00.seg"]));

    // Each of these entries needs about one block, so they fill the eight blocks after the headers.
    let entries: Vec<Record> = (1..=8).map(|index| entry(1, index, 4000)).collect();
    write_and_sync(&mut wal, &entries[..7]).unwrap();
    write_and_sync(&mut wal, &entries[7..]).unwrap();
    let result = wal.write(&[entry(1, 9, 10)], &members());
    assert!(matches!(result, Err(WalError::Full { .. })), "{result:?}");

    disk.free();
    write_and_sync(&mut wal, &[entry(1, 9, 10)]).unwrap();
    drop(wal);
    let (_, recovered) = open_wal();
    assert_eq!(recovered.last(), EntryId::new(1, 9));
}

/// This corrupts only some bytes. `tests/core/wal/damage` corrupts every byte, on a simulated
/// disk.
#[test]
#[ignore = "slow"]
fn corrupt_byte_is_detected_or_harmless() {
    let files = WalFiles::sample();
    let undamaged = files.contents();
    let mut rejected = 0;
    let mut harmless = 0;

    for name in ["00.seg", "01.seg", "02.seg", "03.seg"] {
        // The step is a prime, so that it hits different offsets in each block.
        for offset in (0..SEGMENT_BYTES).step_by(1009) {
            files.corrupt(name, offset);
            match files.open() {
                Err(WalError::Damaged(WalDamage::Corrupt { file, .. })) => {
                    assert_eq!(Path::new(&file), files.path(name));
                    rejected += 1;
                }
                Err(error) => panic!("{name} at offset {offset}: {error}"),
                // The damage is in the last batch, which is discarded with a warning.
                Ok((_, recovered)) if recovered.warning.is_some() => {}
                Ok((_, recovered)) => {
                    assert_eq!(Model::from(recovered), sample_content());
                    harmless += 1;
                }
            }
            files.restore(&undamaged);
        }
    }

    assert!(rejected > 0 && harmless > 0, "{rejected} rejected, {harmless} harmless");
    assert_eq!(files.recover(), sample_content());
}

/// The WAL contains values, which may be secrets.
#[test]
fn only_the_owner_can_read_the_wal() {
    let files = WalFiles::empty();
    let dir = files.wal_dir();
    let segment = files.path("00.seg");

    WalDirectory::open(&dir).unwrap().allocate(Slot(0), BLOCK as u64, &[]).unwrap();
    assert_eq!(permissions(&dir), 0o700);
    assert_eq!(permissions(&segment), 0o600);

    // Older versions created files with these modes. A reader leaves them as they are.
    fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
    fs::set_permissions(&segment, Permissions::from_mode(0o644)).unwrap();
    WalDirectory::open_read_only(&dir).unwrap().list().unwrap();
    assert_eq!(permissions(&dir), 0o755);
    assert_eq!(permissions(&segment), 0o644);

    // A writer corrects them.
    WalDirectory::open(&dir).unwrap().list().unwrap();
    assert_eq!(permissions(&dir), 0o700);
    assert_eq!(permissions(&segment), 0o600);
}
