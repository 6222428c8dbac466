//! Makes a restarted member vote only for the longest log, in case its storage was *rolled back*,
//! which means that it has lost synced data. Each peer reports the end of its log in the
//! *handshake* with which it connects.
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

use solder_base::types::{EntryId, NodeId};

use super::is_restart;
use crate::Node;

/// For this many election timeouts after a start, votes go to the longest log only.
const RESTART_TIMEOUTS: u32 = 5;

impl Node {
    pub(super) fn tick_restart_wait(&mut self) {
        self.election.restart_wait_ticks = self.election.restart_wait_ticks.saturating_add(1);
        self.prompt_longest_logs();
    }

    fn has_just_restarted(&self) -> bool {
        let period_ticks = self.options.election_ticks.saturating_mul(RESTART_TIMEOUTS);
        is_restart(&self.evidence.disk.starts) && self.election.restart_wait_ticks < period_ticks
    }

    /// The ends of the voters' logs in their handshakes.
    fn voter_log_ends(&self) -> impl Iterator<Item = (NodeId, EntryId)> {
        self.peer_log_ends().filter(|&(id, _)| self.members.is_voter(id))
    }

    /// The end of the longest log that a voter reported. After the period, it is that of an empty
    /// log, so that it no longer restricts any vote.
    fn longest_log(&self) -> EntryId {
        if !self.has_just_restarted() {
            return EntryId::default();
        }
        self.voter_log_ends().map(|(_, last)| last).max().unwrap_or_default()
    }

    /// The entry that a candidate's log must reach.
    fn required_log_end(&self) -> EntryId {
        self.log.last().max(self.longest_log()).max(self.committed_by_voters())
    }

    /// Restarts the `RESTART_TIMEOUTS` period when a candidate with the longest log requests a
    /// vote. This member thus keeps waiting for that candidate, however slow the network is.
    pub(crate) fn extend_restart_wait(&mut self, candidate_last: EntryId) {
        let longest = self.longest_log();
        if longest > self.log.last() && candidate_last >= longest {
            self.election.restart_wait_ticks = 0;
        }
    }

    /// Returns whether a candidate whose log ends at `last` may be elected. Besides
    /// `required_log_end`, it must reach the highest commit index that a leader has reported.
    pub(crate) fn is_log_up_to_date(&self, last: EntryId) -> bool {
        last >= self.required_log_end() && last.index >= self.follower.leader_commit
    }

    /// Tells whether this voter's log is too short to be elected, as far as is known.
    pub(crate) fn has_stale_log(&self, voter: NodeId) -> bool {
        let Some(&last) = self.evidence.peers.log_ends.get(&voter) else { return false };
        self.has_just_restarted() && last < self.required_log_end()
    }

    /// Prompts the voters with the longest log to campaign, twice per election timeout, while this
    /// member waits for them. It prompts only once its own storage is trusted, that is, neither
    /// unchecked nor known to be rolled back.
    fn prompt_longest_logs(&mut self) {
        let interval_ticks = (self.options.election_ticks / 2).max(1);
        let is_due = self.election.restart_wait_ticks.is_multiple_of(interval_ticks);
        if !is_due || self.leader.is_some() || !self.is_storage_trusted() {
            return;
        }

        let longest = self.longest_log();
        if longest <= self.log.last() {
            return;
        }

        let voters: Vec<NodeId> =
            self.voter_log_ends().filter(|&(_, last)| last == longest).map(|(id, _)| id).collect();
        for voter in voters {
            self.send_pre_vote_request(voter);
        }
    }
}
