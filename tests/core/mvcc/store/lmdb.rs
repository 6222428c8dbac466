//! Tests the store on a real LMDB file: key sizes, concurrent flushes, locking, permissions, and
//! files that are incompatible or corrupt. `lmdb_space` tests running out of space.
//!
//! The store keeps applied changes in memory until a *flush* writes them to its database.
//! `StoreFixture` applies each command directly as the next log entry, without Raft, and flushes
//! only when the test tells it to. A flush also deletes compacted records. The *map* is LMDB's
//! memory map of the file, which the store enlarges as needed.
//!
//! `ALL_SYNCED` tells `start_flush` that the write-ahead log has synced every entry, so all changes
//! may be flushed. `headroom_bytes` is the disk space that the database preallocates beyond the
//! pages in use.

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::{env, fs, thread};

use solder_base::types::{DeleteOutcome, Error, KeyRange, KeyRev, LeaseId, Outcome, limits};
use solder_mvcc::store::{
    Lmdb, LmdbOptions, Options, ReadError, Store, StoreError, Table, Transaction,
};
use test_support::files::permissions;
use test_support::{assert_contains, golden, program};

use super::commands::{delete_range, grant_lease, put, put_with_lease, revoke_lease};
use super::fixture::{ALL_SYNCED, LATEST, LIMITS, StoreFixture, open_lmdb, redact_dir, temp_dir};

const LMDB_OPTIONS: LmdbOptions =
    LmdbOptions { map_bytes: 1 << 20, map_bytes_max: 1 << 30, headroom_bytes: 1 << 20 };

/// The environment variable that passes a database's directory to a child process.
const CHILD_DIR_VARIABLE: &str = "STORE_LMDB_DIR";

#[test]
fn stores_keys_of_every_allowed_length() {
    let dir = temp_dir();
    let mut fixture = StoreFixture::on_lmdb(dir.path(), &LMDB_OPTIONS);
    let key = |len: usize| vec![0xff; len];

    // With a lease, each key is also part of a row key in the `lease_keys` table.
    fixture.apply_ok(&grant_lease(LeaseId(1), 60));
    for len in 1..=limits::KEY_BYTES_MAX {
        fixture.apply_ok(&put_with_lease(key(len), "", LeaseId(1)));
    }
    let bytes = limits::KEY_BYTES_MAX + 1;
    assert_eq!(
        fixture.apply(&put(key(bytes), "v")),
        Outcome::Rejected(Error::KeyTooLong { bytes })
    );
    fixture.flush();

    for len in 1..=limits::KEY_BYTES_MAX {
        assert_eq!(fixture.get(key(len)).unwrap().key.len(), len);
    }
    assert_eq!(fixture.count_keys(), limits::KEY_BYTES_MAX as u64);

    fixture.apply_ok(&revoke_lease(LeaseId(1)));
    fixture.flush();
    assert_eq!(fixture.count_keys(), 0);
}

#[test]
fn reads_and_puts_continue_during_a_flush() {
    // The map starts small, so that the flush thread also has to grow it.
    let dir = temp_dir();
    let options = LmdbOptions { map_bytes: 1 << 16, ..LMDB_OPTIONS };
    let mut fixture = StoreFixture::on_lmdb(dir.path(), &options);

    let mut keys = 0;
    for round in 0..40u32 {
        for n in round * 100..(round + 1) * 100 {
            // The multiplication scatters the keys over the B-tree's pages.
            fixture.put(format!("key-{:08x}", n.wrapping_mul(0x9e37_79b9)), [1; 300]);
            keys += 1;
        }

        let Some(job) = fixture.store.start_flush(ALL_SYNCED) else { continue };
        let backend = fixture.backend.clone();
        let flush_thread = thread::spawn(move || job.run(&*backend));
        while !flush_thread.is_finished() {
            assert_eq!(fixture.count_keys(), keys);
            fixture.put(format!("new-{round}-{keys}"), "v");
            keys += 1;
        }

        // Until `finish_flush`, the flushed changes are both in memory and in the database.
        let result = flush_thread.join().unwrap();
        assert_eq!(fixture.count_keys(), keys);
        fixture.store.finish_flush(result).unwrap();
        assert_eq!(fixture.count_keys(), keys);
    }

    fixture.flush();
    drop(fixture);
    assert_eq!(StoreFixture::on_lmdb(dir.path(), &LMDB_OPTIONS).count_keys(), keys);
}

