//! Recovers a member whose storage was rolled back.
//!
//! The member cannot simply follow the first leader that it hears from. It may have forgotten that
//! it helped elect a newer leader, and would then help the deposed one commit. So it takes three
//! steps:
//!
//! 1. It *confirms* the leader by requesting a read index, and acknowledges nothing meanwhile.
//! 2. It follows that leader as a new member would, and its acknowledgements count. With five or
//!    more voters they do not count yet (see `forgotten_votes`).
//! 3. It votes again once its log is durable up to the read index, and also has every entry that it
//!    had acknowledged to that same leader.
//!
//! Step 1 works because a leader returns a read index only after a quorum has answered new
//! heartbeats, and this member answers none. Take voters A, B and C, where B is rolled back and A
//! claims to lead. A needs a response from C. But a newer leader would have needed the vote of A or
//! C, and that voter would no longer accept A's term. In general, the two quorums share a voter
//! other than this member. So a confirmed leader is current, and has every committed entry.

use solder_base::types::{Index, ProposalId, Term};

use crate::state::State;
use crate::{Message, WalLoss};

#[derive(Debug, Default)]
pub(super) struct Recovery {
    /// Names no members and no committed entry if a peer has revealed the rollback.
    loss: WalLoss,
    /// The latest term in which a peer remembers a vote or acknowledgement of this member.
    promised_term: Term,
    /// The highest index that this member acknowledged in `promised_term`.
    promised_index: Index,
    request: Option<ConfirmationRequest>,
    /// Set once the leader of the current term is confirmed. The member has recovered when its log
    /// reaches this index.
    goal: Option<Index>,
    /// An Append has arrived since the last heartbeat.
    has_new_append: bool,
}

/// The read index request that confirms the leader of `term`.
#[derive(Clone, Copy, Debug)]
struct ConfirmationRequest {
    id: ProposalId,
    term: Term,
    age_ticks: u32,
}

impl Recovery {
    pub(super) fn after_loss(loss: WalLoss) -> Recovery {
        Recovery { loss, ..Recovery::default() }
    }

    /// A peer remembers that this member reached `index` in `term`. The disk may have lost later
    /// promises to other peers too.
    pub(super) fn after_promise(term: Term, index: Index) -> Recovery {
        let loss = WalLoss { includes_end: true, ..WalLoss::default() };
        Recovery { loss, promised_term: term, promised_index: index, ..Recovery::default() }
    }

    /// Starts over if another peer remembers more, and then returns true.
    pub(super) fn raise_promise(&mut self, term: Term, index: Index) -> bool {
        if (term, index) <= (self.promised_term, self.promised_index) {
            return false;
        }

        self.promised_term = term;
        self.promised_index = index;
        self.unconfirm_leader();
        true
    }

    pub(super) fn loss(&self) -> &WalLoss {
        &self.loss
    }

    pub(super) fn tick(&mut self) {
        if let Some(request) = &mut self.request {
            request.age_ticks = request.age_ticks.saturating_add(1);
        }
    }

    pub(super) fn is_confirmed(&self) -> bool {
        self.goal.is_some()
    }

    pub(super) fn unconfirm_leader(&mut self) {
        self.request = None;
        self.goal = None;
    }

    /// Step 1. The request is repeated in each new term, and after an election timeout.
    pub(super) fn request_confirmation(
        &mut self,
        state: &State,
        rng: &mut fastrand::Rng,
    ) -> Option<Message> {
        let is_waiting = self.request.is_some_and(|request| {
            request.term == state.term() && request.age_ticks < state.options.election_ticks
        });
        if self.is_confirmed() || is_waiting {
            return None;
        }

        let id = ProposalId { origin: state.id(), number: rng.u64(..) };
        self.request = Some(ConfirmationRequest { id, term: state.term(), age_ticks: 0 });
        Some(Message::ReadIndex { id })
    }

    /// Returns whether `id` is the latest request from `request_confirmation`.
    pub(super) fn is_request(&self, id: ProposalId) -> bool {
        self.request.is_some_and(|request| request.id == id)
    }

    /// Handles the leader's response to that request. Returns whether it has set the goal.
    pub(super) fn on_confirmation(&mut self, state: &State, read_index: Index) -> bool {
        let is_current = self.request.is_some_and(|request| request.term == state.term());
        if !is_current || self.is_confirmed() {
            return false;
        }

        // This leader may still rely on what the member had acknowledged to it.
        let acknowledged =
            if self.promised_term == state.term() { self.promised_index } else { Index(0) };
        self.goal = Some(read_index.max(acknowledged));
        true
    }

    /// Step 2. A leader that overestimates this member's log sends no entries. So the member
    /// reports the rollback, unless an Append has arrived since the last heartbeat.
    pub(super) fn report(&mut self, state: &State) -> Option<Message> {
        if std::mem::take(&mut self.has_new_append) {
            return None;
        }
        Some(Message::RolledBack { last: state.log.last(), catching_up: state.catching_up })
    }

    pub(super) fn on_append(&mut self) {
        self.has_new_append = true;
    }

    /// Step 3. The log is known to equal the leader's up to `matched`.
    pub(super) fn has_reached_goal(&self, state: &State, matched: Index) -> bool {
        let Some(goal) = self.goal else { return false };
        matched >= goal && state.log.durable() >= goal && !state.catching_up
    }
}
