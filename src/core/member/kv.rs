//! The basic client requests: proposals, reads, watches and compaction. `Member::propose` is in
//! `hidden_keys`, which protects Solder's own keys under `/_solder/`.

use std::time::Duration;

use async_io::Timer;
use solder_base::budget::BudgetPermit;
use solder_base::types::{
    AuthChange, ClusterId, Command, Error, KeyRev, NodeId, RangeAt, RangeRequest, Revision, Term,
    TxnRequest,
};
use solder_engine::Applied;
use solder_engine::storage::store_worker::StoreWorker;
use solder_event_loop::{
    RangeReader, WatchStream, range_at, record_at, serializable_txn, small_ranges_at,
};
use solder_mvcc::store::{RangeCursor, RangeSlice, RevRecord};

use crate::Member;

/// How often to check whether compacted history is removed.
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long to wait until all members are known to support users. A newly started cluster needs a
/// moment to record that in its *feature level*.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(3);

/// The header that every response carries.
#[derive(Clone, Copy, Debug)]
pub struct Header {
    pub cluster: ClusterId,
    pub member: NodeId,
    /// The newest revision that is applied here.
    pub revision: Revision,
    pub term: Term,
}

impl Member {
    pub fn header(&self) -> Header {
        let status = self.engine.status();
        Header {
            cluster: self.engine.identity().cluster,
            member: status.id(),
            revision: status.data.revision,
            term: status.term,
        }
    }

    /// How long ago a revision was created, or `None` if this member did not observe it.
    pub fn revision_age(&self, revision: Revision) -> Option<Duration> {
        self.engine.revision_age(revision)
    }

    /// Proposes a command with this handle's authority.
    pub(super) fn propose_as_client(
        &self,
        command: &Command,
    ) -> impl Future<Output = Result<Applied, Error>> {
        self.engine.propose_as_client(command, self.authority.get())
    }

    /// Changes users or roles.
    pub async fn change_users(&self, change: AuthChange) -> Result<(), Error> {
        let command = Command::Auth(change);
        let is_supported = || self.engine.status().is_supported_by_all(&command);
        self.engine.wait_with_timeout(LEVEL_TIMEOUT, is_supported).await;

        self.propose_as_client(&command).await?;
        Ok(())
    }

    /// Waits until everything that was acknowledged before this call can be read here.
    pub async fn read_barrier(&self) -> Result<(), Error> {
        self.engine.read_barrier().await
    }

    /// Reads a range without hidden keys, linearizable or serializable. Its revision is pinned
    /// until the reader is dropped.
    pub async fn range(
        &self,
        request: RangeRequest,
        serializable: bool,
    ) -> Result<RangeReader, Error> {
        RangeReader::begin(&self.engine, request, serializable, RangeCursor::for_client).await
    }

    /// Runs a transaction on the local store, whose data may be stale. Every operation must be a
    /// range.
    pub async fn serializable_txn(&self, txn: &TxnRequest) -> Result<Applied, Error> {
        serializable_txn(&self.engine, txn).await
    }

    /// Reads a range that a command's outcome refers to. Call it while the command's `Applied`
    /// exists, which keeps that history from being removed.
    pub async fn range_at(&self, at: RangeAt) -> Result<RangeReader, Error> {
        range_at(&self.engine, at).await
    }

    /// Like `range_at`, for several small ranges. Returns one complete slice for each, and their
    /// reservation from the memory budget, or `None` if the ranges are too large.
    pub async fn small_ranges_at(
        &self,
        ranges: &[&RangeAt],
    ) -> Result<Option<(Vec<RangeSlice>, Option<BudgetPermit>)>, Error> {
        small_ranges_at(&self.engine, ranges).await
    }

    /// Like `range_at`, for the record at exactly `at`. A large record is returned with its
    /// reservation from the memory budget.
    pub async fn record(&self, at: KeyRev) -> Result<(RevRecord, Option<BudgetPermit>), Error> {
        record_at(&self.engine, at).await
    }

    /// Opens a stream for the watches of one connection.
    pub fn watch_stream(&self) -> WatchStream {
        WatchStream::open(&self.engine)
    }

    /// Compacts the history. If `physical` is set, waits until the history has been removed from
    /// the database.
    pub async fn compact(&self, revision: Revision, physical: bool) -> Result<(), Error> {
        self.propose(Command::Compact { revision }).await?;
        if !physical {
            return Ok(());
        }

        self.engine.flush();
        let is_removed = move |thread: &mut StoreWorker| Ok(thread.store().is_gc_done(revision));
        while !self.engine.query(is_removed).await? {
            Timer::after(REMOVAL_POLL_INTERVAL).await;
        }
        Ok(())
    }
}
