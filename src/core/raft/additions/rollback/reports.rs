//! What each peer said about its own state in its latest handshake.
//!
//! A member whose storage may be rolled back cannot rely on its own log to describe the cluster. It
//! uses these reports to decide how to vote, and to tell the user which members have the newest
//! data.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{EntryId, NodeId, Term, limits};

use super::PeerMemory;
use crate::state::{State, TERM_MAX};

#[derive(Debug, Default)]
pub(crate) struct PeerReports {
    log_ends: BTreeMap<NodeId, EntryId>,
    /// The peers that count this member as one of exactly two voters.
    two_voters: BTreeSet<NodeId>,
    /// The peers whose own storage is rolled back.
    rolled_back: BTreeSet<NodeId>,
    /// The peers that have reported `has_kept_power` in any handshake.
    kept_power: BTreeSet<NodeId>,
    /// The highest term in which any peer may have been a candidate.
    last_candidacy: Term,
}

impl PeerReports {
    /// Replaces the peer's previous report.
    pub(super) fn record(&mut self, peer: NodeId, memory: &PeerMemory) {
        self.log_ends.insert(peer, memory.last);
        set_member(&mut self.two_voters, peer, memory.is_one_of_two);
        set_member(&mut self.rolled_back, peer, memory.is_rolled_back);
        if memory.has_kept_power {
            self.kept_power.insert(peer);
        }

        // This member may adopt the term. Only a faulty peer names a term above `TERM_MAX`, and
        // other members would ignore all messages in such a term.
        if memory.last_candidacy <= TERM_MAX {
            self.last_candidacy = self.last_candidacy.max(memory.last_candidacy);
        }
    }

    /// The other of two voters may have caught up with the learners since its handshake.
    pub(super) fn on_vote_request(&mut self, candidate: NodeId, last: EntryId) {
        if self.sees_two_voters(candidate) {
            self.log_ends.entry(candidate).and_modify(|end| *end = last.max(*end));
        }
    }

    /// Returns whether there is space for the report of a peer that is not known to be a member.
    pub(super) fn has_capacity(&self) -> bool {
        self.log_ends.len() < 2 * limits::LEARNERS_MAX as usize
    }

    /// Returns whether each of `members`, other than `own_id`, has sent a handshake.
    pub(super) fn has_all(&self, members: &BTreeSet<NodeId>, own_id: NodeId) -> bool {
        members.iter().all(|id| *id == own_id || self.log_ends.contains_key(id))
    }

    /// The other voters that have sent no handshake.
    pub(super) fn missing_voters(&self, state: &State) -> impl Iterator<Item = NodeId> {
        let others = state.voters().iter().copied().filter(|&id| id != state.id());
        others.filter(|id| !self.log_ends.contains_key(id))
    }

    pub(super) fn log_end(&self, peer: NodeId) -> Option<EntryId> {
        self.log_ends.get(&peer).copied()
    }

    pub(crate) fn log_ends(&self) -> impl Iterator<Item = (NodeId, EntryId)> {
        self.log_ends.iter().map(|(id, last)| (*id, *last))
    }

    pub(super) fn sees_two_voters(&self, peer: NodeId) -> bool {
        self.two_voters.contains(&peer)
    }

    pub(crate) fn rolled_back(&self) -> &BTreeSet<NodeId> {
        &self.rolled_back
    }

    pub(super) fn kept_power(&self) -> &BTreeSet<NodeId> {
        &self.kept_power
    }

    pub(super) fn last_candidacy(&self) -> Term {
        self.last_candidacy
    }
}

/// Adds `id` to the set or removes it, according to `belongs`.
fn set_member(members: &mut BTreeSet<NodeId>, id: NodeId, belongs: bool) {
    if belongs {
        members.insert(id);
    } else {
        members.remove(&id);
    }
}
