//! An import of a damaged etcd snapshot, or of data that Solder cannot hold, fails with a clear
//! error and creates no files. The command for an import is `solder snapshot restore`.
//!
//! The tests that need a real etcd read its path from the variable `ETCD`.

use std::fs;
use std::ops::Range;
use std::path::Path;

use tempfile::{NamedTempFile, TempDir};
use test_support::files::file_names;
use test_support::{assert_contains, golden};

use super::{
    Etcd, cli_without_server, import_into_new_server, import_with_flags, sample_snapshot,
    snapshot_restore_args,
};

/// A snapshot is a bbolt database with pages of this size, followed by its SHA-256 hash.
const PAGE_BYTES: usize = 4096;
const HASH_BYTES: usize = 32;

const SKIP_HASH: &str = "--skip-hash-check";

/// Returns a copy of a valid snapshot, changed by `edit`.
fn edited_sample(edit: impl FnOnce(&mut Vec<u8>)) -> NamedTempFile {
    let mut bytes = fs::read(sample_snapshot("3.5")).unwrap();
    edit(&mut bytes);

    let file = NamedTempFile::new().unwrap();
    fs::write(&file, bytes).unwrap();
    file
}

/// Runs an import that must fail and create no files. Returns its error, with `SNAPSHOT` in place
/// of the path.
#[track_caller]
fn import_error(snapshot: &Path) -> String {
    import_error_with_flags(snapshot, "")
}

#[track_caller]
fn import_error_with_flags(snapshot: &Path, flags: &str) -> String {
    let dir = TempDir::new().unwrap();

    let stderr = cli_without_server().fails(snapshot_restore_args(
        snapshot,
        &dir.path().join("parent/data"),
        flags,
    ));

    assert!(file_names(dir.path()).is_empty());
    stderr.replace(snapshot.to_str().unwrap(), "SNAPSHOT")
}

#[test]
fn rejects_a_changed_byte() {
    let file = edited_sample(|bytes| bytes[3 * PAGE_BYTES - 1] ^= 1);

    golden::assert_message("restore", &import_error(file.path()));

    let stderr = cli_without_server().fails(["snapshot", "status", file.path().to_str().unwrap()]);
    golden::assert_message("status", &stderr);
}

#[test]
fn a_file_without_a_hash_needs_a_flag() {
    let file = edited_sample(|bytes| bytes.truncate(bytes.len() - HASH_BYTES));

    assert_contains(&import_error(file.path()), SKIP_HASH);
    import_with_flags(file.path(), SKIP_HASH);
}

/// Makes each branch page of the B+ tree its own first child.
fn create_cycles(database: &mut [u8]) {
    const PAGE_ID: Range<usize> = 0..8;
    const PAGE_TYPE: Range<usize> = 8..10;
    const BRANCH_TYPE: [u8; 2] = [1, 0];
    // After the page's 16-byte header, the first element has its key's position and length (4 bytes
    // each), and then the page ID of its child.
    const FIRST_CHILD_OFFSET: usize = 24;

    for page in database.as_chunks_mut::<PAGE_BYTES>().0 {
        if page[PAGE_TYPE] == BRANCH_TYPE {
            page.copy_within(PAGE_ID, FIRST_CHILD_OFFSET);
        }
    }
}

#[test]
fn rejects_a_damaged_structure_even_without_the_hash_check() {
    let truncated = edited_sample(|bytes| bytes.truncate(5 * PAGE_BYTES));
    golden::assert_message("truncated", &import_error_with_flags(truncated.path(), SKIP_HASH));

    // This byte is in the first meta page, which has a separate checksum.
    let bad_header = edited_sample(|bytes| bytes[32] ^= 1);
    golden::assert_message("header", &import_error_with_flags(bad_header.path(), SKIP_HASH));

    let cyclic = edited_sample(|bytes| create_cycles(bytes));
    golden::assert_message("cycle", &import_error_with_flags(cyclic.path(), SKIP_HASH));
}

#[test]
fn rejects_data_beyond_the_quota() {
    let stderr = import_error_with_flags(&sample_snapshot("3.5"), "--quota-backend-bytes=8192");

    assert_contains(&stderr, "8192");
    assert_contains(&stderr, "--quota-backend-bytes");
}

#[test]
#[ignore = "needs etcd"]
fn names_an_unsupported_key_and_suggests_a_fix_that_works() {
    let etcd = Etcd::start();
    let mut client = etcd.server.client();
    // The long key has one byte more than Solder's limit of 1024. The other key is below
    // `/_solder/`, which Solder reserves for itself.
    let long_key = format!("long/{}", "x".repeat(1020));

    for (label, key) in [("too long", long_key.as_str()), ("reserved", "/_solder/access/x")] {
        client.put(key.as_bytes(), b"1").unwrap();
        golden::assert_message(label, &import_error(&etcd.save_snapshot()));

        // The error suggests deleting the key and compacting the history.
        let (revision, _) = client.delete(key.as_bytes()).unwrap();
        etcd.etcdctl().ok(format!("compact --physical {revision}"));
        import_into_new_server(&etcd.save_snapshot());
    }
}

#[test]
#[ignore = "needs etcd"]
fn accepts_the_database_of_etcd_only_after_etcd_stops() {
    let mut etcd = Etcd::start();
    etcd.server.client().put(b"a", b"1").unwrap();
    let database = etcd.server.data_dir().join("member/snap/db");

    golden::assert_message("etcd is running", &import_error_with_flags(&database, SKIP_HASH));

    etcd.server.terminate();
    let solder = import_with_flags(&database, SKIP_HASH).started();
    assert_eq!(solder.cli().ok("get a"), "a\n1\n");
}
