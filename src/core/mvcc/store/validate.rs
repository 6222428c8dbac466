//! Stateless validation of commands. It runs before a command is proposed, to keep invalid commands
//! out of the Raft log, and again when the command is applied. The rules are etcd's
//! (server/etcdserver/api/v3rpc/key.go), plus limits on key length and nesting depth.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{
    Bytes, Command, Compare, DeleteRangeRequest, Error, KeyRange, LeaseId, PutRequest, RangeEnd,
    RangeRequest, TxnOp, TxnRequest, limits,
};

/// Rejects a command that would fail regardless of the store's contents.
pub fn check(command: &Command) -> Result<(), Error> {
    match command {
        Command::Put(put) => check_put(put),
        Command::DeleteRange(delete) => check_keys(&delete.range),
        Command::Txn(txn) => check_txn(txn),
        Command::LeaseGrant { id, ttl_s } => check_grant(*id, *ttl_s),
        Command::Compact { .. }
        | Command::LeaseRevoke { .. }
        | Command::LeaseCheckpoint { .. }
        | Command::Alarm(_)
        | Command::Publish { .. }
        | Command::UpdateMember { .. }
        | Command::UpdateCluster(_)
        | Command::Identify { .. }
        | Command::Autopilot(_)
        | Command::Amend { .. }
        | Command::Auth(_) => Ok(()),
        Command::Probe => Ok(()),
    }
}

pub fn check_range(range: &RangeRequest) -> Result<(), Error> {
    check_keys(&range.range)
}

pub fn check_txn(txn: &TxnRequest) -> Result<(), Error> {
    check_ops(txn, limits::LARGE_TXN_OPS_MAX, 0)?;
    check_duplicates(&txn.success)?;
    check_duplicates(&txn.failure)?;
    Ok(())
}

fn check_put(put: &PutRequest) -> Result<(), Error> {
    check_key(&put.key)?;
    if put.ignore_value && !put.value.is_empty() {
        return Err(Error::ValueProvided);
    }
    if put.ignore_lease && !put.lease.is_none() {
        return Err(Error::LeaseProvided);
    }
    Ok(())
}

fn check_grant(id: LeaseId, ttl_s: i64) -> Result<(), Error> {
    // A client may pass 0, but the member replaces it with a random ID before proposing.
    if id.is_none() {
        return Err(Error::LeaseNotFound);
    }
    if ttl_s > limits::LEASE_TTL_MAX_S {
        return Err(Error::LeaseTtlTooLarge);
    }
    Ok(())
}

fn check_key(key: &[u8]) -> Result<(), Error> {
    if key.is_empty() {
        return Err(Error::EmptyKey);
    }
    check_length(key)
}

fn check_keys(range: &KeyRange) -> Result<(), Error> {
    check_key(&range.key)?;
    check_length(&range.range_end)
}

fn check_length(key: &[u8]) -> Result<(), Error> {
    if key.len() > limits::KEY_BYTES_MAX {
        return Err(Error::KeyTooLong { bytes: key.len() });
    }
    Ok(())
}

/// Checks each operation and the operation limit. A nested transaction's limit is its parent's
/// limit minus the length of the parent's longest list.
fn check_ops(txn: &TxnRequest, ops_max: usize, depth: usize) -> Result<(), Error> {
    let ops = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    if ops > ops_max || depth > limits::TXN_DEPTH_MAX {
        return Err(Error::TooManyOps);
    }

    for compare in &txn.compare {
        check_compare(compare)?;
    }
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            TxnOp::Txn(inner) => check_ops(inner, ops_max - ops, depth + 1)?,
            op => check_op(op)?,
        }
    }
    Ok(())
}

pub fn check_compare(compare: &Compare) -> Result<(), Error> {
    check_keys(&compare.range)
}

/// Checks a single operation. A nested transaction is only checked with its parent.
pub fn check_op(op: &TxnOp) -> Result<(), Error> {
    match op {
        TxnOp::Range(range) => check_range(range),
        TxnOp::Put(put) => check_put(put),
        TxnOp::DeleteRange(delete) => check_keys(&delete.range),
        TxnOp::Txn(_) => Ok(()),
    }
}

