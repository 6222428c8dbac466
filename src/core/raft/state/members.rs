//! Derives the membership from the log. A change takes effect as soon as it is appended, and is
//! undone if its entry is replaced (Raft thesis 4.1).

use std::collections::VecDeque;

use solder_base::types::{Entry, Index, Membership, NodeId, Payload};

use super::log::RaftLog;
use super::queue::pop_front_if;

/// The committed membership, and the membership after each uncommitted change.
#[derive(Debug)]
pub(crate) struct MembershipTracker {
    committed: Membership,
    /// Changes that are not known to be committed; ascending.
    changes: VecDeque<UncommittedChange>,
}

#[derive(Debug)]
struct UncommittedChange {
    index: Index,
    /// The membership after the change.
    membership: Membership,
}

impl MembershipTracker {
    pub(crate) fn new<'a>(
        committed: Membership,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> Self {
        let mut members = MembershipTracker { committed, changes: VecDeque::new() };
        for entry in entries {
            members.appended(entry);
        }
        members
    }

    /// The membership in effect, including uncommitted changes.
    pub(crate) fn latest(&self) -> &Membership {
        self.changes.back().map_or(&self.committed, |change| &change.membership)
    }

    pub(crate) fn committed(&self) -> &Membership {
        &self.committed
    }

    pub(crate) fn is_voter(&self, id: NodeId) -> bool {
        self.latest().voters.contains(&id)
    }

    /// Tells whether the node is a voter as of the last entry, or as of the last committed one.
    pub(crate) fn may_be_voter(&self, id: NodeId) -> bool {
        self.is_voter(id) || self.committed.voters.contains(&id)
    }

    pub(crate) fn is_committed(&self) -> bool {
        self.changes.is_empty()
    }

    pub(crate) fn appended(&mut self, entry: &Entry) {
        if let Payload::Membership { change, .. } = entry.payload
            && let Some(membership) = self.latest().with_change(change)
        {
            self.changes.push_back(UncommittedChange { index: entry.index(), membership });
        }
    }

    pub(crate) fn truncated_from(&mut self, from: Index) {
        self.changes.retain(|change| change.index < from);
    }

    pub(crate) fn committed_to(&mut self, commit: Index) {
        while let Some(change) = pop_front_if(&mut self.changes, |change| change.index <= commit) {
            self.committed = change.membership;
        }
    }

    pub(crate) fn uncommitted_count(&self) -> usize {
        self.changes.len()
    }

    pub(crate) fn check_invariants(&self, log: &RaftLog) {
        let (Some(oldest), Some(newest)) = (self.changes.front(), self.changes.back()) else {
            return;
        };
        assert!(oldest.index > log.commit(), "a committed change can still be undone");
        assert!(newest.index <= log.last().index, "a change has outlived its entry");
    }
}

pub(crate) fn is_sole_voter(membership: &Membership, id: NodeId) -> bool {
    membership.voters.len() == 1 && membership.voters.contains(&id)
}
