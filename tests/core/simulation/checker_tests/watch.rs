//! Tests the checker that compares watch deliveries with the event log.
//!
//! All tests watch the keys `a` and `b`, but not `z`, in this log:
//!
//! | Revision | 2 | 3 | 4       | 5 |
//! |----------|---|---|---------|---|
//! | Keys     | a | z | a, z, b | z |
//!
//! The event log is the record of all committed changes. A delivery is one message of a watch, and
//! must consist of whole revisions. `on_progress` reports the server's claim that everything up to
//! a revision has been delivered. `on_compacted(compacted, requested)` reports that the server
//! canceled the watch because of a compaction; `requested` is the highest revision that any client
//! asked to compact.

use solder_base::types::{KeyRange, KeyRev, Revision};

use super::assert_anomaly;
use test_support::checkers::event_log::{Event, EventLog};
use test_support::checkers::watch::WatchChecker;
use test_support::checkers::{Anomaly, CheckResult};

/// Returns a put of `key`. `sub` is the event's position within its revision.
fn put(revision: i64, sub: u32, key: &str) -> Event {
    let value = format!("{revision}.{sub}");
    Event { at: KeyRev::new(revision, sub), key: key.into(), value: Some(value.as_str().into()) }
}

fn log() -> EventLog {
    let mut log = EventLog::default();
    log.merge(&[put(2, 0, "a"), put(3, 0, "z")]).unwrap();
    log.merge(&[put(4, 0, "a"), put(4, 1, "z"), put(4, 2, "b"), put(5, 0, "z")]).unwrap();
    log
}

fn watch_from(start: i64) -> WatchChecker {
    // The end of the range, `c`, is excluded.
    WatchChecker::new("watch", KeyRange::new(b"a", b"c"), Revision(start))
}

/// Checks the first delivery of a watch that starts at revision `start`.
fn first_delivery(start: i64, events: &[Event]) -> CheckResult {
    watch_from(start).on_events(&log(), events)
}

#[test]
fn accepts_events_in_several_deliveries() {
    let mut watch = watch_from(2);

    watch.on_events(&log(), &[put(2, 0, "a")]).unwrap();
    assert_eq!(watch.next_revision(), Revision(3));
    assert_anomaly(watch.check_caught_up(&log()), Anomaly::MissedEvent);

    watch.on_events(&log(), &[put(4, 0, "a"), put(4, 2, "b")]).unwrap();
    watch.on_progress(&log(), Revision(5)).unwrap();
    assert_eq!(watch.next_revision(), Revision(6));
    watch.check_caught_up(&log()).unwrap();
}

#[test]
fn accepts_all_events_in_one_delivery() {
    let mut watch = watch_from(1);
    watch.on_events(&log(), &[put(2, 0, "a"), put(4, 0, "a"), put(4, 2, "b")]).unwrap();
    watch.check_caught_up(&log()).unwrap();
}

#[test]
fn accepts_watch_that_starts_in_the_middle_or_the_future() {
    first_delivery(3, &[put(4, 0, "a"), put(4, 2, "b")]).unwrap();
    watch_from(9).check_caught_up(&log()).unwrap();
}

#[test]
fn rejects_event_before_the_start_revision() {
    // A delivery that ends before the next revision is `RepeatedEvent`. If it also has new events,
    // it is `WrongEvents`.
    assert_anomaly(first_delivery(3, &[put(2, 0, "a")]), Anomaly::RepeatedEvent);

    let all = [put(2, 0, "a"), put(4, 0, "a"), put(4, 2, "b")];
    assert_anomaly(first_delivery(3, &all), Anomaly::WrongEvents);
}

#[test]
fn rejects_repeated_event() {
    let mut watch = watch_from(2);
    watch.on_events(&log(), &[put(2, 0, "a")]).unwrap();

    assert_anomaly(watch.on_events(&log(), &[put(2, 0, "a")]), Anomaly::RepeatedEvent);

    let with_duplicate = [put(4, 0, "a"), put(4, 0, "a"), put(4, 2, "b")];
    assert_anomaly(watch.on_events(&log(), &with_duplicate), Anomaly::WrongEvents);
}

#[test]
fn rejects_skipped_revision() {
    assert_anomaly(first_delivery(2, &[put(4, 0, "a"), put(4, 2, "b")]), Anomaly::WrongEvents);
    assert_anomaly(watch_from(2).on_progress(&log(), Revision(2)), Anomaly::MissedEvent);
    assert_anomaly(watch_from(2).check_caught_up(&log()), Anomaly::MissedEvent);
}

#[test]
fn rejects_partial_revision() {
    assert_anomaly(first_delivery(3, &[put(4, 0, "a")]), Anomaly::WrongEvents);
    assert_anomaly(first_delivery(3, &[put(4, 2, "b")]), Anomaly::WrongEvents);
}

#[test]
fn rejects_events_out_of_order() {
    assert_anomaly(first_delivery(3, &[put(4, 2, "b"), put(4, 0, "a")]), Anomaly::WrongEvents);

    let revisions_swapped = [put(4, 0, "a"), put(4, 2, "b"), put(2, 0, "a")];
    assert_anomaly(first_delivery(2, &revisions_swapped), Anomaly::WrongEvents);
}

#[test]
fn rejects_empty_delivery() {
    assert_anomaly(first_delivery(2, &[]), Anomaly::EmptyDelivery);
}

#[test]
fn rejects_event_that_never_happened() {
    assert_anomaly(first_delivery(2, &[put(2, 0, "b")]), Anomaly::WrongEvents);
    assert_anomaly(first_delivery(5, &[put(6, 0, "a")]), Anomaly::WrongEvents);

    let delete = Event { value: None, ..put(2, 0, "a") };
    assert_anomaly(first_delivery(2, &[delete]), Anomaly::WrongEvents);
}

#[test]
fn rejects_event_outside_the_watched_range() {
    assert_anomaly(first_delivery(5, &[put(5, 0, "z")]), Anomaly::WrongEvents);
}

#[test]
fn rejects_progress_beyond_the_log() {
    assert_anomaly(watch_from(5).on_progress(&log(), Revision(6)), Anomaly::FutureProgress);
}

/// Compacting revision 3 keeps revision 3. So it may cancel a watch that needs revision 2, but not
/// a watch that needs revision 3 or later.
#[test]
fn watch_may_skip_only_compacted_revisions() {
    let mut watch = watch_from(2);
    watch.on_compacted(Revision(3), Revision(3)).unwrap();
    assert_eq!(watch.next_revision(), Revision(3));
    assert_anomaly(watch.on_compacted(Revision(3), Revision(3)), Anomaly::NeedlessCancel);

    watch.on_events(&log(), &[put(4, 0, "a"), put(4, 2, "b")]).unwrap();
    assert_anomaly(watch.on_compacted(Revision(5), Revision(5)), Anomaly::NeedlessCancel);
}

#[test]
fn rejects_compaction_that_no_client_requested() {
    let requested = Revision(3);
    let result = watch_from(2).on_compacted(Revision(4), requested);
    assert_anomaly(result, Anomaly::UnrequestedCompaction);
}
