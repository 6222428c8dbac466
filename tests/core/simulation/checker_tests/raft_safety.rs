//! Tests the Raft safety checker with scripted reports from two members, A and B.
//!
//! The first member to commit an index defines its entry, and the checker compares all later
//! reports with that entry. `3@2` means the entry with index 3 and term 2. The reports are:
//!
//! - `on_step(state, has_entry)`: a member is in this state, and its log has these entries.
//! - `on_commit(member, term, entry)`: the member, now in `term`, has committed its next entry.
//! - `on_start(member, index)`: the member has restarted, with the entries up to `index` applied.
//! - `on_snapshot(member, index)`: the member has installed a snapshot that ends at `index`.
//! - `on_apply(member, index, hash)`: the member's store has this hash after applying `index`.
//! - `on_acknowledge(index)`: a client has received the response for that entry.

use solder_base::types::{Bytes, Entry, EntryId, Index, NodeId, Payload, ProposalId, Term};

use super::{assert_anomaly, assert_anomaly_about};
use test_support::checkers::Anomaly::*;
use test_support::checkers::raft_safety::{RaftSafetyChecker, RaftState};

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);

fn entry(index: Index, term: Term, data: &str) -> Entry {
    let payload = Payload::Command { id: ProposalId::default(), data: Bytes::from(data) };
    Entry { id: EntryId { term, index }, payload }
}

fn has_every_entry(_: EntryId) -> bool {
    true
}

fn has_no_entries(_: EntryId) -> bool {
    false
}

/// Returns a follower that has committed and applied its whole log, which ends at `last`.
fn follower(node: NodeId, term: Term, last: Index) -> RaftState {
    let last_entry = EntryId { term, index: last };
    RaftState { node, term, is_leader: false, commit: last, applied: last, last: last_entry }
}

/// Returns a leader that has not committed anything yet.
fn leader(node: NodeId, term: Term) -> RaftState {
    // The index is arbitrary, but above every commit index in these tests.
    let last = EntryId { term, index: Index(9) };
    RaftState { node, term, is_leader: true, commit: Index(0), applied: Index(0), last }
}

/// Returns a checker to which A, in term 2, has reported the commits of 1@1, 2@1 and 3@2.
fn three_committed() -> RaftSafetyChecker {
    let mut checker = RaftSafetyChecker::default();
    for entry in [
        entry(Index(1), Term(1), "a"),
        entry(Index(2), Term(1), "b"),
        entry(Index(3), Term(2), "c"),
    ] {
        checker.on_commit(A, Term(2), &entry).unwrap();
    }
    checker
}

#[test]
fn rejects_second_leader_in_a_term() {
    let mut checker = RaftSafetyChecker::default();
    checker.on_step(&leader(A, Term(1)), has_every_entry).unwrap();
    checker.on_step(&leader(A, Term(1)), has_every_entry).unwrap();
    checker.on_step(&leader(B, Term(2)), has_every_entry).unwrap();

    // The checker notices B's lower term first, unless B has restarted.
    assert_anomaly(checker.on_step(&leader(B, Term(1)), has_every_entry), TermDecreased);
    checker.on_start(B, Index(0)).unwrap();
    assert_anomaly(checker.on_step(&leader(B, Term(1)), has_every_entry), TwoLeadersInTerm);
}

#[test]
fn members_must_commit_the_same_entries() {
    let mut checker = three_committed();
    checker.on_commit(B, Term(2), &entry(Index(1), Term(1), "a")).unwrap();

    let other_payload = entry(Index(2), Term(1), "other");
    assert_anomaly_about(checker.on_commit(B, Term(2), &other_payload), DivergentEntry, "2@1");

    checker.on_start(B, Index(1)).unwrap();
    let other_term = entry(Index(2), Term(2), "b");
    assert_anomaly_about(checker.on_commit(B, Term(2), &other_term), DivergentEntry, "2@1");
}

