//! Detects storage that was rolled back: a restored SD card image, a card that acknowledges writes
//! it never made, or a RAM overlay.
//!
//! A member with rolled-back storage has forgotten votes and entries that others rely on. If it
//! voted, it could elect two leaders in one term, or a leader that lacks committed entries. So it
//! must detect the rollback, and must not count towards a quorum until it has recovered everything.
//!
//! ```text
//!                 handshakes from all voters, or one election timeout
//!   Unchecked ---------------------------------------------------------> Trusted
//!       '------ a handshake names a promise that is not on this disk --.   |
//!                                                                      v   v
//!                   its log again has all that was committed by then   RolledBack
//!             Trusted <------------------------------------------------'
//! ```
//!
//! **Detection.** Each peer keeps a [`PeerMemory`] of each member and sends it in the handshake of
//! every connection. It holds the member's newest known start, the highest term in which the member
//! made a promise, and the highest index that the member acknowledged in that term. A *promise* is
//! a message that is sent only after a sync: a vote, a vote request or an Append acknowledgement.
//! All of this was durable, so storage that lacks it was rolled back. Storage with a higher term
//! than the promise is newer than the promise.
//!
//! A *start* is one run of a member's process. Each member lists its latest starts on its own disk,
//! so a start that a peer remembers and the list lacks also proves a rollback.
//!
//! A log can be long enough and still lack the acknowledged entry, because it ends with uncommitted
//! entries of an earlier term. So the handshake also says whether the entry is from the term of the
//! promise. If it is, the log must end in that term. If it is not, such a log may be the result of
//! an ordinary restart. Nothing is at risk then, because a leader commits only by counting entries
//! of its current term (Raft thesis 3.6.2).
//!
//! **Unchecked.** Until the handshakes have arrived, for at most one election timeout, a member
//! takes no part in Raft. It holds back its response to vote requests. It answers heartbeats with
//! `Alive`, which shows that it is running but confirms nothing.
//!
//! **Rolled back.** The member neither votes nor campaigns. It acknowledges nothing until it has
//! confirmed the leader, which it does by requesting a read index. The leader responds once a
//! quorum has answered a round of heartbeats that began after the request. This member answers no
//! heartbeats, so that quorum excludes it, and overlaps with every quorum that this member was ever
//! part of. Hence no later leader was elected before the request, and the leader has every
//! committed entry.
//!
//! From then on the member follows the leader as a new member would, and its acknowledgements
//! count. It votes again once its log has every entry that was committed when the leader was
//! confirmed. It also needs every entry that it had acknowledged to that same leader, which may
//! still rely on the acknowledgement.
//!
//! **Two voters.** Every quorum contains both, so the other voter has every committed entry and
//! will not vote for a shorter log. A rollback is harmless then, and the member keeps voting. Its
//! own log may predate the demotion of other voters, so it takes the number of voters from the
//! handshake with the newest log. If that number changes later, the peer sends an update. While a
//! voter is known to be rolled back, the leader treats it as unreachable, so that no healthy voter
//! is demoted while the rolled-back voter remains.
//!
//! **A single voter** has no other voter to recover entries from. It waits for the handshakes of
//! its learners instead. If a learner has a longer log, the voter does not become leader, or steps
//! down, and an operator must decide.
//!
//! **A leader's own writes.** A leader counts its own disk towards a quorum without sending a
//! message, so no peer remembers a promise. Suppose that it restarts in the term in which it led,
//! without some of its last entries. The cause may be an ordinary power cut before a sync, or a
//! rollback that lost committed entries. In both cases a running voter has those entries. So for
//! [`RESTART_TIMEOUTS`] election timeouts after a start, a member votes only for the longest log
//! among the voters that have sent a handshake.
//!
//! ```text
//!   the restarted member           a voter with a longer log
//!      handshakes         <---->   it may still consider the member its leader, until its own timeout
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
//! **Forgotten votes.** A restarted candidate has forgotten the votes it received, but its disk has
//! the term. So the handshake includes the last term in which the sender may have been a candidate.
//! A restarted member casts no new vote in that term or an earlier one. Otherwise the term could
//! get a second leader, with different entries under the same IDs.
//!
//! **A `PeerMemory` is not persisted.** If all voters restart, none remembers another, and only the
//! last two rules apply. Writes can then be lost if one voter has rolled-back storage and the only
//! voter that has them starts after the period above. The member table could record each member's
//! newest start, but each start would then cost a write on every SD card. Also, if two of three
//! boards had a RAM overlay, both would stay rolled back after each power cut until an operator
//! stepped in. As it is, the longest log is elected.
//!
//! **On disk**, a rolled-back member records a vote for [`ROLLED_BACK`], an ID that no member has,
//! in each of its terms. This needs no extra record, survives a restart, and is readable by version
//! 0.1. When the member recovers, it records its vote in that term for the current leader, since it
//! may have voted for that leader before.

