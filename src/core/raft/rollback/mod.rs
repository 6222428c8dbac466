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
//! **A leader's own writes.** No peer remembers what a leader wrote to its own disk. So for a
//! period after a start, a member votes only for the longest log that it knows of (see `restart`).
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
mod restart;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use solder_base::types::{
    Bug, Bugs, EntryId, HardState, Index, Membership, NodeId, ProcessStart, StartHistory, Term,
};

pub use self::memory::PeerMemory;
use self::recovery::ConfirmationRequest;
pub(super) use self::recovery::RepeatedProbe;
use super::node::TERM_MAX;
use super::requests::is_term_independent;
use super::{Envelope, Message, Node, Notice};

/// The vote that marks rolled-back storage. A random or hashed 64-bit member ID has this value
/// about once in 10^19.
const ROLLED_BACK: NodeId = NodeId(u64::MAX);

/// The most vote requests held back while the storage is unchecked. This is far more than there are
/// voters.
const CANDIDATES_MAX: usize = 32;

/// Whether this member's storage can be trusted. The module header describes the states.
#[derive(Debug)]
pub(super) enum StorageState {
    Unchecked(Unchecked),
    Trusted,
    RolledBack(RollbackRecovery),
}

#[derive(Debug, Default)]
pub(super) struct Unchecked {
    /// The time left to wait for handshakes.
    remaining_ticks: u32,
    /// The peers whose handshake has arrived.
    handshakes: BTreeSet<NodeId>,
    /// The latest vote request from each candidate. They are processed when the check ends.
    candidates: BTreeMap<NodeId, Envelope>,
    /// The highest `last_candidacy` in the handshakes.
    last_candidacy: Term,
}

impl Unchecked {
    /// Keeps a vote request until the check ends, unless there are too many candidates.
    fn hold_vote_request(&mut self, request: &Envelope) {
        if self.candidates.len() < CANDIDATES_MAX || self.candidates.contains_key(&request.from) {
            self.candidates.insert(request.from, request.clone());
        }
    }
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
    starts: StartHistory,
    /// The current start, as other members know it.
    start: ProcessStart,
    term: Term,
    last: EntryId,
    /// Ticks since the start, or since a candidate with the longest log last asked for a vote.
    ticks: u32,
    /// The ends of other members' logs in their handshakes.
    log_ends: BTreeMap<NodeId, EntryId>,
    /// The members that reported this member as one of exactly two voters.
    two_voter_reports: BTreeSet<NodeId>,
    /// The members that reported that their own storage was rolled back.
    rolled_back: BTreeSet<NodeId>,
}

impl StartupState {
    /// `term` and `last` are the term and the end of the log with which the node starts.
    pub(super) fn new(starts: StartHistory, term: Term, last: EntryId) -> StartupState {
        StartupState { start: starts.last(), starts, term, last, ..StartupState::default() }
    }

    fn record_handshake(&mut self, peer_id: NodeId, memory: &PeerMemory) {
        self.log_ends.insert(peer_id, memory.last);
        set_member(&mut self.two_voter_reports, peer_id, memory.is_one_of_two);
        set_member(&mut self.rolled_back, peer_id, memory.is_rolled_back);
    }

    /// Returns whether the disk is older than what a peer remembers. That is so if it lacks a start
    /// of this member, the term of a promise, or an entry that was acknowledged in the disk's own
    /// term.
    fn predates(&self, memory: &PeerMemory, bugs: Bugs) -> bool {
        // A peer that knows the current start has already reported what it knew of earlier starts.
        if memory.start == self.start {
            return false;
        }

        let lacks_start = self.starts.is_missing(memory.start);
        let lacks_term = memory.term > self.term;
        let lacks_entry = memory.term == self.term && memory.exceeds(self.last, bugs);
        lacks_start || lacks_term || lacks_entry
    }
}

/// The members whose handshakes are awaited at startup: the other voters, or the learners of a
/// single voter.
pub(super) fn awaited_peers(
    membership: &Membership,
    own_id: NodeId,
) -> impl Iterator<Item = NodeId> {
    let awaits_learners = is_sole_voter(membership, own_id);
    let others = membership.members().filter(move |id| *id != own_id);
    others.filter(move |id| awaits_learners || membership.voters.contains(id))
}

fn is_sole_voter(membership: &Membership, id: NodeId) -> bool {
    membership.voters.len() == 1 && membership.voters.contains(&id)
}

/// Returns whether the process has run before the current start.
fn is_restart(starts: &StartHistory) -> bool {
    starts.iter().count() > 1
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
        if !is_restart(starts) || !has_others {
            return StorageState::Trusted;
        }

        StorageState::Unchecked(Unchecked { remaining_ticks: ticks, ..Unchecked::default() })
    }

    /// The initial vote of a new term: `ROLLED_BACK` if the storage is rolled back, otherwise none.
    pub(super) fn initial_vote(&self) -> Option<NodeId> {
        match self {
            StorageState::RolledBack(_) => Some(ROLLED_BACK),
            StorageState::Unchecked(_) | StorageState::Trusted => None,
        }
    }
}

