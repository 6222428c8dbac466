//! Applies transactions, in the same three phases as etcd (server/etcdserver/txn):
//!
//! 1. All compares, including nested ones, read the state before the transaction and choose the
//!    branches to run.
//! 2. Every operation in the chosen branches is checked, puts first.
//! 3. The operations are executed. The transaction can no longer be rejected at this point.
//!
//! A large transaction may pause in phase 3, and is then executed again from the start (see
//! `partial_apply`). It reuses the saved results of phase 1 and skips phase 2. A range operation
//! reads no rows here: its outcome names the position in history at which they are read later.

use solder_base::types::{
    Bytes, Compare, CompareValue, DeleteRangeRequest, Error, KeyRev, OpOutcome, PutRequest,
    RangeAt, RangeEnd, RangeRequest, TxnOp, TxnOutcome, TxnRequest,
};

use super::StoreError;
use super::apply::{Applier, ApplyError};
use super::view::KeyVersion;
use super::walk::{Bounds, KeyWalk};

/// The branch that a transaction's compares have chosen, with nested transactions resolved too.
struct Branch<'r> {
    succeeded: bool,
    steps: Vec<BranchStep<'r>>,
}

enum BranchStep<'r> {
    Op(&'r TxnOp),
    Txn(Branch<'r>),
}

impl<'r> Branch<'r> {
    /// Visits the operations in order, including those of nested transactions.
    fn for_each_op(
        &self,
        visit: &mut dyn FnMut(&'r TxnOp) -> Result<(), ApplyError>,
    ) -> Result<(), ApplyError> {
        for step in &self.steps {
            match step {
                BranchStep::Op(op) => visit(op)?,
                BranchStep::Txn(branch) => branch.for_each_op(visit)?,
            }
        }
        Ok(())
    }
}

impl Applier<'_> {
    pub(super) fn txn(&mut self, txn: &TxnRequest) -> Result<TxnOutcome, ApplyError> {
        self.limits.fit_transaction(txn.op_count());
        let branch = self.choose_branch(txn)?;

        if !self.execution.is_resuming() {
            let mut deleted_from = None;
            branch.for_each_op(&mut |op| self.check_put(op, &mut deleted_from))?;
            branch.for_each_op(&mut |op| self.check_range(op))?;
        }

        let parts = self.execute_branch(&branch)?;
        Ok(TxnOutcome { revision: self.revision(), succeeded: branch.succeeded, parts })
    }

    fn choose_branch<'r>(&mut self, txn: &'r TxnRequest) -> Result<Branch<'r>, StoreError> {
        let succeeded = match self.execution.saved_branch() {
            Some(succeeded) => succeeded,
            None => {
                let succeeded = self.evaluate_all(&txn.compare)?;
                self.execution.save_branch(succeeded);
                succeeded
            }
        };

        let ops = if succeeded { &txn.success } else { &txn.failure };
        let mut steps = Vec::with_capacity(ops.len());
        for op in ops {
            let step = match op {
                TxnOp::Txn(inner) => BranchStep::Txn(self.choose_branch(inner)?),
                op => BranchStep::Op(op),
            };
            steps.push(step);
        }

        Ok(Branch { succeeded, steps })
    }

    fn evaluate_all(&self, compares: &[Compare]) -> Result<bool, StoreError> {
        for compare in compares {
            if !self.evaluate(compare)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// A compare holds if it holds for every key in its range. For a range without keys,
    /// `holds_without_key` decides.
    fn evaluate(&self, compare: &Compare) -> Result<bool, StoreError> {
        let mut walk =
            KeyWalk::new(self.view(), &Bounds::from_range(&compare.range), self.position())?;

        let mut has_keys = false;
        while let Some(found) = walk.next()? {
            if !self.evaluate_key(compare, &found)? {
                return Ok(false);
            }
            has_keys = true;
        }

        Ok(has_keys || compare.holds_without_key())
    }

    fn evaluate_key(&self, compare: &Compare, found: &KeyVersion) -> Result<bool, StoreError> {
        let version = &found.version;
        let order = match &compare.value {
            CompareValue::Version(expected) => version.version.cmp(expected),
            CompareValue::Create(expected) => version.create.cmp(expected),
            CompareValue::Mod(expected) => found.rev.main.cmp(expected),
            CompareValue::Lease(expected) => version.lease.cmp(expected),
            CompareValue::Value(expected) => self.view().record_of(found)?.value.cmp(&expected[..]),
        };

        Ok(compare.result.accepts(order))
    }

    /// Checks that a put's lease exists, and that its key exists if the put keeps the previous
    /// value or lease. Call it for every operation in order, because it also tracks deletes.
    ///
    /// Validation has already rejected a put of a key that the transaction deletes, except, as in
    /// etcd, for open-ended deletes. So "delete all keys from `a` on, then put `b` with
    /// `ignore_value`" gets here, although `b` will have no value to keep. etcd panics on it. To
    /// reject it, `deleted_from` holds the lowest start key of the open-ended deletes so far.
    fn check_put<'r>(
        &self,
        op: &'r TxnOp,
        deleted_from: &mut Option<&'r Bytes>,
    ) -> Result<(), ApplyError> {
        if let TxnOp::DeleteRange(DeleteRangeRequest { range, .. }) = op
            && range.end() == RangeEnd::Open
            && deleted_from.is_none_or(|from| range.key < *from)
        {
            *deleted_from = Some(&range.key);
        }

        let TxnOp::Put(PutRequest { key, lease, ignore_value, ignore_lease, .. }) = op else {
            return Ok(());
        };
        if *ignore_value || *ignore_lease {
            let is_deleted = deleted_from.is_some_and(|from| key >= from);
            if is_deleted || self.view().live_at(key, self.position())?.is_none() {
                return Err(Error::KeyNotFound.into());
            }
        }

        self.require_lease(*lease)
    }

    fn check_range(&self, op: &TxnOp) -> Result<(), ApplyError> {
        let TxnOp::Range(RangeRequest { revision, .. }) = op else { return Ok(()) };

        if *revision > self.state.revision {
            return Err(Error::FutureRevision.into());
        }
        // As in etcd, negative revisions are rejected, except for -1 on a store that was never
        // compacted.
        if revision.0 != 0 && *revision < self.state.compacted {
            return Err(Error::Compacted(self.state.compacted).into());
        }
        Ok(())
    }

    fn execute_branch(&mut self, branch: &Branch<'_>) -> Result<Vec<OpOutcome>, ApplyError> {
        let mut parts = Vec::with_capacity(branch.steps.len());
        for step in &branch.steps {
            let outcome = match step {
                BranchStep::Op(op) => self.execute_op(op)?,
                BranchStep::Txn(inner) => OpOutcome::Txn {
                    succeeded: inner.succeeded,
                    parts: self.execute_branch(inner)?,
                },
            };
            parts.push(outcome);
        }
        Ok(parts)
    }

    fn execute_op(&mut self, op: &TxnOp) -> Result<OpOutcome, ApplyError> {
        self.maybe_pause(None)?;

        match op {
            TxnOp::Range(request) => {
                let at = if request.revision.0 > 0 {
                    KeyRev::end_of(request.revision)
                } else {
                    self.position()
                };
                let range = RangeAt { request: request.clone(), at };
                Ok(OpOutcome::Range { revision: self.revision(), range })
            }
            TxnOp::Put(put) => Ok(OpOutcome::Put(self.put(put)?)),
            TxnOp::DeleteRange(delete) => self.delete_range(delete).map(OpOutcome::Delete),
            TxnOp::Txn(_) => unreachable!("a nested transaction is a separate step"),
        }
    }
}
