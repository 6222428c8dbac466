//! Mutations that make a valid history of client calls non-linearizable. Each imitates a store's
//! bug.
//!
//! A mutation edits an `Execution`: the `calls` with their responses, and the model `store` that
//! produced them. `random.rs` then requires the linearizability checker to reject the result. The
//! checker must always do so if it also gets the store's event log, which lists the real changes.

use fastrand::Rng;
use solder_base::types::{Bytes, Revision};

use super::generator::Execution;
use super::model_store::random_key;
use test_support::checkers::event_log::INITIAL_REVISION;
use test_support::checkers::history::{Call, Completion, KeyValue, Op, ReadAt, Response};

pub(super) struct Mutation {
    pub(super) name: &'static str,
    /// Returns `None` if the history has no suitable call.
    pub(super) apply: fn(&mut Execution, &mut Rng) -> Option<()>,
    /// The share of mutated histories that the checker must reject without the event log. It is 100
    /// where the responses alone always contradict each other. Otherwise, the damage may go unread,
    /// or a call that got no response may explain it, and the value is calibrated for fixed seeds.
    pub(super) detection_percent_min: usize,
}

pub(super) const MUTATIONS: [Mutation; 11] = [
    Mutation { name: "stale read", apply: stale_read, detection_percent_min: 100 },
    Mutation { name: "wrong value", apply: wrong_value, detection_percent_min: 100 },
    Mutation { name: "garbage value", apply: garbage_value, detection_percent_min: 100 },
    Mutation { name: "reordered writes", apply: reordered_writes, detection_percent_min: 100 },
    Mutation { name: "reused revision", apply: reused_revision, detection_percent_min: 100 },
    Mutation { name: "false rejection", apply: false_rejection, detection_percent_min: 50 },
    Mutation { name: "lost write", apply: lost_write, detection_percent_min: 90 },
    Mutation { name: "duplicate write", apply: duplicate_write, detection_percent_min: 90 },
    Mutation { name: "missed key", apply: missed_key, detection_percent_min: 85 },
    Mutation { name: "torn read", apply: torn_read, detection_percent_min: 90 },
    Mutation { name: "spurious delete", apply: spurious_delete, detection_percent_min: 85 },
];

/// A linearizable read returns a consistent state that was outdated before the read began.
fn stale_read(execution: &mut Execution, rng: &mut Rng) -> Option<()> {
    let Execution { calls, store } = execution;
    let index = choose_call(calls, rng, |call| {
        is_linearizable_read(call) && highest_revision_before(calls, call) > INITIAL_REVISION
    })?;

    let current = highest_revision_before(calls, &calls[index]);
    // The range excludes `current`, so the read is older than a revision that a client already had.
    let revision = Revision(rng.i64(INITIAL_REVISION.0..current.0));
    let kv = store.get_at(calls[index].op.key().unwrap(), revision);
    *response_mut(&mut calls[index]) = Response::Get { revision, kv };
    Some(())
}

/// A read returns the right metadata with the value of a different write.
fn wrong_value(Execution { calls, .. }: &mut Execution, rng: &mut Rng) -> Option<()> {
    let read = choose_call(calls, rng, |call| returned_kv(call).is_some())?;
    let right_value = &returned_kv(&calls[read]).unwrap().value;
    let write = choose_call(calls, rng, |call| {
        is_acknowledged_put(call) && call.op.value() != Some(right_value)
    })?;

    let value = calls[write].op.value().unwrap().clone();
    returned_kv_mut(&mut calls[read]).as_mut().unwrap().value = value;
    Some(())
}

/// A read returns a value that no client wrote.
fn garbage_value(Execution { calls, .. }: &mut Execution, rng: &mut Rng) -> Option<()> {
    let read = choose_call(calls, rng, |call| returned_kv(call).is_some())?;
    returned_kv_mut(&mut calls[read]).as_mut().unwrap().value = Bytes::from("?");
    Some(())
}

/// Two sequential writes receive each other's revisions.
fn reordered_writes(Execution { calls, .. }: &mut Execution, rng: &mut Rng) -> Option<()> {
    let (earlier, later) = choose_sequential_writes(calls, rng)?;
    let earlier_revision = write_revision(&calls[earlier]).unwrap();
    let later_revision = write_revision(&calls[later]).unwrap();

    set_write_revision(&mut calls[earlier], later_revision);
    set_write_revision(&mut calls[later], earlier_revision);
    Some(())
}

/// Two sequential writes receive the same revision.
fn reused_revision(Execution { calls, .. }: &mut Execution, rng: &mut Rng) -> Option<()> {
    let (earlier, later) = choose_sequential_writes(calls, rng)?;
    let revision = write_revision(&calls[later]).unwrap();
    set_write_revision(&mut calls[earlier], revision);
    Some(())
}

/// A put takes effect, but the client receives an error.
fn false_rejection(Execution { calls, .. }: &mut Execution, rng: &mut Rng) -> Option<()> {
    let index = choose_call(calls, rng, is_acknowledged_put)?;
    *response_mut(&mut calls[index]) = Response::Rejected;
    Some(())
}

/// A put is acknowledged, but never takes effect.
fn lost_write(Execution { calls, store }: &mut Execution, rng: &mut Rng) -> Option<()> {
    // A rejected put has had no effect, so it is enough to replace its response. The claimed
    // revision either belongs to another write, or is one past the store's last revision.
    let index =
        choose_call(calls, rng, |call| call.is_rejected() && matches!(call.op, Op::Put { .. }))?;
    let revision = Revision(rng.i64(INITIAL_REVISION.next().0..=store.revision.next().0));
    *response_mut(&mut calls[index]) = Response::Put { revision };
    Some(())
}

