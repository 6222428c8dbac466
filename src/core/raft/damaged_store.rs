//! Handles a member whose store is damaged. It catches up like a member that is too far behind (see
//! `catch_up`). Its log is sound, so it keeps voting.
//!
//! ```text
//!   member                                   leader, of any version
//!      ProbeRequest, after each heartbeat -->  no longer counts it as caught up
//!                                         <--  Append
//!      AppendRejected with `catching_up`  -->  offers its store
//! ```
//!
//! A member without a usable store may be the leader already, or have the only log that can win an
//! election. It then leads as a *caretaker*: it replicates its log, accepts no commands, sends no
//! store, and hands over to a voter that accepts Appends. It stays in office until there is such a
//! voter, because repeated elections would only wear out the disks.

use solder_base::types::{EntryId, Lineage, Membership, MembershipChange};

use super::node::RoleState;
use super::rollback::is_sole_voter;
use super::{Message, Node, ProgressState};

/// The other voters get this many election timeouts to elect a leader with a usable store.
const TIMEOUTS_BEFORE_CAMPAIGN: u32 = 3;

impl Node {
    /// Reports that the store is damaged, and will not apply the entries that it was given.
    pub fn store_damaged(&mut self) {
        self.follower.is_store_damaged = true;
        self.follower.catching_up = true;

        if self.state.is_leader() {
            self.maybe_hand_over();
        } else if self.state.is_candidate() {
            self.become_follower(self.hard_state.term, None);
        } else if let Some(leader) = self.leader {
            self.send(leader, Message::ProbeRequest { last: self.log.last() });
        }
    }

    /// Reports that the store is usable again without a transfer, and has applied `at`.
    pub fn store_resumed(&mut self, at: EntryId, membership: Membership, lineage: &Lineage) {
        self.finish_catch_up(at, membership, lineage);

        // The only voter has no leader to wait for.
        if is_sole_voter(self.members.latest(), self.options.id) {
            self.election.elapsed_ticks = self.election.timeout_ticks;
        }
    }

    /// Becomes a follower without a leader.
    pub fn forget_leader(&mut self) {
        self.become_follower(self.hard_state.term, None);
    }

    /// Changes `Options::auto_repair`, so that the owner can delay a repair.
    pub fn set_auto_repair(&mut self, auto_repair: bool) {
        self.options.auto_repair = auto_repair;
    }

    /// True from `store_damaged` until `finish_catch_up`.
    pub fn is_store_damaged(&self) -> bool {
        self.follower.is_store_damaged
    }

    /// Returns whether the store is damaged, and must not be replaced automatically.
    pub fn awaits_manual_repair(&self) -> bool {
        self.is_store_damaged() && !self.options.auto_repair
    }

    /// Returns whether this member leads without a usable store.
    pub fn is_caretaker(&self) -> bool {
        self.state.is_leader() && self.follower.catching_up
    }

    /// Returns whether `change` gives a caretaker that is the only voter a successor. A caretaker
    /// accepts no other proposal.
    pub fn promotes_successor(&self, change: MembershipChange) -> bool {
        self.is_caretaker()
            && matches!(change, MembershipChange::Promote(_))
            && is_sole_voter(self.members.latest(), self.options.id)
    }

    pub(super) fn is_caretaker_needed(&self) -> bool {
        let membership = self.members.latest();
        if is_sole_voter(membership, self.options.id) {
            return !membership.learners.is_empty();
        }
        self.election.leaderless_timeouts >= TIMEOUTS_BEFORE_CAMPAIGN
    }

    pub(super) fn tick_caretaker(&mut self) {
        let RoleState::Leader(leader) = &mut self.state else { return };

        // No transfer will end these catch-ups, so ask again whether the log is enough.
        if leader.age_ticks.is_multiple_of(self.options.election_ticks) {
            for peer in leader.peers.values_mut() {
                peer.leave_catch_up(&self.log);
            }
        }
        self.maybe_hand_over();
    }

    fn maybe_hand_over(&mut self) {
        let Some(leader) = self.state.as_leader() else { return };
        let Some(to) = self.best_successor() else { return };

        if leader.transfer.is_none() && leader.peers[&to].stage == ProgressState::Replicate {
            let result = self.transfer_leader(Some(to));
            assert_eq!(result, Ok(()), "{to} was chosen to lead");
        }
    }
}
