//! Converts between the checkers' operations and responses, and Solder's commands and results. This
//! replaces the API server, which the simulator does not run.
//!
//! `Op` and `Response` are the types in which the linearizability checker records a client's calls.

use solder_base::types::{
    Bytes, Command, Compare, CompareResult, CompareValue, DeleteRangeRequest, Error, KeyRange,
    OpOutcome, Outcome, PutRequest, RangeAt, RangeRequest, Revision, TxnOp, TxnRequest,
};
use solder_mvcc::store::{RangeCursor, ReadError, RevRecord, SliceLimits, Store};
use solder_replica::RequestResult;
use test_support::checkers::event_log;
use test_support::checkers::history::{KeyValue, Op, ReadAt, Response};

use crate::simulator::SimResult;

/// Returns the command to propose, or `None` if the operation is a read.
pub fn to_command(op: &Op) -> Option<Command> {
    let command = match op.clone() {
        Op::Get { .. } => return None,
        Op::Put { key, value } => Command::Put(PutRequest { key, value, ..PutRequest::default() }),
        Op::Delete { key } => Command::DeleteRange(DeleteRangeRequest {
            range: KeyRange::single(key),
            ..DeleteRangeRequest::default()
        }),
        Op::Cas { key, expected, value } => compare_and_swap(key, expected, value),
        Op::Compact { revision } => Command::Compact { revision },
    };
    Some(command)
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

/// Returns the response for the client, or `None` if the client does not learn the result.
pub fn to_response(store: &Store, op: &Op, result: RequestResult) -> SimResult<Option<Response>> {
    match result {
        RequestResult::Refused(_) => Ok(Some(Response::Rejected)),
        RequestResult::Unknown(_) => Ok(None),
        RequestResult::Applied(outcome) => outcome_to_response(store, op, outcome),
        // Raft has confirmed that the store is up to date, so a read is now linearizable.
        RequestResult::ReadAt(_) => match op {
            Op::Get { key, at, .. } => read_key(store, key, *at),
            _ => Err(format!("{op:?} got the result of a read")),
        },
        RequestResult::Accepted => Err(format!("{op:?} got the result of an operator's request")),
    }
}

fn outcome_to_response(store: &Store, op: &Op, outcome: Outcome) -> SimResult<Option<Response>> {
    let response = match outcome {
        Outcome::Rejected(_) => Response::Rejected,
        Outcome::Put(put) => Response::Put { revision: put.revision },
        Outcome::Delete(delete) => {
            Response::Delete { revision: delete.revision, deleted: delete.deleted > 0 }
        }
        Outcome::Compacted { revision } => Response::Compact { revision },
        Outcome::Txn(txn) => match txn.parts.as_slice() {
            [OpOutcome::Put(_)] if txn.succeeded => {
                Response::CasSucceeded { revision: txn.revision }
            }
            [OpOutcome::Range { range, .. }] if !txn.succeeded => {
                // Since the transaction was applied, a snapshot or a compaction may have removed
                // the version that it read.
                if is_receiving_snapshot(store) {
                    return Ok(None);
                }
                let Ok(kv) = read_first(store, range.clone()) else { return Ok(None) };
                Response::CasFailed { revision: txn.revision, kv }
            }
            _ => return Err(format!("{op:?} has the unexpected outcome {txn:?}")),
        },
        outcome => return Err(format!("{op:?} has the unexpected outcome {outcome:?}")),
    };
    Ok(Some(response))
}

/// Reads a key from the local store. Returns `None` while the store is receiving a snapshot.
pub fn read_key(store: &Store, key: &Bytes, at: ReadAt) -> SimResult<Option<Response>> {
    if is_receiving_snapshot(store) {
        return Ok(None);
    }
    let revision = match at {
        // As in etcd, revision 0 requests the latest revision.
        ReadAt::Latest => Revision(0),
        ReadAt::Revision(revision) => revision,
    };
    let request =
        RangeRequest { range: KeyRange::single(key.clone()), revision, ..RangeRequest::default() };

    let response = match store.range_at(&request) {
        Ok(range) => {
            let kv = read_first(store, range).map_err(|error| format!("a get failed: {error}"))?;
            Response::Get { revision: store.revision(), kv }
        }
        Err(Error::Compacted(_)) => Response::Compacted,
        Err(Error::FutureRevision) => Response::Rejected,
        Err(error) => return Err(format!("a get was rejected: {error}")),
    };
    Ok(Some(response))
}

/// The store's contents are incomplete until the snapshot has arrived in full.
fn is_receiving_snapshot(store: &Store) -> bool {
    store.receive_mark().is_some()
}

fn read_first(store: &Store, range: RangeAt) -> Result<Option<KeyValue>, ReadError> {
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
