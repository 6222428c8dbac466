//! Tests the checker that requires votes and acknowledged entries to be on disk.
//!
//! The checker models one member's disk, and the `on_*_synced` calls update that model.
//! `check_ack(entry, term)` checks a message, sent in `term`, that acknowledges the entry to the
//! leader. A log start is a WAL record which says that the store has all entries up to the given
//! entry.

use solder_base::types::{EntryId, HardState, Index, NodeId, Term};

use super::assert_anomaly;
use test_support::checkers::Anomaly;
use test_support::checkers::durability::DurabilityChecker;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

fn entry(index: Index, term: Term) -> EntryId {
    EntryId { term, index }
}

fn vote(term: Term, candidate: NodeId) -> HardState {
    HardState { term, vote: Some(candidate) }
}

/// Returns the checker of a member that voted for A in term 2. Its store has the entries up to 3,
/// and its WAL has entries 4 and 5 of term 1.
fn checker() -> DurabilityChecker {
    DurabilityChecker::new(
        Index(3),
        [entry(Index(4), Term(1)), entry(Index(5), Term(1))],
        vote(Term(2), A),
    )
}

#[test]
fn accepts_ack_of_stored_recovered_or_synced_entry() {
    let mut checker = checker();
    checker.on_entry_synced(entry(Index(5), Term(2)));

    for id in [entry(Index(2), Term(1)), entry(Index(4), Term(1)), entry(Index(5), Term(2))] {
        checker.check_ack(id, Term(2)).unwrap();
    }
}

#[test]
fn rejects_ack_of_unsynced_entry() {
    assert_anomaly(
        checker().check_ack(entry(Index(6), Term(1)), Term(2)),
        Anomaly::EntryNotDurable,
    );
}

#[test]
fn rejects_ack_in_unsynced_term() {
    assert_anomaly(checker().check_ack(entry(Index(5), Term(1)), Term(3)), Anomaly::TermNotDurable);
}

#[test]
fn rejects_ack_of_replaced_or_truncated_entry() {
    let mut checker = checker();
    // As in Raft, the new entry 4 replaces the old entry 4 and removes entry 5.
    checker.on_entry_synced(entry(Index(4), Term(2)));

    assert_anomaly(checker.check_ack(entry(Index(4), Term(1)), Term(2)), Anomaly::EntryNotDurable);
    assert_anomaly(checker.check_ack(entry(Index(5), Term(1)), Term(2)), Anomaly::EntryNotDurable);
}

#[test]
fn log_start_makes_entries_up_to_it_durable() {
    let mut checker = checker();
    checker.on_log_start_synced(entry(Index(9), Term(2)));

    checker.check_ack(entry(Index(9), Term(2)), Term(2)).unwrap();
    assert_anomaly(checker.check_ack(entry(Index(10), Term(2)), Term(2)), Anomaly::EntryNotDurable);
}

/// With term 2 on disk, the member can never vote in term 1 again, so that vote is safe too.
#[test]
fn accepts_synced_vote_and_vote_in_earlier_term() {
    checker().check_vote(vote(Term(2), A)).unwrap();
    checker().check_vote(vote(Term(1), B)).unwrap();
}

#[test]
fn rejects_unsynced_vote() {
    assert_anomaly(checker().check_vote(vote(Term(2), B)), Anomaly::VoteNotDurable);
    assert_anomaly(checker().check_vote(vote(Term(3), A)), Anomaly::VoteNotDurable);
}
