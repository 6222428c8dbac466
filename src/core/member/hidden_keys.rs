//! Rewrites clients' commands so that they do not touch the cluster's own keys (see
//! `types::private`).
//!
//! For example, a delete of all keys becomes two deletes, whose results are then merged:
//!
//! ```text
//!   delete \0 to \0    ->  txn: delete \0 to /_solder/, delete /_solder0 to \0
//! ```
//!
//! A command is rewritten before it is proposed, so members of every version apply the same
//! command. Ranges that a transaction reads are not rewritten. Hidden keys are filtered out when
//! the results are read.
//!
//! The *hidden* (or *private*) keys are those under `/_solder/`, such as access tokens and
//! invitations. `visible()` removes them from a range. The range stays whole, is trimmed at one
//! end, or is split in two. If nothing is left, the command fails with `PrivateKeys`. Leases of
//! hidden keys are hidden too.

use solder_base::types::{
    Command, DeleteOutcome, DeleteRangeRequest, Error, KeyRange, OpOutcome, Outcome, RangeAt,
    RangeRequest, TxnOp, TxnOutcome, TxnRequest, VisibleRange, is_private,
};
use solder_engine::Applied;
use solder_event_loop::internal_keys::expect_txn;

use crate::Member;
use crate::hidden_compares::{
    EmptyRanges, find_ambiguous_ranges, rewrite_compares, unwrap_guard, wrap_in_guard,
};
use crate::hidden_leases::referenced_leases;

/// How often a transaction is attempted while concurrent writes make its guard fail.
const ATTEMPTS_MAX: usize = 20;

impl Member {
    /// Proposes a command so that it does not touch the hidden keys. See `RunningMember::propose`.
    pub(crate) async fn propose(&self, command: Command) -> Result<Applied, Error> {
        self.check_leases(referenced_leases(&command)).await?;

        // The rewrites are boxed, so that they do not enlarge the future of every put.
        match command {
            Command::Put(put) if is_private(&put.key) => Err(Error::PrivateKeys),
            Command::DeleteRange(delete) => Box::pin(self.propose_delete(delete)).await,
            Command::Txn(ref txn) => Box::pin(self.propose_txn(txn)).await,
            _ => self.propose_as_client(&command).await,
        }
    }

    /// Proposes a delete of the visible keys in a range.
    async fn propose_delete(&self, delete: DeleteRangeRequest) -> Result<Applied, Error> {
        match delete.range.visible()? {
            VisibleRange::All => self.propose_as_client(&Command::DeleteRange(delete)).await,
            VisibleRange::Trimmed(range) => {
                let trimmed = DeleteRangeRequest { range, prev_kv: delete.prev_kv };
                self.propose_as_client(&Command::DeleteRange(trimmed)).await
            }
            VisibleRange::Split(low, high) => {
                let txn = split_delete(&delete, low, high);
                let applied = self.propose_as_client(&Command::Txn(txn)).await?;
                Ok(applied.map(|outcome| {
                    let parts = expect_txn(outcome).parts;
                    Outcome::Delete(merge_deletes(&delete, parts))
                }))
            }
        }
    }

    /// Proposes a rewritten transaction. A compared range is *ambiguous* if the rewrite depends on
    /// whether it is empty. A *guard* then checks that this has not changed (see
    /// `hidden_compares`).
    async fn propose_txn(&self, txn: &TxnRequest) -> Result<Applied, Error> {
        let mut ambiguous = Vec::new();
        find_ambiguous_ranges(txn, &mut ambiguous)?;

        if ambiguous.is_empty() {
            let rewritten = rewrite_txn(txn, &EmptyRanges::new())?;
            let applied = self.propose_as_client(&Command::Txn(rewritten)).await?;
            return Ok(applied.map(|outcome| merge_outcome(txn, outcome)));
        }

        for _ in 0..ATTEMPTS_MAX {
            let empty = self.read_emptiness(&ambiguous).await?;
            let guard = wrap_in_guard(rewrite_txn(txn, &empty)?, &empty);

            let applied = self.propose_as_client(&Command::Txn(guard)).await?;
            if matches!(&applied.outcome, Outcome::Txn(outcome) if outcome.succeeded) {
                return Ok(applied.map(|outcome| merge_outcome(txn, unwrap_guard(outcome))));
            }
        }

        Err(Error::TooManyRequests)
    }
}