mod memory;
mod recovery;

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{
    Bug, Bugs, EntryId, HardState, Index, Membership, NodeId, ProcessStart, StartHistory, Term,
};

pub use self::memory::PeerMemory;
use self::recovery::ConfirmationRequest;
pub(super) use self::recovery::RepeatedProbe;
use super::node::{RoleState, TERM_MAX};
use super::requests::is_term_independent;
use super::{Envelope, Message, Node, Notice};

/// The vote that marks rolled-back storage. A random or hashed 64-bit member ID has this value
/// about once in 10^19.
const ROLLED_BACK: NodeId = NodeId(u64::MAX);

/// The most vote requests held back while the storage is unchecked. This is far more than there are
/// voters.
const CANDIDATES_MAX: usize = 32;

/// For this many election timeouts after a start, votes go to the longest log only.
const RESTART_TIMEOUTS: u32 = 5;

/// Whether this member's storage can be trusted. The module header describes the states.
#[derive(Debug)]
pub(super) enum StorageState {
    Unchecked(Unchecked),
    Trusted,
    RolledBack(RollbackRecovery),
}

#[derive(Debug, Default)]
pub(super) struct Unchecked {
    remaining_ticks: u32,
    handshakes: BTreeSet<NodeId>,
    /// The latest vote request from each candidate. They are processed when the check ends.
    candidates: BTreeMap<NodeId, Envelope>,
    /// The highest `last_candidacy` in the handshakes.
    last_candidacy: Term,
}

#[derive(Debug, Default)]
pub(super) struct RollbackRecovery {
    /// The highest known promise that is not on this disk.
    term: Term,
    index: Index,
    read_request: Option<ConfirmationRequest>,
    /// Set once the leader is confirmed. The member has recovered when its log reaches this index.
    recovered_at: Option<Index>,
    /// An Append has arrived since the last heartbeat.
    has_new_append: bool,
}

/// The state of the disk at startup or at the last recovery, and what the other members reported in
/// their handshakes.
#[derive(Debug, Default)]
pub(super) struct StartupState {
    pub(super) starts: StartHistory,
    /// The current start, as other members know it.
    pub(super) start: ProcessStart,
    pub(super) term: Term,
    pub(super) last: EntryId,
    /// Ticks since the start, or since a candidate with the longest log last asked for a vote.
    pub(super) ticks: u32,
    /// The ends of other members' logs in their handshakes.
    pub(super) log_ends: BTreeMap<NodeId, EntryId>,
    /// The members that reported this member as one of exactly two voters.
    pub(super) two_voter_reports: BTreeSet<NodeId>,
    /// The members that reported that their own storage was rolled back.
    pub(super) rolled_back: BTreeSet<NodeId>,
}

impl StartupState {
    /// Returns whether the disk is older than what a peer remembers. That is so if it lacks a start
    /// of this member, the term of a promise, or an entry that was acknowledged in the disk's own
    /// term.
    fn predates(&self, memory: &PeerMemory, bugs: Bugs) -> bool {
        // A peer that knows the current start has already reported what it knew of earlier starts.
        memory.start != self.start
            && (self.starts.is_missing(memory.start)
                || memory.term > self.term
                || memory.term == self.term && memory.exceeds(self.last, bugs))
    }
}

/// The members whose handshakes are awaited at startup: the other voters, or the learners of a
/// single voter.
pub(super) fn awaited_peers(
    membership: &Membership,
    own_id: NodeId,
) -> impl Iterator<Item = NodeId> {
    let is_sole_voter = membership.voters.iter().eq([&own_id]);
    membership
        .members()
        .filter(move |id| *id != own_id && (is_sole_voter || membership.voters.contains(id)))
}

