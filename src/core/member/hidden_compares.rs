//! Rewrites a transaction's comparisons so that they skip the hidden keys under `/_solder/`.
//!
//! A range that spans the hidden keys is split into a `low` and a `high` part, and the comparison
//! must hold for both. But an empty range is compared like a missing key, with version 0. Take
//! "version > 0 for all keys" when the only visible key is `a`. It should hold, but would fail for
//! the empty `low` part. So `hidden_keys` takes these steps:
//!
//! 1. `find_ambiguous_ranges` lists the parts that would fail their comparison if they were empty.
//! 2. `read_emptiness` finds out which of them are empty.
//! 3. `rewrite_compares` leaves an empty part out.
//! 4. `wrap_in_guard` nests the transaction in a *guard* transaction, which checks that step 2 is
//!    still true. If it is not, nothing is written, and the caller returns to step 2.

use std::collections::BTreeMap;

use solder_base::types::{
    Compare, CompareResult, CompareValue, Error, KeyRange, OpOutcome, Outcome, RangeRequest, TxnOp,
    TxnOutcome, TxnRequest, VisibleRange,
};
use solder_event_loop::internal_keys::expect_txn;

use crate::Member;

/// Whether each range is empty.
pub(super) type EmptyRanges = BTreeMap<KeyRange, bool>;

pub(super) fn find_ambiguous_ranges(
    txn: &TxnRequest,
    found: &mut Vec<KeyRange>,
) -> Result<(), Error> {
    for compare in &txn.compare {
        if let VisibleRange::Split(low, high) = compare.range.visible()?
            && !compare.holds_without_key()
        {
            found.extend([low, high]);
        }
    }

    for op in txn.success.iter().chain(&txn.failure) {
        if let TxnOp::Txn(nested) = op {
            find_ambiguous_ranges(nested, found)?;
        }
    }
    Ok(())
}

impl Member {
    pub(super) async fn read_emptiness(&self, ranges: &[KeyRange]) -> Result<EmptyRanges, Error> {
        let mut empty = EmptyRanges::new();
        for range in ranges {
            let is_empty = self.is_empty(range).await?;
            empty.insert(range.clone(), is_empty);
        }
        Ok(empty)
    }

    async fn is_empty(&self, range: &KeyRange) -> Result<bool, Error> {
        let request = RangeRequest {
            range: range.clone(),
            limit: 1,
            keys_only: true,
            ..RangeRequest::default()
        };
        let mut reader = self.engine.internal_keys().range(request).await?;
        let slice = reader.next().await?;
        Ok(slice.rows.iter().next().is_none())
    }
}

pub(super) fn rewrite_compares(
    compares: &[Compare],
    empty: &EmptyRanges,
) -> Result<Vec<Compare>, Error> {
    let is_empty = |range: &KeyRange| empty.get(range) == Some(&true);

    let mut rewritten = Vec::with_capacity(compares.len());
    for original in compares {
        let with_range = |range| Compare { range, ..original.clone() };
        match original.range.visible()? {
            VisibleRange::All => rewritten.push(original.clone()),
            VisibleRange::Trimmed(part) => rewritten.push(with_range(part)),
            // If both parts are empty, `high` stays and is compared as a missing key.
            VisibleRange::Split(low, high) if is_empty(&low) => rewritten.push(with_range(high)),
            VisibleRange::Split(low, high) if is_empty(&high) => rewritten.push(with_range(low)),
            VisibleRange::Split(low, high) => rewritten.extend([with_range(low), with_range(high)]),
        }
    }
    Ok(rewritten)
}

/// A transaction that runs `txn` only if `empty` is still accurate.
pub(super) fn wrap_in_guard(txn: TxnRequest, empty: &EmptyRanges) -> TxnRequest {
    let compare = empty.iter().map(|(range, &is_empty)| emptiness_guard(range, is_empty)).collect();
    TxnRequest { compare, success: vec![TxnOp::Txn(Box::new(txn))], failure: Vec::new() }
}

/// A comparison that fails if the range's emptiness no longer matches `is_empty`.
fn emptiness_guard(range: &KeyRange, is_empty: bool) -> Compare {
    // Every existing key has a version above 0, and an empty range compares as version 0.
    let result = if is_empty { CompareResult::Equal } else { CompareResult::Greater };
    Compare { range: range.clone(), result, value: CompareValue::Version(0) }
}

/// Extracts the outcome of the nested transaction from a guard transaction that succeeded.
pub(super) fn unwrap_guard(outcome: Outcome) -> Outcome {
    let TxnOutcome { revision, mut parts, .. } = expect_txn(outcome);
    match parts.pop() {
        Some(OpOutcome::Txn { succeeded, parts }) => {
            Outcome::Txn(TxnOutcome { revision, succeeded, parts })
        }
        part => unreachable!("a nested transaction led to {part:?}"),
    }
}
