//! What a member says about its history, and the rules by which two such reports conflict.
//!
//! A peer's report may be outdated, so no rule relies on what the peer's log lacks at its end.
//!
//! For example, A is in term 5 and has committed entry 9 of term 3. B has another entry at index 9:
//!
//! | B's log | conflict? |
//! |---|---|
//! | ends in term 2, and index 9 is not committed | no: B has a deposed leader's entry |
//! | is committed up to index 9 | yes |
//! | has an entry of term 5 or later | yes: that entry's leader lacked A's entry 9 |

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use solder_base::types::{EntryId, Index, Lineage, NodeId, Term};

/// Describes a member's history. The order of the fields is part of the wire format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryReport {
    /// Covers the whole log, including its uncommitted entries.
    pub lineage: Lineage,
    pub last: EntryId,
    /// The log is committed up to here.
    pub commit: Index,
    /// The newest committed entry. During a store transfer, it may be missing from the log.
    pub committed: EntryId,
    /// The sender's term, in or before which `committed` was committed. So every leader from this
    /// term on must have that entry.
    pub term: Term,
    pub is_voter: bool,
    /// The members with which the sender has found a conflict.
    pub conflicts: BTreeSet<NodeId>,
}

impl HistoryReport {
    /// Returns whether a peer that has the report `sent` must get this report before any further
    /// message. That happens a few times per term.
    pub fn supersedes(&self, sent: &HistoryReport) -> bool {
        self.lineage != sent.lineage
            || self.committed.term != sent.committed.term
            || self.conflicts != sent.conflicts
    }

    /// Returns whether the two histories cannot both be valid.
    pub(super) fn conflicts_with(&self, other: &HistoryReport) -> bool {
        self.is_overruled_by(other)
            || other.is_overruled_by(self)
            || self.lineage.has_reused_term(&other.lineage)
    }

    /// Returns whether `other` has replaced an entry that is committed here. An uncommitted entry
    /// of a deposed leader does not count, but a later leader must have had every committed entry
    /// (Raft thesis 3.6.3).
    fn is_overruled_by(&self, other: &HistoryReport) -> bool {
        self.first_contradicted_by(other)
            .is_some_and(|index| index <= other.commit || other.last.term >= self.term)
    }

    /// The first index that is committed here, and belongs to another entry in `other`.
    fn first_contradicted_by(&self, other: &HistoryReport) -> Option<Index> {
        match self.lineage.first_difference(&other.lineage) {
            Some(index) if index <= self.commit => Some(index),
            _ => other.lineage.contradicts(self.committed).then_some(self.committed.index),
        }
    }

    /// For a leader's own report: returns whether `peer` has an entry that the leader must have.
    pub(super) fn lacks_entries_of(&self, peer: &HistoryReport) -> bool {
        let lacks_own_entries = peer.last.term == self.term && peer.last > self.last;
        lacks_own_entries
            || peer.committed.index > self.last.index
            || peer.first_contradicted_by(self).is_some()
    }

    /// The last index at which the two logs are not known to differ.
    pub(super) fn last_shared_with(&self, other: &HistoryReport) -> Index {
        let shorter_end = self.last.index.min(other.last.index);
        match self.lineage.first_difference(&other.lineage) {
            Some(index) => shorter_end.min(Index(index.0.saturating_sub(1))),
            None => shorter_end,
        }
    }
}
