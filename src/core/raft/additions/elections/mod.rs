//! Decides when a member campaigns: earlier than the thesis if no leader is worth waiting for, and
//! later if an election is merely slow. Raft's safety does not depend on timing (thesis 3.9), and
//! every candidate still needs a quorum's votes.

mod backoff;
mod early;
mod last_resort;
mod silent_leader;

use solder_base::types::NodeId;

use self::backoff::Backoff;
pub(crate) use self::backoff::is_syncing_vote;
use self::early::EarlyCampaign;
pub(crate) use self::early::turn_timeout_ticks;
use self::last_resort::LastResort;
use self::silent_leader::SilentLeader;
use crate::state::State;

#[derive(Debug, Default)]
pub(crate) struct Elections {
    pub(crate) early: EarlyCampaign,
    pub(crate) backoff: Backoff,
    pub(crate) last_resort: LastResort,
    pub(crate) silent_leader: SilentLeader,
}

impl Elections {
    pub(crate) fn tick(&mut self, state: &State) {
        self.backoff.tick(state);
        self.silent_leader.tick();
    }

    /// The time after which this member gives up on its leader, or on its own campaign.
    pub(crate) fn timeout_ticks(&self, state: &State, may_campaign: bool) -> u32 {
        let mut ticks = state.timeout_ticks;
        if !may_campaign {
            // Learners hear from the leader less often. So a member that cannot campaign waits
            // until halfway between its own timeout and the longest possible one.
            let longest_ticks = state.options.election_ticks.saturating_mul(2);
            ticks = ticks.saturating_add(longest_ticks.saturating_sub(ticks) / 2);
        }
        ticks.saturating_mul(self.backoff.timeout_factor(state))
    }

    pub(crate) fn on_timeout(&mut self, state: &State) {
        self.silent_leader.on_timeout(state);
        self.last_resort.on_timeout();
    }

    /// This member has begun a term as a candidate.
    pub(crate) fn on_campaign(&mut self) {
        self.early.end();
        self.backoff.begin_election();
    }

    pub(crate) fn on_peer_lost(&mut self, id: NodeId) {
        self.early.on_disconnected(id);
        self.silent_leader.take(id);
    }
}
