//! Decides whether this member's storage was rolled back. A peer's handshake says what it
//! remembers about this member:
//!
//! - The latest *start*, which is one run of the process. Each member lists its starts on its disk.
//! - The latest *promise*: a vote, a vote request or an Append acknowledgement.
//!
//! Both were synced before the peer heard of them, so a disk that lacks either was rolled back. For
//! a disk with term 5 and a log that ends at entry 70:
//!
//! | the peer remembers | rolled back? |
//! |---|---|
//! | a recent start that is not in the list | yes |
//! | a vote in term 6 | yes |
//! | an acknowledgement of entry 80 in term 5 | yes |
//! | an acknowledgement of entry 80 in term 4 | no: the leader of term 5 may have removed it |
//!
//! A start that the disk could not record is never missing (see `StartHistory`). Only promises
//! reveal a rollback that follows it.
//!
//! Peers forget all this when they restart, so nothing is detected if all members restart together.
//! Recording each start in the replicated member table would close that gap, but every start would
//! cost a write on every SD card. Also, if two of three boards had a RAM overlay, each power cut
//! would stop the cluster until an operator stepped in. Instead, the longest log is elected (see
//! `restart`).

use solder_base::types::{Bugs, EntryId, ProcessStart, StartHistory, Term};

use super::PeerMemory;
use crate::state::{State, TERM_MAX};

/// What the disk held when the process started, or when it last recovered from a rollback.
/// Handshakes are compared with this, because data that has arrived since could hide a loss.
#[derive(Debug)]
pub(super) struct DiskBaseline {
    starts: StartHistory,
    /// The current start as peers know it. `reset` gives the copy in `starts` a higher number, so
    /// that the lost starts no longer count as missing.
    current_start: ProcessStart,
    term: Term,
    /// The end of the log.
    last: EntryId,
}

impl DiskBaseline {
    pub(super) fn new(starts: StartHistory, term: Term, last: EntryId) -> DiskBaseline {
        DiskBaseline { current_start: starts.last(), starts, term, last }
    }

    /// Takes a new baseline after a recovery. A peer that was offline still remembers the lost
    /// state, and its handshake must not count as another rollback.
    pub(super) fn reset(&mut self, term: Term, last: EntryId) {
        self.starts.reset();
        self.term = term;
        self.last = last;
    }

    pub(super) fn term(&self) -> Term {
        self.term
    }

    /// Returns whether the handshake proves a rollback that this member must act on.
    pub(super) fn is_disproved_by(&self, state: &State, memory: &PeerMemory) -> bool {
        // Recovery adopts the remembered term. Only a faulty peer names a term above `TERM_MAX`,
        // and other members would ignore all messages in such a term.
        if memory.term > TERM_MAX || !self.predates(memory, state.options.bugs) {
            return false;
        }

        // A single voter has no leader to recover from, so the cluster stops until an operator
        // decides. That is only worthwhile if this learner has entries that the voter lacks.
        //
        // A longer log alone proves nothing: a leader sends entries before it syncs them, so a
        // learner can also be ahead after an ordinary power cut.
        !state.is_sole_voter() || memory.last > self.last
    }

    /// Returns whether the disk is older than what a peer remembers. The module header has an
    /// example of each case.
    fn predates(&self, memory: &PeerMemory, bugs: Bugs) -> bool {
        // A peer that knows the current start has already reported what it knew of earlier starts.
        if memory.start == self.current_start {
            return false;
        }

        let lacks_start = self.starts.is_missing(memory.start);
        let lacks_term = memory.term > self.term;
        let lacks_entry = memory.term == self.term && memory.is_entry_missing_from(self.last, bugs);
        lacks_start || lacks_term || lacks_entry
    }
}
