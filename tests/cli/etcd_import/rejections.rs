//! A damaged file, or data that Solder cannot hold, gets a clear error and changes nothing.

use std::fs;

use tempfile::NamedTempFile;

use super::{Etcd, Target, assert_rejected, sample, text};
use crate::cli::running::assert_has;

const PAGE_BYTES: usize = 4096;
const SKIP_HASH: &[&str] = &["--skip-hash-check"];

fn edited_sample(edit: impl FnOnce(&mut Vec<u8>)) -> NamedTempFile {
    let mut bytes = fs::read(sample("3.5")).expect("the sample exists");
    edit(&mut bytes);

    let file = NamedTempFile::new().expect("a temporary file");
    fs::write(&file, bytes).expect("free space");
    file
}

#[test]
fn a_changed_byte_is_rejected() {
    let file = edited_sample(|bytes| bytes[3 * PAGE_BYTES - 1] ^= 1);
    let file = text(file.path());

    assert_rejected(file, &[], "checksum is wrong");
    assert_has(&Target::new().board.refused(&["snapshot", "status", file]), "checksum is wrong");
}

#[test]
fn a_file_without_a_hash_needs_a_flag() {
    let file = edited_sample(|bytes| bytes.truncate(bytes.len() - 32));
    let file = text(file.path());

    assert_rejected(file, &[], "--skip-hash-check");
    Target::new().import(file, SKIP_HASH);
}

#[test]
fn a_damaged_structure_is_rejected_even_without_the_hash() {
    let truncated = edited_sample(|bytes| bytes.truncate(5 * PAGE_BYTES));
    assert_rejected(text(truncated.path()), SKIP_HASH, "truncated");

    let bad_meta = edited_sample(|bytes| bytes[32] ^= 1);
    assert_rejected(text(bad_meta.path()), SKIP_HASH, "header is damaged");

    // Make each branch page its own first child.
    let cyclic = edited_sample(|bytes| {
        for branch in bytes.chunks_exact_mut(PAGE_BYTES).filter(|page| page[8..10] == [1, 0]) {
            branch.copy_within(0..8, 24);
        }
    });
    assert_rejected(text(cyclic.path()), SKIP_HASH, "do not form a tree");
}

#[test]
fn data_beyond_the_quota_is_rejected() {
    assert_rejected(&sample("3.5"), &["--quota-backend-bytes=8192"], "the quota is 8192");
}

#[test]
fn an_unsupported_key_is_named_and_the_suggested_fix_works() {
    let Some(etcd) = Etcd::start(&[]) else { return };
    let long_key = format!("long/{}", "x".repeat(1020));

    for (key, reason) in [
        (&*long_key, "too long: \"long/xxx"),
        ("/_solder/access/x", "\"/_solder/access/x\", but Solder reserves"),
    ] {
        etcd.server.client().put(key.as_bytes(), b"1").expect("etcd accepts it");
        assert_rejected(&etcd.save(), &[], reason);

        let (revision, _) = etcd.server.client().delete(key.as_bytes()).expect("etcd responds");
        etcd.run_tool("etcdctl", &["compact", "--physical", &revision.to_string()]);
        Target::new().import(&etcd.save(), &[]);
    }
}

#[test]
fn the_database_of_etcd_is_accepted_only_after_etcd_stops() {
    let Some(mut etcd) = Etcd::start(&[]) else { return };
    etcd.server.client().put(b"a", b"1").expect("etcd responds");
    let database = etcd.server.data_dir().join("member/snap/db");
    assert_rejected(text(&database), SKIP_HASH, "Stop etcd first");

    etcd.server.terminate();

    let target = Target::serving(text(&database), SKIP_HASH);
    assert_eq!(target.board.ok(&["get", "a"]), "a\n1\n");
}
