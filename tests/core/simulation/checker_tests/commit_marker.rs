//! Tests the checker that compares a member's commit index with the commit markers in its WAL.
//!
//! A commit marker is a WAL record which says that an entry is committed. After a restart, the
//! member's commit index (the argument of `check_start`) must be at least the highest synced
//! marker. The closure passed to `on_marker_synced` returns whether an entry is on the disk.

use solder_base::types::{EntryId, Index, Term};

use super::assert_anomaly;
use test_support::checkers::Anomaly;
use test_support::checkers::commit_marker::CommitMarkerChecker;

fn entry(index: Index, term: Term) -> EntryId {
    EntryId { term, index }
}

/// Returns the checker of a disk on which entry 7 of term 2 is marked as committed.
fn marked_at_7() -> CommitMarkerChecker {
    let mut checker = CommitMarkerChecker::default();
    checker.on_marker_synced(entry(Index(7), Term(2)), |id| id.index == Index(7)).unwrap();
    checker
}

#[test]
fn member_must_start_at_or_after_the_marker() {
    CommitMarkerChecker::default().check_start(Index(0)).unwrap();

    let checker = marked_at_7();
    checker.check_start(Index(7)).unwrap();
    checker.check_start(Index(9)).unwrap();
    assert_anomaly(checker.check_start(Index(6)), Anomaly::CommitMarkerIgnored);
}

#[test]
fn lower_marker_does_not_replace_a_higher_one() {
    let mut checker = marked_at_7();
    checker.on_marker_synced(entry(Index(6), Term(2)), |_| true).unwrap();

    assert_anomaly(checker.check_start(Index(6)), Anomaly::CommitMarkerIgnored);
}

#[test]
fn rejects_marker_whose_entry_is_not_on_disk() {
    let result = marked_at_7().on_marker_synced(entry(Index(8), Term(2)), |_| false);
    assert_anomaly(result, Anomaly::EntryNotDurable);
}

#[test]
fn rejects_markers_for_two_entries_at_one_index() {
    let result = marked_at_7().on_marker_synced(entry(Index(7), Term(3)), |_| true);
    assert_anomaly(result, Anomaly::ConflictingCommitMarkers);
}
