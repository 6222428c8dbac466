//! Detects storage that went back in time: an older card image, a card that confirms writes which it has not made, an overlay in
//! memory.
//!
//! Such a member has forgotten votes and entries that others rely on. If it voted, it could elect two leaders in one term, or a
//! leader that lacks what was committed with its help. So it must detect this, and then must not count until it has everything
//! again.
//!
//! ```text
//!                 all voters have greeted, or one election timeout
//!   Unchecked ---------------------------------------------------------> Sound
//!       '------ a greeting names a promise that is not on this disk ---.   |
//!                                                                      v   v
//!                   its log again has all that was committed by then   Old
//!               Sound <------------------------------------------------'
//! ```
//!
//! **Detecting.** Peers keep a [`Memory`] of each member and send it in the greeting of each connection: the newest start of the
//! member that they know, the highest term in which it promised them something, and how far it had accepted their log in that
//! term. Only messages that are sent after a sync are promises: votes, requests for them, accepted Appends. All of this was
//! durable, so storage that lacks it is older. If the storage has a higher term than the promise, it is newer than the promise.
//!
//! A log can be long enough and still lack the accepted entry, because it ends with uncommitted entries of an earlier term. So the
//! greeting also tells whether the accepted entry is from the term of the promise. If it is, the log must end in that term. If it is
//! not, such a log may be the result of an ordinary restart. Nothing is at risk then: a leader commits only by counting entries of
//! its own term (Raft thesis 3.6.2).
//!
//! **Unchecked.** Until the greetings have arrived, for at most one election timeout, a member behaves as if it had not started
//! yet. Candidates wait for its answer. Leaders learn that it is there, which confirms nothing.
//!
//! **Old.** The member votes for no candidate, does not stand for election, and acknowledges nothing until the leader has proven
//! itself. For that it asks the leader for a read index. The leader answers once a majority of the voters has answered a round of
//! heartbeats that began after the question. This member answers none, so that is a majority without it. Each majority that this
//! member ever helped to form has a voter in common with that one. Hence no later leader was elected before the question, and the
//! leader has everything that was committed. From then on the member follows it as a new member would: what it accepts counts as
//! its own. It votes again once its log has everything that was committed when the leader was confirmed, and everything that it
//! had accepted from that very leader, which may still count on it.
//!
//! **Two voters.** Each majority is both of them, so the other voter has everything that was committed, and does not vote for a
//! shorter log. Old storage does no harm then, and the member goes on voting. The greeting with the newest log tells the member
//! that there are just two voters, since its own log may be from before the others were demoted. If that happens after the
//! greeting, the peer sends it when it happens. While a voter is known to be old, its leader treats it as unreachable, so that no
//! sound voter is demoted beside it.
//!
//! **A single voter** has no other voter to get its entries from. It waits for its learners as others wait for voters. If a
//! learner has more than it, it does not lead, or stops leading, and an operator must decide.
//!
//! **What no promise shows.** A leader counts its own disk without sending a message, so no peer remembers that. If it comes back
//! without some of its last entries, in the term in which it led, there are two explanations: an ordinary power cut before a
//! sync, or older storage that had counted for committed entries. In both cases a running voter has these entries. Hence for
//! [`JUST_BACK`] election timeouts after a start, a member votes only for the longest log among the voters that have greeted.
//!
//! ```text
//!   the member that is back        a voter with a longer log
//!      greetings          <---->   it may still take the other one for its leader, for as long as its own timeout says
//!      PreVoteRequest      ---->   "no leader asks for votes": it will stand for election
//!      waits on           <----    PreVoteRequest, at once
//! ```
//!
//! The time begins anew with each request of such a voter, and until there is a leader, the member asks it for one again and again.
//! So the voter must only run and be reachable: its timeout may be longer, its clock slower and its disk busy. If it does not
//! answer for that long, the others go on without it, because after an ordinary power cut a majority must be enough. This is the
//! limit: if the storage was older, and the voter cannot be reached, what only these two had is lost.
//!
//! **A vote that nobody remembers.** A candidate that has restarted no longer knows who voted for it, but its disk has the term. So
//! the greeting tells the last term in which the sender may have been a candidate. A restarted member casts no new vote in that
//! term or an earlier one. Otherwise the term could get a second leader, with different entries under the same IDs.
//!
//! **Memories are not on disk.** If all voters restart, none remembers another, and only the two rules above are left. So writes can be
//! lost if the only voter that has them comes back later than that, beside an older one. The member table could hold each
//! member's newest start. But then each start would cost a write on all cards, and where two of three boards have a RAM overlay,
//! each power cut would need an operator: both would be old for ever, while now the longest log is elected.
//!
//! **On disk** an old member is marked by a vote for [`OLD`], an id that no member has, in each of its terms. So no other record
//! is needed, a restart goes on from there, and earlier builds can read it. When it votes again, its vote of that term is for the
//! current leader, since it may have voted for it before.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::types::{
    Bug, Bugs, EntryId, HardState, Index, Membership, NodeId, ProposalId, Start, Starts, Term,
};

