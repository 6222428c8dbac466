//! Generates commands for property tests. `u` is arbtest's source of random bytes.
//!
//! Every field takes any value of its type, so most commands are ones that the store would reject.
//! That does not matter to a test that encodes a command and decodes it again.
//!
//! `only_in` restricts a leader's own proposal to the Raft term in which the leader made it.

use arbtest::arbitrary::{Arbitrary, Result, Unstructured};
use solder_base::types::{
    AlarmAction, AlarmKind, AlarmRequest, Bytes, Command, Compare, CompareResult, CompareValue,
    DeleteRangeRequest, KeyRange, LeaseId, LeaseRemaining, NodeId, PutRequest, RangeRequest,
    Revision, SortOrder, SortTarget, Term, TxnOp, TxnRequest, limits,
};

pub(super) fn arbitrary_command(u: &mut Unstructured<'_>) -> Result<Command> {
    Ok(match u.int_in_range(0..=7)? {
        0 => Command::Put(put(u)?),
        1 => Command::DeleteRange(delete(u)?),
        2 => Command::Txn(txn(u, 0)?),
        3 => Command::Compact { revision: Revision(u.arbitrary()?) },
        4 => Command::LeaseGrant { id: LeaseId(u.arbitrary()?), ttl_s: u.arbitrary()? },
        5 => Command::LeaseRevoke { id: LeaseId(u.arbitrary()?), only_in: optional_term(u)? },
        6 => Command::LeaseCheckpoint {
            leases: short_list(u, lease_remaining)?,
            only_in: optional_term(u)?,
        },
        _ => Command::Alarm(AlarmRequest {
            action: *u.choose(&[AlarmAction::Activate, AlarmAction::Deactivate])?,
            member: NodeId(u.arbitrary()?),
            kind: *u.choose(&[AlarmKind::NoSpace, AlarmKind::Corrupt])?,
        }),
    })
}

fn bytes(u: &mut Unstructured<'_>) -> Result<Bytes> {
    Ok(Vec::<u8>::arbitrary(u)?.into())
}

fn key_range(u: &mut Unstructured<'_>) -> Result<KeyRange> {
    Ok(KeyRange::new(bytes(u)?, bytes(u)?))
}

fn put(u: &mut Unstructured<'_>) -> Result<PutRequest> {
    Ok(PutRequest {
        key: bytes(u)?,
        value: bytes(u)?,
        lease: LeaseId(u.arbitrary()?),
        prev_kv: u.arbitrary()?,
        ignore_value: u.arbitrary()?,
        ignore_lease: u.arbitrary()?,
    })
}

fn delete(u: &mut Unstructured<'_>) -> Result<DeleteRangeRequest> {
    Ok(DeleteRangeRequest { range: key_range(u)?, prev_kv: u.arbitrary()? })
}

fn range_request(u: &mut Unstructured<'_>) -> Result<RangeRequest> {
    use SortTarget::{Create, Key, Mod, Value, Version};
    Ok(RangeRequest {
        range: key_range(u)?,
        limit: u.arbitrary()?,
        revision: Revision(u.arbitrary()?),
        sort_order: *u.choose(&[SortOrder::None, SortOrder::Ascend, SortOrder::Descend])?,
        sort_target: *u.choose(&[Key, Version, Create, Mod, Value])?,
        keys_only: u.arbitrary()?,
        count_only: u.arbitrary()?,
        min_mod_revision: Revision(u.arbitrary()?),
        max_mod_revision: Revision(u.arbitrary()?),
        min_create_revision: Revision(u.arbitrary()?),
        max_create_revision: Revision(u.arbitrary()?),
    })
}

fn compare(u: &mut Unstructured<'_>) -> Result<Compare> {
    use CompareResult::{Equal, Greater, Less, NotEqual, Unknown};
    Ok(Compare {
        range: key_range(u)?,
        result: *u.choose(&[Equal, Greater, Less, NotEqual, Unknown])?,
        value: match u.int_in_range(0..=4)? {
            0 => CompareValue::Version(u.arbitrary()?),
            1 => CompareValue::Create(Revision(u.arbitrary()?)),
            2 => CompareValue::Mod(Revision(u.arbitrary()?)),
            3 => CompareValue::Value(bytes(u)?),
            _ => CompareValue::Lease(LeaseId(u.arbitrary()?)),
        },
    })
}

/// Returns up to three items.
fn short_list<T>(
    u: &mut Unstructured<'_>,
    item: impl Fn(&mut Unstructured<'_>) -> Result<T>,
) -> Result<Vec<T>> {
    let count = u.int_in_range(0..=3)?;
    (0..count).map(|_| item(u)).collect()
}

fn txn(u: &mut Unstructured<'_>, depth: usize) -> Result<TxnRequest> {
    Ok(TxnRequest {
        compare: short_list(u, compare)?,
        success: short_list(u, |u| txn_op(u, depth))?,
        failure: short_list(u, |u| txn_op(u, depth))?,
    })
}

fn txn_op(u: &mut Unstructured<'_>, depth: usize) -> Result<TxnOp> {
    Ok(match u.int_in_range(0..=3)? {
        0 => TxnOp::Range(range_request(u)?),
        1 => TxnOp::Put(put(u)?),
        2 if depth < limits::TXN_DEPTH_MAX => TxnOp::Txn(Box::new(txn(u, depth + 1)?)),
        _ => TxnOp::DeleteRange(delete(u)?),
    })
}

fn optional_term(u: &mut Unstructured<'_>) -> Result<Option<Term>> {
    Ok(u.arbitrary::<Option<u64>>()?.map(Term))
}

fn lease_remaining(u: &mut Unstructured<'_>) -> Result<LeaseRemaining> {
    Ok(LeaseRemaining { id: LeaseId(u.arbitrary()?), remaining_s: u.arbitrary()? })
}
