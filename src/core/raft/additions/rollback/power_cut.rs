//! Makes the voters wait for each other after a power cut of the whole cluster.
//!
//! A power cut is when an SD card drops synced writes, and it also erases what the peers remember.
//! Suppose that A and B commit entry 10 while C lags, the power fails, and B's card drops the
//! entry. Only A's log now shows the loss. But boards boot many election timeouts apart, so B and C
//! would elect a leader before A reports. So a member that has lost power extends both waits that
//! follow a restart:
//!
//! - It stays `unchecked` until every voter has sent a handshake.
//! - It keeps voting only for the longest log (see `restart`), because the voter with that log may
//!   itself still be waiting for another voter.
//!
//! Both extensions end when the member hears from a leader, when a voter reports that it has kept
//! its power, or after `Options::power_cut_ticks`. That time counts from the latest voter's first
//! handshake, so that all voters stop waiting together.
//!
//! The member reports the power cut until it has heard from a leader, even if its own wait is over.
//! A voter that boots much later must still wait for the remaining voters.

use solder_base::types::NodeId;

use super::reports::PeerReports;
use crate::state::State;

/// An election that is delayed after a power cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PowerCutWait {
    /// The voters that have sent no handshake. Never empty.
    pub voters: Vec<NodeId>,
    pub remaining_ticks: u32,
}

/// A power cut after which this member has not heard from a leader.
#[derive(Debug, Default)]
pub(super) struct PowerCut {
    /// The time since the start, or since the latest voter's first handshake.
    elapsed_ticks: u32,
}

impl PowerCut {
    pub(super) fn tick(&mut self) {
        self.elapsed_ticks = self.elapsed_ticks.saturating_add(1);
    }

    /// Only a voter's first handshake counts, so a voter that keeps restarting delays nothing.
    pub(super) fn on_first_handshake(&mut self) {
        self.elapsed_ticks = 0;
    }

    /// Returns whether the waits after the restart are extended. With one or two voters they never
    /// are, because every quorum has all voters.
    pub(super) fn extends_waits(&self, state: &State, reports: &PeerReports) -> bool {
        let has_spare_voter = state.voters().len() > state.members.latest().quorum_size();
        let have_all_lost_power = reports.kept_power().is_disjoint(state.voters());
        has_spare_voter && have_all_lost_power && self.elapsed_ticks < state.options.power_cut_ticks
    }

    pub(super) fn wait(&self, state: &State, reports: &PeerReports) -> Option<PowerCutWait> {
        if !self.extends_waits(state, reports) {
            return None;
        }

        let voters = Vec::from_iter(reports.missing_voters(state));
        let remaining_ticks = state.options.power_cut_ticks - self.elapsed_ticks;
        (!voters.is_empty()).then_some(PowerCutWait { voters, remaining_ticks })
    }
}