/// Adds `id` to the set or removes it, according to `belongs`.
pub(super) fn set_member(members: &mut BTreeSet<NodeId>, id: NodeId, belongs: bool) {
    if belongs {
        members.insert(id);
    } else {
        members.remove(&id);
    }
}

impl StorageState {
    /// Returns the initial state. The check is skipped on the first start, when nothing can have
    /// been lost, and if there are no peers to wait for.
    pub(super) fn new(
        hard_state: HardState,
        starts: &StartHistory,
        has_others: bool,
        ticks: u32,
    ) -> Self {
        if hard_state.vote == Some(ROLLED_BACK) {
            return StorageState::RolledBack(RollbackRecovery::default());
        }
        if starts.iter().count() < 2 || !has_others {
            return StorageState::Trusted;
        }
        StorageState::Unchecked(Unchecked { remaining_ticks: ticks, ..Unchecked::default() })
    }

    /// The initial vote of a new term: `ROLLED_BACK` if the storage is rolled back, otherwise none.
    pub(super) fn initial_vote(&self) -> Option<NodeId> {
        matches!(self, StorageState::RolledBack(_)).then_some(ROLLED_BACK)
    }
}

impl Node {
    /// Handles the handshake of peer `peer_id`, which says what the peer remembers about this
    /// member.
    pub fn on_handshake(&mut self, peer_id: NodeId, memory: PeerMemory) {
        self.relay_on_handshake(peer_id, memory.relays);
        let memory =
            if self.options.bugs.has(Bug::RollbackIgnored) { PeerMemory::NONE } else { memory };
        if let Some(peer) = self.state.peer_mut(peer_id) {
            peer.on_connected(&self.log);
        }
        if self.members.latest().contains(peer_id) {
            self.startup.log_ends.insert(peer_id, memory.last);
            set_member(&mut self.startup.two_voter_reports, peer_id, memory.is_one_of_two);
            set_member(&mut self.startup.rolled_back, peer_id, memory.is_rolled_back);
        }
        if matches!(self.state, RoleState::Candidate(_)) && !self.is_log_up_to_date(self.log.last())
        {
            self.become_follower(self.hard_state.term, None);
        }
        if self.predates(&memory) && memory.term <= TERM_MAX {
            self.on_rollback_detected(peer_id, memory.term, memory.index);
        }
        self.vote_again_if_one_of_two(peer_id);
        if let StorageState::Unchecked(unchecked) = &mut self.storage {
            unchecked.handshakes.insert(peer_id);
            if self.members.latest().contains(peer_id) && memory.last_candidacy <= TERM_MAX {
                unchecked.last_candidacy = unchecked.last_candidacy.max(memory.last_candidacy);
            }
            self.maybe_finish_check();
        }
    }

    /// Returns whether a peer's handshake proves that this member's storage was rolled back.
    fn predates(&self, memory: &PeerMemory) -> bool {
        let is_sole_voter = self.members.latest().voters.iter().eq([&self.options.id]);
        // A learner may have entries that a single voter had sent but not synced when its power
        // failed. So only a longer log counts.
        self.startup.predates(memory, self.options.bugs)
            && (!is_sole_voter || memory.last > self.startup.last)
    }

    fn has_just_restarted(&self) -> bool {
        let is_restart = self.startup.starts.iter().count() > 1;
        is_restart
            && self.startup.ticks < self.options.election_ticks.saturating_mul(RESTART_TIMEOUTS)
    }

    /// The entry that a candidate's log must reach, in addition to this member's last entry.
    /// Shortly after a start, it is the end of the longest log that a voter reported in its
    /// handshake.
    pub(super) fn longest_log(&self) -> EntryId {
        let voters = self.startup.log_ends.iter().filter(|(id, _)| self.members.is_voter(**id));
        let longest = voters.map(|(_, last)| *last).max();
        longest.filter(|_| self.has_just_restarted()).unwrap_or_default()
    }

    /// Restarts the `RESTART_TIMEOUTS` period when a candidate with the longest log requests a
    /// vote. This member thus keeps waiting for that candidate, however slow the network is.
    pub(super) fn extend_restart_wait(&mut self, candidate_last: EntryId) {
        let longest = self.longest_log();
        if longest > self.log.last() && candidate_last >= longest {
            self.startup.ticks = 0;
        }
    }

