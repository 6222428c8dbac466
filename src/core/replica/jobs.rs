//! The store operations behind `Effect::Transfer`. The owner of the store runs
//! them one at a time.
//!
//! `Replica` makes all decisions. These functions only carry them out.
//!
//! A *transfer* sends a copy of the leader's store to a member in chunks. `Open`, `Check`, `Read`
//! and `Close` run on the sender, and `Begin`, `Store` and `Verify` on the receiver. The *cursor*
//! (`after`) is the position in history up to which the receiver has all records. A *flush* writes
//! the store's pending changes to disk.

use solder_base::types::{EntryId, KeyRev, Lineage, NodeId};
use solder_mvcc::store::{
    CHECK_SLICE, CheckTicket, ReceiveResult, SliceLimits, Store, StoreError, TransferId,
};

use super::{TransferChunk, TransferDone, TransferJob, TransferSession};

/// Tells whether this job changes data that a flush is working on.
pub fn conflicts_with_flush(job: &TransferJob) -> bool {
    match job {
        TransferJob::Open { .. }
        | TransferJob::Begin { .. }
        | TransferJob::BeginFresh { .. }
        | TransferJob::Store { .. } => true,
        TransferJob::Check { .. }
        | TransferJob::Read { .. }
        | TransferJob::Close { .. }
        | TransferJob::Verify { .. } => false,
    }
}

/// Runs one job of a transfer, with chunks of at most `chunk_bytes`. Returns `None` if there is
/// nothing to report. If `conflicts_with_flush(&job)` is true, no flush may be in progress.
///
/// After `Corrupt`, call `Store::mark_damaged`, and report the result of `failure`.
pub fn transfer(
    store: &mut Store,
    job: TransferJob,
    chunk_bytes: u64,
) -> Result<Option<TransferDone>, StoreError> {
    // A slice of a check takes about as long as reading a chunk.
    let limits = SliceLimits { bytes: chunk_bytes, ..CHECK_SLICE };

    let done = match job {
        TransferJob::Open { peer, session, was_checked_recently } => {
            // No compacted record may be removed until the receiver says what it has. `base` tells
            // the receiver how far removal has got, so that it can decide whether to keep its
            // records.
            let base = store.pin_transfer(TransferId(peer.0)).expect("no flush is under way");
            if was_checked_recently && store.was_checked() {
                TransferDone::Opened { peer, session, base }
            } else {
                check_sender(store, peer, session, store.join_check(), limits)?
            }
        }
        TransferJob::Check { peer, session, ticket } => {
            check_sender(store, peer, session, ticket, limits)?
        }
        TransferJob::Read { peer, session, after, was_checked_recently } => {
            let chunk = read_chunk(store, peer, after, chunk_bytes)?;
            let is_last = chunk.as_ref().is_some_and(|chunk| chunk.tail.is_some());

            // The records are verified, but a damaged index may have misled recent commands.
            let ticket = store.join_check();
            if is_last && !was_checked_recently && !store.continue_check(ticket, limits)? {
                return Ok(Some(TransferDone::Checking { peer, session, ticket }));
            }
            TransferDone::Read { peer, session, piece: chunk.map(Box::new) }
        }
        TransferJob::Close { peer } => {
            store.unpin_transfer(TransferId(peer.0));
            return Ok(None);
        }
        TransferJob::Begin { session, base } => {
            let after = store.receive_begin(base)?;
            TransferDone::Begun { session, after, committed: known_committed(store) }
        }
        TransferJob::BeginFresh { session, base } => {
            let after = store.receive_begin_fresh(base)?;
            TransferDone::Begun { session, after, committed: known_committed(store) }
        }
        TransferJob::Store { session, piece: chunk } => {
            store_chunk(store, session, &chunk, limits)?
        }
        TransferJob::Verify { session } => {
            if store.receive_check(limits)? {
                stored(store, session)
            } else {
                TransferDone::Verifying { session }
            }
        }
    };
    Ok(Some(done))
}

/// What to report for a job that has failed on a damaged store. A sender needs no result, because
/// its transfers end with its leadership.
pub fn failure(job: &TransferJob) -> Option<TransferDone> {
    match *job {
        TransferJob::Begin { session, .. }
        | TransferJob::BeginFresh { session, .. }
        | TransferJob::Store { session, .. }
        | TransferJob::Verify { session } => Some(TransferDone::Failed { session }),
        TransferJob::Open { .. }
        | TransferJob::Check { .. }
        | TransferJob::Read { .. }
        | TransferJob::Close { .. } => None,
    }
}

/// An offer can make the receiver discard its records, so it waits until the check has passed.
fn check_sender(
    store: &Store,
    peer: NodeId,
    session: TransferSession,
    ticket: CheckTicket,
    limits: SliceLimits,
) -> Result<TransferDone, StoreError> {
    Ok(if store.continue_check(ticket, limits)? {
        TransferDone::Opened { peer, session, base: store.transfer_base() }
    } else {
        TransferDone::Checking { peer, session, ticket }
    })
}

/// Reads the chunk after the cursor, and lets the store remove compacted records up to it. The last
/// chunk also gets the `tail`, the rest of the store's state. Returns `None` if the cursor is ahead
/// of this store.
fn read_chunk(
    store: &mut Store,
    peer: NodeId,
    after: KeyRev,
    chunk_bytes: u64,
) -> Result<Option<TransferChunk>, StoreError> {
    // A cursor beyond this store, valid or not, must not allow any record to be removed.
    if after.main > store.revision() {
        return Ok(None);
    }

    store.move_transfer(TransferId(peer.0), after);
    let slice = store.transfer_slice(after, chunk_bytes)?;
    let tail = if slice.done { Some(store.transfer_tail()?) } else { None };
    Ok(Some(TransferChunk { slice, tail, sender_lineage: Lineage::default() }))
}

/// Stores a received chunk. A chunk with a tail completes the transfer, unless the tail is invalid,
/// records are missing, the sender is behind this store, or the check needs more slices.
fn store_chunk(
    store: &mut Store,
    session: TransferSession,
    chunk: &TransferChunk,
    limits: SliceLimits,
) -> Result<TransferDone, StoreError> {
    if !store.receive_lineage(&chunk.sender_lineage)? {
        return Ok(TransferDone::Rejected { session });
    }
    store.receive_slice(&chunk.slice)?;

    let Some(tail) = &chunk.tail else { return Ok(stored(store, session)) };
    if !store.receive_check(limits)? {
        return Ok(TransferDone::Verifying { session });
    }

    Ok(match store.receive_finish(tail)? {
        ReceiveResult::Done => TransferDone::Finished {
            session,
            at: tail.at,
            membership: store.membership().clone(),
            lineage: store.lineage().clone(),
        },
        ReceiveResult::SenderBehind | ReceiveResult::SliceMissing | ReceiveResult::Invalid => {
            stored(store, session)
        }
    })
}

fn stored(store: &Store, session: TransferSession) -> TransferDone {
    let mark = store.receive_mark().expect("the transfer has not finished");
    TransferDone::Stored { session, after: mark.cursor, committed: mark.committed }
}

/// The last entry that is known to be committed. An unfinished transfer records it in its receive
/// mark. Otherwise it is the last applied entry.
pub(super) fn known_committed(store: &Store) -> EntryId {
    match store.receive_mark() {
        Some(mark) => mark.committed,
        None => store.applied(),
    }
}
