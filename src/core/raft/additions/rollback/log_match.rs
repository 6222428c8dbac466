//! Keeps a follower from relying on acknowledgements that its disk may have lost.
//!
//! Unlike an Append, a heartbeat names no entry to compare. Its commit index relies on what this
//! member once acknowledged. So the follower tracks for itself how far its log *matches* the
//! leader's, and commits no further. If it matches up to 7:
//!
//! ```text
//!   Heartbeat { commit: 7 }  -->  commits 7, sends HeartbeatAck
//!   Heartbeat { commit: 9 }  -->  commits nothing, sends HeartbeatAck and ProbeRequest,
//!                                 which asks the leader for an Append
//! ```

use solder_base::types::{Index, NodeId, Term};

use crate::state::State;

/// A leader normally probes further back if an acknowledged entry was lost. As a last resort, the
/// member asks for the store after this many identical probes.
const REPEATED_PROBES_MAX: u32 = 4;

/// An Append since this process started has shown that the log equals that of the leader of `term`
/// up to `index`. A later match is greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogMatch {
    term: Term,
    index: Index,
}

impl LogMatch {
    pub(crate) fn record(&mut self, term: Term, index: Index) {
        *self = LogMatch { term, index }.max(*self);
    }

    /// The index up to which this log is known to equal the log of the current term's leader.
    pub(super) fn index(&self, state: &State) -> Index {
        // Only this leader creates entries of its term, and equal entries have equal predecessors
        // (thesis 3.5). So a restart within a term needs no extra message.
        let last = state.log.last();
        if last.term == state.term() {
            return last.index;
        }
        if self.term != state.term() {
            return state.log.commit();
        }

        // A faulty leader may have replaced matched entries with fewer ones.
        let still_in_log = self.index.min(last.index);
        still_in_log.max(state.log.commit())
    }
}

/// The last Append that did not match, and how many times in a row it has arrived.
#[derive(Debug, Default)]
pub(crate) struct RepeatedProbes {
    leader: NodeId,
    term: Term,
    prev: Index,
    count: u32,
}

impl RepeatedProbes {
    /// Counts an Append whose `prev` is not in this log. Returns true if the leader keeps sending
    /// the same one. The leader then relies on an acknowledgement that this disk has lost, and only
    /// a copy of the store helps.
    pub(crate) fn count(&mut self, leader: NodeId, term: Term, prev: Index) -> bool {
        if self.leader == leader && self.term == term && self.prev == prev {
            self.count += 1;
        } else {
            *self = RepeatedProbes { leader, term, prev, count: 1 };
        }

        // Duplicated messages may look the same, so this does not prove that the storage is rolled
        // back.
        self.count.is_multiple_of(REPEATED_PROBES_MAX)
    }
}