/// The delete changes more pages than fit in LMDB's list of dirty pages.
#[test]
#[ignore = "slow"]
fn flushes_and_collects_a_delete_of_many_pages() {
    const KEYS: u64 = 30_000;
    let dir = temp_dir();
    let mut fixture = StoreFixture::on_lmdb(dir.path(), &LMDB_OPTIONS);
    for n in 0..KEYS {
        // The keys are long and scattered, so only a few share a page.
        let scattered = n.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        fixture.put(format!("{scattered:016x}{}", "k".repeat(900)), "v");
        if fixture.store.flush_due() {
            fixture.flush();
        }
    }

    let outcome = fixture.apply(&delete_range(KeyRange::all()));
    assert!(matches!(outcome, Outcome::Delete(DeleteOutcome { deleted: KEYS, .. })));
    fixture.flush();
    assert_eq!(fixture.count_keys(), 0);
    assert_eq!(fixture.store.flushed(), fixture.store.applied());

    // A compaction at a later revision frees the pages.
    let used_before = fixture.backend.usage().unwrap().used_bytes;
    fixture.put("last", "1");
    fixture.compact_all();
    fixture.flush();
    let used_after = fixture.backend.usage().unwrap().used_bytes;
    assert!(used_after < used_before / 100, "{used_after} of {used_before} bytes are still used");
}

#[test]
fn database_cannot_be_opened_twice() {
    // This branch runs in the child processes.
    if let Some(dir) = env::var_os(CHILD_DIR_VARIABLE) {
        Lmdb::open(Path::new(&dir), &LMDB_OPTIONS).unwrap();
        return;
    }

    let dir = temp_dir();
    let database = dir.path().join("db");
    let link = dir.path().join("link");
    let fixture = StoreFixture::on_lmdb(&database, &LMDB_OPTIONS);
    symlink(&database, &link).unwrap();

    for path in [&database, &link] {
        let error = Lmdb::open(path, &LMDB_OPTIONS).err().unwrap();
        let StoreError::InUse { path: locked_path } = &error else { panic!("{error}") };
        golden::assert_message("error", &redact_dir(&error, locked_path));
    }
    assert!(!child_process_can_open(&database));

    drop(fixture);
    assert!(child_process_can_open(&database));
    open_lmdb(&link, &LMDB_OPTIONS);
}

/// Runs the calling test in a new process, which only opens the database.
fn child_process_can_open(dir: &Path) -> bool {
    let output = program::current_test().env(CHILD_DIR_VARIABLE, dir).output().unwrap();

    let has_opened = output.status.success();
    let summary = if has_opened { " 1 passed;" } else { " 1 failed;" };
    assert_contains(&String::from_utf8_lossy(&output.stdout), summary);
    has_opened
}

/// Values may be secrets.
#[test]
fn other_users_cannot_read_the_database() {
    let parent = temp_dir();
    let dir = parent.path().join("db");
    let data_file = dir.join("data.mdb");

    let mut fixture = StoreFixture::on_lmdb(&dir, &LMDB_OPTIONS);
    assert_eq!(permissions(&dir), 0o700);
    assert_eq!(permissions(&data_file), 0o600);

    // Defragmentation replaces the file with this copy.
    fixture.put("key", "value");
    fixture.flush();
    fixture.backend.make_copy(&mut |_| Ok(())).unwrap();
    assert_eq!(permissions(&dir.join("data.mdb.copy")), 0o600);
    drop(fixture);

    // Opening a database tightens loose permissions.
    fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
    fs::set_permissions(&data_file, fs::Permissions::from_mode(0o644)).unwrap();
    StoreFixture::on_lmdb(&dir, &LMDB_OPTIONS);
    assert_eq!(permissions(&dir), 0o700);
    assert_eq!(permissions(&data_file), 0o600);
}