use super::{
    Envelope, Message, Node, Notice,
    node::{INDEX_MAX, State, TERM_MAX},
};

/// An id that no member has: 64 random or hashed bits are this value about once in 10^19.
const OLD: NodeId = NodeId(u64::MAX);

/// The most candidates that wait for an answer: far more than there are voters.
const CANDIDATES_MAX: usize = 32;

/// For this many election timeouts after a start, votes go to the longest log only.
const JUST_BACK: u32 = 5;

/// The leader of an earlier build asks for the same entry again and again if it was acknowledged and is gone. Later builds go
/// back further.
const ASKED_AGAIN_MAX: u32 = 4;

/// What a member remembers of another one, and says of itself. It is sent when they connect, and again when `is_of_two` or
/// `is_old` changes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// The newest start of the other member that was known before this connection.
    pub start: Start,
    /// The highest term in which the other member promised something.
    pub term: Term,
    /// How far the other member accepted Appends in that term.
    pub index: Index,
    /// The end of the log of the member that sends this.
    pub last: EntryId,
    /// The sender believes that the other member is one of just two voters.
    pub is_of_two: bool,
    /// The sender's own storage went back in time, so it does not vote.
    pub is_old: bool,
    /// The sender's build knows `relay`. Only greetings carry it.
    #[serde(skip)]
    pub relays: bool,
    /// The entry at `index` is from `term`, not from an earlier term. Only greetings carry it, and older versions never set it.
    #[serde(skip)]
    pub is_entry_of_term: bool,
    /// The sender's [`Node::last_candidacy`]. Only greetings carry it, and older versions never set it.
    #[serde(skip)]
    pub last_candidacy: Term,
}

impl Memory {
    pub const NONE: Memory = Memory {
        start: Start::NONE,
        term: Term(0),
        index: Index(0),
        last: EntryId::new(0, 0),
        is_of_two: false,
        is_old: false,
        relays: false,
        is_entry_of_term: false,
        last_candidacy: Term(0),
    };

    /// Updates the memory with a message from the other member. `term_start` is this member's [`Node::term_start`].
    pub fn hear(&mut self, envelope: &Envelope, term_start: Option<EntryId>) {
        let index = match envelope.message {
            Message::VoteRequest { pre: false, .. } | Message::VoteResponse { pre: false, granted: true } => {
                Index(0)
            }
            Message::AppendAccepted { matched } => matched,
            _ => return,
        };
        if envelope.term > self.term {
            (self.term, self.index, self.is_entry_of_term) = (envelope.term, Index(0), false);
        }
        if envelope.term == self.term {
            self.index = self.index.max(index);
            self.is_entry_of_term |=
                term_start.is_some_and(|start| start.term == self.term && start.index <= self.index);
        }
    }

    /// Returns whether a log that ends at `last`, in the term of the promise, lacks the accepted entry.
    fn exceeds(&self, last: EntryId, bugs: Bugs) -> bool {
        // Older versions do not send the flag. The end of their log gives the answer if the member had accepted all of it.
        let has_accepted_all = self.last.term == self.term && self.last.index <= self.index;
        let is_of_term = (self.is_entry_of_term || has_accepted_all) && !bugs.has(Bug::CommitUnmatched);
        self.index > last.index || is_of_term && last.term < self.term
    }
}

