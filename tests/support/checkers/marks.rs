//! Checks that a board, when it starts, knows again what its disk has marked as committed.
//!
//! The judge is told of each mark that a sync has made durable, over all starts of the board, and how much of its log the board
//! takes for committed when it starts. A member that finds no leader shows clients no more than that.

use solder::types::{EntryId, Index};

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
            true => Err(format!("starts with {committed} committed, its disk says {}", self.newest)),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The marks of a disk on which entry 7@2 is marked as committed.
    fn marks() -> Marks {
        let mut marks = Marks::default();
        marks.synced(EntryId::new(2, 7), |id| id.index == Index(7)).unwrap();
        marks
    }

    #[test]
    fn a_start_knows_at_least_the_newest_mark() {
        Marks::default().started(Index(0)).unwrap();
        marks().started(Index(7)).unwrap();
        marks().started(Index(9)).unwrap();
        assert!(marks().started(Index(6)).is_err());
        let mut marks = marks();
        marks.synced(EntryId::new(2, 6), |_| true).unwrap();
        assert!(marks.started(Index(6)).is_err(), "the older one still counts");
    }

    #[test]
    fn a_mark_needs_its_entry_on_the_disk() {
        assert!(marks().synced(EntryId::new(2, 8), |_| false).is_err(), "newer knowledge");
        assert!(marks().synced(EntryId::new(3, 7), |_| true).is_err(), "two entries at one place");
    }
}
