//! Keeps a member whose storage has lost a vote from voting twice in one term.
//!
//! Suppose that B elects A in term 5, and B's SD card then loses the vote. If B now voted for C in
//! term 5, the term would have two leaders, which could write different entries under the same IDs.
//!
//! Normally A reminds B of the vote in its handshake. If A has restarted too, it no longer knows
//! who voted for it, but its disk still shows that it campaigned in term 5. So every handshake
//! names the sender's `last_candidacy`. A restarted member *uses up* the highest of those terms, by
//! voting for itself without campaigning. At worst, an election needs one more term.

use solder_base::types::Term;

use super::reports::PeerReports;
use crate::state::State;

/// The highest term in which this member may have been a candidate.
pub(crate) fn last_candidacy(state: &State) -> Term {
    // A candidate always votes for itself.
    if state.hard_state.vote == Some(state.id()) {
        return state.term();
    }

    // Only the current term's vote is stored, so no earlier term can be ruled out.
    Term(state.term().0.saturating_sub(1))
}

/// Returns whether no voter can be campaigning with a vote that this member has forgotten. Call it
/// once a quorum of the other voters has confirmed a leader. With five or more voters, that quorum
/// may not include the candidate, so each voter's handshake is needed.
pub(super) fn knows_all_candidates(state: &State, reports: &PeerReports) -> bool {
    let membership = state.members.latest();
    let have_all_confirmed = membership.voters.len() <= membership.quorum_size() + 1;
    have_all_confirmed || !state.is_voter() || reports.has_all(&membership.voters, state.id())
}

/// Returns whether Raft's own rules would let this member vote in `term`.
///
/// Raft never votes in a past term. And a candidate's log ends in a term before the one for which
/// it campaigns, so a member whose log reaches `term` denies the vote anyway. That saves a write at
/// most restarts.
pub(super) fn could_vote_again(state: &State, term: Term) -> bool {
    term >= state.term() && term > state.log.last().term
}
