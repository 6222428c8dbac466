//! Makes a restarted member wait before it takes part in Raft.
//!
//! Its storage may have been *rolled back*, which means that it has lost synced votes or entries.
//! Only its peers can tell: each says what it remembers in the *handshake* with which it connects.
//! Until then the storage is *unchecked*, and the member neither votes nor acknowledges entries.
//!
//! The storage becomes *trusted* once all awaited handshakes have arrived, or after one election
//! timeout, because an offline peer must not block the member. A handshake that proves a rollback
//! ends the wait too (see `detection`).

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use solder_base::types::{Membership, NodeId};

use super::{StorageState, is_sole_voter};
use crate::{Envelope, Message, Node};

/// The most vote requests held back while the storage is unchecked. This is far more than there are
/// voters.
const CANDIDATES_MAX: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct Unchecked {
    /// The time left to wait for handshakes.
    remaining_ticks: u32,
    /// The peers whose handshake has arrived.
    handshakes: BTreeSet<NodeId>,
    /// The latest vote request from each candidate. They are processed when the check ends.
    candidates: BTreeMap<NodeId, Envelope>,
}

impl Unchecked {
    pub(super) fn new(wait_ticks: u32) -> Unchecked {
        Unchecked { remaining_ticks: wait_ticks, ..Unchecked::default() }
    }

    pub(super) fn tick(&mut self) {
        self.remaining_ticks = self.remaining_ticks.saturating_sub(1);
    }

    /// Keeps a vote request until the check ends, unless there are too many candidates.
    pub(super) fn hold_vote_request(&mut self, request: &Envelope) {
        if self.candidates.len() < CANDIDATES_MAX || self.candidates.contains_key(&request.from) {
            self.candidates.insert(request.from, request.clone());
        }
    }
}

/// The members whose handshakes are awaited: the other voters. A single voter waits for its
/// learners instead, since no other member remembers it.
pub(super) fn awaited_peers(
    membership: &Membership,
    own_id: NodeId,
) -> impl Iterator<Item = NodeId> {
    let awaits_learners = is_sole_voter(membership, own_id);
    let others = membership.members().filter(move |id| *id != own_id);
    others.filter(move |id| awaits_learners || membership.voters.contains(id))
}

impl Node {
    /// Records that a peer's handshake has arrived, which may end the wait.
    pub(super) fn count_handshake(&mut self, peer_id: NodeId) {
        let StorageState::Unchecked(unchecked) = &mut self.storage else { return };
        unchecked.handshakes.insert(peer_id);
        self.maybe_finish_check();
    }

    /// Leaves the unchecked state once all awaited handshakes have arrived or the time is up. Then
    /// processes the vote requests that were held back.
    pub(super) fn maybe_finish_check(&mut self) {
        let StorageState::Unchecked(unchecked) = &mut self.storage else { return };
        let has_handshake = |id| unchecked.handshakes.contains(&id);
        let has_all = awaited_peers(self.members.latest(), self.options.id).all(has_handshake);
        if unchecked.remaining_ticks > 0 && !has_all {
            return;
        }

        let candidates = mem::take(&mut unchecked.candidates);
        self.storage = StorageState::Trusted;
        self.abstain_through(self.evidence.peers.last_candidacy);
        self.maybe_campaign_early();

        for request in candidates.into_values() {
            self.step(request);
        }
    }

    /// Shows the leader that this member is running, so that the leader does not step down for lack
    /// of a quorum. Unlike a heartbeat acknowledgement, `Alive` confirms no reads.
    pub(super) fn reply_while_unchecked(&mut self, heartbeat: &Envelope) {
        if heartbeat.term < self.hard_state.term {
            return;
        }

        // The response repeats the leader's term, which this member does not adopt yet. `has_room`
        // would mean that this member could accept proposals as leader, and it cannot lead yet.
        self.out.send.push(Envelope {
            from: self.options.id,
            to: heartbeat.from,
            term: heartbeat.term,
            message: Message::Alive { has_room: false },
        });
    }
}
