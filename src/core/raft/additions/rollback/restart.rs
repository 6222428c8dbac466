//! Makes a restarted member vote only for the longest log, in case its storage was rolled back
//! without any peer being able to prove it.
//!
//! A leader counts its own disk towards a quorum without sending a message, so no peer remembers
//! those writes. Suppose that it restarts in the term in which it led, without some of its last
//! entries. The cause may be an ordinary power cut before a sync, or a rollback that lost committed
//! entries. The member cannot tell which, but if the entries were committed, another voter has
//! them. So for [`RESTART_TIMEOUTS`] election timeouts after a start, a member votes only for the
//! longest log among the voters that have sent a handshake.
//!
//! ```text
//!   the restarted member           a voter with a longer log
//!      handshakes         <---->   it may still consider the member its leader,
//!                                  until its own timeout
//!      pre-vote request    ---->   a leader never requests votes, so the voter campaigns
//!      keeps waiting      <----    pre-vote request, immediately
//! ```
//!
//! Each request from such a voter restarts the period, and the member keeps prompting the voter
//! until there is a leader. So the voter only has to be running and reachable. It may have a longer
//! timeout, a slower clock or a busy disk. If it stays silent for the whole period, the others
//! continue without it, because a quorum must be enough after an ordinary power cut. This is a
//! known limit: if the storage was rolled back and the voter is unreachable, entries that only
//! these two members had are lost.
//!
//! After a power cut of all members, the period begins only when `power_cut` stops extending it.

use solder_base::types::EntryId;

use super::reports::PeerReports;
use crate::Envelope;
use crate::state::State;

/// For this many election timeouts after a start, votes go to the longest log only.
const RESTART_TIMEOUTS: u32 = 5;

#[derive(Debug)]
pub(super) struct RestartWait {
    /// `None` on the first start, and after a recovery.
    elapsed_ticks: Option<u32>,
}

impl RestartWait {
    pub(super) fn new(is_restart: bool) -> RestartWait {
        RestartWait { elapsed_ticks: is_restart.then_some(0) }
    }

    pub(super) fn tick(&mut self) {
        self.elapsed_ticks = self.elapsed_ticks.map(|ticks| ticks.saturating_add(1));
    }

    /// Restarts the period, but keeps the rhythm of the prompts.
    pub(super) fn extend(&mut self, state: &State) {
        self.elapsed_ticks = self.elapsed_ticks.map(|ticks| ticks % state.options.repeat_ticks());
    }

    pub(super) fn end(&mut self) {
        self.elapsed_ticks = None;
    }

    pub(super) fn is_waiting(&self, state: &State) -> bool {
        let period_ticks = state.options.election_ticks.saturating_mul(RESTART_TIMEOUTS);
        self.elapsed_ticks.is_some_and(|ticks| ticks < period_ticks)
    }

    /// The end of the longest log that a voter reported. After the period, it is that of an empty
    /// log, so that it no longer restricts any vote.
    pub(super) fn longest_log(&self, state: &State, reports: &PeerReports) -> EntryId {
        if !self.is_waiting(state) {
            return EntryId::default();
        }

        let voters = reports.log_ends().filter(|&(id, _)| state.members.is_voter(id));
        voters.map(|(_, last)| last).max().unwrap_or_default()
    }

    /// Restarts the period when a candidate with the longest log requests a vote. This member thus
    /// keeps waiting for that candidate, however slow the network is.
    pub(super) fn on_vote_request(&mut self, state: &State, reports: &PeerReports, last: EntryId) {
        let longest = self.longest_log(state, reports);
        if longest > state.log.last() && last >= longest {
            self.elapsed_ticks = Some(0);
        }
    }

    /// Prompts the voters with the longest log to campaign, while this member waits for them.
    pub(super) fn prompt_longest_logs(
        &self,
        state: &State,
        reports: &PeerReports,
        send: &mut Vec<Envelope>,
    ) {
        let Some(ticks) = self.elapsed_ticks else { return };
        if state.leader.is_some() || !ticks.is_multiple_of(state.options.repeat_ticks()) {
            return;
        }

        let longest = self.longest_log(state, reports);
        if longest <= state.log.last() {
            return;
        }

        for (id, last) in reports.log_ends() {
            if last == longest && state.members.is_voter(id) {
                send.push(state.pre_vote_request(id));
            }
        }
    }
}
