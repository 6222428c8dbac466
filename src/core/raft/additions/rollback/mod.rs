//! Protects the cluster from a member whose storage was *rolled back*, which means that it has lost
//! synced data. The cause may be a restored SD card image, a card that acknowledges writes it never
//! made, or a RAM overlay.
//!
//! Raft assumes that this never happens. Suppose that voters A and B commit entry 10 while C is
//! offline, and B's card is then restored from an image that ends at entry 7. B and C could elect a
//! leader that lacks entry 10.
//!
//! B cannot see the loss on its own disk, but A remembers B's acknowledgement. Every connection
//! begins with a *handshake*, in which each side says what it remembers about the other (a
//! [`PeerMemory`]). B thus learns of the loss, and does not vote until it has the entries again.
//!
//! A member's storage has three states. All transitions are in this file, and the modules explain
//! them:
//!
//! | transition | when | module |
//! |---|---|---|
//! | `Unchecked` to `Trusted` | the handshakes have arrived, or time is up | `unchecked` |
//! | any to `RolledBack` | a peer remembers something that the disk lacks | `detection` |
//! | `RolledBack` to `Trusted` | the leader has resent the lost entries | `recovery` |
//!
//! A member whose WAL is damaged sees the loss itself, and starts as `RolledBack`. `two_voters` has
//! the exceptions for a cluster that has no quorum without the member.
//!
//! Some rollbacks go undetected, so `restart` and `forgotten_votes` restrict voting after every
//! restart, and no follower relies on the leader's record of its log (`log_match`). After a
//! power cut of all members, `power_cut` gives the slowest board time to boot.

mod detection;
mod forgotten_votes;
mod log_match;
mod memory;
mod power_cut;
mod recovery;
mod reports;
mod restart;
mod two_voters;
mod unchecked;

use solder_base::types::{Bug, EntryId, Index, NodeId, ProposalId, StartHistory, Term};

use self::detection::DiskBaseline;
pub(crate) use self::forgotten_votes::last_candidacy;
use self::log_match::{LogMatch, RepeatedProbes};
pub use self::memory::PeerMemory;
use self::power_cut::PowerCut;
pub use self::power_cut::PowerCutWait;
use self::recovery::Recovery;
use self::reports::PeerReports;
use self::restart::RestartWait;
use self::unchecked::Unchecked;
use crate::state::State;
use crate::{Envelope, Message, Notice, WalLoss};

/// Marks rolled-back storage on disk: the member records a vote for this ID in each of its terms.
/// That needs no extra WAL record, and survives a restart.
///
/// No member has the ID: a random or hashed 64-bit ID has this value about once in 10^19.
const ROLLED_BACK: NodeId = NodeId(u64::MAX);

#[derive(Debug)]
pub(crate) struct Rollback {
    storage: Storage,
    baseline: DiskBaseline,
    reports: PeerReports,
    restart: RestartWait,
    power_cut: Option<PowerCut>,
    pub(crate) log_match: LogMatch,
    pub(crate) probes: RepeatedProbes,
}

#[derive(Debug)]
enum Storage {
    /// The member has restarted, and takes no part in Raft while it waits for handshakes.
    Unchecked(Unchecked),
    /// Normal operation.
    Trusted,
    /// The member has lost synced data. It does not campaign, and votes only as one of
    /// `two_voters`.
    RolledBack(Recovery),
}

/// What to do with a message.
pub(crate) enum Admission {
    Process,
    Ignore,
    /// Send this response, and change nothing.
    Reply(Envelope),
    /// Become a follower in `new_term`, and send the response once that is durable.
    Vote {
        new_term: Option<Term>,
        response: Envelope,
    },
}

