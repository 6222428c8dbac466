//! Keeps two histories from merging.
//!
//! If a quorum loses synced entries, the next leader writes other entries at their indexes. With
//! one voter, one SD card is enough for that. Raft would then skip the new entries on a member that
//! has committed the old entries, or replace its store, which may be the only complete copy.
//!
//! So on every connection, a member's [`HistoryReport`] precedes its messages. A member that finds
//! a *conflict* between that report and its own history stops taking part in Raft. It has no
//! leader, so it serves no linearizable reads and accepts no store transfer. Its next report stops
//! the peer too, because either side may lack acknowledged writes.
//!
//! An operator decides which history to keep. After a restart, the same data causes the same
//! conflict once the peer connects. Until then, the caller must remember the conflict.
//!
//! The IDs in Appends are compared too, which covers a peer whose report is not known.

mod report;

use std::collections::BTreeMap;
use std::iter::once;

use solder_base::types::{Bug, Entry, EntryId, Index, Lineage, NodeId, Term, limits};

pub use self::report::HistoryReport;
use crate::state::{State, TERM_MAX};

/// More than any cluster has members.
const REPORTS_MAX: usize = 2 * limits::LEARNERS_MAX as usize;

/// This member and `peer` have different histories after the index `shared`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryConflict {
    pub peer: NodeId,
    pub shared: Index,
    /// The end of this member's log.
    pub own_last: EntryId,
    pub peer_last: EntryId,
}

#[derive(Debug, Default)]
pub(crate) struct Histories {
    /// The latest report of each peer.
    reports: BTreeMap<NodeId, HistoryReport>,
    /// This member's lineage when it was last compared with all reports.
    compared: Lineage,
    /// The conflicts that this member has found.
    found: BTreeMap<NodeId, HistoryConflict>,
    /// The conflicts that only the peer has found. Each ends when the peer no longer reports it.
    reported: BTreeMap<NodeId, HistoryConflict>,
    /// See `Node::record_committed`.
    committed: EntryId,
}

impl Histories {
    pub(crate) fn own_report(&self, state: &State) -> HistoryReport {
        let log = &state.log;
        let committed = log.committed().max(self.committed);
        HistoryReport {
            lineage: log.lineage().clone(),
            last: log.last(),
            commit: if log.contains(committed) { committed.index } else { log.commit() },
            committed,
            term: state.term().max(committed.term),
            is_voter: state.is_voter(),
            conflicts: self.found.keys().copied().collect(),
        }
    }

    pub(crate) fn record_committed(&mut self, entry: EntryId) {
        self.committed = self.committed.max(entry);
    }

    pub(crate) fn lineage_of(&self, peer: NodeId) -> Lineage {
        self.reports.get(&peer).map(|report| report.lineage.clone()).unwrap_or_default()
    }

    pub(crate) fn conflicts(&self) -> impl Iterator<Item = HistoryConflict> {
        self.found.values().chain(self.reported.values()).copied()
    }

    pub(crate) fn has_conflict(&self, state: &State) -> bool {
        let has_any = !self.found.is_empty() || !self.reported.is_empty();
        has_any && !state.options.bugs.has(Bug::ServesAfterConflict)
    }

    /// The newest entry that another voter has reported as committed. Electing a shorter log would
    /// cause a conflict, whereas that voter can restore the entry.
    pub(crate) fn committed_by_voters(&self) -> EntryId {
        let voters = self.reports.values().filter(|report| report.is_voter);
        voters.map(|report| report.committed).max().unwrap_or_default()
    }

    /// Returns whether the report was kept, and must now be compared.
    pub(crate) fn record_report(
        &mut self,
        state: &State,
        peer: NodeId,
        report: HistoryReport,
    ) -> bool {
        let is_ignored =
            report.term > TERM_MAX || state.options.bugs.has(Bug::HistoryReportsIgnored);
        let has_capacity = self.reports.len() < REPORTS_MAX || self.reports.contains_key(&peer);
        if is_ignored || !has_capacity {
            return false;
        }

        self.reports.insert(peer, report);
        true
    }

    /// Returns whether this member's lineage has changed since `begin_comparison`.
    pub(crate) fn is_comparison_due(&self, state: &State) -> bool {
        self.compared != *state.log.lineage()
    }

    /// Returns the peers to `compare` with.
    pub(crate) fn begin_comparison(&mut self, state: &State) -> Vec<NodeId> {
        self.compared = state.log.lineage().clone();
        self.reports.keys().copied().collect()
    }

    /// Compares this member's history with the peer's latest report. If this member must become a
    /// follower without a leader, returns the term in which it must do so.
    pub(crate) fn compare(&mut self, state: &State, peer: NodeId) -> Option<Term> {
        self.reported.remove(&peer);
        if state.members.latest().removed.contains(&peer) {
            self.reports.remove(&peer);
            return None;
        }

        let own = self.own_report(state);
        let theirs = &self.reports[&peer];
        let shared = own.last_shared_with(theirs);
        let conflict = HistoryConflict { peer, shared, own_last: own.last, peer_last: theirs.last };
        let is_incomplete_leader = state.is_leader() && own.lacks_entries_of(theirs);

        if own.conflicts_with(theirs) || (is_incomplete_leader && theirs.term <= own.term) {
            self.found.insert(peer, conflict);
        } else if theirs.conflicts.contains(&state.id()) && !own.conflicts.contains(&peer) {
            self.reported.insert(peer, conflict);
        } else {
            // A deposed leader may lack committed entries. It is a conflict if it is elected again.
            return is_incomplete_leader.then_some(theirs.term);
        }
        self.has_conflict(state).then_some(state.term())
    }

    /// Returns whether entries from the leader or a relay source agree with all entries that are
    /// committed here. Otherwise records a conflict.
    pub(crate) fn check_entries(
        &mut self,
        state: &State,
        peer: NodeId,
        prev: EntryId,
        entries: &[Entry],
    ) -> bool {
        let committed = state.log.committed();
        let differs = |id: &EntryId| {
            if id.index <= committed.index {
                state.log.lineage().contradicts(*id)
            } else {
                id.term < committed.term
            }
        };
        let mut ids = once(prev).chain(entries.iter().map(|entry| entry.id));
        let Some(different) = ids.find(differs) else { return true };

        let shared = Index(different.index.min(committed.index).0.saturating_sub(1));
        let own_last = state.log.last();
        let peer_last = entries.last().map_or(prev, |entry| entry.id);
        self.found.insert(peer, HistoryConflict { peer, shared, own_last, peer_last });
        false
    }

    pub(crate) fn check_invariants(&self, state: &State) {
        let takes_part = state.leader.is_some() || state.is_candidate();
        assert!(!takes_part || !self.has_conflict(state), "takes part despite a conflict");
        assert!(self.reports.len() <= REPORTS_MAX, "too many history reports");
    }
}
