//! Stores what each peer said about its own state in its latest *handshake*, the first message of a
//! connection.
//!
//! A member whose storage may be *rolled back* (may have lost synced data) cannot rely on its own
//! log to describe the cluster. It uses these reports to decide how to vote, and to tell the user
//! which members have the newest data.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{EntryId, NodeId, Term, limits};

use super::PeerMemory;
use crate::Node;
use crate::node::TERM_MAX;

#[derive(Debug, Default)]
pub(super) struct PeerReports {
    /// The end of each peer's log. A restarted member votes only for the longest (see `restart`).
    pub(super) log_ends: BTreeMap<NodeId, EntryId>,
    /// The peers that count this member as one of exactly two voters (see `two_voters`).
    pub(super) two_voter_reports: BTreeSet<NodeId>,
    /// The peers whose own storage is rolled back.
    pub(super) rolled_back: BTreeSet<NodeId>,
    /// The highest term in which any peer may have been a candidate (see `forgotten_votes`).
    pub(super) last_candidacy: Term,
}

impl PeerReports {
    /// Replaces the peer's previous report.
    pub(super) fn record(&mut self, peer_id: NodeId, memory: &PeerMemory) {
        self.log_ends.insert(peer_id, memory.last);
        set_member(&mut self.two_voter_reports, peer_id, memory.is_one_of_two);
        set_member(&mut self.rolled_back, peer_id, memory.is_rolled_back);

        // This member may adopt the term. Only a faulty peer names a term above `TERM_MAX`, and
        // other members would ignore all messages in such a term.
        if memory.last_candidacy <= TERM_MAX {
            self.last_candidacy = self.last_candidacy.max(memory.last_candidacy);
        }
    }

    /// Returns whether there is space for the report of a peer that is not known to be a member.
    pub(super) fn has_capacity(&self) -> bool {
        self.log_ends.len() < 2 * limits::LEARNERS_MAX as usize
    }
}

impl Node {
    /// Returns whether each of these members, other than this member, has sent a handshake.
    pub(super) fn has_reports_from(&self, members: &BTreeSet<NodeId>) -> bool {
        let log_ends = &self.evidence.peers.log_ends;
        members.iter().all(|id| *id == self.options.id || log_ends.contains_key(id))
    }

    /// The members that reported that their storage was rolled back. They do not vote.
    pub fn rolled_back_peers(&self) -> &BTreeSet<NodeId> {
        &self.evidence.peers.rolled_back
    }

    /// The ends of other members' logs in their handshakes.
    pub fn peer_log_ends(&self) -> impl Iterator<Item = (NodeId, EntryId)> {
        self.evidence.peers.log_ends.iter().map(|(id, last)| (*id, *last))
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