    /// Returns whether a candidate whose log ends at `last` is up to date enough to be elected, as
    /// far as is known.
    pub(super) fn is_log_up_to_date(&self, last: EntryId) -> bool {
        last >= self.log.last().max(self.longest_log()) && last.index >= self.follower.leader_commit
    }

    /// Tells whether this voter's log is too short to be elected, as far as is known.
    pub(super) fn has_stale_log(&self, voter: NodeId) -> bool {
        let lacks = |last: &EntryId| *last < self.longest_log().max(self.log.last());
        self.has_just_restarted() && self.startup.log_ends.get(&voter).is_some_and(lacks)
    }

    /// Prompts the voters with the longest log to campaign, while this member waits for them.
    fn prompt_longest_logs(&mut self) {
        let every_ticks = (self.options.election_ticks / 2).max(1);
        let is_due = self.startup.ticks.is_multiple_of(every_ticks)
            && self.leader.is_none()
            && self.is_storage_trusted();
        let longest = if is_due { self.longest_log() } else { return };
        if longest <= self.log.last() {
            return;
        }
        let log_ends = self.startup.log_ends.iter().filter(|(id, _)| self.members.is_voter(**id));
        let voters: Vec<_> =
            log_ends.filter(|(_, last)| **last == longest).map(|(id, _)| *id).collect();
        voters.into_iter().for_each(|voter| self.send_pre_vote_request(voter));
    }

    pub(super) fn tick_storage(&mut self) {
        self.startup.ticks = self.startup.ticks.saturating_add(1);
        self.prompt_longest_logs();
        match &mut self.storage {
            StorageState::Unchecked(unchecked) => {
                unchecked.remaining_ticks = unchecked.remaining_ticks.saturating_sub(1);
                self.maybe_finish_check();
            }
            StorageState::RolledBack(recovery) => {
                if let Some(request) = &mut recovery.read_request {
                    request.age_ticks = request.age_ticks.saturating_add(1);
                }
            }
            StorageState::Trusted => {}
        }
    }

    /// Leaves the unchecked state once all awaited handshakes have arrived or the time is up. Then
    /// processes the vote requests that were held back.
    fn maybe_finish_check(&mut self) {
        let StorageState::Unchecked(unchecked) = &mut self.storage else { return };
        let has_handshake = |id| unchecked.handshakes.contains(&id);
        let has_all = awaited_peers(self.members.latest(), self.options.id).all(has_handshake);
        if unchecked.remaining_ticks > 0 && !has_all {
            return;
        }
        let candidates = std::mem::take(&mut unchecked.candidates);
        let last_candidacy = unchecked.last_candidacy;
        self.storage = StorageState::Trusted;
        self.abstain_through(last_candidacy);
        self.maybe_campaign_early();
        candidates.into_values().for_each(|request| self.step(request));
    }

    /// Gives up the votes of all terms up to `term`, by voting for this member itself.
    fn abstain_through(&mut self, term: Term) {
        // If the log has an entry of that term, every candidate of the term has a shorter log. This
        // saves a write at most restarts.
        if term <= self.log.last().term || term < self.hard_state.term {
            return;
        }
        self.become_follower(term, None);
        self.hard_state.vote.get_or_insert(self.options.id);
    }

    /// The highest term in which this member may have been a candidate.
    pub fn last_candidacy(&self) -> Term {
        let HardState { term, vote } = self.hard_state;
        if vote == Some(self.options.id) { term } else { Term(term.0.saturating_sub(1)) }
    }

    /// Tells whether this member is one of just two voters. The member with the newest log decides,
    /// as this member's log may be from before the others were demoted.
    fn is_one_of_two(&self) -> bool {
        let StartupState { log_ends, two_voter_reports, .. } = &self.startup;
        match log_ends.values().max().filter(|newest| **newest > self.log.last()) {
            Some(newest) => {
                log_ends.iter().any(|(id, last)| last == newest && two_voter_reports.contains(id))
            }
            None => self.members.latest().voters.len() == 2,
        }
    }

    /// Leaves the rolled-back state if a later handshake shows that there are only two voters. This
    /// member may already have voted in the current term, so it votes only from the next term on.
    fn vote_again_if_one_of_two(&mut self, peer_id: NodeId) {
        if matches!(self.storage, StorageState::RolledBack(_)) && self.is_one_of_two() {
            self.out.notices.push(Notice::StorageIsOld {
                by: peer_id,
                last: self.log.last(),
                votes: true,
            });
            self.storage = StorageState::Trusted;
            self.hard_state.vote = Some(self.options.id);
        }
    }

