//! Reads a data directory without a server. Nothing is written, so its disk may be read-only.
//!
//! Entries that are only in the WAL are applied in memory, up to `PENDING_BYTES_MAX`. The server
//! applies a larger command in parts, which it writes to the database. If such a command did not
//! finish, its client never got a response, and it is left out.

use std::path::Path;
use std::sync::Arc;

use solder_base::types::{Entry, Index, Membership, NodeId, Payload};
use solder_mvcc::store::{ApplyStatus, Lmdb, Options, Store, StoreError};
use solder_wal::{self as wal, StoreCheckpoint, WalDirectory};

use super::SnapshotError;

/// The memory limit for replayed changes. It exceeds the limit of any running board.
const PENDING_BYTES_MAX: u64 = 64 << 20;

/// Which entries of the WAL `open_offline` applies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Replay {
    /// The store is not checked either.
    Nothing,
    /// The entries that the WAL has recorded as committed, or all entries of a sole voter.
    Committed,
    /// A WAL records only later that an entry is committed. After a power cut, its last entries can
    /// therefore be acknowledged writes.
    All,
}

pub struct OfflineStore {
    pub store: Store,
    /// The member that has written the WAL.
    pub member: Option<NodeId>,
    /// The entries of the WAL that the store lacks.
    pub unapplied: Vec<Entry>,
    /// What has ended the replay. Unless `Store::was_checked`, reading keys could crash LMDB.
    pub error: Option<SnapshotError>,
}

/// Opens the store of a data directory, and replays its WAL. `None`: the directory has never
/// belonged to a cluster.
pub fn open_offline(dir: &Path, replay: Replay) -> Result<Option<OfflineStore>, SnapshotError> {
    if !dir.join("db/data.mdb").exists() {
        return Ok(None);
    }
    let lmdb = Lmdb::open_read_only(&dir.join("db"))?;
    let options = Options { pending_bytes_max: PENDING_BYTES_MAX, ..Options::default() };
    let store = Store::open(Arc::new(lmdb), options)?;
    if !store.is_initialised() {
        return Ok(None);
    }

    let mut offline = OfflineStore { store, member: None, unapplied: Vec::new(), error: None };
    offline.error = offline.replay(dir, replay).err();
    Ok(Some(offline))
}

impl OfflineStore {
    /// Returns whether the store has every entry of the WAL.
    pub fn is_complete(&self) -> bool {
        self.error.is_none() && self.unapplied.is_empty()
    }

    /// Returns the store, unless the replay has failed.
    pub fn into_store(self) -> Result<Store, SnapshotError> {
        self.error.map_or(Ok(self.store), Err)
    }

    fn replay(&mut self, dir: &Path, replay: Replay) -> Result<(), SnapshotError> {
        if replay == Replay::Nothing {
            return self.read_wal(&dir.join("wal")).map(drop);
        }

        // The mark is set while the store holds only part of a copy from another member.
        if self.store.receive_mark().is_some() {
            let what = "the store is catching up: save the snapshot from another member";
            return Err(SnapshotError::NoStore { path: dir.to_owned(), what });
        }
        self.store.check_once()?;
        let committed = self.read_wal(&dir.join("wal"))?;

        let mut applied = 0;
        for entry in &self.unapplied {
            let is_wanted = replay == Replay::All
                || entry.index() <= committed
                || self
                    .member
                    .is_some_and(|id| is_committed_alone(entry, self.store.membership(), id));
            if !is_wanted || !apply(&mut self.store, entry)? {
                break;
            }
            applied += 1;
        }
        self.unapplied.drain(..applied);
        Ok(())
    }

    /// Sets `member` and `unapplied`, and returns the index that is known to be committed.
    fn read_wal(&mut self, dir: &Path) -> Result<Index, SnapshotError> {
        let mut disk = WalDirectory::open_read_only(dir)
            .map_err(|error| SnapshotError::io(dir, "cannot be read", error))?;
        let checkpoint = StoreCheckpoint {
            applied: self.store.applied().index,
            catching_up: self.store.receive_mark().is_some(),
            members: self.store.membership(),
        };
        let Some((header, log)) = wal::peek(&mut disk, checkpoint)? else { return Ok(Index(0)) };

        if header.cluster != self.store.cluster() {
            return Err(SnapshotError::NoStore {
                path: dir.to_path_buf(),
                what: "the WAL and the database belong to different clusters. Two data directories \
                       have been mixed up",
            });
        }
        self.member = Some(header.member);

        // A WAL from before the store caught up is useless.
        if log.start == self.store.applied() {
            self.unapplied = log.entries;
        }
        Ok(log.committed.map_or(Index(0), |committed| committed.index))
    }
}

/// Applies an entry. Returns false if it does not fit in memory. Reads then see none of its
/// changes.
fn apply(store: &mut Store, entry: &Entry) -> Result<bool, StoreError> {
    loop {
        match store.apply(entry)? {
            ApplyStatus::Done(_) => return Ok(true),
            // A large command pauses between parts. Nothing is flushed here, so memory that is used
            // up never becomes free.
            ApplyStatus::Paused if store.pending_full() => return Ok(false),
            ApplyStatus::Paused => {}
        }
    }
}

/// Returns whether the entry is committed just by being in this WAL, which holds only for a single
/// voter. With more voters, one WAL does not show what the others have. An entry that adds a second
/// voter already needs that voter's acknowledgement (Raft thesis 4.1).
fn is_committed_alone(entry: &Entry, members: &Membership, voter: NodeId) -> bool {
    let after = match &entry.payload {
        Payload::Membership { change, .. } => members.with_change(*change),
        Payload::Empty | Payload::Command { .. } => Some(members.clone()),
    };

    let is_sole_voter = |members: &Membership| members.voters.iter().eq([&voter]);
    is_sole_voter(members) && after.is_some_and(|after| is_sole_voter(&after))
}