#[test]
fn rejects_an_incompatible_layout() {
    let native = Layout { format: 1, page_bytes: 4096, word_bits: usize::BITS };

    let error = open_with_layout_row(&Layout { page_bytes: 32768, ..native }.encode());
    assert_contains(&error.to_string(), "32768-byte pages");

    let error = open_with_layout_row(&Layout { word_bits: 16, ..native }.encode());
    assert_contains(&error.to_string(), "16-bit words");

    // This version reads formats 1 and 2.
    let error = open_with_layout_row(&Layout { format: 3, ..native }.encode());
    golden::assert_message("newer format", &error.to_string());

    let error = open_with_layout_row(b"damaged");
    assert!(matches!(error, StoreError::Corrupt { .. }), "{error}");
}

/// The `layout` row of the `meta` table, which describes the machine that created the database.
#[derive(Clone, Copy)]
struct Layout {
    format: u16,
    page_bytes: u32,
    word_bits: u32,
}

impl Layout {
    /// Returns the row's value: a CRC of its key and body, and then the body.
    fn encode(self) -> Vec<u8> {
        let body = postcard::to_vec(&(self.format, self.page_bytes, self.word_bits)).unwrap();
        let crc = crc32fast::hash(&[b"layout", &body[..]].concat());
        [&crc.to_le_bytes(), &body[..]].concat()
    }
}

/// Overwrites the `layout` row of a new database, and returns the error from opening it.
fn open_with_layout_row(value: &[u8]) -> StoreError {
    let dir = temp_dir();
    let backend = StoreFixture::on_lmdb(dir.path(), &LMDB_OPTIONS).backend;
    backend.write(&mut |txn| txn.put(Table::Meta, b"layout", value)).unwrap();
    Store::open(backend, Options::default()).err().unwrap()
}

#[test]
fn rejects_a_file_with_another_word_size() {
    let dir = temp_dir();
    drop(StoreFixture::on_lmdb(dir.path(), &LMDB_OPTIONS));

    // With another word size, LMDB's magic number is at another offset.
    let data_file = dir.path().join("data.mdb");
    let mut bytes = fs::read(&data_file).unwrap();
    if usize::BITS == 64 {
        bytes.rotate_left(4);
    } else {
        bytes.rotate_right(4);
    }
    fs::write(&data_file, bytes).unwrap();

    let error = Lmdb::open(dir.path(), &LMDB_OPTIONS).err().unwrap();
    assert!(matches!(error, StoreError::Foreign { .. }), "{error}");
    golden::assert_message("error", &redact_dir(&error, dir.path()));
}

#[test]
fn never_returns_a_corrupt_record() {
    let dir = temp_dir();
    let mut fixture = StoreFixture::on_lmdb(dir.path(), &LMDB_OPTIONS);
    fixture.put("a", "1");
    fixture.put("b", "2");
    fixture.flush();

    // Flip a bit in the record of "b". Its row key is revision 3 and sub-revision 0.
    let row_key = [0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0];
    let mut flip_bit = |txn: &mut dyn Transaction| {
        let mut record = txn.get(Table::Revs, &row_key)?.unwrap().to_vec();
        *record.last_mut().unwrap() ^= 1;
        txn.put(Table::Revs, &row_key, &record)
    };
    fixture.backend.write(&mut flip_bit).unwrap();

    // The other key is still readable.
    assert_eq!(fixture.get("a").unwrap().value, "1".into());

    // Every read that reaches the record fails.
    let store = &fixture.store;
    let error = store.get(b"b", KeyRev::end_of(store.revision())).unwrap_err();
    assert!(matches!(error, ReadError::Store(StoreError::Corrupt { .. })), "{error}");
    assert_contains(&error.to_string(), "revision 3.0");
    // Even a history read for another range fails, because it scans all records of revision 3.
    assert!(store.history(KeyRev::new(3, 0), &KeyRange::prefix(b"x"), LIMITS).is_err());
    assert!(store.history(KeyRev::new(3, 0), &KeyRange::single("b"), LIMITS).is_err());
    assert!(store.transfer_slice(KeyRev::default(), 1 << 20).is_err());
    assert!(store.hash(&mut store.hash_at(LATEST).unwrap(), LIMITS).is_err());
}
