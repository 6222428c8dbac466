//! Runs a transaction of serializable reads on the local store, so that it needs no quorum.
//!
//! All comparisons and ranges read one pinned revision, while the store continues to apply writes.
//! Like every read of a client, they skip the hidden keys.

use std::rc::Rc;

use solder_base::types::{
    Compare, CompareValue, Error, KeyRev, OpOutcome, Outcome, RangeAt, RangeRequest, Revision,
    TxnOp, TxnOutcome, TxnRequest,
};
use solder_engine::Applied;
use solder_mvcc::store::RecordRef;

use super::range::range_at;
use crate::handle::EngineHandle;

/// Every operation of `txn` must be a range.
pub async fn serializable_txn(
    engine: &Rc<EngineHandle>,
    txn: &TxnRequest,
) -> Result<Applied, Error> {
    check_visible(txn)?;

    let pinning = engine.query(|thread| {
        let revision = thread.store().revision();
        Ok((revision, thread.store().compacted(), thread.pin(revision)))
    });
    let (revision, compacted, pin) = pinning.await?;

    let succeeded = compares_hold(engine, &txn.compare, revision).await?;
    let branch = if succeeded { &txn.success } else { &txn.failure };

    let mut parts = Vec::with_capacity(branch.len());
    for request in branch.iter().map(expect_range) {
        let at = read_position(request.revision, revision, compacted)?;
        let range = RangeAt { request: request.clone(), at };
        parts.push(OpOutcome::Range { revision, range });
    }

    let outcome = Outcome::Txn(TxnOutcome { revision, succeeded, parts });
    engine.with_engine(|engine| engine.counters().operations.record(&outcome));
    Ok(Applied::pinned(outcome, pin))
}

async fn compares_hold(
    engine: &Rc<EngineHandle>,
    compares: &[Compare],
    revision: Revision,
) -> Result<bool, Error> {
    for compare in compares {
        if !compare_holds(engine, compare, revision).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A comparison holds if it holds for every key in its range.
async fn compare_holds(
    engine: &Rc<EngineHandle>,
    compare: &Compare,
    revision: Revision,
) -> Result<bool, Error> {
    let request = RangeRequest {
        range: compare.range.clone(),
        keys_only: !matches!(compare.value, CompareValue::Value(_)),
        ..RangeRequest::default()
    };
    let mut reader = range_at(engine, RangeAt { request, at: KeyRev::end_of(revision) }).await?;

    loop {
        let slice = reader.next().await?;
        if !slice.rows.iter().all(|row| holds_for_row(compare, row)) {
            return Ok(false);
        }
        if let Some(end) = slice.end {
            return Ok(end.count > 0 || compare.holds_without_key());
        }
    }
}

/// Fails if a range has only hidden keys, whichever branch would run.
fn check_visible(txn: &TxnRequest) -> Result<(), Error> {
    for compare in &txn.compare {
        compare.range.visible()?;
    }
    for op in txn.success.iter().chain(&txn.failure) {
        expect_range(op).range.visible()?;
    }
    Ok(())
}

fn expect_range(op: &TxnOp) -> &RangeRequest {
    match op {
        TxnOp::Range(request) => request,
        _ => unreachable!("a serializable transaction has only ranges"),
    }
}

fn holds_for_row(compare: &Compare, row: RecordRef<'_>) -> bool {
    let order = match &compare.value {
        CompareValue::Version(expected) => row.version.cmp(expected),
        CompareValue::Create(expected) => row.create.cmp(expected),
        CompareValue::Mod(expected) => row.rev.main.cmp(expected),
        CompareValue::Lease(expected) => row.lease.cmp(expected),
        CompareValue::Value(expected) => row.value.cmp(&expected[..]),
    };
    compare.result.accepts(order)
}

/// Where to read a range. As in etcd, a transaction treats a negative revision as compacted, except
/// for -1 on a store that was never compacted.
fn read_position(
    requested: Revision,
    current: Revision,
    compacted: Revision,
) -> Result<KeyRev, Error> {
    if requested > current {
        return Err(Error::FutureRevision);
    }
    if requested.0 != 0 && requested < compacted {
        return Err(Error::Compacted(compacted));
    }

    Ok(KeyRev::end_of(if requested.0 > 0 { requested } else { current }))
}
