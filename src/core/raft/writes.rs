//! Tracks pending WAL writes, from when their ticket is issued until the caller reports it as durable.
//!
//! `log` tracks which entries each write makes durable.

use std::collections::VecDeque;

use solder_base::types::{HardState, Index, NodeId};

use super::{Ticket, queue::pop_front_if};

/// The most pending writes. A full disk may accept nothing for a day, and at ten tickets per second that would be a
/// million tickets in memory. A working disk needs only a few.
const UNDER_WAY_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct Writes {
    under_way: VecDeque<Write>,
    last: Ticket,
    /// The term and vote of the latest write.
    handed_out: HardState,
    /// The term and vote that the disk holds.
    durable: HardState,
    /// The greatest index that the reported tickets contained.
    named: Index,
}

#[derive(Debug)]
struct Write {
    ticket: Ticket,
    hard_state: HardState,
    last: Index,
}

impl Writes {
    pub(super) fn new(durable: HardState) -> Writes {
        Writes { under_way: VecDeque::new(), last: Ticket(0), handed_out: durable, durable, named: Index(0) }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.under_way.is_empty()
    }

    pub(super) fn has_room(&self) -> bool {
        self.under_way.len() < UNDER_WAY_MAX
    }

    pub(super) fn handed_out(&self) -> HardState {
        self.handed_out
    }

    pub(super) fn durable(&self) -> HardState {
        self.durable
    }

    /// The votes that could be on disk after a crash: the durable vote, and those of the pending writes.
    pub(super) fn possible_votes(&self) -> impl Iterator<Item = Option<NodeId>> {
        self.under_way.iter().map(|write| write.hard_state.vote).chain([self.durable.vote])
    }

    pub(super) fn next_ticket(&self) -> Ticket {
        Ticket(self.last.0 + 1)
    }

    /// `last` is the end of the log on disk after this write.
    pub(super) fn hand_out(&mut self, ticket: Ticket, hard_state: HardState, last: Index) {
        assert!(ticket > self.last, "{ticket:?} handed out after {:?}", self.last);
        self.last = ticket;
        self.handed_out = hard_state;
        self.under_way.push_back(Write { ticket, hard_state, last });
    }

    /// Marks tickets as durable. Returns the greatest index that the reported tickets contained.
    pub(super) fn persisted(&mut self, ticket: Ticket) -> Index {
        assert!(ticket <= self.last, "{ticket:?} reported, {:?} was the last", self.last);
        while let Some(write) = pop_front_if(&mut self.under_way, |write| write.ticket <= ticket) {
            self.durable = write.hard_state;
            self.named = self.named.max(write.last);
        }
        self.named
    }
}
