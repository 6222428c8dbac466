//! Tests which results of a read the linearizability checker accepts.
//!
//! Each scenario is a sequence of calls on one key. The number in a response is the revision in its
//! header. An empty store is at revision 1.
//!
//! `call(request, response)` adds a call after the previous calls. `created("a", 2)` is the key as
//! its first put left it at revision 2, and `updated("b", 3)` is the key after a second put at
//! revision 3. `with_log` also gives the checker the event log, which lists every change that the
//! store really made. `cas(2, "c")` puts `c` if the key was last modified at revision 2, and
//! revision 0 means that the key must not exist. A serializable read may be stale. An indeterminate
//! call got no response.

use solder_base::types::Revision;

use super::scenario::*;
use test_support::checkers::Anomaly::*;
use test_support::checkers::history::{KeyValue, Op};

fn two_puts() -> Scenario {
    Scenario::new().call(put("a"), wrote(2)).call(put("b"), wrote(3))
}

#[test]
fn accepts_sequential_history_with_every_kind_of_read() {
    let scenario = Scenario::new()
        .call(get(), not_found(1))
        .call(put("a"), wrote(2))
        .call(get(), found(2, created("a", 2)))
        .call(put("b"), wrote(3))
        .call(cas(2, "c"), cas_failed(3, updated("b", 3)))
        .call(cas(3, "d"), cas_succeeded(4))
        .call(get_at(2), found(4, created("a", 2)))
        .call(delete(), deleted(5))
        .call(delete(), deleted_nothing(5))
        .call(get(), not_found(5))
        .call(cas(0, "e"), cas_succeeded(6))
        .call(get(), found(6, created("e", 6)));
    scenario.assert_valid();

    let log = [
        put_event(2, "a"),
        put_event(3, "b"),
        put_event(4, "d"),
        delete_event(5),
        put_event(6, "e"),
    ];
    scenario.with_log(&log).assert_valid();
}

#[test]
fn read_may_or_may_not_see_a_concurrent_write() {
    // The range is the time from the call's invocation to its response.
    let slow_put = Scenario::new().call_during(0..9, put("a"), wrote(2));
    slow_put.call_during(1..2, get(), not_found(1)).assert_valid();
    slow_put.call_during(1..2, get(), found(2, created("a", 2))).assert_valid();
}

#[test]
fn read_must_see_a_concurrent_write_that_an_earlier_read_saw() {
    Scenario::new()
        .call_during(0..9, put("a"), wrote(2))
        .call_during(1..2, get(), found(2, created("a", 2)))
        .call_during(3..4, get(), not_found(1))
        .assert_anomaly(StaleRead);
}

#[test]
fn response_and_invocation_at_the_same_time_are_concurrent() {
    Scenario::new()
        .call_during(0..5, put("a"), wrote(2))
        .call_during(5..6, get(), not_found(1))
        .assert_valid();
}

#[test]
fn rejects_stale_read() {
    let old_value = two_puts().call(get(), found(2, created("a", 2)));
    old_value.assert_anomaly(StaleRead);
    old_value.with_log(&[put_event(2, "a"), put_event(3, "b")]).assert_anomaly(StaleRead);

    let one_put = Scenario::new().call(put("a"), wrote(2));
    one_put.call(get(), not_found(1)).assert_anomaly(StaleRead);
    // A delete also reads the key, so it must not miss the earlier put either.
    one_put.call(delete(), deleted_nothing(1)).assert_anomaly(StaleRead);
}

#[test]
fn serializable_read_may_be_stale() {
    two_puts().call(get_serializable(), found(2, created("a", 2))).assert_valid();
    two_puts().call(get_serializable(), not_found(1)).assert_valid();
}

#[test]
fn serializable_read_must_match_its_header_revision() {
    two_puts().call(get_serializable(), found(3, created("a", 2))).assert_anomaly(WrongVersionRead);
    two_puts().call(get_serializable(), found(2, updated("b", 3))).assert_anomaly(WrongVersionRead);
}

/// In the first history, the read sees a put that has not begun yet. In the second history, a
/// linearizable read returns an older revision than the serializable read before it.
#[test]
fn serializable_read_proves_that_its_revision_is_committed() {
    Scenario::new()
        .call(get_serializable(), found(2, created("a", 2)))
        .call(put("a"), wrote(2))
        .assert_anomaly(WriteOutOfOrder);

    Scenario::new()
        .call(get_serializable(), not_found(4))
        .call(get(), not_found(3))
        .assert_anomaly(StaleRead);
}

#[test]
fn rejects_old_value_with_current_header_revision() {
    let scenario = two_puts().call(get(), found(3, created("a", 2)));
    scenario.assert_anomaly(WrongVersionRead);
    scenario.with_log(&[put_event(2, "a"), put_event(3, "b")]).assert_anomaly(WrongVersionRead);
}

#[test]
fn rejects_value_that_no_call_wrote() {
    Scenario::new().call(get(), found(2, created("?", 2))).assert_anomaly(ValueNeverWritten);

    // The log contains the value, although no client has read it.
    let unread = Scenario::new().call(get(), not_found(1));
    unread.with_log(&[put_event(2, "?")]).assert_anomaly(ValueNeverWritten);
}

#[test]
fn rejects_value_that_was_written_to_another_key() {
    Scenario::new()
        .indeterminate(Op::Put { key: b"other".into(), value: b"a".into() })
        .call(get(), found(2, created("a", 2)))
        .assert_anomaly(ValueAtWrongKey);
}

#[test]
fn rejects_version_that_does_not_fit_the_revisions() {
    // A key that was created at revision 1 and modified at revision 2 must have version 2.
    for version in [1, 9] {
        let kv = KeyValue { create_revision: Revision(1), version, ..created("a", 2) };
        let one_put = Scenario::new().call(put("a"), wrote(2));
        one_put.call(get(), found(2, kv)).assert_anomaly(InvalidMetadata);
    }
}

#[test]
fn rejects_header_revision_beyond_the_log() {
    Scenario::new()
        .call(put("a"), wrote(2))
        .call(get(), found(3, created("a", 2)))
        .with_log(&[put_event(2, "a")])
        .assert_anomaly(UncommittedRevision);
}
