//! Checks that a board, when it starts, knows again what its disk has marked as committed.
//!
//! The judge is told of each mark that a sync has made durable, over all starts of the board, and
//! how much of its log the board takes for committed when it starts. A member that finds no leader
//! shows clients no more than that.

use solder_base::types::{EntryId, Index};

use super::Verdict;

/// The newest mark on one board's disk.
#[derive(Clone, Copy, Debug, Default)]
pub struct Marks {
    newest: EntryId,
}

impl Marks {
    /// A sync has made a mark durable. `holds` tells whether an entry is on the same disk by now.
    pub fn synced(&mut self, mark: EntryId, holds: impl Fn(EntryId) -> bool) -> Verdict {
        if !holds(mark) {
            return Err(format!("marks {mark} as committed, which is not on its disk"));
        }
        if mark.index == self.newest.index && mark != self.newest {
            return Err(format!("marks {mark} as committed, and {} before", self.newest));
        }
        // A board that another one fills may know less than before.
        self.newest = if mark.index > self.newest.index { mark } else { self.newest };
        Ok(())
    }

    /// The board has started, and no other board is filling it.
    pub fn started(&self, committed: Index) -> Verdict {
        match committed < self.newest.index {
            true => {
                Err(format!("starts with {committed} committed, its disk says {}", self.newest))
            }
            false => Ok(()),
        }
    }
}
