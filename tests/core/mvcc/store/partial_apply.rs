//! Tests commands whose changes exceed the store's limit on pending (unflushed) bytes.
//!
//! The store applies such a command in parts, and pauses in between so that it can flush. Readers
//! must not see the command before its last part, and the result must be the same as without
//! pauses, even if the store crashes at every pause.

use std::ops::Range;

use solder_base::types::{
    Bytes, Command, Compare, CompareResult, CompareValue, DeleteRangeRequest, Entry, EntryId,
    KeyRange, KeyRev, LeaseId, OpOutcome, Outcome, Revision, Term, TxnOp, TxnOutcome, TxnRequest,
};
use solder_mvcc::store::{ApplyStatus, Options, SliceLimits, Store};
use test_support::golden;
use test_support::store::SimBackend;

use super::commands::{
    command_payload, delete_range, grant_lease, put, put_request, put_with_lease, revoke_lease,
};
use super::fixture::StoreFixture;

/// The number of keys before the command under test. All of them are attached to `LEASE`.
const KEYS: usize = 3000;
const LEASE: LeaseId = LeaseId(7);

/// A store starts at revision 1, and each of the keys adds a revision.
const COMMAND_REVISION: Revision = Revision(KEYS as i64 + 2);

const LARGE_LIMIT_BYTES: u64 = 1 << 30;

/// With this limit, each command under test pauses at least `PAUSES_MIN` times.
const SMALL_LIMIT_BYTES: u64 = 64 << 10;
const PAUSES_MIN: u32 = 10;

/// A part may exceed the limit by the minimum size of a part (1/64 of the limit), plus the size of
/// one change (at most 1000 bytes here).
const OVERSHOOT_BYTES: u64 = SMALL_LIMIT_BYTES / 64 + 1000;

#[test]
fn large_delete_has_the_same_result_in_parts() {
    let delete_all = DeleteRangeRequest { range: KeyRange::all(), prev_kv: true };

    let outcome = apply_whole_and_in_parts(&Command::DeleteRange(delete_all));

    let Outcome::Delete(delete) = outcome else { panic!("{outcome:?}") };
    assert_eq!(delete.deleted, KEYS as u64);
    assert_eq!(delete.revision, COMMAND_REVISION);
}

#[test]
fn large_lease_revocation_has_the_same_result_in_parts() {
    let outcome = apply_whole_and_in_parts(&revoke_lease(LEASE));

    assert_eq!(outcome, Outcome::LeaseRevoked { revision: COMMAND_REVISION });
}

#[test]
#[ignore = "slow"]
fn large_transaction_has_the_same_result_in_parts() {
    // Key 0 is deleted before the nested transaction runs. Its comparison still holds, because
    // comparisons see the store as it was before the outer transaction.
    let nested = TxnRequest {
        compare: vec![has_version(key(0), 1)],
        success: vec![delete_op(1500..KEYS), put_op(KEYS + 1), delete_op(0..KEYS)],
        failure: vec![put_op(KEYS + 3)],
    };
    let mut success =
        vec![delete_op(0..700), put_op(KEYS + 2), delete_op(0..1500), TxnOp::Txn(Box::new(nested))];
    success.extend((KEYS + 10..KEYS + 60).map(put_op));
    // Both comparisons hold: key 1 has version 1, and a missing key counts as version 0.
    let compare = vec![has_version(key(1), 1), has_version(key(KEYS), 0)];
    let txn = TxnRequest { compare, success, failure: Vec::new() };

    let outcome = apply_whole_and_in_parts(&Command::Txn(txn));

    // The deletes overlap, and each counts only the keys that the earlier deletes have left:
    // 0..700, 700..1500, 1500..3000, and none. The puts create new keys beyond `KEYS`.
    let Outcome::Txn(TxnOutcome { parts: outer, .. }) = outcome else { panic!("{outcome:?}") };
    assert_eq!(deleted_count(&outer[0]), 700);
    assert_eq!(deleted_count(&outer[2]), 800);
    let OpOutcome::Txn { succeeded: true, parts: inner } = &outer[3] else { panic!("{outer:?}") };
    assert_eq!(deleted_count(&inner[0]), 1500);
    assert_eq!(deleted_count(&inner[2]), 0);
}

/// One transaction may have only 128 operations. Nesting avoids that limit: this command has 60
/// transactions of 60 puts each.
#[test]
fn applies_thousands_of_puts_in_parts() {
    let mut txn = TxnRequest::default();
    for first in (0..3600).step_by(60) {
        let success = (first..first + 60).map(put_op).collect();
        txn.success.push(TxnOp::Txn(Box::new(TxnRequest { success, ..TxnRequest::default() })));
    }
    let mut fixture = empty_store(SMALL_LIMIT_BYTES);

    let (outcome, pauses) = apply_in_parts(&mut fixture, &Command::Txn(txn), AtPause::Continue);

    assert!(matches!(outcome, Outcome::Txn(TxnOutcome { succeeded: true, .. })), "{outcome:?}");
    assert_eq!(fixture.count_keys(), 3600);
    assert!(pauses >= PAUSES_MIN, "only {pauses} pauses");
}

