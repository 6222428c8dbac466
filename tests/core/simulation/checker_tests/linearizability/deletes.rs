//! Tests that the linearizability checker requires a delete for every key that disappears.
//!
//! Each scenario is a sequence of calls on one key. The number in a response is the revision in its
//! header. An indeterminate call is one that got no response, so it may have deleted the key.
//!
//! `call(request, response)` adds a call after the previous calls. `created("a", 2)` is the key as
//! its first put left it at revision 2, and `updated("b", 3)` is the key after a second put at
//! revision 3. `with_log` also gives the checker the event log, which lists every change that the
//! store really made. An empty store is at revision 1. `cas(0, "b")` puts `b` if the key does not
//! exist.
//!
//! The checker reports `UnexplainedDelete` or `UnexplainedPut` if no call can have made a necessary
//! write, and `ImpossibleDelete` if no revision is free for the delete. A generation lasts from a
//! key's creation to its deletion.

use super::scenario::*;
use test_support::checkers::Anomaly::*;
use test_support::checkers::history::Response;

fn one_put() -> Scenario {
    Scenario::new().call(put("a"), wrote(2))
}

#[test]
fn indeterminate_delete_explains_a_missing_key() {
    let pending = one_put().indeterminate(delete());
    pending.call(get(), not_found(3)).assert_valid();
    pending.call(get(), found(3, created("a", 2))).call(get(), not_found(4)).assert_valid();
}

/// The key is missing at revision 2, but the put has used that revision.
#[test]
fn delete_needs_a_revision_of_its_own() {
    one_put().indeterminate(delete()).call(get(), not_found(2)).assert_anomaly(ImpossibleDelete);
}

/// The put is still current at revision 4, so no delete can explain the miss at revision 3.
#[test]
fn deleted_value_must_not_reappear() {
    one_put()
        .indeterminate(delete())
        .call(get(), not_found(3))
        .call(get(), found(4, created("a", 2)))
        .assert_anomaly(ImpossibleDelete);
}

#[test]
fn delete_cannot_explain_a_read_that_completed_before_it() {
    let scenario = one_put().call(get(), not_found(3)).indeterminate(delete());
    scenario.assert_anomaly(UnexplainedDelete);
    scenario.with_log(&[put_event(2, "a"), delete_event(3)]).assert_anomaly(UnexplainedDelete);
}

#[test]
fn key_that_disappears_twice_needs_two_deletes() {
    let disappear_twice = |scenario: &Scenario| {
        scenario
            .call(get(), not_found(3))
            .call(cas(0, "b"), cas_succeeded(4))
            .call(get(), not_found(5))
    };

    let one_delete = one_put().indeterminate(delete());
    disappear_twice(&one_delete).assert_anomaly(UnexplainedDelete);

    let two_deletes = one_delete.indeterminate(delete());
    disappear_twice(&two_deletes).assert_valid();
}

#[test]
fn indeterminate_delete_may_or_may_not_be_in_the_log() {
    let pending = one_put().indeterminate(delete());
    pending.with_log(&[put_event(2, "a")]).assert_valid();
    pending.with_log(&[put_event(2, "a"), delete_event(3)]).assert_valid();
}

#[test]
fn delete_in_the_log_needs_a_call_that_was_not_rejected() {
    let log = [put_event(2, "a"), delete_event(3)];
    one_put().with_log(&log).assert_anomaly(UnexplainedDelete);
    one_put().call(delete(), Response::Rejected).with_log(&log).assert_anomaly(UnexplainedDelete);
}

#[test]
fn acknowledged_delete_must_be_in_the_log() {
    one_put().call(delete(), deleted(3)).with_log(&[put_event(2, "a")]).assert_anomaly(LostWrite);
}

#[test]
fn delete_must_succeed_exactly_if_the_key_exists() {
    // A successful delete proves that the key existed, so some call must have put it.
    Scenario::new().call(delete(), deleted(2)).assert_anomaly(UnexplainedPut);
    Scenario::new().indeterminate(put("a")).call(delete(), deleted(3)).assert_valid();

    // The delete found no key at revision 2, which is the revision of the put.
    one_put().call(delete(), deleted_nothing(2)).assert_anomaly(ImpossibleDelete);
    one_put().call(delete(), deleted(3)).call(delete(), deleted(4)).assert_anomaly(UnexplainedPut);
}

#[test]
fn new_create_revision_implies_a_delete() {
    let recreate = |scenario: Scenario| {
        scenario.call(put("b"), wrote(5)).call(get(), found(5, created("b", 5)))
    };

    recreate(one_put()).assert_anomaly(UnexplainedDelete);
    recreate(one_put().indeterminate(delete())).assert_valid();
    recreate(one_put().call(delete(), deleted(3))).assert_valid();

    // The old value was still there at revision 4, which leaves no revision for the delete.
    let seen_at_4 = one_put().indeterminate(delete()).call(get(), found(4, created("a", 2)));
    recreate(seen_at_4).assert_anomaly(ImpossibleDelete);
}

#[test]
fn unchanged_create_revision_rules_out_a_delete() {
    // The final read says that the key has existed since revision 2.
    let update = |scenario: Scenario| {
        scenario.call(put("b"), wrote(5)).call(get(), found(5, updated("b", 5)))
    };

    update(one_put()).assert_valid();
    update(one_put().call(delete(), deleted(3))).assert_anomaly(BrokenGeneration);

    let missed_after_put = one_put().indeterminate(delete()).call(get(), not_found(4));
    update(missed_after_put).assert_anomaly(MissingAfterCreate);

    // Here, the put of `x` created the key at revision 2, although no client saw that put.
    let missed_after_hidden_put = Scenario::new().indeterminate(put("x")).call(get(), not_found(3));
    update(missed_after_hidden_put).assert_anomaly(MissingAfterCreate);
}
