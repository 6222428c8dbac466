//! Keeps a member whose storage has lost a vote from voting twice in one term.
//!
//! Suppose that B elects A in term 5, and B's SD card then loses the vote. If B now voted for C in
//! term 5, the term would have two leaders, which could write different entries under the same IDs.
//!
//! Normally A reminds B of the vote in its handshake. If A has restarted too, it no longer knows
//! who voted for it, but its disk still shows that it campaigned in term 5. So every handshake
//! names the sender's `last_candidacy`. A restarted member *uses up* the highest of those terms, by
//! voting for itself without campaigning. At worst, an election needs one more term.
//!
//! A candidate that is cut off may also still be collecting votes. With up to four voters, it is in
//! the quorum that confirms a rolled-back member's leader (see `recovery`), so its campaign is
//! over. With five or more, it can still win with the forgotten vote, while the rolled-back member
//! helps the old leader to commit. So that member counts for no quorum until it has recovered, and
//! recovers only once it has every voter's handshake.

use solder_base::types::Term;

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

/// Returns whether a quorum without this member can leave out another voter, which may be
/// campaigning with a vote that this member has forgotten.
pub(super) fn may_miss_a_candidate(state: &State) -> bool {
    let membership = state.members.latest();
    state.is_voter() && membership.voters.len() > membership.quorum_size() + 1
}

/// Returns whether Raft's own rules would let this member vote in `term`.
///
/// Raft never votes in a past term. And a candidate's log ends in a term before the one for which
/// it campaigns, so a member whose log reaches `term` denies the vote anyway. That saves a write at
/// most restarts.
pub(super) fn could_vote_again(state: &State, term: Term) -> bool {
    term >= state.term() && term > state.log.last().term
}