impl Node {
    /// Handles the handshake of peer `peer_id`, which says what the peer remembers about this
    /// member.
    pub fn on_handshake(&mut self, peer_id: NodeId, memory: PeerMemory) {
        self.relay_on_handshake(peer_id, memory.relays);
        if let Some(peer) = self.state.peer_mut(peer_id) {
            peer.on_connected(&self.log);
        }

        let memory =
            if self.options.bugs.has(Bug::RollbackIgnored) { PeerMemory::NONE } else { memory };
        let is_member = self.members.latest().contains(peer_id);
        if is_member {
            self.startup.record_handshake(peer_id, &memory);
        }

        // The handshake may have revealed a longer log, for which a candidate must make way.
        if self.state.is_candidate() && !self.is_log_up_to_date(self.log.last()) {
            self.become_follower(self.hard_state.term, None);
        }

        if self.proves_rollback(&memory) && memory.term <= TERM_MAX {
            self.on_rollback_detected(peer_id, memory.term, memory.index);
        }
        self.vote_again_if_one_of_two(peer_id);

        if let StorageState::Unchecked(unchecked) = &mut self.storage {
            unchecked.handshakes.insert(peer_id);
            if is_member && memory.last_candidacy <= TERM_MAX {
                unchecked.last_candidacy = unchecked.last_candidacy.max(memory.last_candidacy);
            }
            self.maybe_finish_check();
        }
    }

    /// Returns whether a peer's handshake proves that this member's storage was rolled back.
    fn proves_rollback(&self, memory: &PeerMemory) -> bool {
        // A learner may have entries that a single voter had sent but not synced when its power
        // failed. So only a longer log counts.
        let has_longer_log = memory.last > self.startup.last;
        if is_sole_voter(self.members.latest(), self.options.id) && !has_longer_log {
            return false;
        }

        self.startup.predates(memory, self.options.bugs)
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

        let candidates = mem::take(&mut unchecked.candidates);
        let last_candidacy = unchecked.last_candidacy;
        self.storage = StorageState::Trusted;
        self.abstain_through(last_candidacy);
        self.maybe_campaign_early();

        for request in candidates.into_values() {
            self.step(request);
        }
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
        match log_ends.values().max() {
            Some(newest) if *newest > self.log.last() => {
                log_ends.iter().any(|(id, last)| last == newest && two_voter_reports.contains(id))
            }
            _ => self.members.latest().voters.len() == 2,
        }
    }

    /// Leaves the rolled-back state if a later handshake shows that there are only two voters. This
    /// member may already have voted in the current term, so it votes only from the next term on.
    fn vote_again_if_one_of_two(&mut self, peer_id: NodeId) {
        if matches!(self.storage, StorageState::RolledBack(_)) && self.is_one_of_two() {
            let keeps_voting = true;
            self.report_rollback(peer_id, keeps_voting);

            self.storage = StorageState::Trusted;
            self.hard_state.vote = Some(self.options.id);
        }
    }

    fn report_rollback(&mut self, peer_id: NodeId, keeps_voting: bool) {
        let last = self.log.last();
        self.out.notices.push(Notice::StorageIsOld { by: peer_id, last, votes: keeps_voting });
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
            self.report_rollback(peer_id, keeps_voting);
        }
        if keeps_voting {
            return;
        }

        if let StorageState::RolledBack(recovery) = &mut self.storage {
            let is_later_promise = (term, index) > (recovery.term, recovery.index);
            if !is_later_promise {
                return;
            }
            recovery.term = term;
            recovery.index = index;
        } else {
            let recovery = RollbackRecovery { term, index, ..RollbackRecovery::default() };
            self.storage = StorageState::RolledBack(recovery);
        }

        let term = term.max(self.hard_state.term);
        self.become_follower(term, None);
        self.hard_state = HardState { term, vote: Some(ROLLED_BACK) };
        self.unconfirm_leader();
    }

    /// Marks the leader as unconfirmed, for example because a new term has begun.
    pub(super) fn unconfirm_leader(&mut self) {
        if let StorageState::RolledBack(recovery) = &mut self.storage {
            recovery.read_request = None;
            recovery.recovered_at = None;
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
    ///
    /// An unchecked member also holds back vote requests here, and responds to heartbeats.
    pub(super) fn admit_message(&mut self, envelope: &Envelope) -> bool {
        match &mut self.storage {
            StorageState::Trusted => true,
            StorageState::RolledBack(_) => !is_election_message(&envelope.message),
            StorageState::Unchecked(unchecked) => {
                match envelope.message {
                    Message::VoteRequest { .. } => unchecked.hold_vote_request(envelope),
                    Message::Heartbeat { .. } => self.reply_while_unchecked(envelope),
                    _ => {}
                }
                is_term_independent(&envelope.message)
            }
        }
    }

    /// Shows the leader that this member is running, without adopting the leader's term.
    fn reply_while_unchecked(&mut self, heartbeat: &Envelope) {
        if heartbeat.term < self.hard_state.term {
            return;
        }

        self.out.send.push(Envelope {
            from: self.options.id,
            to: heartbeat.from,
            term: heartbeat.term,
            message: Message::Alive { has_room: false },
        });
    }
}

fn is_election_message(message: &Message) -> bool {
    matches!(
        message,
        Message::VoteRequest { .. } | Message::VoteResponse { .. } | Message::TimeoutNow
    )
}