// The transitions.
impl Rollback {
    /// The check is skipped on the first start, when nothing can have been lost, and if there are
    /// no peers to wait for.
    pub(crate) fn new(
        state: &State,
        loss: Option<WalLoss>,
        starts: StartHistory,
        has_lost_power: bool,
    ) -> Rollback {
        let is_restart = starts.iter().count() > 1;
        let was_recovering = state.hard_state.vote == Some(ROLLED_BACK);

        let storage = if was_recovering || loss.is_some() {
            let members = state.members.latest().clone();
            let mut loss = loss.unwrap_or(WalLoss { members, ..WalLoss::default() });
            // The disk does not record the extent of an earlier loss.
            loss.includes_end |= was_recovering;
            Storage::RolledBack(Recovery::after_loss(loss))
        } else if is_restart && unchecked::awaited_peers(state).next().is_some() {
            Storage::Unchecked(Unchecked::new(state.options.election_ticks))
        } else {
            Storage::Trusted
        };

        Rollback {
            storage,
            baseline: DiskBaseline::new(starts, state.term(), state.log.last()),
            reports: PeerReports::default(),
            restart: RestartWait::new(is_restart),
            power_cut: has_lost_power.then(PowerCut::default),
            log_match: LogMatch::default(),
            probes: RepeatedProbes::default(),
        }
    }

    /// Trusts unchecked storage if the wait is over, and returns the vote requests that were held
    /// back. The node must then use up the `term_to_use_up`.
    pub(crate) fn try_finish_check(&mut self, state: &State) -> Option<Vec<Envelope>> {
        if self.power_cut_wait(state).is_some() {
            return None;
        }
        let Storage::Unchecked(unchecked) = &mut self.storage else { return None };
        let vote_requests = unchecked.try_finish(state)?;

        self.storage = Storage::Trusted;
        Some(vote_requests)
    }

    /// Compares a handshake with the disk. If a recovery must begin or start over, returns the term
    /// in which the node must become a follower and record the `initial_vote`.
    pub(crate) fn detect(
        &mut self,
        state: &State,
        peer: NodeId,
        memory: &PeerMemory,
        notices: &mut Vec<Notice>,
    ) -> Option<Term> {
        if !self.baseline.is_disproved_by(state, memory) {
            return None;
        }

        if let Storage::RolledBack(recovery) = &mut self.storage {
            if !recovery.raise_promise(memory.term, memory.index) {
                return None;
            }
        } else {
            let votes = two_voters::is_one_of_two(state, &self.reports);
            notices.push(Notice::RolledBack { by: peer, last: state.log.last(), votes });
            if votes {
                return None;
            }
            self.storage = Storage::RolledBack(Recovery::after_promise(memory.term, memory.index));
        }
        Some(memory.term.max(state.term()))
    }

    /// Trusts rolled-back storage once all lost entries are durable again. The node must then
    /// replace the `ROLLED_BACK` vote, and use up the `term_to_use_up`.
    pub(crate) fn try_finish_recovery(&mut self, state: &State) -> Option<Notice> {
        if !self.has_regained_entries(state) || self.awaited_voters(state).next().is_some() {
            return None;
        }

        self.storage = Storage::Trusted;
        let term = self.term_to_use_up(state).unwrap_or(state.term());
        self.baseline.reset(term, state.log.last());
        self.restart.end();
        Some(Notice::Recovered { last: state.log.last() })
    }

    pub(crate) fn check_invariants(&self, state: &State) {
        let is_follower = !state.is_leader() && !state.is_candidate();
        assert!(self.is_trusted() || is_follower, "leads or campaigns on untrusted storage");

        match self.storage {
            Storage::Unchecked(_) => assert!(state.leader.is_none(), "follows before the check"),
            Storage::Trusted => {}
            Storage::RolledBack(_) => {
                let vote = state.hard_state.vote;
                assert!(vote == Some(ROLLED_BACK), "a restart would forget the rollback");
            }
        }
    }
}

// The node's questions.
impl Rollback {
    pub(crate) fn is_unchecked(&self) -> bool {
        matches!(self.storage, Storage::Unchecked(_))
    }

