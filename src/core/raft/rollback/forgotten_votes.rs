//! Keeps a member whose storage has lost a vote from voting twice in one term.
//!
//! Suppose that B elects A in term 5, and B's SD card then loses the vote. If B now voted for C in
//! term 5, the term would have two leaders, which could write different entries under the same IDs.
//!
//! Normally A reminds B of the vote in its *handshake*, the first message of a connection. If A has
//! restarted too, it no longer knows who voted for it, but its disk still shows that it campaigned
//! in term 5. So every handshake names the sender's `last_candidacy`, and a restarted member calls
//! `abstain_through` with the highest that it has received. At worst, an election needs one more
//! term.

use solder_base::types::{HardState, Term};

use crate::Node;

impl Node {
    /// The highest term in which this member may have been a candidate. It is sent in handshakes.
    pub fn last_candidacy(&self) -> Term {
        // A candidate always votes for itself.
        let HardState { term, vote } = self.hard_state;
        if vote == Some(self.options.id) {
            return term;
        }

        // Only the current term's vote is stored, so no earlier term can be ruled out.
        Term(term.0.saturating_sub(1))
    }

    /// Returns whether no voter can be campaigning with a vote that this member has forgotten.
    /// Call it once a quorum of the other voters has confirmed a leader. With five or more voters,
    /// that quorum may not include the candidate, so each voter's handshake is needed.
    pub(super) fn knows_all_candidates(&self) -> bool {
        let membership = self.members.latest();
        let have_all_confirmed = membership.voters.len() <= membership.quorum_size() + 1;
        have_all_confirmed
            || !self.members.is_voter(self.options.id)
            || self.has_reports_from(&membership.voters)
    }

    /// Ensures that this member casts no new vote in `term` or an earlier term.
    pub(super) fn abstain_through(&mut self, term: Term) {
        // Raft never votes in a past term.
        if term < self.hard_state.term {
            return;
        }

        // A candidate's log ends in a term before the one for which it campaigns. So a log that
        // reaches `term` is newer, and the vote is denied anyway. This saves a write at most
        // restarts.
        if term <= self.log.last().term {
            return;
        }

        // Use up the term's only vote. This elects nobody, since the member is not a candidate.
        self.become_follower(term, None);
        self.hard_state.vote.get_or_insert(self.options.id);
    }
}
