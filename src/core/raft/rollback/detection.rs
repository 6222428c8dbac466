//! Decides whether this member's storage was *rolled back*, which means that it has lost synced
//! data.
//!
//! When a peer connects, its *handshake* (a `PeerMemory`) says what it remembers about this member:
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

use solder_base::types::{Bugs, EntryId, Index, NodeId, ProcessStart, StartHistory, Term};

use super::{PeerMemory, StorageState, is_sole_voter};
use crate::node::TERM_MAX;
use crate::{Node, Notice};

/// What the disk held when the process started, or when it last recovered from a rollback.
/// Handshakes are compared with this, because data that has arrived since could hide a loss.
#[derive(Debug)]
pub(super) struct DiskBaseline {
    pub(super) starts: StartHistory,
    /// The current start as peers know it. `reset` gives the copy in `starts` a higher number, so
    /// that the lost starts no longer count as missing.
    current_start: ProcessStart,
    pub(super) term: Term,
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

impl Node {
    /// Compares a peer's handshake with the disk, and acts if it proves a rollback.
    pub(super) fn check_for_rollback(&mut self, peer_id: NodeId, memory: &PeerMemory) {
        // Recovery adopts the remembered term. Only a faulty peer names a term above `TERM_MAX`,
        // and other members would ignore all messages in such a term.
        let is_valid_term = memory.term <= TERM_MAX;
        if is_valid_term && self.proves_rollback(memory) {
            self.on_rollback_detected(peer_id, memory.term, memory.index);
        }
    }

    fn proves_rollback(&self, memory: &PeerMemory) -> bool {
        let disk = &self.evidence.disk;
        let has_lost_data = disk.predates(memory, self.options.bugs);
        if !is_sole_voter(self.members.latest(), self.options.id) {
            return has_lost_data;
        }

        // A single voter has no leader to recover from, so the cluster stops until an operator
        // decides. That is only worthwhile if this learner has entries that the voter lacks.
        //
        // A longer log alone proves nothing: a leader sends entries before it syncs them, so a
        // learner can also be ahead after an ordinary power cut.
        let has_longer_log = memory.last > disk.last;
        has_lost_data && has_longer_log
    }

    /// Reports the rollback, and starts to recover the promise of `term` and `index`. One of
    /// exactly two voters needs no recovery, because the other voter has every committed entry.
    fn on_rollback_detected(&mut self, peer_id: NodeId, term: Term, index: Index) {
        let is_first_proof = !matches!(self.storage, StorageState::RolledBack(_));
        let keeps_voting = is_first_proof && self.is_one_of_two();
        if is_first_proof {
            self.report_rollback(peer_id, keeps_voting);
        }

        if !keeps_voting {
            self.begin_recovery(term, index);
        }
    }

    /// Tells the user that `peer_id` has revealed a rollback.
    fn report_rollback(&mut self, peer_id: NodeId, keeps_voting: bool) {
        let last = self.log.last();
        self.out.notices.push(Notice::StorageIsOld { by: peer_id, last, votes: keeps_voting });
    }
}
