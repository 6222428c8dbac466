//! Tests defragmentation, which shrinks LMDB's file to the pages in use.
//!
//! A background job writes a compact copy of `data.mdb` to `data.mdb.copy`. The store then checks
//! the copy and renames it over the original. No failure along the way may lose data.
//!
//! The store keeps applied changes in memory until a *flush* writes them to its database.
//! `StoreFixture` applies each command directly as the next log entry, without Raft, and flushes
//! only when the test tells it to. Its `hash` covers the store's history, so an equal hash means
//! unchanged data. *Headroom* is disk space that the store preallocates beyond the end of the file.

use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use std::{fs, thread};

use solder_base::types::KeyRange;
use solder_mvcc::store::{DefragmentReport, Defragmented, LmdbOptions, StoreError};
use test_support::fault::SmallDisk;
use test_support::golden;

use super::commands::delete_range;
use super::fixture::{ALL_SYNCED, StoreFixture, redact_dir, temp_dir};

const LMDB_OPTIONS: LmdbOptions =
    LmdbOptions { map_bytes: 1 << 20, map_bytes_max: 1 << 30, headroom_bytes: 256 << 10 };

#[test]
fn shrinks_the_file_and_keeps_the_data() {
    let dir = temp_dir();
    let dir = dir.path();
    let mut fixture = fragmented_store(dir);
    let hash = fixture.hash();
    let before = fixture.store.usage();
    assert_eq!(before.file_bytes, file_size(&data_file(dir)));
    assert!(before.file_bytes > 8 * before.used_bytes, "{before:?}");

    let report = defragment(&mut fixture).unwrap();

    let after = fixture.store.usage();
    assert_eq!((report.before, report.after), (before, after));
    assert_eq!(after.file_bytes, file_size(&data_file(dir)));
    assert!(after.file_bytes <= after.used_bytes + 4 * u64::from(before.page_bytes), "{after:?}");
    assert!(!copy_file(dir).exists());
    assert_eq!(fixture.hash(), hash);

    // The new file has its headroom preallocated.
    let allocated_bytes = fs::metadata(data_file(dir)).unwrap().blocks() * 512;
    assert!(allocated_bytes >= after.file_bytes + LMDB_OPTIONS.headroom_bytes, "{allocated_bytes}");

    // The new file can grow, be defragmented again, and be reopened.
    for n in 0..500 {
        put_and_flush(&mut fixture, &format!("new-{n}"), &[n as u8; 700]);
    }
    let hash = fixture.hash();
    defragment(&mut fixture).unwrap();
    assert_eq!(fixture.hash(), hash);
    let fixture = restart(fixture, dir);
    assert_eq!(fixture.hash(), hash);
    assert_eq!(fixture.store.flushed(), fixture.store.applied());
}

/// Flushes wait while the copy is written, so the new changes are only in memory. They must survive
/// the switch to the new file.
#[test]
fn puts_and_reads_continue_during_the_copy() {
    let dir = temp_dir();
    let mut fixture = fragmented_store(dir.path());
    fixture.put("pending before", "1");
    let flushed = fixture.store.flushed();

    let job = fixture.store.start_defragment().unwrap();
    assert!(fixture.store.start_defragment().is_none());
    // `ALL_SYNCED` says that the WAL has synced every entry, so only the defragmentation can
    // prevent this flush.
    assert!(fixture.store.start_flush(ALL_SYNCED).is_none());
    let backend = fixture.backend.clone();
    let copy_thread = thread::spawn(move || job.run(&*backend));

    let mut puts = 0;
    while puts < 100 || !copy_thread.is_finished() {
        fixture.put(format!("meanwhile-{puts}"), [1; 100]);
        puts += 1;
        assert!(fixture.get("key-0001").is_some());
        assert!(!fixture.store.flush_due());
        assert!(fixture.store.start_flush(ALL_SYNCED).is_none());
    }

    let hash = fixture.hash();
    fixture.store.finish_defragment(copy_thread.join().unwrap()).unwrap();
    assert_eq!(fixture.hash(), hash);
    // The new file has only what was flushed before the copy. The next flush adds the rest.
    assert_eq!(fixture.store.flushed(), flushed);

    fixture.flush();
    assert_eq!(fixture.store.flushed(), fixture.store.applied());
    assert_eq!(restart(fixture, dir.path()).hash(), hash);
}

