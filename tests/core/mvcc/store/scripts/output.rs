//! Reads from a store, and formats the results as script output. The parent module explains the
//! notation. Except for `position`, each function returns whole lines.
//!
//! A *golden script* is a text file of commands, each followed by its expected output. In the
//! output, the *position* `5.2` is the third change of revision 5, and `5.end` follows all changes
//! of that revision. A *record* is one change of a key. The store returns a large result in
//! *slices*. A *transfer* copies the store to a member that is too far behind to catch up from the
//! Raft log.

use std::fmt::Write;

use solder_base::types::{
    AlarmRequest, DeleteOutcome, KeyRange, KeyRev, LeaseId, OpOutcome, Outcome, PutOutcome,
    RangeAt, Revision, TxnOutcome,
};
use solder_mvcc::store::{Lease, RangeCursor, RevRecord, RevisionHash, SliceLimits, Store, Table};
use test_support::store::StoreExt as _;

use super::ScriptResult;
use crate::mvcc::store::fixture::{LIMITS, StoreFixture, hash_at};

const END_OF_SLICE: &str = "(end of slice)\n";

/// Formats the outcome of a write. An outcome refers to records by position, so this reads them.
pub(super) fn outcome(store: &Store, outcome: &Outcome) -> ScriptResult {
    Ok(match outcome {
        Outcome::Rejected(error) => format!("rejected: {error}\n"),
        Outcome::Put(put) => put_outcome(store, put)?,
        Outcome::Delete(delete) => delete_outcome(store, delete)?,
        Outcome::Txn(TxnOutcome { revision, succeeded, parts }) => {
            format!("txn revision={revision} succeeded={succeeded}\n{}", op_outcomes(store, parts)?)
        }
        Outcome::Compacted { revision } => format!("compact current_revision={revision}\n"),
        Outcome::LeaseGranted { revision, id, ttl_s } => {
            format!("lease_grant id={id} ttl={ttl_s} revision={revision}\n")
        }
        Outcome::LeaseRevoked { revision } => format!("lease_revoke revision={revision}\n"),
        Outcome::LeasesCheckpointed { revision } => {
            format!("lease_checkpoint revision={revision}\n")
        }
        Outcome::Alarm { revision, touched: Some(AlarmRequest { action, member, kind }) } => {
            format!("alarm {action:?} {kind:?} member={member} revision={revision}\n")
        }
        Outcome::Alarm { revision, touched: None } => {
            format!("alarm unchanged revision={revision}\n")
        }
        other => format!("{other:?}\n"),
    })
}

fn put_outcome(store: &Store, put: &PutOutcome) -> ScriptResult {
    let mut text = format!("put revision={}\n", put.revision);
    if let Some(rev) = put.prev {
        let previous = store.record(rev)?.ok_or("the previous record is missing")?;
        write!(text, "prev_kv:\n{}", record(&previous))?;
    }
    Ok(text)
}

fn delete_outcome(store: &Store, delete: &DeleteOutcome) -> ScriptResult {
    let mut text = format!("delete revision={} deleted={}\n", delete.revision, delete.deleted);
    if let Some(previous) = &delete.prev {
        write!(text, "prev_kv:\n{}", range(store, previous, LIMITS)?)?;
    }
    Ok(text)
}

/// Formats the operations of a transaction as a list.
fn op_outcomes(store: &Store, outcomes: &[OpOutcome]) -> ScriptResult {
    let mut text = String::new();
    for outcome in outcomes {
        let item = match outcome {
            OpOutcome::Range { revision, range: range_at } => {
                format!("range revision={revision}\n{}", range(store, range_at, LIMITS)?)
            }
            OpOutcome::Put(put) => put_outcome(store, put)?,
            OpOutcome::Delete(delete) => delete_outcome(store, delete)?,
            OpOutcome::Txn { succeeded, parts } => {
                format!("txn succeeded={succeeded}\n{}", op_outcomes(store, parts)?)
            }
        };
        writeln!(text, "- {}", item.trim_end().replace('\n', "\n  "))?;
    }
    Ok(text)
}