#[derive(Debug)]
pub(super) enum Storage {
    Unchecked(Unchecked),
    Sound,
    Old(Old),
}

#[derive(Debug, Default)]
pub(super) struct Unchecked {
    left_ticks: u32,
    greeted: BTreeSet<NodeId>,
    /// The last request for a vote of each candidate.
    candidates: BTreeMap<NodeId, Envelope>,
    /// The highest `last_candidacy` in the greetings.
    last_candidacy: Term,
}

#[derive(Debug, Default)]
pub(super) struct Old {
    /// The highest known promise that is not on this disk.
    term: Term,
    index: Index,
    /// A read index request to the leader of this term, with its age in ticks.
    question: Option<(ProposalId, Term, u32)>,
    /// The leader is confirmed. Once the log goes up to here, this member is sound again.
    until: Option<Index>,
    /// An Append has arrived since the last heartbeat.
    is_fed: bool,
}

/// What the disk held at the start, or when everything lost was back; and what the other members had then.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) starts: Starts,
    /// The current start, as other members know it.
    pub(super) start: Start,
    pub(super) term: Term,
    pub(super) last: EntryId,
    /// Ticks since the start, or since a candidate with the longest log last asked for a vote.
    pub(super) ticks: u32,
    /// The ends of other members' logs when they greeted.
    pub(super) lasts: BTreeMap<NodeId, EntryId>,
    /// The members that said that this one is one of just two voters.
    pub(super) takes_for_one_of_two: BTreeSet<NodeId>,
    /// The members that said that their storage went back in time.
    pub(super) old: BTreeSet<NodeId>,
}

impl Found {
    fn is_older_than(&self, memory: &Memory, bugs: Bugs) -> bool {
        // A peer that knows the current start has already told what it knew of earlier ones.
        memory.start != self.start
            && (self.starts.lacks(memory.start)
                || memory.term > self.term
                || memory.term == self.term && memory.exceeds(self.last, bugs))
    }
}

/// The members whose greetings a start waits for: the other voters, or the learners of a single voter.
pub(super) fn awaited(membership: &Membership, own: NodeId) -> impl Iterator<Item = NodeId> {
    let is_alone = membership.voters.iter().eq([&own]);
    membership.members().filter(move |id| *id != own && (is_alone || membership.voters.contains(id)))
}

pub(super) fn set(members: &mut BTreeSet<NodeId>, id: NodeId, belongs: bool) {
    if belongs {
        members.insert(id);
    } else {
        members.remove(&id);
    }
}

impl Storage {
    /// The first start has nothing to forget, and a sole member has no peers to wait for.
    pub(super) fn at_start(hard_state: HardState, starts: &Starts, has_others: bool, ticks: u32) -> Storage {
        if hard_state.vote == Some(OLD) {
            return Storage::Old(Old::default());
        }
        if starts.iter().count() < 2 || !has_others {
            return Storage::Sound;
        }
        Storage::Unchecked(Unchecked { left_ticks: ticks, ..Unchecked::default() })
    }

    /// The vote with which a new term begins.
    pub(super) fn no_vote(&self) -> Option<NodeId> {
        matches!(self, Storage::Old(_)).then_some(OLD)
    }
}

impl Node {
    /// `by` has greeted, and this is what it remembers of this member.
    pub fn greeted(&mut self, by: NodeId, memory: Memory) {
        self.relay_greeted(by, memory.relays);
        let memory = if self.options.bugs.has(Bug::OldVotes) { Memory::NONE } else { memory };
        if let State::Leader(leader) = &mut self.state
            && let Some(peer) = leader.peers.get_mut(&by)
        {
            peer.connected(&self.log);
        }
        if self.members.latest().contains(by) {
            self.found.lasts.insert(by, memory.last);
            set(&mut self.found.takes_for_one_of_two, by, memory.is_of_two);
            set(&mut self.found.old, by, memory.is_old);
        }
        if matches!(self.state, State::Candidate(_)) && !self.is_long_enough(self.log.last()) {
            self.become_follower(self.hard_state.term, None);
        }
        if self.is_older_than(&memory) && memory.term <= TERM_MAX {
            self.has_lost(by, memory.term, memory.index);
        }
        self.vote_again_if_one_of_two(by);
        if let Storage::Unchecked(unchecked) = &mut self.storage {
            unchecked.greeted.insert(by);
            if self.members.latest().contains(by) && memory.last_candidacy <= TERM_MAX {
                unchecked.last_candidacy = unchecked.last_candidacy.max(memory.last_candidacy);
            }
            self.check_off();
        }
    }

