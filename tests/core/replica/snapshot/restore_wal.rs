//! Tests the write-ahead log (WAL) that a restore creates. It must be empty, belong to the new
//! cluster, and continue after the last entry in the snapshot.
//!
//! The snapshot comes from `OLD_MEMBER` of `OLD_CLUSTER`, and is restored as `NEW_MEMBER` of
//! `NEW_CLUSTER`.

use fastrand::Rng;
use solder_base::types::{ClusterId, Entry, EntryId, HardState, Membership, NodeId, Payload, Term};
use solder_replica::boot::{self, RecoveredLog};
use solder_wal::{Record, Recovered, StoreCheckpoint, Wal, WalDirectory, WalError};

use super::fixture::{
    NEW_CLUSTER, NEW_MEMBER, OLD_CLUSTER, OLD_MEMBER, SnapshotFile, open_store, sample_store,
    wal_options,
};

/// The term of the entries in `sample_store`.
const SNAPSHOT_TERM: Term = Term(3);

#[test]
fn restored_wal_belongs_to_the_new_member() {
    let dir = RestoredDir::new();

    assert!(matches!(dir.open_wal_as(OLD_CLUSTER, NEW_MEMBER), Err(WalError::Foreign { .. })));
    assert!(matches!(dir.open_wal_as(NEW_CLUSTER, OLD_MEMBER), Err(WalError::Foreign { .. })));
    dir.open_wal();
}

#[test]
fn restored_wal_is_empty() {
    let dir = RestoredDir::new();

    let (_, recovered) = dir.open_wal();

    assert_eq!(recovered.start, dir.last_entry);
    assert_eq!(recovered.entries, []);
    assert_eq!(recovered.warning, None);
    assert_eq!(recovered.hard_state, HardState { term: SNAPSHOT_TERM, vote: None });
}

#[test]
fn restored_wal_starts_where_the_store_ends() {
    let dir = RestoredDir::new();
    let id = EntryId { term: SNAPSHOT_TERM.next(), index: dir.last_entry.index.next() };
    let next_entry = Entry { id, payload: Payload::Empty };

    let (mut wal, _) = dir.open_wal();
    wal.write(&[Record::Entry(next_entry.clone())], &new_members()).unwrap();
    wal.sync().unwrap();
    drop(wal);

    let (_, recovered) = dir.open_wal();
    assert_eq!(recovered.start, dir.last_entry);
    assert_eq!(recovered.entries, [next_entry]);

    // A server that starts on this directory finds no gap between the store and the WAL.
    // `log_start` would be set if the server had to restart the log at the store's last entry.
    let log = RecoveredLog {
        loss: None,
        hard_state: recovered.hard_state,
        start: recovered.start,
        entries: Vec::new(),
        committed: None,
    };
    let boot = boot::reconcile(&open_store(&dir.file.data_dir).store, log).unwrap();
    assert_eq!(boot.log_start, None);
    assert_eq!(boot.restored.applied, dir.last_entry);
}

/// A data directory that was just restored from a snapshot of `sample_store`.
struct RestoredDir {
    file: SnapshotFile,
    /// The last entry that the snapshot includes.
    last_entry: EntryId,
}

impl RestoredDir {
    fn new() -> RestoredDir {
        let file = SnapshotFile::of(&sample_store().store);
        let last_entry = file.restore().unwrap().applied;
        RestoredDir { file, last_entry }
    }

    #[track_caller]
    fn open_wal(&self) -> (Wal<WalDirectory>, Recovered) {
        self.open_wal_as(NEW_CLUSTER, NEW_MEMBER).unwrap()
    }

    fn open_wal_as(
        &self,
        cluster: ClusterId,
        member: NodeId,
    ) -> Result<(Wal<WalDirectory>, Recovered), WalError> {
        let disk = WalDirectory::open(self.file.data_dir.join("wal")).unwrap();
        let checkpoint = StoreCheckpoint {
            applied: self.last_entry.index,
            catching_up: false,
            members: &new_members(),
        };
        Wal::open(disk, wal_options(cluster, member), checkpoint, Rng::with_seed(2))
    }
}

fn new_members() -> Membership {
    Membership::from_voters([NEW_MEMBER])
}
