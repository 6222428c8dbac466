//! What must be true of a node between any two calls.
//!
//! No message may break these invariants, not even one from a faulty peer. A failure is therefore
//! a bug in this crate or its caller. Each type checks its own private fields, and this file checks
//! how they relate. The time grows with the number of members, but not with the length of the log.

use solder_base::types::{Index, Term};

use super::Node;
use crate::state::role::{Leadership, RoleState};

/// The values at the previous check. They never decrease while the process runs: a rollback or a
/// damaged WAL can lower them only across a restart, which creates a new node.
#[derive(Debug, Default)]
pub(super) struct Watermarks {
    term: Term,
    commit: Index,
    applied: Index,
}

pub(super) fn check(node: &mut Node) {
    check_watermarks(node);
    let state = &node.state;
    state.log.check_invariants(state.term());
    state.members.check_invariants(&state.log);
    state.writes.check_invariants(state.term());

    node.rollback.check_invariants(state);
    node.histories.check_invariants(state);
    node.disk.check_invariants(state);
    node.relay.tree.check_invariants(state);
    node.relay.source.check_invariants(state);

    let has_own_vote = state.hard_state.vote == Some(node.id());
    match &state.role {
        RoleState::Follower => assert!(state.leader != Some(node.id()), "follows itself"),
        RoleState::Candidate(candidacy) => {
            assert!(state.leader.is_none(), "campaigns although it has a leader");
            assert!(candidacy.votes.is_none() || has_own_vote, "counts a vote that it lacks");
        }
        RoleState::Leader(leader) => {
            assert!(state.leader == Some(node.id()), "leads and follows another member");
            assert!(has_own_vote && state.is_hard_state_durable(), "leads without its vote");
            check_leadership(node, leader);
        }
    }
}

fn check_watermarks(node: &mut Node) {
    let now =
        Watermarks { term: node.term(), commit: node.commit(), applied: node.applied_index() };
    assert!(now.term >= node.watermarks.term, "the term went back");
    assert!(now.commit >= node.watermarks.commit, "the commit index went back");
    assert!(now.applied >= node.watermarks.applied, "the applied index went back");
    node.watermarks = now;
}

fn check_leadership(node: &Node, leader: &Leadership) {
    let state = &node.state;
    let last = node.last();
    assert!(last.term == node.term() && leader.term_start <= last.index, "no first entry");
    leader.reads.check_invariants(state.options.reads_max, last.index);

    let round = leader.reads.latest_round().unwrap_or(0);
    for peer in leader.peers.values() {
        assert!(peer.round <= round, "a peer has answered a round that has not started");
        peer.check_invariants(&state.log, state.options.window_bytes);
    }

    if let Some(transfer) = &leader.transfer {
        assert!(state.members.is_voter(transfer.to), "hands over to a member that is no voter");
    }

    // These lookups would cost as much as all other checks. They run during one tick of each
    // election timeout, and while the membership changes.
    if state.elapsed_ticks == 0 || !state.members.is_committed() {
        check_members(node, leader);
    }
}

fn check_members(node: &Node, leader: &Leadership) {
    // Thesis 4.1 and 4.2.2. Until its first commit, a leader may have inherited several changes.
    if node.commit() >= leader.term_start {
        let changes = node.state.members.uncommitted_count();
        assert!(changes <= 1, "{changes} membership changes overlap");
        assert!(node.state.is_voter() || changes == 1, "leads after its removal or demotion");
    }

    // Every other member gets its entries from either the leader or a relay source.
    let membership = node.membership();
    for id in membership.members().filter(|&id| id != node.id()) {
        let is_direct = leader.peers.contains_key(&id);
        assert!(is_direct != node.relay.tree.is_relayed(id), "{id} has no source, or two");
    }
    for &id in leader.peers.keys() {
        assert!(id != node.id() && membership.contains(id), "{id} is not a peer");
    }
}