#[test]
fn rejects_a_different_entry_while_one_is_partly_applied() {
    // With a limit of one byte, even a delete of three keys pauses.
    let pending_bytes_max = 1;
    let mut fixture = empty_store(pending_bytes_max);
    for n in 0..3 {
        apply_in_parts(&mut fixture, &put(key(n), "value"), AtPause::Continue);
    }
    let entry = fixture.next_entry(command_payload(&delete_range(KeyRange::all())));
    assert!(matches!(fixture.store.apply(&entry), Ok(ApplyStatus::Paused)));

    // This entry has the same index as the paused one, but another term.
    let in_later_term = Entry { id: EntryId { term: Term(2), ..entry.id }, ..entry };
    let error = fixture.store.apply(&in_later_term).unwrap_err();

    golden::assert_message("error", &error.to_string());
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum AtPause {
    Continue,
    Crash,
}

/// Applies a command to three stores with the same keys: one with a large limit, one that has to
/// pause, and one that crashes at every pause. Checks that they agree, and returns the outcome.
fn apply_whole_and_in_parts(command: &Command) -> Outcome {
    let mut whole = store_with_keys(LARGE_LIMIT_BYTES);
    let (expected, _) = apply_in_parts(&mut whole, command, AtPause::Continue);
    assert_command_is_complete(&whole.store);

    for at_pause in [AtPause::Continue, AtPause::Crash] {
        let mut fixture = store_with_keys(SMALL_LIMIT_BYTES);
        let (outcome, pauses) = apply_in_parts(&mut fixture, command, at_pause);

        assert!(pauses >= PAUSES_MIN, "{at_pause:?}: only {pauses} pauses");
        assert_eq!(outcome, expected, "{at_pause:?}");
        assert_eq!(fixture.store.state_hash(), whole.store.state_hash(), "{at_pause:?}");
        assert_eq!(fixture.count_keys(), whole.count_keys(), "{at_pause:?}");
        assert_command_is_complete(&fixture.store);
    }
    expected
}

/// Applies a command, and checks at each pause that memory is bounded and that readers see no
/// change. Returns the outcome and the number of pauses.
fn apply_in_parts(
    fixture: &mut StoreFixture,
    command: &Command,
    at_pause: AtPause,
) -> (Outcome, u32) {
    let visible_state = |fixture: &StoreFixture| {
        (fixture.store.revision(), fixture.store.applied(), fixture.count_keys())
    };
    let before = visible_state(fixture);
    let entry = fixture.next_entry(command_payload(command));

    let mut pauses: u32 = 0;
    loop {
        if let ApplyStatus::Done(outcome) = fixture.store.apply(&entry).unwrap() {
            return (outcome, pauses);
        }
        pauses += 1;

        let pending = fixture.store.pending_bytes();
        assert!(pending <= fixture.options.pending_bytes_max + OVERSHOOT_BYTES, "{pending} bytes");

        // Do not flush at every pause, so that some crashes lose the latest part.
        if fixture.store.pending_full() || pauses.is_multiple_of(3) {
            fixture.flush();
        }
        if at_pause == AtPause::Crash {
            fixture.crash();
        }
        assert_eq!(visible_state(fixture), before, "an unfinished command is visible");
    }
}

/// Checks that the latest revision has each change once and in order, and that `LEASE` has no keys.
fn assert_command_is_complete(store: &Store) {
    // `main` is the revision, and `sub` numbers the changes within it.
    let from = KeyRev { main: store.revision(), sub: 0 };
    let unlimited = SliceLimits { rows: u32::MAX, bytes: u64::MAX };
    let events = store.history(from, &KeyRange::all(), unlimited).unwrap().events;

    assert!(events.len() >= KEYS);
    for (index, event) in events.iter().enumerate() {
        assert_eq!(event.rev.sub as usize, index);
    }
    assert!(store.lease_keys(LEASE, None, 1).unwrap().is_empty());
}

fn empty_store(pending_bytes_max: u64) -> StoreFixture {
    StoreFixture::on_sim(&SimBackend::new(), Options { pending_bytes_max, ..Options::default() })
}

fn store_with_keys(pending_bytes_max: u64) -> StoreFixture {
    let mut fixture = empty_store(pending_bytes_max);
    fixture.apply_ok(&grant_lease(LEASE, 60));
    for n in 0..KEYS {
        let command = put_with_lease(key(n), "value", LEASE);
        let (_, pauses) = apply_in_parts(&mut fixture, &command, AtPause::Continue);
        assert_eq!(pauses, 0, "a single put must not pause");
        if fixture.store.pending_full() {
            fixture.flush();
        }
    }
    assert_eq!(fixture.count_keys(), KEYS as u64);
    fixture
}

fn key(n: usize) -> Bytes {
    format!("key-{n:06}").into_bytes().into()
}

fn put_op(n: usize) -> TxnOp {
    TxnOp::Put(put_request(key(n), "value"))
}

fn delete_op(keys: Range<usize>) -> TxnOp {
    let range = KeyRange::new(key(keys.start), key(keys.end));
    TxnOp::DeleteRange(DeleteRangeRequest { range, prev_kv: true })
}

fn has_version(key: Bytes, version: i64) -> Compare {
    Compare {
        range: KeyRange::single(key),
        result: CompareResult::Equal,
        value: CompareValue::Version(version),
    }
}

fn deleted_count(outcome: &OpOutcome) -> u64 {
    let OpOutcome::Delete(delete) = outcome else { panic!("not a delete: {outcome:?}") };
    delete.deleted
}
