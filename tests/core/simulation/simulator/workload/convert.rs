//! Converts between the checkers' operations and responses, and Solder's commands and results. This
//! replaces the API server, which the simulator does not run.
//!
//! `Op` and `Response` are the types in which the linearizability checker records a client's calls.

use solder_base::types::{
    Bytes, Command, Compare, CompareResult, CompareValue, DeleteRangeRequest, Error, KeyRange,
    OpOutcome, Outcome, PutRequest, RangeAt, RangeRequest, Revision, TxnOp, TxnOutcome, TxnRequest,
};
use solder_mvcc::store::{RangeCursor, ReadError, RevRecord, SliceLimits, Store};
use test_support::checkers::event_log;
use test_support::checkers::history::{KeyValue, Op, ReadAt, Response};

pub fn to_command(op: &Op) -> Command {
    match op.clone() {
        Op::Get { .. } => panic!("a read has no command"),
        Op::Put { key, value } => Command::Put(PutRequest { key, value, ..PutRequest::default() }),
        Op::Delete { key } => Command::DeleteRange(DeleteRangeRequest {
            range: KeyRange::single(key),
            ..DeleteRangeRequest::default()
        }),
        Op::Cas { key, expected, value } => compare_and_swap(key, expected, value),
        Op::Compact { revision } => Command::Compact { revision },
    }
}

/// Puts the value if the key has the expected mod revision, and reads the key otherwise.
fn compare_and_swap(key: Bytes, expected: Revision, value: Bytes) -> Command {
    let range = KeyRange::single(key.clone());
    Command::Txn(TxnRequest {
        compare: vec![Compare {
            range: range.clone(),
            result: CompareResult::Equal,
            value: CompareValue::Mod(expected),
        }],
        success: vec![TxnOp::Put(PutRequest { key, value, ..PutRequest::default() })],
        failure: vec![TxnOp::Range(RangeRequest { range, ..RangeRequest::default() })],
    })
}

/// Returns `None` if the outcome is unknown. After any other error, the API tells the client that
/// its request has had no effect.
pub fn from_error(error: &Error) -> Option<Response> {
    (!matches!(error, Error::Timeout | Error::LeaderChanged)).then_some(Response::Rejected)
}

pub fn from_outcome(outcome: &Outcome) -> Response {
    match *outcome {
        Outcome::Put(ref put) => Response::Put { revision: put.revision },
        Outcome::Delete(ref delete) => {
            Response::Delete { revision: delete.revision, deleted: delete.deleted > 0 }
        }
        Outcome::Compacted { revision } => Response::Compact { revision },
        _ => panic!("a client's write has the outcome {outcome:?}"),
    }
}

/// Returns what a compare-and-swap has read, if it has failed.
pub fn failed_swap_read(txn: &TxnOutcome) -> Option<RangeAt> {
    match txn.parts.as_slice() {
        [OpOutcome::Put(_)] if txn.succeeded => None,
        [OpOutcome::Range { range, .. }] if !txn.succeeded => Some(range.clone()),
        _ => panic!("a compare-and-swap has the outcome {txn:?}"),
    }
}

pub fn read_key(store: &Store, key: &Bytes, at: ReadAt) -> Result<Response, ReadError> {
    let revision = match at {
        // As in etcd, revision 0 requests the latest revision.
        ReadAt::Latest => Revision(0),
        ReadAt::Revision(revision) => revision,
    };
    let request =
        RangeRequest { range: KeyRange::single(key.clone()), revision, ..RangeRequest::default() };

    match store.range_at(&request) {
        Ok(range) => {
            Ok(Response::Get { revision: store.revision(), kv: read_first(store, range)? })
        }
        Err(Error::Compacted(_)) => Ok(Response::Compacted),
        Err(error) => Err(error.into()),
    }
}

pub fn read_first(store: &Store, range: RangeAt) -> Result<Option<KeyValue>, ReadError> {
    let mut cursor = RangeCursor::new(range);
    let slice = store.range(&mut cursor, SliceLimits { rows: 10, bytes: 10_000 })?;
    let first = slice.rows.iter().next().map(RevRecord::from);
    Ok(first.map(|record| KeyValue {
        value: record.value,
        mod_revision: record.rev.main,
        create_revision: record.create,
        version: record.version,
    }))
}

pub fn to_logged_event(record: RevRecord) -> event_log::Event {
    let value = (!record.tombstone).then_some(record.value);
    event_log::Event { at: record.rev, key: record.key, value }
}
