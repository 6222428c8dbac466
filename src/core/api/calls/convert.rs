//! Converts between the messages of the API and the store's types.
//!
//! Types with the prefix `rpc::` are the API's. Their enums have an `Unknown` variant, because a
//! client can send any number.

use solder_base::types::{
    AlarmKind, Compare, CompareResult, CompareValue, DeleteRangeRequest, Error, KeyRange, LeaseId,
    PutRequest, RangeRequest, Revision, SortOrder, SortTarget, TxnOp, TxnRequest,
};
use solder_client::rpc::{self, CompareOperand, CompareTarget, RequestOp};
use solder_mvcc::store::{self, RecordRef, RevRecord};

use crate::codec::text::bad_request;
use crate::codec::{ApiError, ApiResult};

pub(crate) fn header(header: solder_member::Header) -> rpc::ResponseHeader {
    rpc::ResponseHeader {
        cluster_id: header.cluster.0,
        member_id: header.member.0,
        revision: header.revision.0,
        raft_term: header.term.0,
    }
}

pub(crate) fn key_value(record: RevRecord) -> rpc::KeyValue {
    rpc::KeyValue {
        key: record.key,
        create_revision: record.create.0,
        mod_revision: record.rev.main.0,
        version: record.version,
        value: record.value,
        lease: record.lease.0,
    }
}

