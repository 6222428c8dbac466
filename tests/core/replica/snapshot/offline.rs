//! Tests saving a snapshot from the data directory of a server that is not running.
//!
//! After a power loss, the newest entries are only in the write-ahead log (WAL). The snapshot may
//! include them only if they are certain to be committed. Saving never modifies the directory.
//!
//! The store keeps applied changes in memory until a *flush* writes them to its database.
//! `CrashedServer` imitates a power loss by applying entries without a flush, and writing them to a
//! WAL. `golden::assert_message` compares a text with the section of that name in the `.golden`
//! file next to this one.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use solder_base::types::{ClusterId, EntryId, MembershipChange, NodeId};
use solder_mvcc::store::{StoreError, TransferBase};
use solder_replica::snapshot::{SnapshotError, SnapshotScope, SnapshotSummary, save_offline};
use tempfile::TempDir;
use test_support::golden;
use test_support::store::StoreExt as _;

use super::fixture::{
    LMDB_OPTIONS, OLD_CLUSTER, SAMPLE_LEASE, SnapshotFile, apply_sample_entries,
    clear_sample_alarm, empty_store_on, open_store, snapshot_bytes, write_wal,
};
use crate::mvcc::store::commands::{command_payload, membership_payload, put_with_lease};
use crate::mvcc::store::fixture::{open_lmdb, redact_dir, temp_dir};

/// Everything in the WAL of a sole voter is committed.
#[test]
fn includes_the_wal_of_a_sole_voter() {
    let server = CrashedServer::sole_voter();

    assert_saves(&server, &server.snapshot_with_wal);
}

/// With several voters, one WAL does not show which of its entries are committed.
#[test]
fn omits_the_wal_if_there_are_other_voters() {
    let server = CrashedServer::with_other_voters(&[NodeId(5), NodeId(6)]);

    assert_saves(&server, &server.snapshot_without_wal);
}

fn assert_saves(server: &CrashedServer, expected: &[u8]) {
    let files_before = server.read_files();

    let summary = server.save().unwrap();

    let saved = fs::read(&server.output).unwrap();
    assert!(saved == expected, "the snapshot differs");
    assert_eq!(SnapshotFile::with_bytes(&saved).verify().unwrap(), summary);
    assert!(server.read_files() == files_before, "the data directory was modified");

    // A second attempt does not overwrite the snapshot.
    assert!(matches!(server.save(), Err(SnapshotError::Exists { .. })));
}

#[test]
fn rejects_a_directory_that_is_in_use() {
    let server = CrashedServer::sole_voter();
    let _open_store = open_store(&server.data_dir);

    let error = server.save().unwrap_err();

    assert!(matches!(error, SnapshotError::Store(StoreError::InUse { .. })), "{error}");
    assert!(!server.output.exists());
}

#[test]
fn rejects_a_missing_directory() {
    let dir = temp_dir();
    let missing = dir.path().join("missing");
    let output = dir.path().join("snapshot");

    let error = save_offline(&missing, &output, SnapshotScope::Full).unwrap_err();

    golden::assert_message("error", &redact_dir(&error, dir.path()));
    assert!(!missing.exists());
    assert!(!output.exists());
}

#[test]
fn rejects_the_wal_of_another_cluster() {
    let server = CrashedServer::sole_voter();
    let applied = open_store(&server.data_dir).store.applied();
    let wal_dir = server.data_dir.join("wal");
    fs::remove_dir_all(&wal_dir).unwrap();
    write_wal(&wal_dir, ClusterId(0xbad), applied, Vec::new());

    let error = server.save().unwrap_err();

    assert!(matches!(&error, SnapshotError::NoStore { path, .. } if *path == wal_dir), "{error}");
    assert!(!server.output.exists());
}

/// `receive_begin` starts to copy another member's store, and marks the database as incomplete
/// until the copy ends. Index 1000 only has to be ahead of this store.
#[test]
fn rejects_a_store_that_is_catching_up() {
    let server = CrashedServer::sole_voter();
    let base = TransferBase { applied: EntryId::new(3, 1000), ..TransferBase::default() };
    open_store(&server.data_dir).store.receive_begin(base).unwrap();

    let error = server.save().unwrap_err();

    golden::assert_message("error", &redact_dir(&error, server.dir.path()));
    assert!(!server.output.exists());
}

/// A data directory with the sample store in its database, and 50 more puts only in its WAL.
struct CrashedServer {
    dir: TempDir,
    data_dir: PathBuf,
    /// Where `save` writes the snapshot.
    output: PathBuf,
    /// The snapshots of the store before and after those puts.
    snapshot_without_wal: Vec<u8>,
    snapshot_with_wal: Vec<u8>,
}

impl CrashedServer {
    fn sole_voter() -> CrashedServer {
        CrashedServer::with_other_voters(&[])
    }

    fn with_other_voters(voters: &[NodeId]) -> CrashedServer {
        let dir = temp_dir();
        let data_dir = dir.path().join("data");
        fs::create_dir(&data_dir).unwrap();

        let mut fixture = empty_store_on(open_lmdb(&data_dir.join("db"), &LMDB_OPTIONS));
        for &id in voters {
            fixture.apply_payload(membership_payload(MembershipChange::AddVoter(id), ""));
        }
        apply_sample_entries(&mut fixture);
        clear_sample_alarm(&mut fixture);
        fixture.flush();
        let snapshot_without_wal = snapshot_bytes(&fixture.store);

        let mut entries = Vec::new();
        for n in 0..50 {
            let command = put_with_lease(format!("late/{n}"), "x", SAMPLE_LEASE);
            let entry = fixture.next_entry(command_payload(&command));
            // The put is never flushed, so the database does not get it.
            fixture.store.apply_fully(&entry).unwrap();
            entries.push(entry);
        }
        write_wal(&data_dir.join("wal"), OLD_CLUSTER, fixture.store.flushed(), entries);
        let snapshot_with_wal = snapshot_bytes(&fixture.store);

        let output = dir.path().join("snapshot");
        CrashedServer { dir, data_dir, output, snapshot_without_wal, snapshot_with_wal }
    }

    fn save(&self) -> Result<SnapshotSummary, SnapshotError> {
        save_offline(&self.data_dir, &self.output, SnapshotScope::Full)
    }

    /// Returns the content of all files in the data directory, except lock files.
    fn read_files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = BTreeMap::new();
        for subdir in ["db", "wal"] {
            for file in fs::read_dir(self.data_dir.join(subdir)).unwrap() {
                let file = file.unwrap();
                if !file.file_name().to_string_lossy().to_lowercase().contains("lock") {
                    files.insert(file.path(), fs::read(file.path()).unwrap());
                }
            }
        }
        files
    }
}
