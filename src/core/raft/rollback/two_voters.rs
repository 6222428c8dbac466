//! Lets one of exactly two voters keep voting although its storage was *rolled back*, which means
//! that it has lost synced data.
//!
//! Such a member normally stops voting until a quorum of the other voters has confirmed a leader.
//! With two voters there is no such quorum, so the cluster would stop forever. The precaution is
//! also unnecessary: every quorum contains both voters, so the other voter has every committed
//! entry, and will not vote for a shorter log.
//!
//! If a peer reveals the rollback while there are two voters, the member simply continues. A member
//! that is already recovering, for example from a damaged WAL, stays rolled back. It votes for and
//! follows only the other voter, its *partner*. If both have lost data, neither is elected.
//!
//! A larger cluster should not shrink to two voters by demoting a healthy one. So autopilot treats
//! a voter that is known to be rolled back as unreachable.

use solder_base::types::{Bug, EntryId, NodeId, Term};

use super::reports::PeerReports;
use super::{StorageState, is_sole_voter};
use crate::{Envelope, Message, Node, WalLoss};

impl Node {
    /// Returns whether this member is one of exactly two voters, of which the other is intact.
    ///
    /// A rolled-back log may have an outdated membership, for example from before a third voter was
    /// demoted. So if peers have reported a newer log, those with the newest log decide.
    pub(super) fn is_one_of_two(&self) -> bool {
        let PeerReports { log_ends, two_voter_reports, rolled_back, .. } = &self.evidence.peers;
        if !rolled_back.is_disjoint(&self.members.latest().voters) {
            return false;
        }

        match log_ends.values().max() {
            Some(newest) if *newest > self.log.last() => {
                log_ends.iter().any(|(id, last)| last == newest && two_voter_reports.contains(id))
            }
            _ => self.members.latest().voters.len() == 2,
        }
    }

    /// Returns whether `peer` has every committed entry, because it is the only other voter.
    pub(super) fn is_partner(&self, peer: NodeId) -> bool {
        let StorageState::RolledBack(recovery) = &self.storage else { return false };
        let PeerReports { log_ends, two_voter_reports, rolled_back, .. } = &self.evidence.peers;
        if !two_voter_reports.contains(&peer) || rolled_back.contains(&peer) {
            return false;
        }

        // The peer's membership is outdated if entries were committed without the peer.
        let loss = &recovery.loss;
        let last = log_ends[&peer];
        if last < loss.committed || !self.has_all_witnesses(loss) {
            return false;
        }

        // A learner may be ahead of the peer, but only with entries that keep the two voters.
        let is_pair = loss.members.voters.iter().all(|&id| id == peer || id == self.options.id);
        let mut newer_logs = log_ends.iter().filter(|(_, other)| **other > last);
        newer_logs.all(|(id, _)| is_pair && two_voter_reports.contains(id))
    }

    /// Returns whether every member that may have formed a quorum with this member has reported an
    /// intact log.
    fn has_all_witnesses(&self, loss: &WalLoss) -> bool {
        let mut witnesses = loss.members.voters.clone();
        if loss.includes_end {
            witnesses.extend(&loss.members.learners);
        }

        !is_sole_voter(&loss.members, self.options.id)
            && self.has_reports_from(&witnesses)
            && self.evidence.peers.rolled_back.is_disjoint(&witnesses)
    }

    /// Answers the partner's vote request. This member cannot campaign, so it also accepts a log
    /// that lacks its own uncommitted entries. The vote on disk remains `ROLLED_BACK`.
    pub(super) fn vote_if_partner(&mut self, from: NodeId, term: Term, pre: bool, last: EntryId) {
        // The peer may have caught up with the other members since its handshake.
        let peers = &mut self.evidence.peers;
        if peers.two_voter_reports.contains(&from) {
            peers.log_ends.entry(from).and_modify(|end| *end = last.max(*end));
        }

        // Tests turn on this deliberate fault to show that they detect it.
        let votes_anyway =
            self.options.bugs.has(Bug::RepairingMemberVotes) && last >= self.log.last();
        if !self.is_partner(from) && !votes_anyway {
            return;
        }

        // A vote up to this term may be forgotten. A denial makes the partner try a later term.
        let used_term = self.evidence.disk.term.max(self.evidence.peers.last_candidacy);
        let new_term = if pre { used_term } else { used_term.max(term) };
        if new_term > self.hard_state.term {
            self.become_follower(new_term, None);
        }

        let is_open = term > used_term && term >= self.hard_state.term;
        let granted = is_open && last.index >= self.log.commit();
        let term = if granted { term } else { self.hard_state.term };
        let message = Message::VoteResponse { pre, granted };
        self.out.send_after_persist.push(Envelope {
            from: self.options.id,
            to: from,
            term,
            message,
        });
    }
}