    fn is_older_than(&self, memory: &Memory) -> bool {
        let is_alone = self.members.latest().voters.iter().eq([&self.options.id]);
        // A learner may have entries that a single voter had sent but not synced when its power failed. So only a longer log
        // counts.
        self.found.is_older_than(memory, self.options.bugs) && (!is_alone || memory.last > self.found.last)
    }

    fn is_just_back(&self) -> bool {
        let is_again = self.found.starts.iter().count() > 1;
        is_again && self.found.ticks < self.options.election_ticks.saturating_mul(JUST_BACK)
    }

    /// The least log that a candidate must have, besides this member's own: shortly after a start, the longest log among the
    /// voters that have greeted.
    pub(super) fn longest_known(&self) -> EntryId {
        let voters = self.found.lasts.iter().filter(|(id, _)| self.members.is_voter(**id));
        let longest = voters.map(|(_, last)| *last).max();
        longest.filter(|_| self.is_just_back()).unwrap_or_default()
    }

    /// While a candidate with the longest log asks for votes, this member goes on waiting for it, however slow the network is.
    pub(super) fn wait_for_longest(&mut self, asking: EntryId) {
        let longest = self.longest_known();
        if longest > self.log.last() && asking >= longest {
            self.found.ticks = 0;
        }
    }

    /// Tells whether a member with this end of its log may be elected, as far as is known.
    pub(super) fn is_long_enough(&self, last: EntryId) -> bool {
        last >= self.log.last().max(self.longest_known()) && last.index >= self.heard_commit
    }

    /// Tells whether this voter's log is too short to be elected, as far as is known.
    pub(super) fn is_known_to_lack(&self, voter: NodeId) -> bool {
        let lacks = |last: &EntryId| *last < self.longest_known().max(self.log.last());
        self.is_just_back() && self.found.lasts.get(&voter).is_some_and(lacks)
    }

    /// Asks the voters with the longest log to stand for election, while this member waits for them.
    fn ask_longest(&mut self) {
        let every_ticks = (self.options.election_ticks / 2).max(1);
        let is_due = self.found.ticks.is_multiple_of(every_ticks) && self.leader.is_none() && self.is_sound();
        let longest = if is_due { self.longest_known() } else { return };
        if longest <= self.log.last() {
            return;
        }
        let lasts =
            self.found.lasts.iter().filter(|(id, last)| **last == longest && self.members.is_voter(**id));
        let voters: Vec<NodeId> = lasts.map(|(id, _)| *id).collect();
        voters.into_iter().for_each(|voter| self.ask_early(voter));
    }

    pub(super) fn tick_storage(&mut self) {
        self.found.ticks = self.found.ticks.saturating_add(1);
        self.ask_longest();
        match &mut self.storage {
            Storage::Unchecked(unchecked) => {
                unchecked.left_ticks = unchecked.left_ticks.saturating_sub(1);
                self.check_off();
            }
            Storage::Old(old) => {
                if let Some((_, _, ticks)) = &mut old.question {
                    *ticks = ticks.saturating_add(1);
                }
            }
            Storage::Sound => {}
        }
    }

    fn check_off(&mut self) {
        let Storage::Unchecked(unchecked) = &mut self.storage else { return };
        let has_greeted = |id| unchecked.greeted.contains(&id);
        if unchecked.left_ticks > 0 && !awaited(self.members.latest(), self.options.id).all(has_greeted) {
            return;
        }
        let candidates = std::mem::take(&mut unchecked.candidates);
        let last_candidacy = unchecked.last_candidacy;
        self.storage = Storage::Sound;
        self.abstain_through(last_candidacy);
        self.stand_soon_if_met();
        candidates.into_values().for_each(|request| self.step(request));
    }