/// Like `key_value`, without copying the bytes.
pub(crate) fn key_value_ref(record: RecordRef<'_>) -> rpc::KeyValueAt<'_> {
    rpc::KeyValueAt {
        key: record.key,
        create_revision: record.create.0,
        mod_revision: record.rev.main.0,
        version: record.version,
        value: record.value,
        lease: record.lease.0,
    }
}

pub(crate) fn range(request: rpc::RangeRequest) -> ApiResult<RangeRequest> {
    let sort_order = match request.sort_order {
        rpc::SortOrder::None => SortOrder::None,
        rpc::SortOrder::Ascend => SortOrder::Ascend,
        rpc::SortOrder::Descend => SortOrder::Descend,
        rpc::SortOrder::Unknown(_) => return Err(ApiError::bad_sort_option()),
    };
    let sort_target = match request.sort_target {
        rpc::SortTarget::Key => SortTarget::Key,
        rpc::SortTarget::Version => SortTarget::Version,
        rpc::SortTarget::Create => SortTarget::Create,
        rpc::SortTarget::Mod => SortTarget::Mod,
        rpc::SortTarget::Value => SortTarget::Value,
        rpc::SortTarget::Unknown(_) => return Err(ApiError::bad_sort_option()),
    };

    Ok(RangeRequest {
        range: KeyRange::new(request.key, request.range_end),
        limit: request.limit,
        revision: Revision(request.revision),
        sort_order,
        sort_target,
        keys_only: request.keys_only,
        count_only: request.count_only,
        min_mod_revision: Revision(request.min_mod_revision),
        max_mod_revision: Revision(request.max_mod_revision),
        min_create_revision: Revision(request.min_create_revision),
        max_create_revision: Revision(request.max_create_revision),
    })
}

pub(crate) fn put(request: rpc::PutRequest) -> PutRequest {
    PutRequest {
        key: request.key,
        value: request.value,
        lease: LeaseId(request.lease),
        prev_kv: request.prev_kv,
        ignore_value: request.ignore_value,
        ignore_lease: request.ignore_lease,
    }
}

pub(crate) fn delete_range(request: rpc::DeleteRangeRequest) -> DeleteRangeRequest {
    DeleteRangeRequest {
        range: KeyRange::new(request.key, request.range_end),
        prev_kv: request.prev_kv,
    }
}

/// Converts and validates a transaction. Like etcd, it reports the first error in the request:
/// `TooManyOps`, an invalid comparison or operation, or `KeyNotFound` for an empty operation.
pub(crate) fn txn(request: rpc::TxnRequest, ops_max: usize) -> ApiResult<TxnRequest> {
    // The longest of the three lists counts towards the limit.
    let op_count = request.compare.len().max(request.success.len()).max(request.failure.len());
    // A nested transaction may use the operations that its parent has left.
    let ops_left = ops_max.checked_sub(op_count).ok_or(Error::TooManyOps)?;

    Ok(TxnRequest {
        compare: request.compare.into_iter().map(compare).collect::<Result<_, _>>()?,
        success: txn_branch(request.success, ops_left)?,
        failure: txn_branch(request.failure, ops_left)?,
    })
}

fn txn_branch(ops: Vec<RequestOp>, ops_max: usize) -> ApiResult<Vec<TxnOp>> {
    ops.into_iter().map(|op| txn_op(op, ops_max)).collect()
}

fn txn_op(op: RequestOp, ops_max: usize) -> ApiResult<TxnOp> {
    let op = match op {
        RequestOp::None => return Err(Error::KeyNotFound.into()),
        RequestOp::Range(request) => TxnOp::Range(range(request)?),
        RequestOp::Put(request) => TxnOp::Put(put(request)),
        RequestOp::DeleteRange(request) => TxnOp::DeleteRange(delete_range(request)),
        RequestOp::Txn(request) => TxnOp::Txn(Box::new(txn(request, ops_max)?)),
    };

    store::check_op(&op)?;
    Ok(op)
}

/// Converts and validates a comparison.
fn compare(mut request: rpc::Compare) -> ApiResult<Compare> {
    // etcd compares the version if the target's name is unknown. That can only be what the client
    // meant if the operand is a version.
    if request.target == CompareTarget::Unknown(rpc::NO_NUMBER) {
        if !matches!(request.operand, CompareOperand::Version(_)) {
            return Err(bad_request(
                "unknown target of a comparison. Use VERSION, CREATE, MOD, VALUE or LEASE",
            ));
        }
        request.target = CompareTarget::Version;
    }

    let has_unknown_target = matches!(request.target, CompareTarget::Unknown(_));
    let result = match request.result {
        // etcd finds an unknown target equal to every operand. `Unknown` always holds, and no
        // version is less than 0.
        rpc::CompareResult::Equal if has_unknown_target => CompareResult::Unknown,
        rpc::CompareResult::Greater | rpc::CompareResult::NotEqual if has_unknown_target => {
            CompareResult::Less
        }
        rpc::CompareResult::Equal => CompareResult::Equal,
        rpc::CompareResult::Greater => CompareResult::Greater,
        rpc::CompareResult::Less => CompareResult::Less,
        rpc::CompareResult::NotEqual => CompareResult::NotEqual,
        rpc::CompareResult::Unknown(_) => CompareResult::Unknown,
    };
    let compare = Compare {
        range: KeyRange::new(request.key, request.range_end),
        result,
        value: compare_value(request.target, request.operand),
    };

    store::check_compare(&compare)?;
    Ok(compare)
}

/// The target selects the field to compare. An operand that is missing, or that belongs to another
/// target, counts as zero.
fn compare_value(target: CompareTarget, operand: CompareOperand) -> CompareValue {
    match (target, operand) {
        (CompareTarget::Version, CompareOperand::Version(version)) => {
            CompareValue::Version(version)
        }
        (CompareTarget::Version | CompareTarget::Unknown(_), _) => CompareValue::Version(0),
        (CompareTarget::Create, CompareOperand::CreateRevision(revision)) => {
            CompareValue::Create(Revision(revision))
        }
        (CompareTarget::Create, _) => CompareValue::Create(Revision(0)),
        (CompareTarget::Mod, CompareOperand::ModRevision(revision)) => {
            CompareValue::Mod(Revision(revision))
        }
        (CompareTarget::Mod, _) => CompareValue::Mod(Revision(0)),
        (CompareTarget::Value, CompareOperand::Value(value)) => CompareValue::Value(value),
        (CompareTarget::Value, _) => CompareValue::Value(Default::default()),
        (CompareTarget::Lease, CompareOperand::Lease(lease)) => CompareValue::Lease(LeaseId(lease)),
        (CompareTarget::Lease, _) => CompareValue::Lease(LeaseId::NONE),
    }
}

/// Returns `None` if the alarm type is unset or unknown.
pub(crate) fn alarm_kind(alarm: rpc::AlarmType) -> Option<AlarmKind> {
    match alarm {
        rpc::AlarmType::NoSpace => Some(AlarmKind::NoSpace),
        rpc::AlarmType::Corrupt => Some(AlarmKind::Corrupt),
        rpc::AlarmType::None | rpc::AlarmType::Unknown(_) => None,
    }
}

pub(crate) fn alarm_type(kind: AlarmKind) -> rpc::AlarmType {
    match kind {
        AlarmKind::NoSpace => rpc::AlarmType::NoSpace,
        AlarmKind::Corrupt => rpc::AlarmType::Corrupt,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_txn(body: &str, ops_max: usize) -> ApiResult<TxnRequest> {
        txn(rpc::decode(body.as_bytes()).unwrap(), ops_max)
    }

    #[test]
    fn a_missing_or_mismatched_operand_counts_as_zero() {
        let cases = [
            (r#""target":"MOD","mod_revision":7"#, CompareValue::Mod(Revision(7))),
            (r#""target":"MOD","version":7"#, CompareValue::Mod(Revision(0))),
            (r#""target":"BOGUS","version":7"#, CompareValue::Version(7)),
            (r#""target":"VALUE""#, CompareValue::Value(Default::default())),
            (r#""target":"LEASE","lease":-1"#, CompareValue::Lease(LeaseId(-1))),
        ];

        for (text, expected) in cases {
            let body = format!(r#"{{"compare":[{{"key":"YQ==",{text}}}]}}"#);
            assert_eq!(parse_txn(&body, 128).unwrap().compare[0].value, expected, "{text}");
        }
    }

    #[test]
    fn rejects_a_misspelled_target_instead_of_comparing_the_version() {
        for operand in [r#","value":"YQ==""#, r#","mod_revision":7"#, ""] {
            let body = format!(r#"{{"compare":[{{"key":"YQ==","target":"value"{operand}}}]}}"#);
            assert!(parse_txn(&body, 128).is_err(), "{operand}");
        }
    }

    #[test]
    fn an_unknown_target_equals_every_operand() {
        for result in ["EQUAL", "NOT_EQUAL", "GREATER", "LESS"] {
            let fields = format!(r#""key":"YQ==","target":9,"version":7,"result":"{result}""#);
            let txn = parse_txn(&format!(r#"{{"compare":[{{{fields}}}]}}"#), 128).unwrap();

            let compare = &txn.compare[0];
            assert_eq!(compare.value, CompareValue::Version(0));
            for version in [0, 7] {
                assert_eq!(compare.result.accepts(version.cmp(&0)), result == "EQUAL", "{result}");
            }
        }
    }

    #[test]
    fn accepts_an_unknown_comparison_operator() {
        let unknown = parse_txn(r#"{"compare":[{"key":"YQ==","result":9}]}"#, 128).unwrap();

        assert_eq!(unknown.compare[0].result, CompareResult::Unknown);
    }

    #[test]
    fn a_nested_transaction_shares_the_operation_limit_of_its_parent() {
        let nested = |inner: usize| {
            let ops = vec![r#"{"request_range":{"key":"YQ=="}}"#; inner].join(",");
            format!(r#"{{"success":[{{"request_txn":{{"failure":[{ops}]}}}}]}}"#)
        };

        assert!(parse_txn(&nested(3), 4).is_ok());
        assert_eq!(parse_txn(&nested(4), 4), Err(Error::TooManyOps.into()));
        assert_eq!(parse_txn(r#"{"compare":[{},{},{}]}"#, 2), Err(Error::TooManyOps.into()));
    }

    #[test]
    fn reports_the_first_error_in_a_transaction() {
        let cases = [
            (r#"{"failure":[{}]}"#, Error::KeyNotFound),
            (r#"{"failure":[{}],"compare":[{}]}"#, Error::EmptyKey),
            (
                r#"{"failure":[{}],"success":[{"request_txn":{"failure":[{"request_put":{}}]}}]}"#,
                Error::EmptyKey,
            ),
            (r#"{"success":[{},{"request_put":{}}]}"#, Error::KeyNotFound),
        ];

        for (body, error) in cases {
            assert_eq!(parse_txn(body, 128), Err(error.into()), "{body}");
        }
    }
}