    pub(crate) fn is_trusted(&self) -> bool {
        matches!(self.storage, Storage::Trusted)
    }

    /// Also true while a crash could bring back the `ROLLED_BACK` vote.
    pub(crate) fn is_rolled_back(&self, state: &State) -> bool {
        matches!(self.storage, Storage::RolledBack(_))
            || state.writes.possible_votes().any(|vote| vote == Some(ROLLED_BACK))
    }

    pub(crate) fn has_lost_power(&self) -> bool {
        self.power_cut.is_some()
    }

    pub(crate) fn power_cut_wait(&self, state: &State) -> Option<PowerCutWait> {
        self.power_cut.as_ref()?.wait(state, &self.reports)
    }

    /// The vote with which a new term begins.
    pub(crate) fn initial_vote(&self) -> Option<NodeId> {
        matches!(self.storage, Storage::RolledBack(_)).then_some(ROLLED_BACK)
    }

    /// Forwarded client requests and their responses are always processed.
    pub(crate) fn admit(&mut self, state: &State, envelope: &Envelope) -> Admission {
        // An unchecked member follows no leader, so `tick` does not see this one.
        if matches!(envelope.message, Message::Heartbeat { .. }) && envelope.term >= state.term() {
            self.power_cut = None;
        }

        match (&mut self.storage, &envelope.message) {
            (Storage::Trusted, _) => Admission::Process,
            (Storage::Unchecked(unchecked), _) => unchecked.admit(state, envelope),
            (Storage::RolledBack(recovery), &Message::VoteRequest { pre, last, .. }) => {
                self.reports.on_vote_request(envelope.from, last);
                let is_partner =
                    two_voters::is_partner(state, &self.reports, recovery.loss(), envelope.from);
                let votes_anyway =
                    state.options.bugs.has(Bug::RepairingMemberVotes) && last >= state.log.last();
                if !is_partner && !votes_anyway {
                    return Admission::Ignore;
                }

                let used_term = self.baseline.term().max(self.reports.last_candidacy());
                two_voters::vote(state, envelope, pre, last, used_term)
            }
            (Storage::RolledBack(_), Message::VoteResponse { .. } | Message::TimeoutNow) => {
                Admission::Ignore
            }
            (Storage::RolledBack(_), _) => Admission::Process,
        }
    }

    /// Returns whether the leader's Appends and heartbeats may be processed.
    pub(crate) fn may_follow(&self, state: &State) -> bool {
        match &self.storage {
            Storage::Unchecked(_) => false,
            Storage::Trusted => true,
            Storage::RolledBack(recovery) => {
                let is_partner =
                    |leader| two_voters::is_partner(state, &self.reports, recovery.loss(), leader);
                recovery.is_confirmed() || state.leader.is_some_and(is_partner)
            }
        }
    }

    /// Returns whether this member's acknowledgements may commit entries and confirm reads.
    pub(crate) fn counts_for_quorum(&self, state: &State) -> bool {
        let Storage::RolledBack(recovery) = &self.storage else { return true };
        !recovery.loss().includes_end || !forgotten_votes::may_miss_a_candidate(state)
    }

    fn has_regained_entries(&self, state: &State) -> bool {
        let Storage::RolledBack(recovery) = &self.storage else { return false };
        recovery.has_reached_goal(state, self.log_match.index(state))
    }

    /// The voters whose handshakes are all that a recovery still needs.
    pub(crate) fn awaited_voters(&self, state: &State) -> impl Iterator<Item = NodeId> {
        let is_needed = self.has_regained_entries(state) && !self.counts_for_quorum(state);
        self.reports.missing_voters(state).filter(move |_| is_needed)
    }

    /// Returns whether the log is known to equal the leader's up to `index`.
    pub(crate) fn is_matched_up_to(&self, state: &State, index: Index) -> bool {
        if state.options.bugs.has(Bug::CommitUnmatched) && self.is_trusted() {
            return index <= state.log.last().index;
        }
        index <= self.log_match.index(state)
    }

