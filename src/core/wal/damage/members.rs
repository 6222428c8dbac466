//! Derives the cluster's members from segment headers, trailers and entries.
//!
//! Headers and trailers hold the members at the time of writing, which can be a few entries ahead.
//! A learner is missed if it was added in a lost batch, or in a copy of the store.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use solder_base::types::{Entry, Index, Membership, NodeId, Payload};

use crate::header::SegmentHeader;
use crate::trailer::Trailer;

#[derive(Clone, Debug)]
pub(crate) struct MemberTracker {
    pub members: Membership,
    /// Only this part of the log counts.
    indexes: RangeInclusive<Index>,
    /// The voters in the last header or trailer.
    written_voters: BTreeSet<NodeId>,
}

impl MemberTracker {
    pub(super) fn new(members: Membership, indexes: RangeInclusive<Index>) -> MemberTracker {
        MemberTracker { members, indexes, written_voters: BTreeSet::new() }
    }

    pub(super) fn add_header(&mut self, header: &SegmentHeader) {
        let counts = self.indexes.contains(&header.preceding.index) || self.members.is_unknown();
        if counts && !header.members.is_unknown() {
            self.members = header.members.clone();
            self.written_voters.clone_from(&header.members.voters);
        }
    }

    pub(super) fn add_trailer(&mut self, trailer: &Trailer) {
        let counts = self.indexes.contains(&trailer.last.index) || self.members.is_unknown();
        // After a restart, the writer repeats the store's voters, which may be behind the entries.
        let is_repeat = self.written_voters.iter().eq(&trailer.voters);
        if !counts || is_repeat || trailer.voters.is_empty() {
            return;
        }
        self.written_voters = trailer.voters.iter().copied().collect();

        // A former voter stays a learner until an entry or a header removes it.
        let learners = self.members.members().filter(|id| !self.written_voters.contains(id));
        self.members.learners = learners.collect();
        self.members.voters.clone_from(&self.written_voters);
    }

    pub(super) fn add_entry(&mut self, entry: &Entry) {
        if let Payload::Membership { change, .. } = &entry.payload
            && self.indexes.contains(&entry.index())
            && !self.members.is_unknown()
            && let Some(members) = self.members.with_change(*change)
        {
            self.members = members;
        }
    }
}
