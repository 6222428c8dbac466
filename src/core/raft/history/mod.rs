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

use solder_base::types::{Bug, Entry, EntryId, Index, Lineage, NodeId, limits};

pub use self::report::HistoryReport;
use super::Node;
use super::node::TERM_MAX;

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
pub(super) struct PeerHistories {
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

impl Node {
    /// A peer must receive this before any message, unless it has a report that this one does not
    /// supersede.
    pub fn history_report(&self) -> HistoryReport {
        let committed = self.log.committed().max(self.histories.committed);
        HistoryReport {
            lineage: self.log.lineage().clone(),
            last: self.log.last(),
            commit: if self.log.contains(committed) { committed.index } else { self.log.commit() },
            committed,
            term: self.hard_state.term.max(committed.term),
            is_voter: self.members.is_voter(self.options.id),
            conflicts: self.histories.found.keys().copied().collect(),
        }
    }

    /// Records a committed entry that this member has but cannot apply, because its store is
    /// damaged or partly received.
    pub fn record_committed(&mut self, entry: EntryId) {
        self.histories.committed = self.histories.committed.max(entry);
    }

    /// The lineage that a peer has last reported.
    pub fn lineage_of(&self, peer: NodeId) -> Lineage {
        self.histories.reports.get(&peer).map(|report| report.lineage.clone()).unwrap_or_default()
    }

    /// The entries after `index` that are still in the log, whether they are committed or not.
    pub fn entries_after(&self, index: Index) -> Vec<Entry> {
        self.log.slice(index.max(self.log.before().index).next(), u64::MAX)
    }

    pub fn history_conflicts(&self) -> impl Iterator<Item = HistoryConflict> {
        self.histories.found.values().chain(self.histories.reported.values()).copied()
    }

    pub fn has_history_conflict(&self) -> bool {
        self.history_conflicts().next().is_some()
            && !self.options.bugs.has(Bug::ServesAfterConflict)
    }

    pub fn on_history_report(&mut self, peer: NodeId, report: HistoryReport) {
        if report.term > TERM_MAX || self.options.bugs.has(Bug::HistoryReportsIgnored) {
            return;
        }

        let reports = &mut self.histories.reports;
        if reports.len() < REPORTS_MAX || reports.contains_key(&peer) {
            reports.insert(peer, report);
            self.compare_history_with(peer);
        }
    }

    pub(super) fn compare_histories_if_changed(&mut self) {
        if self.histories.compared != *self.log.lineage() {
            self.compare_histories();
        }
    }

    pub(super) fn compare_histories(&mut self) {
        self.histories.compared = self.log.lineage().clone();

        let peers: Vec<NodeId> = self.histories.reports.keys().copied().collect();
        for peer in peers {
            self.compare_history_with(peer);
        }
    }

    fn compare_history_with(&mut self, peer: NodeId) {
        self.histories.reported.remove(&peer);
        if self.members.latest().removed.contains(&peer) {
            self.histories.reports.remove(&peer);
            return;
        }

        let own = self.history_report();
        let theirs = &self.histories.reports[&peer];
        let shared = own.last_shared_with(theirs);
        let conflict = HistoryConflict { peer, shared, own_last: own.last, peer_last: theirs.last };
        let is_incomplete_leader = self.state.is_leader() && own.lacks_entries_of(theirs);

        if own.conflicts_with(theirs) || (is_incomplete_leader && theirs.term <= own.term) {
            self.on_conflict_found(conflict);
        } else if theirs.conflicts.contains(&self.options.id) && !own.conflicts.contains(&peer) {
            self.histories.reported.insert(peer, conflict);
            self.leave_raft();
        } else if is_incomplete_leader {
            // A deposed leader may lack committed entries. It is a conflict if it is elected again.
            self.become_follower(theirs.term, None);
        }
    }

    /// Returns whether entries from the leader or a relay source agree with all entries that are
    /// committed here. Otherwise records a conflict.
    pub(super) fn check_against_committed(
        &mut self,
        peer: NodeId,
        prev: EntryId,
        entries: &[Entry],
    ) -> bool {
        let committed = self.log.committed();
        let differs = |id: &EntryId| {
            if id.index <= committed.index {
                self.log.lineage().contradicts(*id)
            } else {
                id.term < committed.term
            }
        };
        let mut ids = once(prev).chain(entries.iter().map(|entry| entry.id));
        let Some(different) = ids.find(differs) else { return true };

        let shared = Index(different.index.min(committed.index).0.saturating_sub(1));
        let peer_last = entries.last().map_or(prev, |entry| entry.id);
        self.on_conflict_found(HistoryConflict {
            peer,
            shared,
            own_last: self.log.last(),
            peer_last,
        });
        false
    }

    fn on_conflict_found(&mut self, conflict: HistoryConflict) {
        self.histories.found.insert(conflict.peer, conflict);
        self.leave_raft();
    }

    fn leave_raft(&mut self) {
        if self.has_history_conflict() {
            self.become_follower(self.hard_state.term, None);
        }
    }

    /// The newest entry that another voter has reported as committed. Electing a shorter log would
    /// cause a conflict, whereas that voter can restore the entry.
    pub(super) fn committed_by_voters(&self) -> EntryId {
        let voters = self.histories.reports.values().filter(|report| report.is_voter);
        voters.map(|report| report.committed).max().unwrap_or_default()
    }
}
