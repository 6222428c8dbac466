//! Tests how a restore treats its destination: it overwrites nothing, and leaves nothing behind if
//! it fails.
//!
//! A restore builds the files in a *staging directory*, and then moves them into place. That is
//! `data.partial` next to a new destination `data`, or `restore.partial` inside an existing one.
//! The marker file `RESTORING` identifies a staging directory, and lists the files to be moved.
//!
//! The new files are built in the staging directory's subdirectory `made`. In these tests,
//! `file.data_dir` is `data` and does not exist at first, and `file.staging_dir` is `data.partial`.
//! A restored directory has the database `db`, the write-ahead log `wal`, and `member.toml`, which
//! the caller's callback adds. `assert_nothing_restored` checks that neither directory exists.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fs, io};

use fastrand::Rng;
use solder_raft_store::snapshot::{SnapshotError, clean_up_unfinished, restore};
use test_support::files::file_names;
use test_support::golden;

use super::fixture::{
    NEW_CLUSTER, SnapshotFile, open_store, restore_options, sample_store, snapshot_bytes,
};
use crate::store::fixture::redact_dir;

const MARKER_CONTENT: &str = "db\nwal\nmember.toml\n";

#[test]
fn corrupt_snapshot_leaves_no_directory() {
    let valid = snapshot_bytes(&sample_store().store);

    for offset in (0..valid.len()).step_by(7) {
        let mut bytes = valid.clone();
        bytes[offset] ^= 0x10;
        let file = SnapshotFile::with_bytes(&bytes);

        assert!(file.restore().is_err(), "byte {offset}");
        file.assert_nothing_restored();
    }
}

#[test]
fn truncated_snapshot_leaves_no_directory() {
    let valid = snapshot_bytes(&sample_store().store);
    let file = SnapshotFile::with_bytes(&valid[..valid.len() - 1]);

    let error = file.restore().unwrap_err();

    golden::assert_message("error", &redact_dir(&error, file.dir.path()));
    file.assert_nothing_restored();
}

#[test]
fn failure_in_the_callback_leaves_no_directory() {
    let file = sample_file();
    let mut reader = file.reader().unwrap();
    let fail = |_: &Path| Err(io::Error::other("injected"));

    let result = restore(&mut reader, &file.data_dir, &restore_options(), Rng::with_seed(1), fail);

    assert!(result.is_err());
    file.assert_nothing_restored();
}

#[test]
fn does_not_overwrite_a_data_directory() {
    let file = sample_file();
    // An empty directory is a valid destination, but a directory with a store is not.
    fs::create_dir(&file.data_dir).unwrap();
    file.restore().unwrap();

    let error = file.restore().unwrap_err();

    assert!(matches!(error, SnapshotError::Exists { .. }), "{error}");
    assert_eq!(open_store(&file.data_dir).store.cluster(), NEW_CLUSTER);
}

#[test]
fn does_not_overwrite_a_regular_file() {
    let file = sample_file();
    fs::write(&file.data_dir, "x").unwrap();

    let error = file.restore().unwrap_err();

    assert!(matches!(error, SnapshotError::Exists { .. }), "{error}");
}

#[test]
fn deletes_an_old_staging_directory_only_if_it_has_the_marker() {
    let file = sample_file();
    fs::create_dir(&file.staging_dir).unwrap();
    fs::write(file.staging_dir.join("unrelated"), "x").unwrap();

    let error = file.restore().unwrap_err();
    let SnapshotError::Exists { path } = error else { panic!("{error}") };
    assert_eq!(path, file.staging_dir);

    fs::write(file.staging_dir.join("RESTORING"), "").unwrap();
    file.restore().unwrap();
    assert!(!file.staging_dir.exists());
}

/// A mount point cannot be replaced by a rename, and contains `lost+found`.
#[test]
fn restores_into_an_empty_mount_point() {
    let file = sample_file();
    fs::create_dir_all(file.data_dir.join("lost+found")).unwrap();
    let inode = fs::metadata(&file.data_dir).unwrap().ino();

    file.restore().unwrap();

    assert_eq!(fs::metadata(&file.data_dir).unwrap().ino(), inode);
    assert_eq!(file_names(&file.data_dir), ["db", "lost+found", "member.toml", "wal"]);
    assert_eq!(open_store(&file.data_dir).store.cluster(), NEW_CLUSTER);
}

#[test]
fn failed_restore_leaves_a_mount_point_unchanged() {
    let truncated = &snapshot_bytes(&sample_store().store)[..500];
    let file = SnapshotFile::with_bytes(truncated);
    fs::create_dir_all(file.data_dir.join("lost+found")).unwrap();

    file.restore().unwrap_err();

    assert_eq!(file_names(&file.data_dir), ["lost+found"]);
}

#[test]
fn interrupted_restore_can_be_repeated() {
    // The power failed after `db` was moved into place, but before `wal` was.
    let file = sample_file();
    let staging_dir = file.data_dir.join("restore.partial");
    fs::create_dir_all(staging_dir.join("made/wal")).unwrap();
    fs::create_dir_all(file.data_dir.join("db")).unwrap();
    fs::write(staging_dir.join("RESTORING"), MARKER_CONTENT).unwrap();

    // The server calls `clean_up_unfinished` when it opens a data directory, and passes whether it
    // found its data there. The function returns false if the restore has to be run again.
    let is_complete = false;
    assert!(!clean_up_unfinished(&file.data_dir, is_complete));

    // A new restore may delete only the files that the marker lists, so any other file stops it.
    let unrelated = file.data_dir.join("unrelated");
    fs::write(&unrelated, "x").unwrap();
    let error = file.restore().unwrap_err();
    assert!(matches!(error, SnapshotError::Exists { .. }), "{error}");

    fs::remove_file(unrelated).unwrap();
    file.restore().unwrap();
    assert_eq!(file_names(&file.data_dir), ["db", "member.toml", "wal"]);
}

#[test]
fn cleans_up_after_a_restore_that_had_moved_all_files() {
    // The power failed just before the empty staging directory was deleted.
    let file = sample_file();
    file.restore().unwrap();
    let staging_dir = file.data_dir.join("restore.partial");
    fs::create_dir_all(staging_dir.join("made")).unwrap();
    fs::write(staging_dir.join("RESTORING"), MARKER_CONTENT).unwrap();

    let is_complete = true;
    assert!(clean_up_unfinished(&file.data_dir, is_complete));

    assert!(!staging_dir.exists());
}

fn sample_file() -> SnapshotFile {
    SnapshotFile::of(&sample_store().store)
}