#[test]
fn committed_entries_must_survive_restarts() {
    let mut checker = three_committed();

    checker.on_start(A, Index(2)).unwrap();
    // After the restart, A commits 3@3. The violation names the entry that it should have kept.
    assert_anomaly_about(
        checker.on_commit(A, Term(3), &entry(Index(3), Term(3), "c")),
        DivergentEntry,
        "3@2",
    );

    checker.on_start(A, Index(2)).unwrap();
    checker.on_commit(A, Term(3), &entry(Index(3), Term(2), "c")).unwrap();
}

#[test]
fn rejects_start_beyond_the_commit_index() {
    assert_anomaly(three_committed().on_start(A, Index(4)), UncommittedEntry);
}

#[test]
fn rejects_repeated_or_skipped_entry() {
    let mut checker = three_committed();
    // The next index is 4 for A, and 1 for B, which has committed nothing.
    assert_anomaly(checker.on_commit(A, Term(2), &entry(Index(3), Term(2), "c")), EntryOutOfOrder);
    assert_anomaly(checker.on_commit(A, Term(2), &entry(Index(5), Term(2), "e")), EntryOutOfOrder);
    assert_anomaly(checker.on_commit(B, Term(2), &entry(Index(2), Term(1), "b")), EntryOutOfOrder);
}

#[test]
fn rejects_entry_with_impossible_term() {
    assert_anomaly(
        three_committed().on_commit(A, Term(2), &entry(Index(4), Term(3), "d")),
        EntryFromFutureTerm,
    );
    assert_anomaly(
        three_committed().on_commit(A, Term(2), &entry(Index(4), Term(1), "d")),
        EntryTermDecreased,
    );
}

#[test]
fn new_leader_must_have_entries_committed_in_earlier_terms() {
    let new_leader = leader(B, Term(3));
    three_committed().on_step(&new_leader, |id| id.index <= Index(3)).unwrap();

    let without_last = three_committed().on_step(&new_leader, |id| id.index <= Index(2));
    assert_anomaly_about(without_last, LeaderLacksCommittedEntry, "3@2");

    let without_first = three_committed().on_step(&new_leader, |id| id.index != Index(1));
    assert_anomaly_about(without_first, LeaderLacksCommittedEntry, "1@1");
}

/// The entries are only known to be committed by term 2. A leader must have the entries that were
/// committed in earlier terms, so a leader of term 2 may lack all three.
#[test]
fn leader_elected_by_delayed_votes_may_lack_later_commits() {
    three_committed().on_step(&leader(B, Term(2)), has_no_entries).unwrap();
}

#[test]
fn new_leader_may_have_discarded_applied_entries() {
    let new_leader = RaftState { commit: Index(2), applied: Index(2), ..leader(B, Term(3)) };
    three_committed().on_step(&new_leader, |id| id.index == Index(3)).unwrap();

    let without_unapplied = three_committed().on_step(&new_leader, has_no_entries);
    assert_anomaly_about(without_unapplied, LeaderLacksCommittedEntry, "3@2");
}

#[test]
fn leader_completeness_uses_the_lowest_term_that_saw_the_commit() {
    let mut checker = RaftSafetyChecker::default();

    // So far, the entry may have been committed as late as term 5.
    checker.on_commit(A, Term(5), &entry(Index(1), Term(1), "a")).unwrap();
    checker.on_step(&leader(B, Term(4)), has_no_entries).unwrap();

    // Now it is known to have been committed by term 4.
    checker.on_commit(B, Term(4), &entry(Index(1), Term(1), "a")).unwrap();
    let result = checker.on_step(&leader(B, Term(5)), has_no_entries);
    assert_anomaly_about(result, LeaderLacksCommittedEntry, "1@1");
}

#[test]
fn snapshot_must_be_committed_and_not_move_a_member_back() {
    let mut checker = three_committed();
    checker.on_start(B, Index(0)).unwrap();
    checker.on_commit(B, Term(2), &entry(Index(1), Term(1), "a")).unwrap();

    assert_anomaly(checker.on_snapshot(B, Index(0)), AppliedDecreased);
    assert_anomaly(checker.on_snapshot(B, Index(4)), UncommittedEntry);

    // After a valid snapshot, B keeps its term and continues with the next entry.
    checker.on_step(&follower(B, Term(2), Index(1)), has_every_entry).unwrap();
    checker.on_snapshot(B, Index(2)).unwrap();
    assert_anomaly(
        checker.on_step(&follower(B, Term(1), Index(2)), has_every_entry),
        TermDecreased,
    );
    checker.on_commit(B, Term(2), &entry(Index(3), Term(2), "c")).unwrap();
}