    /// Handles proof from peer `peer_id` that this member made a promise which is not on its disk.
    ///
    /// One of two voters only reports the rollback and keeps voting. Any other member enters the
    /// rolled-back state. Proof of a later promise restarts a recovery in progress, so the leader
    /// must be confirmed again.
    fn on_rollback_detected(&mut self, peer_id: NodeId, term: Term, index: Index) {
        let is_first_proof = !matches!(self.storage, StorageState::RolledBack(_));
        let keeps_voting = self.is_one_of_two();
        if is_first_proof {
            self.out.notices.push(Notice::StorageIsOld {
                by: peer_id,
                last: self.log.last(),
                votes: keeps_voting,
            });
        }
        if keeps_voting {
            return;
        }
        if is_first_proof {
            self.storage = StorageState::RolledBack(RollbackRecovery::default());
        }
        let StorageState::RolledBack(recovery) = &mut self.storage else { return };
        if !is_first_proof && (term, index) <= (recovery.term, recovery.index) {
            return;
        }
        (recovery.term, recovery.index) = (term, index);
        let term = term.max(self.hard_state.term);
        self.become_follower(term, None);
        self.hard_state = HardState { term, vote: Some(ROLLED_BACK) };
        self.unconfirm_leader();
    }

    /// Marks the leader as unconfirmed, for example because a new term has begun.
    pub(super) fn unconfirm_leader(&mut self) {
        if let StorageState::RolledBack(recovery) = &mut self.storage {
            (recovery.read_request, recovery.recovered_at) = (None, None);
        }
    }

    pub(super) fn is_unchecked(&self) -> bool {
        matches!(self.storage, StorageState::Unchecked(_))
    }

    pub(super) fn is_storage_trusted(&self) -> bool {
        matches!(self.storage, StorageState::Trusted)
    }

    /// Returns whether this member's storage is rolled back, or would count as such after a
    /// restart.
    pub fn is_rolled_back(&self) -> bool {
        matches!(self.storage, StorageState::RolledBack(_))
            || self.writes.possible_votes().any(|vote| vote == Some(ROLLED_BACK))
    }

    /// The members that reported that their storage was rolled back. They do not vote.
    pub fn rolled_back_peers(&self) -> &BTreeSet<NodeId> {
        &self.startup.rolled_back
    }

    /// The ends of other members' logs in their handshakes.
    pub fn peer_log_ends(&self) -> impl Iterator<Item = (NodeId, EntryId)> {
        self.startup.log_ends.iter().map(|(id, last)| (*id, *last))
    }

    /// Returns whether this member may follow its leader. With rolled-back storage, the leader must
    /// be confirmed first.
    pub fn is_leader_confirmed(&self) -> bool {
        match &self.storage {
            StorageState::Unchecked(_) => false,
            StorageState::Trusted => true,
            StorageState::RolledBack(recovery) => recovery.recovered_at.is_some(),
        }
    }

    /// Returns whether the storage state allows this message to be processed now. Forwarded client
    /// requests and their responses always are.
    pub(super) fn admit_message(&mut self, envelope: &Envelope) -> bool {
        let own_term = self.hard_state.term;
        match (&mut self.storage, &envelope.message) {
            (StorageState::Trusted, _) => true,
            (StorageState::RolledBack(_), message) => !matches!(
                message,
                Message::VoteRequest { .. } | Message::VoteResponse { .. } | Message::TimeoutNow
            ),
            (StorageState::Unchecked(unchecked), Message::VoteRequest { .. }) => {
                let candidates = &mut unchecked.candidates;
                if candidates.len() < CANDIDATES_MAX || candidates.contains_key(&envelope.from) {
                    candidates.insert(envelope.from, envelope.clone());
                }
                false
            }
            (StorageState::Unchecked(_), Message::Heartbeat { .. }) => {
                if envelope.term >= own_term {
                    let message = Message::Alive { has_room: false };
                    let (from, to) = (self.options.id, envelope.from);
                    self.out.send.push(Envelope { from, to, term: envelope.term, message });
                }
                false
            }
            (StorageState::Unchecked(_), message) => is_term_independent(message),
        }
    }
}