/// The keys that the operations of a branch write.
#[derive(Default)]
struct BranchWrites<'a> {
    puts: BTreeSet<&'a Bytes>,
    deletes: RangeSet<'a>,
}

/// A union of key ranges, sorted, with overlapping ranges merged. Nested transactions can hold
/// 100 000 deletes and as many puts, so comparing each key with every range would be too slow.
#[derive(Default)]
struct RangeSet<'a> {
    /// The end of each range, by its first key.
    ranges: BTreeMap<&'a [u8], RangeLimit<'a>>,
}

/// The end of a range. For the same key, the inclusive end sorts after the exclusive one.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct RangeLimit<'a> {
    key: &'a [u8],
    is_inclusive: bool,
}

impl<'a> RangeLimit<'a> {
    fn inclusive(key: &'a [u8]) -> RangeLimit<'a> {
        RangeLimit { key, is_inclusive: true }
    }

    fn exclusive(key: &'a [u8]) -> RangeLimit<'a> {
        RangeLimit { key, is_inclusive: false }
    }
}

impl<'a> RangeSet<'a> {
    /// Adds the keys of a delete. Empty and open-ended ranges add nothing.
    fn add(&mut self, range: &'a KeyRange) {
        let until = match range.end() {
            RangeEnd::Single => RangeLimit::inclusive(&range.key),
            RangeEnd::Before(end) => RangeLimit::exclusive(end),
            // etcd treats the zero byte literally here, as an end before every key. As a result, an
            // open-ended delete does not conflict with puts in the same transaction.
            RangeEnd::Open => return,
        };

        if !range.is_empty() {
            self.merge(&range.key, until);
        }
    }

    fn merge(&mut self, mut from: &'a [u8], mut until: RangeLimit<'a>) {
        // Work backwards from the end, merging every range that overlaps or touches the new range.
        while let Some((&start, &end)) = self.ranges.range(..=until.key).next_back()
            && end >= RangeLimit::exclusive(from)
        {
            self.ranges.remove(start);
            from = from.min(start);
            until = until.max(end);
        }

        self.ranges.insert(from, until);
    }

    fn contains(&self, key: &[u8]) -> bool {
        let Some((_, end)) = self.ranges.range(..=key).next_back() else { return false };
        *end >= RangeLimit::inclusive(key)
    }
}

impl<'a> BranchWrites<'a> {
    /// Records a put. A key may be put only once, and not if it is also deleted. Two mutually
    /// exclusive branches may both put the same key.
    fn put(&mut self, key: &'a Bytes, other_branch: &BTreeSet<&'a Bytes>) -> Result<(), Error> {
        let is_first_put = self.puts.insert(key);
        let is_duplicate = !is_first_put && !other_branch.contains(key);
        if is_duplicate || self.deletes.contains(key) {
            return Err(Error::DuplicateKey);
        }
        Ok(())
    }

    /// Checks both branches of a nested transaction, and records their writes.
    fn add_nested(&mut self, txn: &'a TxnRequest) -> Result<(), Error> {
        let success = check_duplicates(&txn.success)?;
        let failure = check_duplicates(&txn.failure)?;

        for key in &success.puts {
            self.put(key, &BTreeSet::new())?;
        }
        for key in &failure.puts {
            self.put(key, &success.puts)?;
        }

        for (from, until) in success.deletes.ranges.into_iter().chain(failure.deletes.ranges) {
            self.deletes.merge(from, until);
        }
        Ok(())
    }
}

/// Rejects a branch that puts a key twice, or both puts and deletes it. Returns the branch's
/// writes.
///
/// Follows etcd's `checkIntervals`: this branch's deletes first, then nested transactions in order,
/// then this branch's puts. As a result, a nested put followed by a nested delete of the same key
/// passes, but the reverse order fails.
fn check_duplicates(ops: &[TxnOp]) -> Result<BranchWrites<'_>, Error> {
    let mut writes = BranchWrites::default();
    for op in ops {
        if let TxnOp::DeleteRange(DeleteRangeRequest { range, .. }) = op {
            writes.deletes.add(range);
        }
    }

    for op in ops {
        if let TxnOp::Txn(inner) = op {
            writes.add_nested(inner)?;
        }
    }

    for op in ops {
        if let TxnOp::Put(put) = op {
            writes.put(&put.key, &BTreeSet::new())?;
        }
    }

    Ok(writes)
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use fastrand::Rng;

    use super::*;

    fn put(key: &str) -> TxnOp {
        TxnOp::Put(PutRequest { key: key.into(), ..PutRequest::default() })
    }

    fn delete(key: &str, range_end: &str) -> TxnOp {
        TxnOp::DeleteRange(DeleteRangeRequest {
            range: KeyRange::new(key, range_end),
            prev_kv: false,
        })
    }

    fn range(key: &str) -> TxnOp {
        TxnOp::Range(RangeRequest { range: KeyRange::single(key), ..RangeRequest::default() })
    }

    fn nested(success: Vec<TxnOp>, failure: Vec<TxnOp>) -> TxnOp {
        TxnOp::Txn(Box::new(TxnRequest { compare: Vec::new(), success, failure }))
    }

    /// A branch with `depth` levels of nested transactions.
    fn deeply_nested(depth: usize) -> Vec<TxnOp> {
        let mut ops = Vec::new();
        for _ in 0..depth {
            ops = vec![nested(ops, vec![])];
        }
        ops
    }

    /// A key made of few different bytes, so that ranges often overlap.
    fn random_key(rng: &mut Rng, len: Range<usize>) -> Vec<u8> {
        const BYTES: [u8; 4] = [0, 1, 2, 0xff];
        (0..rng.usize(len)).map(|_| BYTES[rng.usize(..BYTES.len())]).collect()
    }

    fn random_range(rng: &mut Rng) -> KeyRange {
        let key = random_key(rng, 1..4);
        let range_end = random_key(rng, 0..4);
        KeyRange::new(key, range_end)
    }

    fn check_branch(success: Vec<TxnOp>) -> Result<(), Error> {
        check_txn(&TxnRequest { success, ..TxnRequest::default() })
    }

    #[test]
    fn a_key_may_be_put_once() {
        let refused = Err(Error::DuplicateKey);
        assert_eq!(check_branch(vec![put("a"), put("b"), range("a")]), Ok(()));
        assert_eq!(check_branch(vec![put("a"), put("a")]), refused);

        assert_eq!(check_branch(vec![put("a"), nested(vec![put("a")], vec![])]), refused);
        assert_eq!(
            check_branch(vec![nested(vec![put("a")], vec![put("a")])]),
            Ok(()),
            "only one of the branches runs"
        );
        assert_eq!(
            check_branch(vec![nested(vec![put("a")], vec![]), nested(vec![], vec![put("a")])]),
            refused
        );

        let both = TxnRequest {
            success: vec![put("a")],
            failure: vec![put("a")],
            ..TxnRequest::default()
        };
        assert_eq!(check_txn(&both), Ok(()));
    }

    #[test]
    fn a_deleted_key_may_not_be_put() {
        let refused = Err(Error::DuplicateKey);
        assert_eq!(check_branch(vec![put("a"), delete("a", "")]), refused);
        assert_eq!(check_branch(vec![delete("a", "c"), put("b")]), refused);
        assert_eq!(check_branch(vec![delete("a", "c"), put("c")]), Ok(()));
        assert_eq!(check_branch(vec![delete("a", "\0"), put("c")]), Ok(()), "as in etcd");
        assert_eq!(check_branch(vec![delete("a", "\0"), delete("b", ""), put("b")]), refused);
        assert_eq!(check_branch(vec![delete("a", "c"), delete("b", "d")]), Ok(()));

        let puts = || nested(vec![put("a")], vec![]);
        let deletes = || nested(vec![delete("a", "")], vec![]);
        assert_eq!(check_branch(vec![deletes(), puts()]), refused);
        assert_eq!(check_branch(vec![puts(), deletes()]), Ok(()), "as in etcd");
        assert_eq!(check_branch(vec![puts(), delete("a", "")]), refused);
        assert_eq!(check_branch(vec![put("a"), deletes()]), refused);
    }

    #[test]
    fn merged_ranges_hold_the_same_keys() {
        let mut rng = Rng::with_seed(1);
        for _ in 0..2000 {
            let ranges: Vec<KeyRange> = (0..4).map(|_| random_range(&mut rng)).collect();

            let mut merged = RangeSet::default();
            for range in &ranges {
                merged.add(range);
            }

            for _ in 0..20 {
                let key = random_key(&mut rng, 1..4);
                let expected = ranges
                    .iter()
                    .any(|range| range.end() != RangeEnd::Open && range.contains(&key));
                assert_eq!(merged.contains(&key), expected, "{ranges:?} {key:?}");
            }
        }
    }

    /// Uses as many operations as fit into a command. Comparing them pairwise would stall every
    /// board for minutes.
    #[test]
    #[ignore = "slow"]
    fn many_deletes_and_many_puts_are_quick() {
        let mut number = 0u32;
        let mut unique_key = |name: &str| -> String {
            number += 1;
            format!("{name}{number:x}")
        };
        let mut branch = |len: usize| -> Vec<TxnOp> {
            let mut ops = Vec::new();
            for _ in 0..len {
                let puts = (0..32).map(|_| put(&unique_key("p"))).collect();
                let deletes = (0..32).map(|_| delete(&unique_key("d"), "")).collect();
                ops.push(nested(puts, deletes));
            }
            ops
        };
        let wide: Vec<TxnOp> = (0..32).map(|_| nested(branch(64), branch(64))).collect();
        let command = Command::Txn(TxnRequest { success: wide, ..TxnRequest::default() });

        assert!(command.encode().len() > limits::COMMAND_BYTES_MAX, "exceeds the default limit");
        assert_eq!(check(&command), Ok(()));
    }

    #[test]
    fn nested_operations_are_counted() {
        let ranges = |count: usize| vec![range("a"); count];
        assert_eq!(check_branch(ranges(limits::LARGE_TXN_OPS_MAX)), Ok(()));
        assert_eq!(check_branch(ranges(limits::LARGE_TXN_OPS_MAX + 1)), Err(Error::TooManyOps));

        assert_eq!(
            check_branch(vec![nested(ranges(limits::LARGE_TXN_OPS_MAX - 1), vec![])]),
            Ok(())
        );
        assert_eq!(
            check_branch(vec![nested(vec![], ranges(limits::LARGE_TXN_OPS_MAX))]),
            Err(Error::TooManyOps)
        );

        assert_eq!(check_branch(deeply_nested(limits::TXN_DEPTH_MAX)), Ok(()));
        assert_eq!(check_branch(deeply_nested(limits::TXN_DEPTH_MAX + 1)), Err(Error::TooManyOps));
    }

    /// Every member can decode a command that passes this check.
    #[test]
    fn the_deepest_accepted_command_can_be_decoded() {
        let deep = deeply_nested(limits::TXN_DEPTH_MAX);
        let command = Command::Txn(TxnRequest { success: deep, ..TxnRequest::default() });

        assert_eq!(check(&command), Ok(()));
        assert_eq!(Command::decode(&command.encode()), Ok(command));
    }

    #[test]
    fn keys_must_not_be_empty_or_too_long() {
        let long = "k".repeat(limits::KEY_BYTES_MAX + 1);
        let too_long = Err(Error::KeyTooLong { bytes: long.len() });

        assert_eq!(check_branch(vec![put("")]), Err(Error::EmptyKey));
        assert_eq!(check_branch(vec![nested(vec![], vec![range("")])]), Err(Error::EmptyKey));
        assert_eq!(check_branch(vec![put(&long)]), too_long);
        assert_eq!(check_branch(vec![delete("a", &long)]), too_long);
        assert_eq!(check_branch(vec![put(&long[1..])]), Ok(()));
    }
}