#[test]
fn term_and_indexes_must_be_ordered_and_monotonic_until_a_restart() {
    let mut checker = three_committed();
    let state = RaftState { commit: Index(3), applied: Index(2), ..follower(A, Term(2), Index(4)) };
    checker.on_step(&state, has_every_entry).unwrap();

    for (next_state, anomaly) in [
        (RaftState { applied: Index(4), ..state }, IndexesOutOfOrder),
        (RaftState { commit: Index(5), applied: Index(3), ..state }, IndexesOutOfOrder),
        (RaftState { commit: Index(2), ..state }, CommitDecreased),
        (RaftState { applied: Index(1), ..state }, AppliedDecreased),
        (RaftState { term: Term(1), ..state }, TermDecreased),
    ] {
        assert_anomaly(checker.on_step(&next_state, has_every_entry), anomaly);
    }

    checker.on_start(A, Index(1)).unwrap();
    checker.on_step(&follower(A, Term(1), Index(1)), has_every_entry).unwrap();
}

#[test]
fn members_must_have_the_same_state_hash_at_an_index() {
    let mut checker = three_committed();
    checker.on_apply(A, Index(2), 0xaaaa).unwrap();
    checker.on_apply(A, Index(3), 0xbbbb).unwrap();
    checker.on_apply(B, Index(2), 0xaaaa).unwrap();

    assert_anomaly_about(checker.on_apply(B, Index(3), 0xcccc), DivergentState, "bbbb");
    assert_anomaly(checker.on_apply(A, Index(4), 0xaaaa), UncommittedEntry);
    assert_eq!(checker.unchecked_reports(), 0);
}

#[test]
fn acknowledged_entries_must_be_committed_and_finally_applied() {
    let mut checker = three_committed();
    assert_anomaly(checker.on_acknowledge(Index(4)), UncommittedEntry);
    checker.on_acknowledge(Index(3)).unwrap();
    checker.on_acknowledge(Index(2)).unwrap();

    let a = follower(A, Term(2), Index(3));
    checker.check_all_applied(&[a, follower(B, Term(2), Index(4))]).unwrap();

    let lagging = RaftState { applied: Index(2), ..follower(B, Term(2), Index(3)) };
    assert_anomaly(checker.check_all_applied(&[a, lagging]), AcknowledgedEntryNotApplied);
}

#[test]
fn counts_reports_about_evicted_entries() {
    // This checker remembers only the last two committed entries.
    let mut checker = RaftSafetyChecker::with_capacity(2);
    for index in 1..=5 {
        checker.on_commit(A, Term(1), &entry(Index(index), Term(1), "a")).unwrap();
        checker.on_apply(A, Index(index), 0xaaaa).unwrap();
    }
    assert_eq!(checker.unchecked_reports(), 0);

    // Entries 1 to 3 are evicted, so wrong reports about them pass.
    checker.on_commit(B, Term(1), &entry(Index(1), Term(1), "other")).unwrap();
    checker.on_start(B, Index(2)).unwrap();
    checker.on_apply(B, Index(2), 0xbbbb).unwrap();
    // The commit and the apply count. A start has nothing to compare.
    assert_eq!(checker.unchecked_reports(), 2);
    checker.on_commit(B, Term(1), &entry(Index(3), Term(1), "other")).unwrap();

    // Entries 4 and 5 are still checked.
    let result = checker.on_commit(B, Term(1), &entry(Index(4), Term(1), "other"));
    assert_anomaly_about(result, DivergentEntry, "4@1");
    let result = checker.on_step(&leader(NodeId(3), Term(2)), |id| id.index < Index(5));
    assert_anomaly_about(result, LeaderLacksCommittedEntry, "5@1");
}
