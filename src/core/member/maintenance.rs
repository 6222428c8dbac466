//! etcd's maintenance requests: snapshots, defragmentation, alarms, leadership transfer and status.

use std::path::PathBuf;
use std::rc::Rc;

use solder_base::signal::within;
use solder_base::types::{
    AlarmKind, AlarmRequest, Bytes, Command, Error, NodeId, Outcome, Revision, Term,
};
use solder_engine::Engine;
use solder_engine::storage::defragment::DefragmentError;
use solder_engine::storage::pins::HistoryPin;
use solder_event_loop::EngineHandle;
use solder_mvcc::store::RevisionHash;
use solder_replica::snapshot::{self, SnapshotCursor, SnapshotScope};

use crate::Member;

/// The size of a snapshot chunk. Each chunk costs a round trip to the store thread.
const CHUNK_BYTES: usize = 128 << 10;

/// The response to etcd's status request.
pub struct Status {
    pub db_size_bytes: u64,
    pub db_in_use_bytes: u64,
    pub quota_bytes: u64,
    pub leader: Option<NodeId>,
    pub raft_index: u64,
    pub applied_index: u64,
    pub term: Term,
    pub is_learner: bool,
    pub alarms: Vec<(NodeId, AlarmKind)>,
}

/// Snapshots, defragmentation, alarms, hashes, status and leadership transfer.
#[derive(Clone, Copy)]
pub struct MaintenanceHandle<'a> {
    pub(super) member: &'a Member,
}

impl MaintenanceHandle<'_> {
    /// Releases unused disk space, and returns when that is done. Writes continue in the meantime.
    pub async fn defragment(self) -> Result<(), DefragmentError> {
        self.member.engine.defragment().await
    }

    pub fn data_dir(self) -> PathBuf {
        self.member.engine.options().data_dir.clone()
    }

    /// The current rows of the store's `members` table.
    pub(crate) async fn member_rows(self) -> Result<Vec<(NodeId, Bytes)>, Error> {
        self.member.read_barrier().await?;
        self.member.engine.query(|store_worker| Ok(store_worker.store().members()?)).await
    }

    /// The hash of all keys at `revision`, or at the current revision if it is 0.
    pub async fn hash_kv(self, revision: Revision) -> Result<RevisionHash, Error> {
        self.member.engine.checks().hash_kv(revision).await
    }

    /// The hash of all keys at the current revision. It also checks the whole store. If the store is
    /// damaged, this fails and starts the repair.
    pub async fn check_and_hash(self) -> Result<RevisionHash, Error> {
        self.member.engine.checks().checked_hash_kv(Revision(0)).await
    }

    /// Checks whether `proof` was made with this cluster's CA key (`CaBackup::proof`). Returns
    /// `None` if this member does not have the key.
    pub fn verify_ca_proof(self, proof: &[u8]) -> Option<bool> {
        self.member.certificates().verify_ca_proof(proof)
    }

    /// Starts a snapshot of the current store, to be read in chunks. Include keys that are hidden
    /// from clients only after `verify_ca_proof` has returned true.
    pub async fn snapshot(self, content: SnapshotScope) -> Result<SnapshotReader, Error> {
        let begin = self.member.engine.query(move |store_worker| {
            let cursor = SnapshotCursor::begin(store_worker.store(), content)?;
            let pin = store_worker.pin(cursor.pinned());
            Ok(PinnedCursor { cursor, pin })
        });

        let position = begin.await?;
        Ok(SnapshotReader { engine: self.member.engine.clone(), position: Some(position) })
    }

    /// Returns the alarm that was changed, if any.
    pub async fn change_alarm(self, request: AlarmRequest) -> Result<Option<AlarmRequest>, Error> {
        let applied = self.member.propose(Command::Alarm(request)).await?;
        match applied.outcome {
            Outcome::Alarm { touched, .. } => Ok(touched),
            outcome => unreachable!("an alarm led to {outcome:?}"),
        }
    }

    pub async fn alarms(self) -> Result<Vec<(NodeId, AlarmKind)>, Error> {
        self.member.read_barrier().await?;
        Ok(self.member.engine.read(Engine::alarms))
    }

    /// Transfers leadership and waits until `to` is the leader. Fails with `NotLeader` unless this
    /// member is the leader.
    pub async fn transfer_leadership(self, to: NodeId) -> Result<(), Error> {
        let engine = &self.member.engine;
        if !engine.status().is_leader {
            return Err(Error::NotLeader);
        }
        if !engine.status().is_voter(to) {
            return Err(Error::BadLeaderTransferee);
        }
        if to == engine.id() {
            return Ok(());
        }

        engine.begin_leader_transfer(Some(to)).await?;

        // The transfer ends after one election timeout. Another election may follow, which any
        // member can win.
        let timeout = 2 * engine.timing().election;
        let elected = engine.wait_until(|| engine.status().leader == Some(to));
        within(timeout, elected).await.ok_or(Error::TransferTimeout)
    }

    pub fn status(self) -> Status {
        let engine = &self.member.engine;
        let status = engine.status();
        let metrics = engine.read(Engine::metrics);

        // Changes reach the database file minutes later, but count against the quota immediately.
        let db_in_use_bytes = metrics.db_used_bytes + metrics.pending_bytes;

        Status {
            db_size_bytes: metrics.db_file_bytes.max(db_in_use_bytes),
            db_in_use_bytes,
            quota_bytes: metrics.quota_bytes,
            leader: status.leader,
            raft_index: metrics.proposals_committed,
            applied_index: status.storage.applied.0,
            term: status.term,
            is_learner: self.member.is_learner(),
            alarms: engine.read(Engine::alarms),
        }
    }
}

/// A snapshot that is being read.
pub struct SnapshotReader {
    engine: Rc<EngineHandle>,
    /// `None` after an error, or if a `next` future was dropped.
    position: Option<PinnedCursor>,
}

/// A position in a snapshot. It moves to the store thread for each read.
struct PinnedCursor {
    cursor: SnapshotCursor,
    /// Keeps compaction from removing the history that the cursor reads.
    pin: HistoryPin,
}

impl SnapshotReader {
    /// An estimate of the bytes that are still to come; 0 only at the end, or after `next` has
    /// failed.
    pub fn remaining_bytes(&self) -> u64 {
        self.position.as_ref().map_or(0, |position| position.cursor.remaining_bytes())
    }

    /// Returns the next chunk of at most 128 KiB, or `None` once the snapshot is complete.
    ///
    /// Fails with `Timeout` if the reader was idle for so long that its pin expired. The reader is
    /// unusable after an error, or after a call whose future was dropped.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, Error> {
        loop {
            match self.read_chunk().await? {
                // In heavily compacted history, a chunk can be empty although more data follows.
                Some(chunk) if chunk.is_empty() => {}
                chunk => return Ok(chunk),
            }
        }
    }

    async fn read_chunk(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let PinnedCursor { mut cursor, pin } = self.position.take().ok_or(Error::Timeout)?;
        let read = self.engine.scan(move |store_worker| {
            store_worker.touch(&pin)?;
            let chunk = snapshot::next_chunk(store_worker.store(), &mut cursor, CHUNK_BYTES)?;
            Ok((chunk, PinnedCursor { cursor, pin }))
        });

        let (chunk, position) = read.await?;
        self.position = Some(position);
        Ok(chunk)
    }
}
