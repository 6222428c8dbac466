//! Lets one of exactly two voters keep voting although its storage was rolled back.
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
//! The difficulty is to know that there are two voters, since the lost entries may have changed the
//! membership. Suppose that B and C were the voters, A was added, and A and B committed entries
//! while C was offline. C still reports two voters. Only a newer log, here A's, shows otherwise.
//!
//! A larger cluster should not shrink to two voters by demoting a healthy one. So autopilot treats
//! a voter that is known to be rolled back as unreachable.

use solder_base::types::{EntryId, NodeId, Term};

use super::Admission;
use super::reports::PeerReports;
use crate::state::State;
use crate::state::members::is_sole_voter;
use crate::{Envelope, Message, WalLoss};

/// Returns whether this member is one of exactly two voters, of which the other is intact.
///
/// A rolled-back log may have an outdated membership, for example from before a third voter was
/// demoted. So if peers have reported a newer log, those with the newest log decide.
pub(super) fn is_one_of_two(state: &State, reports: &PeerReports) -> bool {
    if !reports.rolled_back().is_disjoint(state.voters()) {
        return false;
    }

    match reports.log_ends().map(|(_, last)| last).max() {
        Some(newest) if newest > state.log.last() => {
            reports.log_ends().any(|(id, last)| last == newest && reports.sees_two_voters(id))
        }
        _ => state.voters().len() == 2,
    }
}

/// Returns whether `peer` has every committed entry, because it is the only other voter.
pub(super) fn is_partner(
    state: &State,
    reports: &PeerReports,
    loss: &WalLoss,
    peer: NodeId,
) -> bool {
    let Some(last) = reports.log_end(peer) else { return false };
    if !reports.sees_two_voters(peer) || reports.rolled_back().contains(&peer) {
        return false;
    }

    // The peer's membership is outdated if entries were committed without the peer.
    if last < loss.committed || !has_all_witnesses(state.id(), reports, loss) {
        return false;
    }

    // A learner may be ahead of the peer, but only with entries that keep the two voters.
    let is_pair = loss.members.voters.iter().all(|&id| id == peer || id == state.id());
    let mut newer_logs = reports.log_ends().filter(|&(_, other)| other > last);
    newer_logs.all(|(id, _)| is_pair && reports.sees_two_voters(id))
}

/// Returns whether every member that may have formed a quorum with this member has reported an
/// intact log. If a peer has revealed the rollback, `loss` names no members, and only the reported
/// logs decide.
fn has_all_witnesses(own_id: NodeId, reports: &PeerReports, loss: &WalLoss) -> bool {
    let mut witnesses = loss.members.voters.clone();
    if loss.includes_end {
        witnesses.extend(&loss.members.learners);
    }

    !is_sole_voter(&loss.members, own_id)
        && reports.has_all(&witnesses, own_id)
        && reports.rolled_back().is_disjoint(&witnesses)
}

/// Answers the partner's vote request. This member cannot campaign, so it also accepts a log that
/// lacks its own uncommitted entries. The vote on disk remains `ROLLED_BACK`.
///
/// A vote up to `used_term` may be forgotten. A denial makes the partner try a later term.
pub(super) fn vote(
    state: &State,
    request: &Envelope,
    pre: bool,
    last: EntryId,
    used_term: Term,
) -> Admission {
    let adopted_term = if pre { used_term } else { used_term.max(request.term) };
    let own_term = state.term().max(adopted_term);

    let is_open = request.term > used_term && request.term >= own_term;
    let granted = is_open && last.index >= state.log.commit();

    let term = if granted { request.term } else { own_term };
    let message = Message::VoteResponse { pre, granted };
    Admission::Vote {
        new_term: (own_term > state.term()).then_some(own_term),
        response: Envelope { term, ..state.envelope(request.from, message) },
    }
}
