//! Tests how the linearizability checker treats compactions and reads of old revisions.
//!
//! Each scenario is a sequence of calls on one key. The number in a response is the revision in its
//! header. Compacting revision 3 discards revision 2, and keeps revision 3.
//!
//! `call(request, response)` adds a call after the previous calls. An `indeterminate` call gets no
//! response. `created("a", 2)` is the key as its first put left it at revision 2, and
//! `updated("b", 3)` is the key after a second put at revision 3.

use super::scenario::*;
use test_support::checkers::Anomaly::*;
use test_support::checkers::history::Response::{Compacted, Rejected};

fn three_puts() -> Scenario {
    Scenario::new().call(put("a"), wrote(2)).call(put("b"), wrote(3)).call(put("c"), wrote(4))
}

fn compacted_at_3() -> Scenario {
    three_puts().call(compact(3), compact_succeeded(4))
}

#[test]
fn read_below_the_compacted_revision_must_fail() {
    compacted_at_3().call(get_at(2), Compacted).assert_valid();
    compacted_at_3().call(get_at(2), found(4, created("a", 2))).assert_anomaly(CompactedRead);
}

#[test]
fn read_at_the_compacted_revision_must_succeed() {
    compacted_at_3().call(get_at(3), found(4, updated("b", 3))).assert_valid();
    compacted_at_3().call(get_at(3), Compacted).assert_anomaly(UnrequestedCompaction);
}

#[test]
fn read_must_not_fail_without_a_compaction() {
    three_puts().call(get_at(2), Compacted).assert_anomaly(UnrequestedCompaction);

    let rejected = three_puts().call(compact(3), Rejected);
    rejected.call(get_at(2), Compacted).assert_anomaly(UnrequestedCompaction);
}

#[test]
fn compaction_without_a_response_may_or_may_not_take_effect() {
    let pending = three_puts().indeterminate(compact(3));
    pending.call(get_at(2), Compacted).assert_valid();
    pending.call(get_at(2), found(4, created("a", 2))).assert_valid();
}

#[test]
fn compacting_the_same_revision_again_must_fail() {
    compacted_at_3().call(compact(3), compact_succeeded(4)).assert_anomaly(RepeatedCompaction);
}

#[test]
fn future_revision_cannot_be_compacted_or_read() {
    three_puts().call(compact(5), compact_succeeded(4)).assert_anomaly(FutureCompaction);
    three_puts().call(get_at(5), not_found(4)).assert_anomaly(FutureRead);
}