    /// Gives up the votes of all terms up to `term`, by voting for this member itself.
    fn abstain_through(&mut self, term: Term) {
        // If the log has an entry of that term, every candidate of the term has a shorter log. This saves a write at most restarts.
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

    /// Tells whether this member is one of just two voters. The member with the newest log decides, as this member's log may be
    /// from before the others were demoted.
    fn is_one_of_two(&self) -> bool {
        let Found { lasts, takes_for_one_of_two, .. } = &self.found;
        match lasts.values().max().filter(|newest| **newest > self.log.last()) {
            Some(newest) => {
                lasts.iter().any(|(id, last)| last == newest && takes_for_one_of_two.contains(id))
            }
            None => self.members.latest().voters.len() == 2,
        }
    }

    /// Corrects an earlier decision that was made before the member with the newest log had greeted. This member may have voted
    /// in this term already, so it votes only from the next one on.
    fn vote_again_if_one_of_two(&mut self, by: NodeId) {
        if matches!(self.storage, Storage::Old(_)) && self.is_one_of_two() {
            self.out.notices.push(Notice::StorageIsOld { by, last: self.log.last(), votes: true });
            self.storage = Storage::Sound;
            self.hard_state.vote = Some(self.options.id);
        }
    }

    /// This member has promised something that is not on its disk.
    fn has_lost(&mut self, by: NodeId, term: Term, index: Index) {
        let is_news = !matches!(self.storage, Storage::Old(_));
        let votes = self.is_one_of_two();
        if is_news {
            self.out.notices.push(Notice::StorageIsOld { by, last: self.log.last(), votes });
        }
        if votes {
            return;
        }
        if is_news {
            self.storage = Storage::Old(Old::default());
        }
        let Storage::Old(old) = &mut self.storage else { return };
        if !is_news && (term, index) <= (old.term, old.index) {
            return;
        }
        (old.term, old.index) = (term, index);
        let term = term.max(self.hard_state.term);
        self.become_follower(term, None);
        self.hard_state = HardState { term, vote: Some(OLD) };
        self.doubt_leader();
    }

    /// A leader of a new term is not confirmed yet.
    pub(super) fn doubt_leader(&mut self) {
        if let Storage::Old(old) = &mut self.storage {
            (old.question, old.until) = (None, None);
        }
    }

    pub(super) fn is_unchecked(&self) -> bool {
        matches!(self.storage, Storage::Unchecked(_))
    }

    pub(super) fn is_sound(&self) -> bool {
        matches!(self.storage, Storage::Sound)
    }

    /// Tells whether this member's storage went back in time, or would count as such after a restart.
    pub fn is_old(&self) -> bool {
        matches!(self.storage, Storage::Old(_)) || self.writes.possible_votes().any(|vote| vote == Some(OLD))
    }

    /// The members that have said that their storage went back in time, so they do not vote.
    pub fn greeted_old(&self) -> &BTreeSet<NodeId> {
        &self.found.old
    }

    /// The ends of other members' logs when they greeted.
    pub fn greeted_lasts(&self) -> impl Iterator<Item = (NodeId, EntryId)> {
        self.found.lasts.iter().map(|(id, last)| (*id, *last))
    }

    /// Tells whether this member follows its leader. With old storage it must not before the leader is confirmed.
    pub fn believes_leader(&self) -> bool {
        match &self.storage {
            Storage::Unchecked(_) => false,
            Storage::Sound => true,
            Storage::Old(old) => old.until.is_some(),
        }
    }

    /// Tells whether this message may be processed now. Requests and their answers always are.
    pub(super) fn is_open_to(&mut self, envelope: &Envelope) -> bool {
        let own_term = self.hard_state.term;
        match (&mut self.storage, &envelope.message) {
            (Storage::Sound, _) => true,
            (Storage::Old(_), message) => !matches!(
                message,
                Message::VoteRequest { .. } | Message::VoteResponse { .. } | Message::TimeoutNow
            ),
            (Storage::Unchecked(unchecked), Message::VoteRequest { .. }) => {
                let candidates = &mut unchecked.candidates;
                if candidates.len() < CANDIDATES_MAX || candidates.contains_key(&envelope.from) {
                    candidates.insert(envelope.from, envelope.clone());
                }
                false
            }
            (Storage::Unchecked(_), Message::Heartbeat { round, .. }) => {
                if *round > 0 && envelope.term >= own_term {
                    let message = Message::HeartbeatAck { round: 0, has_room: false };
                    let (from, to) = (self.options.id, envelope.from);
                    self.out.send.push(Envelope { from, to, term: envelope.term, message });
                }
                false
            }
            (Storage::Unchecked(_), message) => super::node::holds_in_any_term(message),
        }
    }

    /// A message came from the leader. Returns whether it counts. If the leader is not confirmed yet, this asks it for a read
    /// index.
    pub(super) fn may_follow(&mut self, leader: NodeId) -> bool {
        if self.believes_leader() {
            return true;
        }
        let (own, term) = (self.options.id, self.hard_state.term);
        let again_ticks = self.options.election_ticks;
        let Storage::Old(old) = &mut self.storage else { return false };
        if old.question.is_none_or(|(_, asked, ticks)| asked != term || ticks >= again_ticks) {
            let id = ProposalId { origin: own, number: self.rng.u64(..) };
            old.question = Some((id, term, 0));
            self.say(leader, Message::ReadIndex { id });
        }
        false
    }

    /// Tells whether this answers this member's own question. `index`: the leader has committed up to there. `None`: it refuses.
    pub(super) fn takes_answer(&mut self, id: ProposalId, index: Option<Index>) -> bool {
        let own_term = self.hard_state.term;
        let Storage::Old(old) = &mut self.storage else { return false };
        let Some((_, term, _)) = old.question.filter(|(question, ..)| *question == id) else { return false };
        if let Some(index) = index
            && term == own_term
            && old.until.is_none()
        {
            let accepted = if old.term == own_term { old.index } else { Index(0) };
            old.until = Some(index.max(accepted));
        }
        true
    }

    /// Called after a heartbeat. A leader that overestimates this member's log sends no entries, so the member rejects an Append
    /// to correct it.
    pub(super) fn ask_for_appends(&mut self, leader: NodeId) {
        let Storage::Old(old) = &mut self.storage else { return };
        if std::mem::take(&mut old.is_fed) {
            return;
        }
        let (hint, catching_up) = (self.log.last(), self.catching_up);
        self.say(leader, Message::AppendRejected { prev: INDEX_MAX, hint, catching_up });
    }

    pub(super) fn fed(&mut self) {
        if let Storage::Old(old) = &mut self.storage {
            old.is_fed = true;
        }
    }

    /// Ends the old state once everything lost is back, durably.
    pub(super) fn recover_if_whole(&mut self) {
        let Storage::Old(Old { until: Some(until), .. }) = self.storage else { return };
        if self.catching_up || self.matched_index() < until || self.log.durable() < until {
            return;
        }
        self.storage = Storage::Sound;
        self.hard_state.vote = Some(self.leader.unwrap_or(self.options.id));
        // Peers that were off for long still remember what was lost, so the starts begin anew.
        self.found.starts.begin_anew();
        (self.found.term, self.found.last) = (self.hard_state.term, self.log.last());
        self.out.notices.push(Notice::StorageIsWhole { last: self.log.last() });
    }

    /// The leader asks for entries after one that is not here. Returns whether it has done so repeatedly: then it counts on an
    /// acknowledgement that this disk has lost, and only a transfer helps.
    pub(super) fn is_asked_in_vain(&mut self, leader: NodeId, prev: Index) -> bool {
        let asked = (leader, self.hard_state.term, prev);
        let times = if self.asked_in_vain.0 == asked { self.asked_in_vain.1 + 1 } else { 1 };
        self.asked_in_vain = (asked, times);
        // Duplicated messages may look the same, so this does not prove that the storage is old.
        times.is_multiple_of(ASKED_AGAIN_MAX)
    }
}