#[test]
fn crash_leaves_either_the_old_file_or_the_new_one() {
    let dir = temp_dir();
    let dir = dir.path();
    let fixture = fragmented_store(dir);
    let hash = fixture.hash();
    let old_size = file_size(&data_file(dir));
    let assert_unchanged = |fixture: &StoreFixture| {
        assert!(!copy_file(dir).exists());
        assert_eq!(fixture.hash(), hash);
        assert_eq!(file_size(&data_file(dir)), old_size);
    };

    // Crash while the copy is being written.
    fs::write(copy_file(dir), vec![0; 100_000]).unwrap();
    let mut fixture = restart(fixture, dir);
    assert_unchanged(&fixture);

    // Crash when the copy is complete, but before the rename.
    write_copy(&mut fixture);
    assert!(file_size(&copy_file(dir)) < old_size / 4);
    let mut fixture = restart(fixture, dir);
    assert_unchanged(&fixture);

    // Crash just after the rename.
    write_copy(&mut fixture);
    drop(fixture);
    fs::rename(copy_file(dir), data_file(dir)).unwrap();
    let mut fixture = StoreFixture::on_lmdb(dir, &LMDB_OPTIONS);
    assert_eq!(fixture.hash(), hash);
    assert!(file_size(&data_file(dir)) < old_size / 4);

    put_and_flush(&mut fixture, "more", b"1");
    defragment(&mut fixture).unwrap();
}

#[test]
fn failed_job_can_be_retried() {
    let dir = temp_dir();
    let mut fixture = fragmented_store(dir.path());
    let old_hash = fixture.hash();

    fixture.store.start_defragment().unwrap();
    let result = fixture.store.finish_defragment(Err(StoreError::Full { what: "injected".into() }));
    assert!(matches!(result, Err(StoreError::Full { .. })));

    put_and_flush(&mut fixture, "more", b"1");
    defragment(&mut fixture).unwrap();
    // The hash differs because of the new key, which the second defragmentation has kept.
    assert_ne!(fixture.hash(), old_hash);
}

#[test]
fn deletes_the_copy_if_the_disk_fills_up() {
    let dir = temp_dir();
    let dir = dir.path();
    let mut fixture = fragmented_store(dir);
    let old_hash = fixture.hash();

    // Every write to /dev/full fails with ENOSPC.
    symlink("/dev/full", copy_file(dir)).unwrap();
    let error = defragment(&mut fixture).unwrap_err();
    assert!(matches!(error, StoreError::Full { .. }), "{error}");
    golden::assert_message("error", &redact_dir(&error, dir));
    assert!(fs::symlink_metadata(copy_file(dir)).is_err());

    // The store still accepts writes, and the next attempt succeeds.
    put_and_flush(&mut fixture, "more", b"1");
    let hash = fixture.hash();
    assert_ne!(hash, old_hash);
    defragment(&mut fixture).unwrap();
    assert_eq!(fixture.hash(), hash);
}

#[test]
fn rejects_a_stale_copy() {
    let dir = temp_dir();
    let dir = dir.path();
    let mut fixture = fragmented_store(dir);

    // Keep the copy of a first defragmentation, and then change the store.
    let stale_copy = dir.join("stale");
    let report = write_copy(&mut fixture);
    fs::copy(copy_file(dir), &stale_copy).unwrap();
    fixture.store.finish_defragment(Ok(report)).unwrap();
    put_and_flush(&mut fixture, "more", b"1");
    let hash = fixture.hash();

    // Substitute it for the copy of a second defragmentation.
    let report = write_copy(&mut fixture);
    fs::rename(stale_copy, copy_file(dir)).unwrap();
    let error = fixture.store.finish_defragment(Ok(report)).unwrap_err();

    golden::assert_message("error", &error.to_string());
    assert_eq!(restart(fixture, dir).hash(), hash);
    assert!(!copy_file(dir).exists());
}

