//! Reads a snapshot of etcd 3.3 or later, so that a restore can import it.
//!
//! etcd and Solder store the same things: a history of changes in order of revision, leases, users
//! and roles. So the import keeps every revision, and needs no sorting. It reads the file three
//! times, and holds only the leases, the users and one block of records in memory:
//!
//! 1. `file` verifies the checksum, and opens the database inside the file (`bbolt`).
//! 2. `scan` checks every row, so that a bad file is rejected before anything is written.
//! 3. `EtcdBlocks` passes the data to the restore, as the blocks of one of Solder's snapshots.

mod auth;
mod bbolt;
mod checksums;
mod error;
mod file;
mod records;
mod scan;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use solder_base::types::{AuthState, ClusterId, EntryId, Membership, Revision, USERS_ROW};
use solder_cli_base::progress;
use solder_replica::snapshot::{
    self, Block, BlockSource, Head, SnapshotError, SnapshotExtract, SnapshotSummary,
};

use self::bbolt::{Cursor, Database};
use self::error::ImportError;
pub use self::file::{HashCheck, has_hash};
use self::scan::Contents;

/// The imported data counts as the first entry of the new Raft log. A member that joins later lacks
/// this entry, and therefore receives a copy of the store.
const APPLIED: EntryId = EntryId::new(1, 1);

/// A block ends with the record that brings it to this size.
const BLOCK_BYTES: u64 = 32 << 10;

/// A verified snapshot of etcd, whose data Solder can hold.
pub struct EtcdSnapshot {
    path: PathBuf,
    database: Database,
    contents: Contents,
}

impl EtcdSnapshot {
    /// Reads and checks the whole file, and shows the progress on a terminal.
    pub fn open(path: &Path, check: HashCheck) -> Result<EtcdSnapshot, SnapshotError> {
        let database = file::open(path, check).map_err(|error| error.in_file(path))?;
        let contents = progress::during("checking etcd's data", || scan::scan(&database))
            .map_err(|error| error.in_file(path))?;

        Ok(EtcdSnapshot { path: path.to_owned(), database, contents })
    }

    /// The summary for `snapshot status`. The hash and the totals are those of etcdutl 3.5.
    pub fn summary(&self) -> SnapshotSummary {
        let Head { cluster, applied, revision, compacted, .. } = self.head();
        SnapshotSummary {
            hash: self.contents.status_hash,
            cluster,
            applied,
            revision,
            compacted,
            total_keys: self.contents.rows,
            leases: self.contents.leases.len() as u64,
            total_size: self.database.size_bytes(),
            version: snapshot::VERSION,
        }
    }

    /// The number of members in etcd's cluster.
    pub fn members(&self) -> u64 {
        self.contents.members
    }

    /// Everything except the keys.
    pub(crate) fn extract(&self) -> SnapshotExtract {
        let Contents { auth, leases, .. } = &self.contents;

        let mut members = Vec::new();
        if *auth != AuthState::default() {
            members.push((USERS_ROW, auth.encode()));
        }

        let leases = leases.iter().map(|(&id, &lease)| (id, lease)).collect();
        SnapshotExtract { head: self.head(), members, leases, keys: BTreeMap::new() }
    }

    /// The input for a restore.
    pub fn blocks(&self) -> impl BlockSource + '_ {
        let SnapshotExtract { members, leases, .. } = self.extract();
        EtcdBlocks {
            snapshot: self,
            first_blocks: vec![Block::Members(members), Block::Leases(leases)].into_iter(),
            history: self.contents.history.clone(),
            history_bytes_read: 0,
        }
    }

    fn head(&self) -> Head {
        Head {
            // etcd's database does not record its cluster, so the data identifies the snapshot.
            cluster: ClusterId(self.contents.data_hash.into()),
            applied: APPLIED,
            revision: self.contents.revision,
            compacted: self.contents.compaction.scheduled,
            state_hash: self.contents.data_hash,
            membership: Membership::default(),
            alarms: Vec::new(),
        }
    }
}

struct EtcdBlocks<'a> {
    snapshot: &'a EtcdSnapshot,
    /// The blocks before the records.
    first_blocks: std::vec::IntoIter<Block>,
    history: Cursor,
    history_bytes_read: u64,
}

impl EtcdBlocks<'_> {
    fn next_records(&mut self) -> Result<Option<Block>, ImportError> {
        let EtcdSnapshot { database, contents, .. } = self.snapshot;

        let mut block = Vec::new();
        let mut block_bytes = 0;
        while block_bytes < BLOCK_BYTES
            && let Some(row) = self.history.next(database)?
        {
            let value = scan::read_value(database, b"key", &row)?;
            self.history_bytes_read += row.value_bytes();

            if let Some(record) = records::decode(&row.key, &value, contents.compaction.scheduled)?
            {
                block_bytes += record.weight_bytes();
                block.push(record);
            }
        }

        progress::set_fraction(self.history_bytes_read, contents.history_bytes);
        if block.is_empty() { Ok(None) } else { Ok(Some(Block::Records(block))) }
    }
}

impl BlockSource for EtcdBlocks<'_> {
    fn path(&self) -> &Path {
        &self.snapshot.path
    }

    fn head(&mut self) -> Result<Box<Head>, SnapshotError> {
        Ok(Box::new(self.snapshot.head()))
    }

    fn next_block(&mut self) -> Result<Option<Block>, SnapshotError> {
        match self.first_blocks.next() {
            Some(block) => Ok(Some(block)),
            None => self.next_records().map_err(|error| error.in_file(self.path())),
        }
    }

    fn finished_compaction(&self, _: &Head) -> Revision {
        self.snapshot.contents.compaction.finished
    }

    fn corrupt(&self, what: &'static str) -> SnapshotError {
        ImportError::Damaged(what).in_file(self.path())
    }
}
