//! Makes a restarted member wait before it takes part in Raft.
//!
//! Only its peers' handshakes can tell whether its storage was rolled back. Until they arrive, the
//! storage is *unchecked*, and the member neither votes nor acknowledges entries.
//!
//! The storage becomes *trusted* once all awaited handshakes have arrived, or after one election
//! timeout, because an offline peer must not block the member. A handshake that proves a rollback
//! ends the wait too (see `detection`). After a power cut, the wait is longer (see `power_cut`).

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use solder_base::types::NodeId;

use super::Admission;
use crate::state::State;
use crate::{Envelope, Message};

/// The most vote requests held back while the storage is unchecked. This is far more than there are
/// voters.
const CANDIDATES_MAX: usize = 32;

#[derive(Debug, Default)]
pub(super) struct Unchecked {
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

    pub(super) fn on_handshake(&mut self, peer: NodeId) {
        self.handshakes.insert(peer);
    }

    /// Once the wait is over, returns the vote requests that were held back.
    pub(super) fn try_finish(&mut self, state: &State) -> Option<Vec<Envelope>> {
        let has_all = awaited_peers(state).all(|id| self.handshakes.contains(&id));
        if self.remaining_ticks > 0 && !has_all {
            return None;
        }
        Some(mem::take(&mut self.candidates).into_values().collect())
    }

    pub(super) fn admit(&mut self, state: &State, envelope: &Envelope) -> Admission {
        let Envelope { from, term, .. } = *envelope;
        match &envelope.message {
            Message::VoteRequest { .. } => {
                if self.candidates.len() < CANDIDATES_MAX || self.candidates.contains_key(&from) {
                    self.candidates.insert(from, envelope.clone());
                }
                Admission::Ignore
            }
            // The leader must not step down for lack of a quorum. Unlike an acknowledgement,
            // `Alive` confirms no reads. It repeats the leader's term, which this member does not
            // adopt yet.
            Message::Heartbeat { .. } if term >= state.term() => {
                let alive = state.envelope(from, Message::Alive { has_space: false });
                Admission::Reply(Envelope { term, ..alive })
            }
            message if message.is_term_independent() => Admission::Process,
            _ => Admission::Ignore,
        }
    }
}

/// The members whose handshakes are awaited: the other voters. A single voter waits for its
/// learners instead, since no other member remembers it.
pub(super) fn awaited_peers(state: &State) -> impl Iterator<Item = NodeId> {
    let others = state.members.latest().members().filter(|&id| id != state.id());
    others.filter(|&id| state.is_sole_voter() || state.members.is_voter(id))
}
