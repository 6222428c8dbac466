//! The reference model's transactions.
//!
//! As in etcd, all comparisons see the state before the transaction, even those of nested
//! transactions. That fixes which operations will run. They are all validated before the first one
//! runs, so a rejected transaction changes nothing.
//!
//! The reference model is a simple in-memory implementation of the store, with which random tests
//! compare the real one. `position` is the model's current point in history, including the changes
//! that the running transaction has made. The outcome of a range holds only the point to read at,
//! and not the rows.

use solder_base::types::{
    Bytes, Compare, CompareResult, CompareValue, Error, KeyRev, LeaseId, OpOutcome, RangeAt,
    Revision, TxnOp, TxnOutcome, TxnRequest,
};
use solder_mvcc::store::RevRecord;

use super::{Model, needs_existing_key};

impl Model {
    pub(super) fn txn(&mut self, txn: &TxnRequest) -> Result<TxnOutcome, Error> {
        // An invalid put takes precedence over an invalid range, even if the range comes first.
        let ops = self.selected_ops(txn);
        self.check_puts(&ops)?;
        self.check_ranges(&ops)?;

        let before = self.clone();
        let (succeeded, parts) = self.run_txn(txn, &before);
        Ok(TxnOutcome { revision: self.current_revision(), succeeded, parts })
    }

    /// Returns whether all comparisons hold, and the operations of the branch that this selects.
    fn select_branch<'a>(&self, txn: &'a TxnRequest) -> (bool, &'a [TxnOp]) {
        let succeeded = txn.compare.iter().all(|compare| self.evaluate(compare));
        (succeeded, if succeeded { &txn.success } else { &txn.failure })
    }

    /// Returns the operations that will run, in order, with nested transactions flattened.
    fn selected_ops<'a>(&self, txn: &'a TxnRequest) -> Vec<&'a TxnOp> {
        let (_, branch) = self.select_branch(txn);
        let mut ops = Vec::new();
        for op in branch {
            match op {
                TxnOp::Txn(nested) => ops.extend(self.selected_ops(nested)),
                _ => ops.push(op),
            }
        }
        ops
    }

    fn check_puts(&self, ops: &[&TxnOp]) -> Result<(), Error> {
        // `store::check` has already rejected puts that overlap a delete, unless the delete is
        // open-ended (its range end is "\0"). So only such a delete can remove the key that a later
        // put needs. These are the start keys of the open-ended deletes so far.
        let mut deleted_from: Vec<&Bytes> = Vec::new();

        for op in ops {
            match op {
                TxnOp::DeleteRange(delete) if delete.range.range_end[..] == [0] => {
                    deleted_from.push(&delete.range.key);
                }
                TxnOp::Put(put) => {
                    let was_deleted = deleted_from.iter().any(|&start| put.key >= *start);
                    let exists = !was_deleted && self.get(&put.key, self.position()).is_some();
                    if needs_existing_key(put) && !exists {
                        return Err(Error::KeyNotFound);
                    }
                    self.check_lease_exists(put.lease)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_ranges(&self, ops: &[&TxnOp]) -> Result<(), Error> {
        for op in ops {
            let TxnOp::Range(request) = op else { continue };
            if request.revision > self.revision {
                return Err(Error::FutureRevision);
            }
            // Revision 0 means the latest revision.
            if request.revision.0 != 0 && request.revision < self.compacted {
                return Err(Error::Compacted(self.compacted));
            }
        }
        Ok(())
    }

    /// Runs the branch that the state `before` selects. Returns whether that is the success branch,
    /// and the outcome of each operation.
    fn run_txn(&mut self, txn: &TxnRequest, before: &Model) -> (bool, Vec<OpOutcome>) {
        let (succeeded, branch) = before.select_branch(txn);
        let mut outcomes = Vec::new();
        for op in branch {
            outcomes.push(self.run_op(op, before));
        }
        (succeeded, outcomes)
    }

    fn run_op(&mut self, op: &TxnOp, before: &Model) -> OpOutcome {
        match op {
            TxnOp::Range(request) => {
                let is_historic = request.revision.0 > 0;
                let at =
                    if is_historic { KeyRev::end_of(request.revision) } else { self.position() };
                let range = RangeAt { request: request.clone(), at };
                OpOutcome::Range { revision: self.current_revision(), range }
            }
            TxnOp::Put(put) => OpOutcome::Put(self.put(put)),
            TxnOp::DeleteRange(delete) => OpOutcome::Delete(self.delete_range(delete)),
            TxnOp::Txn(nested) => {
                let (succeeded, parts) = self.run_txn(nested, before);
                OpOutcome::Txn { succeeded, parts }
            }
        }
    }

    /// A comparison must hold for every key in its range. An empty range counts as one missing key.
    fn evaluate(&self, compare: &Compare) -> bool {
        let rows = self.live_keys(&compare.range, self.position());
        if rows.is_empty() {
            return holds(compare, None);
        }
        rows.iter().all(|row| holds(compare, Some(row)))
    }
}

/// For a missing key, all numbers are 0, and any comparison of its value is false.
fn holds(compare: &Compare, row: Option<&RevRecord>) -> bool {
    let order = match &compare.value {
        CompareValue::Version(operand) => row.map_or(0, |row| row.version).cmp(operand),
        CompareValue::Create(operand) => row.map_or(Revision(0), |row| row.create).cmp(operand),
        CompareValue::Mod(operand) => row.map_or(Revision(0), |row| row.rev.main).cmp(operand),
        CompareValue::Lease(operand) => row.map_or(LeaseId(0), |row| row.lease).cmp(operand),
        CompareValue::Value(operand) => match row {
            Some(row) => row.value.cmp(operand),
            None => return false,
        },
    };
    match compare.result {
        CompareResult::Equal => order.is_eq(),
        CompareResult::Greater => order.is_gt(),
        CompareResult::Less => order.is_lt(),
        CompareResult::NotEqual => order.is_ne(),
        // As in etcd, a comparison with an undefined operator is true.
        CompareResult::Unknown => true,
    }
}