/// The store applies a put a second time, after all other calls.
fn duplicate_write(execution: &mut Execution, rng: &mut Rng) -> Option<()> {
    let event = rng.choice(&execution.store.events)?.clone();
    // The event of a delete has no value, so `?` skips this history.
    let value = event.value?;
    execution.store.put(&event.key, &value);
    append_final_read(execution, event.key);
    Some(())
}

/// A read does not find a key that exists.
fn missed_key(Execution { calls, .. }: &mut Execution, rng: &mut Rng) -> Option<()> {
    let read =
        choose_call(calls, rng, |call| is_linearizable_read(call) && returned_kv(call).is_some())?;
    *returned_kv_mut(&mut calls[read]) = None;
    Some(())
}

/// A read returns its data with the header of a later revision, at which the key had changed.
fn torn_read(Execution { calls, store }: &mut Execution, rng: &mut Rng) -> Option<()> {
    let index = choose_call(calls, rng, is_linearizable_read)?;
    let read = &mut calls[index];
    let key = read.op.key().unwrap().clone();
    let Response::Get { revision, kv } = response_mut(read) else { unreachable!() };

    let later_revisions = (revision.0..=store.revision.0).map(Revision);
    let changed: Vec<_> = later_revisions.filter(|&at| store.get_at(&key, at) != *kv).collect();
    *revision = rng.choice(changed)?;
    Some(())
}

/// A key disappears after all other calls, although no client deleted it.
fn spurious_delete(execution: &mut Execution, rng: &mut Rng) -> Option<()> {
    let key = random_key(rng);
    let delete = Op::Delete { key: key.clone() };
    let has_unanswered_delete =
        execution.calls.iter().any(|call| call.op == delete && call.completion.is_none());
    // A delete without a response would be a valid explanation for the missing key.
    if has_unanswered_delete || execution.store.get(&key).is_none() {
        return None;
    }

    execution.store.delete(&key);
    append_final_read(execution, key);
    Some(())
}

/// Adds a read that returns the final state of the key, so that a client sees the damage.
fn append_final_read(Execution { calls, store }: &mut Execution, key: Bytes) {
    let response = Response::Get { revision: store.revision, kv: store.get(&key) };
    calls.push(Call {
        client: calls.len() as u64,
        op: Op::Get { key, at: ReadAt::Latest, serializable: false },
        // The read begins with the last call and ends after all calls, so real time cannot rule it
        // out. The checker must object to the state that it returns.
        invoked_at: calls.last().unwrap().invoked_at,
        completion: Some(Completion { time: u64::MAX, response }),
    });
}

/// Returns the index of a random call that matches the predicate.
fn choose_call(calls: &[Call], rng: &mut Rng, predicate: impl Fn(&Call) -> bool) -> Option<usize> {
    let matching: Vec<usize> = (0..calls.len()).filter(|&index| predicate(&calls[index])).collect();
    rng.choice(matching)
}

/// Returns two acknowledged writes. The first completed before the second began.
fn choose_sequential_writes(calls: &[Call], rng: &mut Rng) -> Option<(usize, usize)> {
    let later = choose_call(calls, rng, |call| write_revision(call).is_some())?;
    let earlier = choose_call(calls, rng, |call| {
        write_revision(call).is_some() && precedes(call, &calls[later])
    })?;
    Some((earlier, later))
}

fn precedes(first: &Call, second: &Call) -> bool {
    first.completion.as_ref().is_some_and(|completion| completion.time < second.invoked_at)
}

/// Returns the highest revision that any client had received when `call` began.
fn highest_revision_before(calls: &[Call], call: &Call) -> Revision {
    let earlier_calls = calls.iter().filter(|other| precedes(other, call));
    let revisions = earlier_calls.filter_map(|other| other.response()?.header_revision());
    revisions.max().unwrap_or(INITIAL_REVISION)
}

/// Returns whether the call is a successful linearizable read of the latest revision.
fn is_linearizable_read(call: &Call) -> bool {
    matches!(call.op, Op::Get { at: ReadAt::Latest, serializable: false, .. })
        && matches!(call.response(), Some(Response::Get { .. }))
}

/// A successful compare-and-swap counts as a put.
fn is_acknowledged_put(call: &Call) -> bool {
    write_revision(call).is_some() && call.op.value().is_some()
}

fn write_revision(call: &Call) -> Option<Revision> {
    call.response()?.write_revision()
}

fn set_write_revision(call: &mut Call, new_revision: Revision) {
    match response_mut(call) {
        Response::Put { revision }
        | Response::Delete { revision, .. }
        | Response::CasSucceeded { revision } => *revision = new_revision,
        other => panic!("not a write: {other:?}"),
    }
}

fn returned_kv(call: &Call) -> Option<&KeyValue> {
    call.response()?.key_value()
}

fn returned_kv_mut(call: &mut Call) -> &mut Option<KeyValue> {
    match response_mut(call) {
        Response::Get { kv, .. } | Response::CasFailed { kv, .. } => kv,
        other => panic!("not a read: {other:?}"),
    }
}

fn response_mut(call: &mut Call) -> &mut Response {
    &mut call.completion.as_mut().unwrap().response
}
