//! Tests what a salvage keeps and reports. `store::damaged_files` salvages randomly damaged files.

use std::fs;
use std::path::PathBuf;

use solder_base::types::{Command, Entry, EntryId};
use solder_mvcc::store::{Loss, Table, TransferBase};
use solder_replica::snapshot::{Salvage, SnapshotScope, extract, save_offline};
use tempfile::TempDir;
use test_support::files::file_names;

use super::fixture::{
    LMDB_OPTIONS, OLD_CLUSTER, SnapshotFile, empty_store_on, open_store, write_wal,
};
use crate::mvcc::store::commands::{add_user, command_payload, delete, put, touch};
use crate::mvcc::store::fixture::{open_lmdb, remove_digests, temp_dir};

#[test]
fn a_flipped_value_costs_only_its_key() {
    let board = Board::with_wal(&[put("late", "1"), touch("lamp"), put("door", "shut")]);
    board.flip(b"bright");
    board.flip(b"ajar");
    let backup = board.0.path().join("backup");
    assert!(save_offline(board.0.path(), &backup, SnapshotScope::Full).is_err());

    let (keys, losses) = board.salvage();

    assert_eq!(keys, ["door=shut", "late=1"]);
    assert_eq!(losses, [Loss::History, Loss::Value { key: "lamp".into() }]);
}

#[test]
fn a_damaged_index_costs_nothing() {
    let board = Board::with_wal(&[]);
    board.flip(b"lamp\0\0");

    assert_eq!(board.salvage(), (vec!["door=ajar".into(), "lamp=bright".into()], vec![]));
}

#[test]
fn a_key_stays_deleted_if_both_tables_lose_the_delete() {
    let board = Board::with_wal(&[]);
    board.flip(b"guest\0");

    let (keys, losses) = board.salvage();

    assert_eq!(keys, ["door=ajar", "lamp=bright"]);
    assert!(losses.contains(&Loss::DoubtfulKey { key: "guest".into(), is_kept: false }));
}

#[test]
fn reports_damaged_users_and_a_missing_wal() {
    let board = Board::with_wal(&[]);
    open_store(board.0.path()).backend.write(&mut |txn| txn.clear(Table::Members)).unwrap();
    fs::remove_dir_all(board.0.path().join("wal")).unwrap();

    let (_, losses) = board.salvage();

    assert!(matches!(losses[..], [Loss::LaterChanges { .. }, Loss::Users { .. }]), "{losses:?}");
}

#[test]
fn reads_the_database_of_an_older_version() {
    let board = Board::with_wal(&[]);
    remove_digests(&*open_store(board.0.path()).backend);
    board.flip(b"bright");

    let (keys, losses) = board.salvage();

    assert_eq!(keys, ["door=ajar"]);
    assert_eq!(losses, [Loss::History, Loss::NoDigests, Loss::Value { key: "lamp".into() }]);
}

#[test]
fn reads_the_file_that_an_unfinished_repair_has_set_aside() {
    let board = Board::with_wal(&[]);
    let mut store = open_store(board.0.path()).store;
    store.mark_damaged();
    store.receive_begin(TransferBase::default()).unwrap();
    drop(store);

    assert_eq!(board.salvage().0, ["door=ajar", "lamp=bright"]);
}

/// The data directory of a stopped board.
struct Board(TempDir);

impl Board {
    fn with_wal(commands: &[Command]) -> Board {
        let dir = temp_dir();
        let mut fixture = empty_store_on(open_lmdb(&dir.path().join("db"), &LMDB_OPTIONS));
        for (key, value) in [("lamp", "dim"), ("lamp", "bright"), ("door", "ajar"), ("guest", "in")]
        {
            fixture.put(key, value);
        }
        fixture.apply_ok(&delete("guest"));
        fixture.apply_ok(&add_user("root"));
        fixture.flush();

        let start = fixture.store.applied();
        let entries = (start.index.0 + 1..).zip(commands).map(|(index, command)| Entry {
            id: EntryId::new(start.term.0, index),
            payload: command_payload(command),
        });
        write_wal(&dir.path().join("wal"), OLD_CLUSTER, start, entries.collect());
        Board(dir)
    }

    fn database(&self) -> PathBuf {
        self.0.path().join("db/data.mdb")
    }

    /// Flips a bit wherever the database contains `text`.
    fn flip(&self, text: &[u8]) {
        let mut bytes = fs::read(self.database()).unwrap();
        for at in 0..bytes.len() {
            bytes[at] ^= u8::from(bytes[at..].starts_with(text));
        }
        fs::write(self.database(), bytes).unwrap();
    }

    /// Returns the keys of the snapshot, which must be restorable, and the losses.
    fn salvage(&self) -> (Vec<String>, Vec<Loss>) {
        let before = fs::read(self.database()).unwrap();
        let out_dir = temp_dir();
        let out = out_dir.path().join("snapshot");

        let keep_doubtful = false;
        let salvage =
            Salvage::read(self.0.path(), &out_dir.path().join("db"), keep_doubtful).unwrap();
        salvage.write_snapshot(&mut fs::File::create(&out).unwrap(), &out).unwrap();
        let losses = salvage.losses().to_vec();
        drop(salvage);

        assert_eq!(file_names(out_dir.path()), ["snapshot"]);
        assert!(fs::read(self.database()).unwrap() == before, "the database was modified");
        SnapshotFile::with_bytes(&fs::read(&out).unwrap()).restore().unwrap();

        let records = extract(&out, |_| true).unwrap().keys.into_values();
        let keys =
            records.map(|row| format!("{}={}", row.key.escape_ascii(), row.value.escape_ascii()));
        (keys.collect(), losses)
    }
}
