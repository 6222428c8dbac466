//! Counts the operations that the store has executed, for etcd's metrics.

use solder_base::types::{OpOutcome, Outcome};

#[derive(Clone, Copy, Debug, Default)]
pub struct OperationCounts {
    pub puts: u64,
    /// A delete of a range counts once.
    pub deletes: u64,
    /// As in etcd, only transactions that have executed several operations count.
    pub txns: u64,
    pub lease_grants: u64,
    pub lease_revocations: u64,
}

impl OperationCounts {
    pub fn record(&mut self, outcome: &Outcome) {
        match outcome {
            Outcome::Put(_) => self.puts += 1,
            Outcome::Delete(_) => self.deletes += 1,
            Outcome::Txn(txn) => {
                let operations = self.record_parts(&txn.parts);
                self.txns += u64::from(operations > 1);
            }
            Outcome::LeaseGranted { .. } => self.lease_grants += 1,
            Outcome::LeaseRevoked { .. } => self.lease_revocations += 1,
            _ => {}
        }
    }

    /// Returns the number of operations, including those of nested transactions.
    fn record_parts(&mut self, parts: &[OpOutcome]) -> usize {
        let mut operations = 0;
        for part in parts {
            match part {
                OpOutcome::Range { .. } => {}
                OpOutcome::Put(_) => self.puts += 1,
                OpOutcome::Delete(_) => self.deletes += 1,
                OpOutcome::Txn { parts, .. } => {
                    operations += self.record_parts(parts);
                    continue;
                }
            }
            operations += 1;
        }
        operations
    }

    /// Returns whether a key was put or a lease was granted, which the quota limits.
    pub(crate) fn has_added_data(&self) -> bool {
        self.puts > 0 || self.lease_grants > 0
    }

    pub(crate) fn merge(&mut self, other: OperationCounts) {
        self.puts += other.puts;
        self.deletes += other.deletes;
        self.txns += other.txns;
        self.lease_grants += other.lease_grants;
        self.lease_revocations += other.lease_revocations;
    }
}