/// Rewrites a transaction so that it covers only the keys that clients can see.
fn rewrite_txn(txn: &TxnRequest, empty: &EmptyRanges) -> Result<TxnRequest, Error> {
    Ok(TxnRequest {
        compare: rewrite_compares(&txn.compare, empty)?,
        success: rewrite_ops(&txn.success, empty)?,
        failure: rewrite_ops(&txn.failure, empty)?,
    })
}

fn rewrite_ops(ops: &[TxnOp], empty: &EmptyRanges) -> Result<Vec<TxnOp>, Error> {
    ops.iter().map(|op| rewrite_op(op, empty)).collect()
}

fn rewrite_op(op: &TxnOp, empty: &EmptyRanges) -> Result<TxnOp, Error> {
    match op {
        TxnOp::Put(put) if is_private(&put.key) => Err(Error::PrivateKeys),
        TxnOp::Put(_) => Ok(op.clone()),
        TxnOp::Range(request) => {
            // A read stays as it is, but fails if its whole range is hidden.
            request.range.visible()?;
            Ok(op.clone())
        }
        TxnOp::Txn(txn) => Ok(TxnOp::Txn(Box::new(rewrite_txn(txn, empty)?))),
        TxnOp::DeleteRange(delete) => match delete.range.visible()? {
            VisibleRange::All => Ok(op.clone()),
            VisibleRange::Trimmed(part) => Ok(delete_part(delete, part)),
            VisibleRange::Split(low, high) => {
                Ok(TxnOp::Txn(Box::new(split_delete(delete, low, high))))
            }
        },
    }
}

/// A transaction that deletes the parts below and above the hidden keys.
fn split_delete(delete: &DeleteRangeRequest, low: KeyRange, high: KeyRange) -> TxnRequest {
    let success = vec![delete_part(delete, low), delete_part(delete, high)];
    TxnRequest { success, ..TxnRequest::default() }
}

fn delete_part(delete: &DeleteRangeRequest, range: KeyRange) -> TxnOp {
    TxnOp::DeleteRange(DeleteRangeRequest { range, prev_kv: delete.prev_kv })
}

/// Reshapes the outcome to match the client's command, by merging the results of each delete that
/// was split in two.
fn merge_outcome(txn: &TxnRequest, outcome: Outcome) -> Outcome {
    let TxnOutcome { revision, succeeded, parts } = expect_txn(outcome);
    Outcome::Txn(TxnOutcome { revision, succeeded, parts: merge_parts(txn, succeeded, parts) })
}

fn merge_parts(txn: &TxnRequest, succeeded: bool, parts: Vec<OpOutcome>) -> Vec<OpOutcome> {
    let ops = if succeeded { &txn.success } else { &txn.failure };
    ops.iter().zip(parts).map(|(op, part)| merge_part(op, part)).collect()
}

/// Converts the result of a rewritten operation to the result of the original `op`.
fn merge_part(op: &TxnOp, part: OpOutcome) -> OpOutcome {
    match (op, part) {
        (TxnOp::DeleteRange(delete), OpOutcome::Txn { parts, .. }) => {
            OpOutcome::Delete(merge_deletes(delete, parts))
        }
        (TxnOp::Txn(nested), OpOutcome::Txn { succeeded, parts }) => {
            OpOutcome::Txn { succeeded, parts: merge_parts(nested, succeeded, parts) }
        }
        (_, part) => part,
    }
}

/// Merges two delete results. The previous values of both can be read at the revision before the
/// first.
fn merge_deletes(delete: &DeleteRangeRequest, parts: Vec<OpOutcome>) -> DeleteOutcome {
    let Ok([OpOutcome::Delete(low), OpOutcome::Delete(high)]) = <[OpOutcome; 2]>::try_from(parts)
    else {
        unreachable!("a split delete did not lead to two delete results");
    };

    let request = RangeRequest { range: delete.range.clone(), ..RangeRequest::default() };
    let prev = low.prev.or(high.prev).map(|first| RangeAt { request, at: first.at });
    DeleteOutcome { revision: high.revision, deleted: low.deleted + high.deleted, prev }
}
