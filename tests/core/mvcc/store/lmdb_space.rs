//! Tests a store on LMDB that runs out of space.
//!
//! There are two limits: the disk, and LMDB's memory map, which doubles as needed up to
//! `map_bytes_max`. The store also keeps *headroom*: space that it reserves beyond the pages in
//! use, so that it can still flush the changes it has accepted.
//!
//! The store keeps applied changes in memory until a *flush* writes them to its database.
//! `reserve_space` fails with `Full` if the headroom is not available. Each put here is one log
//! entry and creates one key, so the applied index equals the number of keys. `SmallDisk` is a
//! tmpfs. Mounting it needs root.

use std::fs;
use std::path::Path;

use solder_base::types::{EntryId, Index, KeyRange};
use solder_mvcc::store::{LmdbOptions, StoreError};
use test_support::fault::SmallDisk;
use test_support::golden;

use super::commands::delete_range;
use super::fixture::{StoreFixture, redact_dir, temp_dir};

const LARGE_MAP: LmdbOptions =
    LmdbOptions { map_bytes: 1 << 20, map_bytes_max: 1 << 30, headroom_bytes: 1 << 20 };

#[test]
fn map_grows_up_to_its_limit() {
    let dir = temp_dir();
    let small_map = LmdbOptions { map_bytes: 128 << 10, map_bytes_max: 1 << 20, ..LARGE_MAP };
    let mut fixture = StoreFixture::on_lmdb(dir.path(), &small_map);

    let error = put_until_flush_fails(&mut fixture, 2000);
    assert!(matches!(error, StoreError::Full { .. }), "{error}");
    golden::assert_message("error", &redact_dir(&error, dir.path()));

    // Each entry is a put of 1 kB, so the map has grown well beyond its initial size.
    let applied = fixture.store.applied().index.0;
    let flushed = fixture.store.flushed().index.0;
    assert!(applied > 300, "only {applied} puts");
    assert!(flushed < applied);

    // The unflushed changes are still readable, and a retry fails in the same way.
    assert_eq!(fixture.count_keys(), applied);
    assert!(matches!(fixture.try_flush(), Err(StoreError::Full { .. })));

    // With a higher limit, the store continues from its last flush.
    drop(fixture);
    let mut fixture = StoreFixture::on_lmdb(dir.path(), &LARGE_MAP);
    assert_eq!(fixture.store.applied(), EntryId::new(1, flushed));
    assert_eq!(fixture.count_keys(), flushed);
    for n in flushed..2000 {
        put_1kb(&mut fixture, n);
    }
    fixture.flush();
    assert_eq!(fixture.store.flushed().index, Index(2000));
    assert_eq!(fixture.count_keys(), 2000);
}

#[test]
fn reports_a_full_map_while_there_is_still_space_to_delete() {
    let dir = temp_dir();
    let options =
        LmdbOptions { map_bytes: 128 << 10, map_bytes_max: 2 << 20, headroom_bytes: 256 << 10 };
    let mut fixture = StoreFixture::on_lmdb(dir.path(), &options);

    // As long as the reservation succeeds, so does the next flush.
    let mut puts = 0;
    let error = loop {
        assert!(puts < 2000, "the map should be full by now");
        if let Err(error) = fixture.store.reserve_space() {
            break error;
        }
        put_1kb(&mut fixture, puts);
        fixture.flush();
        puts += 1;
    };
    assert!(matches!(error, StoreError::Full { .. }), "{error}");
    golden::assert_message("error", &redact_dir(&error, dir.path()));
    assert!(puts > 500, "only {puts} puts");

    // The headroom is enough to delete and compact. One large delete would change too many pages.
    // The prefixes `key-10` to `key-99` cover all keys but the first ten.
    for prefix in 10..100 {
        fixture.apply_ok(&delete_range(KeyRange::prefix(format!("key-{prefix}").as_bytes())));
        fixture.flush();
    }
    // A compaction keeps the changes of its own revision. This put moves that revision past the
    // last delete.
    fixture.put("last", "1");
    fixture.compact_all();
    fixture.flush();
    fixture.store.reserve_space().unwrap();
}

#[test]
#[ignore = "needs root"]
fn recovers_from_a_full_disk_without_losing_changes() {
    // The store notices the full disk either in a commit, or when it reserves its headroom.
    for headroom_bytes in [8 << 20, 64 << 10] {
        let disk = SmallDisk::mount(512 << 10);
        let filler = disk.path().join("filler");
        fs::write(&filler, vec![0; 200 << 10]).unwrap();
        let dir = disk.path().join("db");
        let options = LmdbOptions { headroom_bytes, ..LARGE_MAP };
        let mut fixture = StoreFixture::on_lmdb(&dir, &options);

        let error = put_until_flush_fails(&mut fixture, 1000);
        assert!(matches!(error, StoreError::Full { .. }), "{error}");
        golden::assert_message(&format!("headroom {headroom_bytes}"), &redact_dir(&error, &dir));
        assert!(matches!(fixture.store.reserve_space(), Err(StoreError::Full { .. })));

        // The unflushed changes are still readable.
        let applied = fixture.store.applied();
        assert!(fixture.store.flushed() < applied);
        assert_eq!(fixture.count_keys(), applied.index.0);

        // The store must not mistake a full disk for a full map, and keep growing the map.
        let map_bytes = mapped_bytes(&dir.join("data.mdb"));
        assert!(map_bytes <= 4 << 20, "the map has {map_bytes} bytes");

        // Truncate the file. Deleting it frees no space while another test's forked child has it
        // open.
        fs::write(&filler, "").unwrap();
        fixture.flush();
        assert_eq!(fixture.store.flushed(), applied);

        drop(fixture);
        assert_eq!(StoreFixture::on_lmdb(&dir, &options).count_keys(), applied.index.0);
    }
}

#[test]
#[ignore = "needs root"]
fn reserved_space_is_usable_after_the_disk_fills_up() {
    let disk = SmallDisk::mount(512 << 10);
    let options = LmdbOptions { headroom_bytes: 200 << 10, ..LARGE_MAP };
    let mut fixture = StoreFixture::on_lmdb(&disk.path().join("db"), &options);
    fixture.store.reserve_space().unwrap();

    fs::write(disk.path().join("filler"), vec![0; 1 << 20]).expect_err("the disk should fill up");

    for n in 0..20 {
        put_1kb(&mut fixture, n);
        fixture.flush();
    }
}

fn put_1kb(fixture: &mut StoreFixture, n: u64) {
    fixture.put(format!("key-{n}"), [1; 1000]);
}

/// Puts and flushes one new key at a time, and returns the first error.
fn put_until_flush_fails(fixture: &mut StoreFixture, puts_max: u64) -> StoreError {
    for n in 0..puts_max {
        put_1kb(fixture, n);
        if let Err(error) = fixture.try_flush() {
            return error;
        }
    }
    panic!("the store is not full after {puts_max} puts");
}

/// Returns the address space that this process has mapped to a file.
fn mapped_bytes(file: &Path) -> u64 {
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let mut total = 0;
    // Each line looks like "START-END ... PATH", with addresses in hex.
    for line in maps.lines().filter(|line| line.ends_with(file.to_str().unwrap())) {
        let (addresses, _) = line.split_once(' ').unwrap();
        let (start, end) = addresses.split_once('-').unwrap();
        total += u64::from_str_radix(end, 16).unwrap() - u64::from_str_radix(start, 16).unwrap();
    }
    total
}