    /// The entry that a candidate's log must reach after this member's restart.
    pub(crate) fn longest_log(&self, state: &State) -> EntryId {
        self.restart.longest_log(state, &self.reports)
    }

    /// Returns whether a voter's handshake, just after this member's restart, showed a log that
    /// ends before `required`.
    pub(crate) fn is_behind(&self, state: &State, voter: NodeId, required: EntryId) -> bool {
        self.restart.is_waiting(state)
            && self.reports.log_end(voter).is_some_and(|last| last < required)
    }

    /// The term in which this member may have voted and forgotten it, if it could vote there again.
    pub(crate) fn term_to_use_up(&self, state: &State) -> Option<Term> {
        let term = self.reports.last_candidacy();
        forgotten_votes::could_vote_again(state, term).then_some(term)
    }

    pub(crate) fn reports(&self) -> &PeerReports {
        &self.reports
    }

    pub(crate) fn is_confirmation_request(&self, id: ProposalId) -> bool {
        matches!(&self.storage, Storage::RolledBack(recovery) if recovery.is_request(id))
    }
}

// Other events.
impl Rollback {
    pub(crate) fn tick(&mut self, state: &State, send: &mut Vec<Envelope>) {
        self.restart.tick();
        if state.leader.is_some() {
            self.power_cut = None;
        }
        if let Some(power_cut) = &mut self.power_cut {
            power_cut.tick();
        }
        self.extend_restart_wait(state);

        match &mut self.storage {
            Storage::Unchecked(unchecked) => unchecked.tick(),
            Storage::Trusted => self.restart.prompt_longest_logs(state, &self.reports, send),
            Storage::RolledBack(recovery) => recovery.tick(),
        }
    }

    fn extend_restart_wait(&mut self, state: &State) {
        if self.power_cut.as_ref().is_some_and(|cut| cut.extends_waits(state, &self.reports)) {
            self.restart.extend(state);
        }
    }

    pub(crate) fn record_handshake(&mut self, state: &State, peer: NodeId, memory: &PeerMemory) {
        if let Some(power_cut) = &mut self.power_cut
            && self.reports.missing_voters(state).any(|id| id == peer)
        {
            power_cut.on_first_handshake();
        }

        // A log that has lost entries may not know all members.
        if state.members.latest().contains(peer) || self.reports.has_capacity() {
            self.reports.record(peer, memory);
        }
        self.extend_restart_wait(state);

        if let Storage::Unchecked(unchecked) = &mut self.storage {
            unchecked.on_handshake(peer);
        }
    }

    pub(crate) fn on_vote_request(&mut self, state: &State, candidate_last: EntryId) {
        self.restart.on_vote_request(state, &self.reports, candidate_last);
    }

    pub(crate) fn on_new_term(&mut self) {
        if let Some(recovery) = self.recovery() {
            recovery.unconfirm_leader();
        }
    }

    pub(crate) fn on_append(&mut self) {
        if let Some(recovery) = self.recovery() {
            recovery.on_append();
        }
    }

    /// Returns the request for the leader, if one is due.
    pub(crate) fn request_confirmation(
        &mut self,
        state: &State,
        rng: &mut fastrand::Rng,
    ) -> Option<Message> {
        self.recovery()?.request_confirmation(state, rng)
    }

    /// Returns whether this response has confirmed the leader.
    pub(crate) fn on_confirmation(&mut self, state: &State, read_index: Index) -> bool {
        self.recovery().is_some_and(|recovery| recovery.on_confirmation(state, read_index))
    }

    /// What to tell the leader after a heartbeat.
    pub(crate) fn report(&mut self, state: &State) -> Option<Message> {
        self.recovery()?.report(state)
    }

    fn recovery(&mut self) -> Option<&mut Recovery> {
        let Storage::RolledBack(recovery) = &mut self.storage else { return None };
        Some(recovery)
    }
}
