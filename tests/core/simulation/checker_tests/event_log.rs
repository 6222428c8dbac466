//! Tests how the event log merges the events that different members report.
//!
//! The event log is the tests' record of every committed change to a key. The first report of a
//! revision defines it, and later reports must be identical. Revision 1 is the empty store, so it
//! has no events.

use solder_base::types::{KeyRev, Revision};

use super::assert_anomaly;
use test_support::checkers::Anomaly;
use test_support::checkers::event_log::{Event, EventLog};

/// `sub` is the event's position within its revision.
fn put(revision: i64, sub: u32, value: &str) -> Event {
    Event { at: KeyRev::new(revision, sub), key: b"k".into(), value: Some(value.into()) }
}

fn log_up_to_revision_3() -> EventLog {
    let mut log = EventLog::default();
    log.merge(&[put(2, 0, "a"), put(3, 0, "b"), put(3, 1, "c")]).unwrap();
    log
}

#[test]
fn merges_overlapping_reports() {
    let mut log = log_up_to_revision_3();
    log.merge(&[put(3, 0, "b"), put(3, 1, "c"), put(4, 0, "d")]).unwrap();
    log.merge(&[]).unwrap();

    assert_eq!(log.last_revision(), Revision(4));
    assert_eq!(log.events().len(), 4);
    assert_eq!(log.between(Revision(3), Revision(3)), [put(3, 0, "b"), put(3, 1, "c")]);
    assert_eq!(log.between(Revision(5), Revision(3)), []);
}

#[test]
fn rejects_different_or_partial_report_of_a_known_revision() {
    let mut log = log_up_to_revision_3();
    assert_anomaly(log.merge(&[put(2, 0, "other")]), Anomaly::DivergentRevision);
    assert_anomaly(log.merge(&[put(3, 0, "b")]), Anomaly::DivergentRevision);
}

/// The next event must be in revision 4, at position 0.
#[test]
fn rejects_gaps() {
    let mut log = log_up_to_revision_3();
    assert_anomaly(log.merge(&[put(5, 0, "e")]), Anomaly::RevisionGap);
    assert_anomaly(log.merge(&[put(4, 1, "d")]), Anomaly::SubRevisionGap);
}

#[test]
fn rejects_event_in_the_initial_revision() {
    assert_anomaly(EventLog::default().merge(&[put(1, 0, "a")]), Anomaly::DivergentRevision);
}
