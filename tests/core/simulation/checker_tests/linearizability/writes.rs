//! Tests that the linearizability checker requires a put or compare-and-swap to take effect at most
//! once, in order, and as its response says.
//!
//! Each scenario is a sequence of calls on one key. The number in a response is the revision in its
//! header. An indeterminate call is one that got no response.
//!
//! `call(request, response)` adds a call after the previous calls. `created("a", 2)` is the key as
//! its first put left it at revision 2, and `updated("b", 3)` is the key after a second put at
//! revision 3. `with_log` also gives the checker the event log, which lists every change that the
//! store really made. An empty store is at revision 1. `cas(2, "c")` puts `c` if the key was last
//! modified at revision 2, and revision 0 means that the key must not exist.

use solder_base::types::Revision;

use super::scenario::*;
use test_support::checkers::Anomaly::*;
use test_support::checkers::event_log::Event;
use test_support::checkers::history::{KeyValue, Response};

fn one_put() -> Scenario {
    Scenario::new().call(put("a"), wrote(2))
}

fn two_puts() -> Scenario {
    one_put().call(put("b"), wrote(3))
}

#[test]
fn rejects_lost_write() {
    // Without the log, only a delete could explain the read, but the put has used revision 2.
    let missing = one_put().call(get(), not_found(2));
    missing.assert_anomaly(ImpossibleDelete);
    missing.with_log(&[put_event(2, "a")]).assert_anomaly(KeyNotFound);

    // A store that has lost the put would give its revision to the next put.
    one_put().call(put("b"), wrote(2)).assert_anomaly(DuplicateRevision);
    one_put().with_log(&[]).assert_anomaly(LostWrite);
}

#[test]
fn rejects_acknowledged_write_that_takes_effect_twice() {
    let log = [put_event(2, "a"), put_event(3, "a")];
    one_put().with_log(&log).assert_anomaly(EffectContradictsResponse);
    one_put().call(get(), found(3, updated("a", 3))).assert_anomaly(EffectContradictsResponse);
}

#[test]
fn rejects_indeterminate_write_that_takes_effect_twice() {
    let scenario = Scenario::new().indeterminate(put("a"));
    scenario.with_log(&[put_event(2, "a")]).assert_valid();
    scenario.with_log(&[put_event(2, "a"), put_event(3, "a")]).assert_anomaly(DuplicateWrite);

    scenario
        .call(get(), found(2, created("a", 2)))
        .call(get(), found(3, updated("a", 3)))
        .assert_anomaly(DuplicateWrite);
}

/// A key's version counts its puts. Revision 3 leaves room for a third put, but no call made it.
#[test]
fn rejects_version_that_counts_more_puts_than_were_sent() {
    two_puts().call(get(), found(3, updated("b", 3))).assert_valid();

    one_put()
        .call(put("b"), wrote(4))
        .call(get(), found(4, KeyValue { version: 3, ..updated("b", 4) }))
        .assert_anomaly(UnexplainedPut);
}

#[test]
fn indeterminate_write_may_take_effect_late_or_never() {
    let pending = Scenario::new()
        .indeterminate(put("x"))
        .call(put("a"), wrote(2))
        .call(get(), found(2, created("a", 2)));
    pending.assert_valid();
    pending.with_log(&[put_event(2, "a")]).assert_valid();
    pending.with_log(&[put_event(2, "a"), put_event(3, "x")]).assert_valid();

    // Once a read has seen the write, it cannot be undone.
    let seen = pending.call(get(), found(3, updated("x", 3)));
    seen.assert_valid();
    seen.call(get(), found(3, created("a", 2))).assert_anomaly(WrongVersionRead);
}

#[test]
fn indeterminate_write_cannot_take_effect_before_its_invocation() {
    // Revision 3 existed before the put of `x` began, so that put can create 4, but not 2.
    let scenario = Scenario::new().call(put("a"), wrote(3)).indeterminate(put("x"));

    let after_a = KeyValue { create_revision: Revision(3), ..updated("x", 4) };
    scenario.call(get(), found(4, after_a)).assert_valid();

    scenario.call(get_at(2), found(3, created("x", 2))).assert_anomaly(WriteOutOfOrder);
    scenario.with_log(&[put_event(2, "x"), put_event(3, "a")]).assert_anomaly(WriteOutOfOrder);
}

#[test]
fn rejected_write_must_not_take_effect() {
    let scenario = Scenario::new().call(put("a"), Response::Rejected);
    scenario.call(get(), not_found(1)).assert_valid();
    scenario.call(get(), found(2, created("a", 2))).assert_anomaly(EffectContradictsResponse);
    scenario.with_log(&[put_event(2, "a")]).assert_anomaly(EffectContradictsResponse);
}

#[test]
fn ignores_events_for_keys_outside_the_history() {
    let other_key = |revision| Event { key: b"other".into(), ..put_event(revision, "?") };
    Scenario::new()
        .call(put("a"), wrote(3))
        .with_log(&[other_key(2), put_event(3, "a"), other_key(4)])
        .assert_valid();
}

#[test]
fn write_must_have_a_higher_revision_than_earlier_responses() {
    let after_write = Scenario::new().call(put("a"), wrote(3));
    after_write.call(put("b"), wrote(2)).assert_anomaly(WriteOutOfOrder);

    let after_read = Scenario::new().call(get(), not_found(2));
    after_read.call(put("b"), wrote(2)).assert_anomaly(WriteOutOfOrder);
}

#[test]
fn concurrent_writes_may_take_effect_in_any_order() {
    Scenario::new()
        // Each range is the time from the call's invocation to its response.
        .call_during(0..9, put("a"), wrote(3))
        .call_during(1..2, put("b"), wrote(2))
        .assert_valid();
}

#[test]
fn cas_must_succeed_exactly_if_its_condition_holds() {
    two_puts().call(cas(3, "c"), cas_succeeded(4)).assert_valid();
    // The key was last modified at revision 3, so this swap has seen an outdated version.
    two_puts().call(cas(2, "c"), cas_succeeded(4)).assert_anomaly(WrongVersionRead);
    // The key would have to be deleted between revisions 3 and 4.
    two_puts().call(cas(0, "c"), cas_succeeded(4)).assert_anomaly(ImpossibleDelete);
    two_puts().call(cas(3, "c"), cas_failed(3, updated("b", 3))).assert_anomaly(SpuriousCasFailure);
}

#[test]
fn indeterminate_cas_may_take_effect_only_if_its_condition_holds() {
    let new_value = found(4, KeyValue { version: 3, ..updated("c", 4) });
    two_puts().indeterminate(cas(3, "c")).call(get(), new_value.clone()).assert_valid();

    let outdated_cas = two_puts().indeterminate(cas(2, "c"));
    outdated_cas.call(get(), new_value).assert_anomaly(WrongVersionRead);
    outdated_cas
        .with_log(&[put_event(2, "a"), put_event(3, "b"), put_event(4, "c")])
        .assert_anomaly(WrongVersionRead);
}

#[test]
fn failed_cas_reveals_the_revision_of_an_indeterminate_write() {
    let scenario =
        Scenario::new().indeterminate(put("x")).call(cas(0, "c"), cas_failed(2, created("x", 2)));
    scenario.call(get(), found(2, created("x", 2))).assert_valid();
    // The failed swap has placed the put at revision 2, so it cannot also be at revision 3.
    scenario.call(get(), found(3, created("x", 3))).assert_anomaly(DuplicateWrite);
}