pub(super) fn range(store: &Store, range: &RangeAt, limits: SliceLimits) -> ScriptResult {
    let mut cursor = RangeCursor::new(range.clone());
    let mut text = String::new();
    loop {
        let slice = store.range(&mut cursor, limits)?;
        for row in slice.rows.iter() {
            text += &record(&row.into());
        }
        if let Some(totals) = slice.end {
            writeln!(text, "count={}{}", totals.count, if totals.more { " more" } else { "" })?;
            return Ok(text);
        }

        // Show the slices only if the script has set their size.
        if limits.rows < LIMITS.rows {
            text += END_OF_SLICE;
        }
    }
}

pub(super) fn history(
    store: &Store,
    mut from: KeyRev,
    range: &KeyRange,
    limits: SliceLimits,
) -> ScriptResult {
    let mut text = String::new();
    loop {
        let slice = store.history(from, range, limits)?;
        text += &records(&slice.events);
        if slice.done {
            writeln!(text, "next={}", slice.next)?;
            return Ok(text);
        }
        text += END_OF_SLICE;
        from = slice.next;
    }
}

pub(super) fn lease(store: &Store, id: LeaseId) -> ScriptResult {
    let keys = store.lease_keys(id, None, 100)?;
    Ok(match store.lease(id)? {
        Some(Lease { ttl_s, remaining_s: Some(remaining_s) }) => {
            format!("lease ttl={ttl_s} remaining={remaining_s} keys={keys:?}\n")
        }
        Some(Lease { ttl_s, remaining_s: None }) => format!("lease ttl={ttl_s} keys={keys:?}\n"),
        None => format!("lease not found, keys={keys:?}\n"),
    })
}

pub(super) fn hash(store: &Store, revision: Revision) -> ScriptResult {
    let RevisionHash { hash, revision, compact_revision } = hash_at(store, revision, LIMITS)?;
    Ok(format!("hash={hash:08x} revision={revision} compacted={compact_revision}\n"))
}

pub(super) fn status(store: &Store) -> String {
    let mut text = format!(
        "applied={} flushed={} revision={} compacted={}\n",
        store.applied(),
        store.flushed(),
        store.revision(),
        store.compacted()
    );
    if let Some((entry, changes)) = store.partly_applied() {
        text += &format!("partly applied entry={entry} changes={changes}\n");
    }
    // The mark exists while the store has begun to receive a transfer, and has not finished.
    if let Some(mark) = store.receive_mark() {
        text += &format!("catching up cursor={}\n", position(mark.cursor));
    }
    text
}

/// Counts the rows of two database tables, and lists the records. `Revs` has one row per record,
/// and `LeaseKeys` has one row per key that is attached to a lease.
pub(super) fn dump(fixture: &StoreFixture) -> ScriptResult {
    let revs = fixture.count_rows(Table::Revs);
    let lease_keys = fixture.count_rows(Table::LeaseKeys);
    // Unlike a range or the history, a transfer includes compacted records.
    let slice = fixture.store.transfer_slice(KeyRev::default(), u64::MAX)?;
    Ok(format!("database rows: revs={revs} lease_keys={lease_keys}\n{}", records(&slice.records)))
}

pub(super) fn records(records: &[RevRecord]) -> String {
    records.iter().map(record).collect()
}

fn record(record: &RevRecord) -> String {
    let RevRecord { rev, key, value, create, version, lease, tombstone } = record;
    if *tombstone {
        return format!("{rev} {key:?} deleted\n");
    }
    let lease = if lease.is_none() { String::new() } else { format!(" lease={lease}") };
    format!("{rev} {key:?} = {value:?} create={create} version={version}{lease}\n")
}

pub(super) fn position(position: KeyRev) -> String {
    if position == KeyRev::end_of(position.main) {
        format!("{}.end", position.main)
    } else {
        position.to_string()
    }
}
