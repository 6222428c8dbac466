//! Lets one of exactly two voters keep voting although its storage was *rolled back*, which means
//! that it has lost synced data.
//!
//! Such a member normally stops voting until a quorum of the other voters has confirmed a leader.
//! With two voters there is no such quorum, so the cluster would stop forever. The precaution is
//! also unnecessary: every quorum contains both voters, so the other voter has every committed
//! entry, and will not vote for a shorter log.
//!
//! A larger cluster should not shrink to two voters by demoting a healthy one. So autopilot treats
//! a voter that is known to be rolled back as unreachable.

use solder_base::types::NodeId;

use super::StorageState;
use super::reports::PeerReports;
use crate::raft::Node;

impl Node {
    /// Returns whether this member is one of exactly two voters.
    ///
    /// A rolled-back log may have an outdated membership, for example from before a third voter was
    /// demoted. So if peers have reported a newer log, those with the newest log decide.
    pub(super) fn is_one_of_two(&self) -> bool {
        let PeerReports { log_ends, two_voter_reports, .. } = &self.evidence.peers;
        match log_ends.values().max() {
            Some(newest) if *newest > self.log.last() => {
                log_ends.iter().any(|(id, last)| last == newest && two_voter_reports.contains(id))
            }
            _ => self.members.latest().voters.len() == 2,
        }
    }

    /// Leaves the rolled-back state if there turn out to be only two voters. A peer reports that
    /// when it connects, and again whenever it changes.
    pub(super) fn vote_again_if_one_of_two(&mut self, peer_id: NodeId) {
        if matches!(self.storage, StorageState::RolledBack(_)) && self.is_one_of_two() {
            let keeps_voting = true;
            self.report_rollback(peer_id, keeps_voting);

            self.storage = StorageState::Trusted;
            // The member may have lost a vote of this term, so use up the vote until the next term.
            self.hard_state.vote = Some(self.options.id);
        }
    }
}
