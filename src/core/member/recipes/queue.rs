//! The queue behind locks and elections: the keys under one name, ordered by create revision.
//!
//! Each contender creates the key `NAME/LEASE`, attached to its lease. The oldest key holds the
//! lock or leads. Each waiter watches only its own key and the key just before it, so a release
//! wakes one waiter.

use solder_base::types::{
    Bytes, Command, Compare, CompareResult, CompareValue, DeleteRangeRequest, Error, KeyRange,
    LeaseId, OpOutcome, Outcome, PutRequest, RangeRequest, Revision, SortOrder, SortTarget, TxnOp,
    TxnOutcome, TxnRequest,
};
use solder_engine::{Applied, WatchUpdate};
use solder_event_loop::{RangeReader, WatchStream};
use solder_mvcc::store::RevRecord;
use solder_mvcc::watch::{WatchId, WatchRequest};

use crate::{Member, changes_after};

/// A waiter's two watches: on its own key, and on the key before it.
const OWN_WATCH: WatchId = WatchId(0);
const PREDECESSOR_WATCH: WatchId = WatchId(1);

/// Values for the `serializable` parameter of reads.
const LOCAL_READ: bool = true;
const LINEARIZABLE_READ: bool = false;

/// A lease's entry in the queue of a lock or an election.
pub struct Contender {
    member: Member,
    queue: KeyRange,
    pub key: Bytes,
    /// The key's create revision.
    pub created: Revision,
    /// The store's revision when the entry was created or found to exist.
    pub revision: Revision,
    /// The value that the key already had, or `None` if the key is new.
    pub existing_value: Option<Bytes>,
}

/// Why an entry failed to reach the front of the queue.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::From)]
pub enum AcquireError {
    /// The key was deleted, or its lease has expired or was revoked.
    KeyDeleted,
    #[from]
    Error(Error),
}

impl Contender {
    /// Appends the lease's key to the queue. A lease that is already in the queue keeps its
    /// position and value. The client has chosen the key, so `write` must check and propose the
    /// transaction.
    pub async fn enqueue<E: From<Error>>(
        member: &Member,
        name: &[u8],
        lease: LeaseId,
        value: Bytes,
        write: impl AsyncFnOnce(TxnRequest) -> Result<Applied, E>,
    ) -> Result<Contender, E> {
        let queue = queue_range(name);
        let key = Bytes::from([&queue.key[..], lease_hex(lease).as_bytes()].concat());

        let applied = write(create_or_read(&key, value, lease)).await?;
        let TxnOutcome { revision, succeeded: is_new, .. } = *txn_outcome(&applied);

        let mut created = revision;
        let mut existing_value = None;
        if !is_new {
            let existing = read_existing(member, &applied).await?;
            created = existing.create;
            existing_value = Some(existing.value);
        }

        // A client that loses its permission must still leave the queue.
        let member = member.for_board();
        Ok(Contender { member, queue, key, created, revision, existing_value })
    }

    /// Returns the store's revision at which this key was the oldest, or `None` if there is an
    /// older key. It reads the local store, which has applied at least the transaction of
    /// `enqueue`.
    pub async fn try_acquire(&self) -> Result<Option<Revision>, AcquireError> {
        if let (Some(_), _) = self.predecessor().await? {
            return Ok(None);
        }

        let revision = self.check_exists(LOCAL_READ).await?;
        Ok(Some(revision))
    }

    /// Waits until this key is the oldest, and returns a revision at which the key still existed.
    /// Dropping the future leaves the entry in the queue. Use `cancel` to remove it.
    pub async fn acquire(&self) -> Result<Revision, AcquireError> {
        let mut stream = self.member.watch_stream();
        stream.create(OWN_WATCH, watch_deletion(&self.key, self.revision))?;

        // The reads are boxed, so that this future stays small while it waits.
        while let (Some(predecessor), revision) = Box::pin(self.predecessor()).await? {
            stream.create(PREDECESSOR_WATCH, watch_deletion(&predecessor.key, revision))?;
            self.wait_for_deletion(&mut stream).await?;
        }

        // Use a linearizable read: the key's lease may have ended without this board knowing yet.
        Box::pin(self.check_exists(LINEARIZABLE_READ)).await
    }

    /// Waits until the preceding key may have been deleted.
    async fn wait_for_deletion(&self, stream: &mut WatchStream) -> Result<(), AcquireError> {
        let message = stream.next().await?;

        // If history was compacted before the watch started, the deletion of this entry's key is
        // missed here. It is then detected only when all older keys have been deleted.
        let is_deleted =
            matches!(&message.payload, WatchUpdate::Events(events) if !events.is_empty());
        if message.watch == OWN_WATCH && is_deleted {
            return Err(AcquireError::KeyDeleted);
        }

        stream.cancel(PREDECESSOR_WATCH);
        Ok(())
    }

    /// Returns the newest of the older keys, from the local store. A stale read is safe: no new key
    /// can be older than this key, so an older key that is deleted locally is deleted for good.
    /// Also returns the revision of the read.
    async fn predecessor(&self) -> Result<(Option<RevRecord>, Revision), Error> {
        let request = RangeRequest {
            max_create_revision: Revision(self.created.0 - 1),
            sort_order: SortOrder::Descend,
            keys_only: true,
            ..first_by_creation(self.queue.clone())
        };
        read_first(&self.member, request, LOCAL_READ).await
    }