/// `SmallDisk` is a tmpfs.
#[test]
#[ignore = "needs root"]
fn checks_free_space_before_copying() {
    let disk = SmallDisk::mount(16 << 20);
    let dir = disk.path().join("db");
    let mut fixture = StoreFixture::on_lmdb(&dir, &LMDB_OPTIONS);
    for n in 0..1000 {
        put_and_flush(&mut fixture, &format!("key-{n:04}"), &[n as u8; 1500]);
    }
    let filler = disk.path().join("filler");
    fs::write(&filler, vec![0; 16 << 20]).expect_err("the disk should fill up");
    let used_bytes = fixture.store.usage().used_bytes;

    let error = defragment(&mut fixture).unwrap_err();

    // The message has two numbers: the space needed, and the free space.
    assert!(matches!(error, StoreError::Full { .. }), "{error}");
    let (message, numbers) = extract_numbers(&redact_dir(&error, &dir));
    golden::assert_message("error", &message);
    assert!((used_bytes..used_bytes + (64 << 10)).contains(&numbers[0]), "{error}");
    assert!(!copy_file(&dir).exists());

    // The preallocated headroom still allows writes.
    put_and_flush(&mut fixture, "more", b"1");
    let hash = fixture.hash();

    // Truncate the file. Deleting it frees no space while another test's forked child has it open.
    fs::write(&filler, "").unwrap();
    defragment(&mut fixture).unwrap();
    assert_eq!(fixture.hash(), hash);
}

/// Returns a store whose file is mostly free pages: 1900 of its 2000 keys have been deleted.
fn fragmented_store(dir: &Path) -> StoreFixture {
    let mut fixture = StoreFixture::on_lmdb(dir, &LMDB_OPTIONS);
    for n in 0..2000 {
        put_and_flush(&mut fixture, &format!("key-{n:04}"), &[n as u8; 700]);
    }
    fixture.apply_ok(&delete_range(KeyRange::new(b"key-0100", b"key-2000")));

    // A compaction keeps the tombstones at its revision, so compact at a later one.
    fixture.put("last", "1");
    fixture.compact_all();
    fixture.flush();
    fixture
}

fn put_and_flush(fixture: &mut StoreFixture, key: &str, value: &[u8]) {
    fixture.put(key, value);
    fixture.flush();
}

fn defragment(fixture: &mut StoreFixture) -> Result<Defragmented, StoreError> {
    let job = fixture.store.start_defragment().unwrap();
    fixture.store.finish_defragment(job.run(&*fixture.backend))
}

/// Runs a defragmentation up to, but not including, the rename.
fn write_copy(fixture: &mut StoreFixture) -> DefragmentReport {
    let job = fixture.store.start_defragment().unwrap();
    job.run(&*fixture.backend).unwrap()
}

/// Closes the database without a flush, and opens it again.
fn restart(fixture: StoreFixture, dir: &Path) -> StoreFixture {
    drop(fixture);
    StoreFixture::on_lmdb(dir, &LMDB_OPTIONS)
}

fn data_file(dir: &Path) -> PathBuf {
    dir.join("data.mdb")
}

fn copy_file(dir: &Path) -> PathBuf {
    dir.join("data.mdb.copy")
}

fn file_size(path: &Path) -> u64 {
    fs::metadata(path).unwrap().len()
}

/// Returns the message with a placeholder for each number, and the numbers.
fn extract_numbers(message: &str) -> (String, Vec<u64>) {
    let mut words = Vec::new();
    let mut numbers = Vec::new();
    for word in message.split(' ') {
        if let Ok(number) = word.parse() {
            numbers.push(number);
            words.push("<number>");
        } else {
            words.push(word);
        }
    }
    (words.join(" "), numbers)
}
