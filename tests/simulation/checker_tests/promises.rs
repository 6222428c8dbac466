use solder_base::types::{EntryId, HardState, Index, Term};
use test_support::checkers::promises::*;

fn vote(term: u64, node: u64) -> HardState {
    HardState { term: Term(term), vote: Some(solder_base::types::NodeId(node)) }
}

#[test]
fn synced_entries_and_votes_may_be_promised() {
    let mut promises = Promises::new(Index(3), [EntryId::new(1, 4)], vote(2, 1));
    promises.entry_synced(EntryId::new(2, 5));
    for id in [EntryId::new(1, 2), EntryId::new(1, 4), EntryId::new(2, 5)] {
        promises.acknowledges(id, Term(2)).unwrap();
    }
    promises.votes(vote(2, 1)).unwrap();
    promises.votes(vote(1, 7)).unwrap();
}

#[test]
fn entries_and_votes_must_be_synced_before_they_are_promised() {
    let mut promises =
        Promises::new(Index(3), [EntryId::new(1, 4), EntryId::new(1, 5)], vote(2, 1));
    assert!(promises.acknowledges(EntryId::new(1, 6), Term(2)).is_err(), "never written");
    assert!(promises.acknowledges(EntryId::new(1, 5), Term(3)).is_err(), "in a term it may forget");
    promises.entry_synced(EntryId::new(2, 4));
    assert!(promises.acknowledges(EntryId::new(1, 4), Term(2)).is_err(), "replaced");
    assert!(promises.acknowledges(EntryId::new(1, 5), Term(2)).is_err(), "cut off");
    assert!(promises.votes(vote(2, 2)).is_err(), "another vote in that term");
    assert!(promises.votes(vote(3, 1)).is_err(), "a later term");
    promises.log_start_synced(EntryId::new(2, 9));
    promises.acknowledges(EntryId::new(2, 9), Term(2)).unwrap();
    assert!(promises.acknowledges(EntryId::new(2, 10), Term(2)).is_err());
}