    /// Checks that this entry's key still exists, and returns the store's revision. The absence of
    /// older keys does not prove that.
    async fn check_exists(&self, serializable: bool) -> Result<Revision, AcquireError> {
        let range = KeyRange::single(self.key.clone());
        let request = RangeRequest { range, keys_only: true, ..RangeRequest::default() };

        match read_first(&self.member, request, serializable).await? {
            (Some(record), revision) if record.create == self.created => Ok(revision),
            _ => Err(AcquireError::KeyDeleted),
        }
    }

    /// Leaves the queue if the entry is still waiting. An entry at the front stays until its lease
    /// ends, because the same client may have retried on another board and acquired the lock there.
    pub async fn cancel(&self) -> Result<(), Error> {
        while let (Some(predecessor), _) = self.predecessor().await? {
            let still_waiting = vec![
                created_at(&predecessor.key, predecessor.create),
                created_at(&self.key, self.created),
            ];
            let leave = txn_if(still_waiting, delete_op(&self.key));
            let applied = self.member.propose(Command::Txn(leave)).await?;
            if txn_outcome(&applied).succeeded {
                break;
            }

            // One of the two keys was deleted. Retry only if it was the predecessor.
            if self.check_exists(LINEARIZABLE_READ).await.is_err() {
                break;
            }
        }
        Ok(())
    }
}

/// The keys of a queue.
pub fn queue_range(name: &[u8]) -> KeyRange {
    KeyRange::prefix(&[name, b"/"].concat())
}

/// Returns a transaction that creates `key`, or reads it if it already exists.
fn create_or_read(key: &Bytes, value: Bytes, lease: LeaseId) -> TxnRequest {
    let put = PutRequest { key: key.clone(), value, lease, ..PutRequest::default() };
    let read = RangeRequest { range: KeyRange::single(key.clone()), ..RangeRequest::default() };
    TxnRequest {
        compare: vec![created_at(key, Revision(0))],
        success: vec![TxnOp::Put(put)],
        failure: vec![TxnOp::Range(read)],
    }
}

/// Returns a request for the first key by create revision. The caller sets the sort order.
pub(super) fn first_by_creation(range: KeyRange) -> RangeRequest {
    RangeRequest { range, limit: 1, sort_target: SortTarget::Create, ..RangeRequest::default() }
}

/// The first row of a range, and the store's revision.
pub(super) async fn read_first(
    member: &Member,
    request: RangeRequest,
    serializable: bool,
) -> Result<(Option<RevRecord>, Revision), Error> {
    let reader = member.range(request, serializable).await?;
    let revision = reader.revision();
    Ok((first_row(reader).await?, revision))
}

async fn first_row(mut reader: RangeReader) -> Result<Option<RevRecord>, Error> {
    loop {
        let slice = reader.next().await?;
        let row = slice.rows.iter().next().map(RevRecord::from);
        if row.is_some() || slice.end.is_some() {
            return Ok(row);
        }
    }
}

/// Returns a comparison that holds if the key was created at `revision`. Revision 0 means that the
/// key does not exist.
pub(super) fn created_at(key: &Bytes, revision: Revision) -> Compare {
    let value = CompareValue::Create(revision);
    Compare { range: KeyRange::single(key.clone()), result: CompareResult::Equal, value }
}

pub(super) fn delete_op(key: &Bytes) -> TxnOp {
    TxnOp::DeleteRange(DeleteRangeRequest { range: KeyRange::single(key.clone()), prev_kv: false })
}

/// Returns a transaction that runs `op` if all comparisons hold.
pub(super) fn txn_if(compare: Vec<Compare>, op: TxnOp) -> TxnRequest {
    TxnRequest { compare, success: vec![op], failure: Vec::new() }
}

fn txn_outcome(applied: &Applied) -> &TxnOutcome {
    match &applied.outcome {
        Outcome::Txn(outcome) => outcome,
        outcome => unreachable!("a transaction led to {outcome:?}"),
    }
}

/// Reads the existing key that the transaction of `enqueue` found.
async fn read_existing(member: &Member, applied: &Applied) -> Result<RevRecord, Error> {
    let [OpOutcome::Range { range, .. }] = &txn_outcome(applied).parts[..] else {
        unreachable!("a read led to {:?}", applied.outcome)
    };

    let reader = member.range_at(range.clone()).await?;
    let row = first_row(reader).await?;
    // The transaction saw the key, but the history at its revision is kept only for a limited time.
    row.ok_or(Error::Timeout)
}

/// Returns a watch request for the deletion of `key` after `revision`.
fn watch_deletion(key: &Bytes, revision: Revision) -> WatchRequest {
    WatchRequest { no_put: true, ..changes_after(KeyRange::single(key.clone()), revision) }
}

/// Formats a lease ID in hexadecimal as Go does, with a minus sign for negative numbers.
fn lease_hex(LeaseId(id): LeaseId) -> String {
    let sign = if id < 0 { "-" } else { "" };
    format!("{sign}{:x}", id.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_lease_ids_like_etcd() {
        for (id, text) in [(123, "7b"), (-5, "-5"), (i64::MIN, "-8000000000000000")] {
            assert_eq!(lease_hex(LeaseId(id)), text);
        }
    }
}
