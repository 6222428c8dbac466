//! Detects rolled-back storage, such as an SD card restored from an old image.
//!
//! Every start of a member gets a sequence number and a random mark. If other members remember a
//! start that is missing from the member's own list, its storage was rolled back.
//!
//! A start that the disk could not store is *unrecorded*. Peers know it by the number 0, which is
//! older than any list, so it never counts as missing. Its mark still tells it from other starts.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

/// One start of a member's process. The default value means no start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessStart {
    /// The first start has number 1. An unrecorded start has number 0.
    pub number: u64,
    /// Random; never 0.
    pub mark: u64,
}

impl ProcessStart {
    pub const NONE: ProcessStart = ProcessStart { number: 0, mark: 0 };
}

/// The latest starts of a member, according to its own storage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StartHistory {
    /// Oldest first.
    starts: VecDeque<ProcessStart>,
    /// The disk may lack the last of `starts`.
    is_unrecorded: bool,
}

impl StartHistory {
    /// The number of starts to keep. An SD card image that is more starts behind than this is
    /// detected by its Raft log.
    pub const CAPACITY: usize = 64;

    /// An upper bound on the starts that a rollback can lose. One start per minute for a year is
    /// half of this.
    const LOST_MAX: u64 = 1 << 20;

    /// Builds the list from starts in ascending order of their numbers.
    pub fn new(starts: impl IntoIterator<Item = ProcessStart>) -> StartHistory {
        let mut history = StartHistory::default();
        for start in starts {
            history.push(start);
        }
        history
    }

    pub fn iter(&self) -> impl Iterator<Item = ProcessStart> {
        self.starts.iter().copied()
    }

    /// The current start, as peers should know it.
    pub fn last(&self) -> ProcessStart {
        let last = self.starts.back().copied().unwrap_or_default();
        if self.is_unrecorded { ProcessStart { number: 0, ..last } } else { last }
    }

    /// Adds the next start, with this mark.
    pub fn record_start(&mut self, mark: u64) {
        let number = self.starts.back().map_or(1, |last| last.number.saturating_add(1));
        self.push(ProcessStart { number, mark });
        self.is_unrecorded = false;
    }

    /// Reports that the disk could not store the current start.
    pub fn set_unrecorded(&mut self) {
        self.is_unrecorded = true;
    }

    /// Resets the list once rolled-back storage has recovered all its data. The current start gets
    /// a number above any that other members remember, so the lost starts no longer count as
    /// missing.
    pub fn reset(&mut self) {
        if let Some(last) = self.starts.pop_back() {
            let number = last.number.saturating_add(StartHistory::LOST_MAX);
            self.starts = VecDeque::from([ProcessStart { number, ..last }]);
        }
    }

    fn push(&mut self, start: ProcessStart) {
        if self.starts.len() == StartHistory::CAPACITY {
            self.starts.pop_front();
        }
        self.starts.push_back(start);
    }

    /// Returns whether `start` is missing from this list. A start that is older than the whole list
    /// does not count.
    pub fn is_missing(&self, start: ProcessStart) -> bool {
        let Some(oldest) = self.starts.front() else { return false };

        let should_be_listed = start != ProcessStart::NONE && start.number >= oldest.number;
        should_be_listed && !self.starts.contains(&start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(number: u64, mark: u64) -> ProcessStart {
        ProcessStart { number, mark }
    }

    /// A history in which the mark of each start is ten times its number.
    fn history_after(starts: u64) -> StartHistory {
        let mut history = StartHistory::default();
        for number in 1..=starts {
            history.record_start(number * 10);
        }
        history
    }

    #[test]
    fn nothing_is_missing_from_an_empty_history() {
        assert!(!StartHistory::default().is_missing(start(1, 10)));
    }

    #[test]
    fn missing_starts_are_detected() {
        let history = history_after(3);

        assert_eq!(history.last(), start(3, 30));
        assert!(!history.is_missing(start(2, 20)));
        assert!(!history.is_missing(ProcessStart::default()));
        assert!(history.is_missing(start(4, 40)), "a later start");
        assert!(history.is_missing(start(3, 31)), "the same number with a different mark");
    }

    #[test]
    fn an_unrecorded_start_is_never_missing_and_hides_no_rollback() {
        let on_disk = history_after(3);
        let mut running = on_disk.clone();
        running.record_start(41);
        running.set_unrecorded();

        assert_ne!(running.last(), ProcessStart::NONE, "peers must remember it");
        assert!(!on_disk.is_missing(running.last()));
        assert!(running.is_missing(start(4, 40)));
    }

    #[test]
    fn starts_older_than_the_history_are_not_missing() {
        let history = history_after(70);

        assert_eq!(history.iter().count(), StartHistory::CAPACITY);
        assert!(!history.is_missing(start(6, 60)));
        assert!(history.is_missing(start(7, 71)));
    }

    #[test]
    fn only_later_starts_can_be_missing_after_a_reset() {
        let mut history = history_after(70);

        history.reset();
        let renumbered = history.last();
        assert_eq!(renumbered.mark, 700);
        assert!(!history.is_missing(start(7, 71)));
        assert!(!history.is_missing(start(90, 9)));

        history.record_start(710);
        assert!(!history.is_missing(renumbered));
        assert!(history.is_missing(start(history.last().number, 711)));
    }
}
