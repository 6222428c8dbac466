use solder_base::types::{EntryId, Index};
use test_support::checkers::marks::*;

/// The marks of a disk on which entry 7@2 is marked as committed.
fn marks() -> Marks {
    let mut marks = Marks::default();
    marks.synced(EntryId::new(2, 7), |id| id.index == Index(7)).unwrap();
    marks
}

#[test]
fn a_start_knows_at_least_the_newest_mark() {
    Marks::default().started(Index(0)).unwrap();
    marks().started(Index(7)).unwrap();
    marks().started(Index(9)).unwrap();
    assert!(marks().started(Index(6)).is_err());
    let mut marks = marks();
    marks.synced(EntryId::new(2, 6), |_| true).unwrap();
    assert!(marks.started(Index(6)).is_err(), "the older one still counts");
}

#[test]
fn a_mark_needs_its_entry_on_the_disk() {
    assert!(marks().synced(EntryId::new(2, 8), |_| false).is_err(), "newer knowledge");
    assert!(marks().synced(EntryId::new(3, 7), |_| true).is_err(), "two entries at one place");
}
