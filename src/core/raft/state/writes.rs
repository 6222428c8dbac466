//! Tracks pending WAL writes, from when their ticket is issued until the caller reports it as
//! durable.
//!
//! A *ticket* is the sequence number of a write. `log` tracks which entries each write makes
//! durable.

use std::collections::VecDeque;

use solder_base::types::{HardState, Index, NodeId, Term};

use super::queue::pop_front_if;
use crate::WriteTicket;

/// The most pending writes. A full disk may accept nothing for a day, and at ten tickets per second
/// that would be a million tickets in memory. A working disk needs only a few.
const IN_FLIGHT_MAX: usize = 1024;

#[derive(Debug)]
pub(crate) struct PendingWrites {
    in_flight: VecDeque<PendingWrite>,
    /// The ticket of the latest write.
    last: WriteTicket,
    /// The term and vote of the latest write.
    issued: HardState,
    /// The term and vote that the disk holds.
    durable: HardState,
    /// The greatest index in any completed write, even if its entry was replaced since. Only the
    /// deliberate fault `Bug::PersistedByIndexAlone` uses it, to show that tests detect the
    /// mistake.
    max_index: Index,
}

#[derive(Debug)]
struct PendingWrite {
    ticket: WriteTicket,
    hard_state: HardState,
    last: Index,
}

impl PendingWrites {
    pub(crate) fn new(durable: HardState) -> PendingWrites {
        PendingWrites {
            in_flight: VecDeque::new(),
            last: WriteTicket(0),
            issued: durable,
            durable,
            max_index: Index(0),
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.in_flight.is_empty()
    }

    pub(crate) fn has_capacity(&self) -> bool {
        self.in_flight.len() < IN_FLIGHT_MAX
    }

    pub(crate) fn issued(&self) -> HardState {
        self.issued
    }

    pub(crate) fn durable(&self) -> HardState {
        self.durable
    }

    /// The votes that could be on disk after a crash: the durable vote, and those of the pending
    /// writes.
    pub(crate) fn possible_votes(&self) -> impl Iterator<Item = Option<NodeId>> {
        let pending = self.in_flight.iter().map(|write| write.hard_state.vote);
        pending.chain([self.durable.vote])
    }

    pub(crate) fn next_ticket(&self) -> WriteTicket {
        WriteTicket(self.last.0 + 1)
    }

    /// Records a new pending write. `last` is the end of the log on disk after this write.
    pub(crate) fn issue(&mut self, ticket: WriteTicket, hard_state: HardState, last: Index) {
        assert!(ticket > self.last, "{ticket:?} handed out after {:?}", self.last);

        self.last = ticket;
        self.issued = hard_state;
        self.in_flight.push_back(PendingWrite { ticket, hard_state, last });
    }

    /// Marks all writes up to `ticket` as durable. Returns `max_index`, which is not necessarily
    /// the durable end of the log.
    pub(crate) fn persisted(&mut self, ticket: WriteTicket) -> Index {
        assert!(ticket <= self.last, "{ticket:?} reported, {:?} was the last", self.last);

        while let Some(write) = pop_front_if(&mut self.in_flight, |write| write.ticket <= ticket) {
            self.durable = write.hard_state;
            self.max_index = self.max_index.max(write.last);
        }
        self.max_index
    }

    /// `term` is the node's current term.
    pub(crate) fn check_invariants(&self, term: Term) {
        let is_ascending = self.durable.term <= self.issued.term && self.issued.term <= term;
        assert!(is_ascending, "the term on disk would go back");
        assert!(!self.is_idle() || self.durable == self.issued, "a write was forgotten");
        assert!(self.in_flight.len() <= IN_FLIGHT_MAX, "too many pending writes");
    }
}
