//! Detects rolled-back storage, such as an SD card restored from an old image.
//!
//! Every start of a member gets a sequence number and a random mark. If other members remember a
//! start that is missing from the member's own list, its storage was rolled back.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

/// One start of a member's process. The default value means no start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessStart {
    /// The first start has number 1.
    pub number: u64,
    /// Random; never 0.
    pub mark: u64,
}

impl ProcessStart {
    pub const NONE: ProcessStart = ProcessStart { number: 0, mark: 0 };
}

/// The latest starts of a member, according to its own storage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StartHistory(VecDeque<ProcessStart>);

impl StartHistory {
    /// The number of starts to keep. An SD card image that is more starts behind than this is
    /// detected by its Raft log.
    pub const CAPACITY: usize = 64;

    /// An upper bound on the starts that a rollback can lose. One start per minute for a year is
    /// half of this.
    const LOST_MAX: u64 = 1 << 20;

    /// Builds the list from starts in ascending order of their numbers.
    pub fn new(starts: impl IntoIterator<Item = ProcessStart>) -> StartHistory {
        let mut list = StartHistory::default();
        starts.into_iter().for_each(|start| list.push(start));
        list
    }

    pub fn iter(&self) -> impl Iterator<Item = ProcessStart> {
        self.0.iter().copied()
    }

    /// The current start.
    pub fn last(&self) -> ProcessStart {
        self.0.back().copied().unwrap_or_default()
    }

    /// Adds the next start, with this mark.
    pub fn record_start(&mut self, mark: u64) {
        self.push(ProcessStart { number: self.last().number.saturating_add(1), mark });
    }

    /// Resets the list once rolled-back storage has recovered all its data. The current start gets
    /// a number above any that other members remember, so the lost starts no longer count as
    /// missing.
    pub fn reset(&mut self) {
        if let Some(last) = self.0.pop_back() {
            let number = last.number.saturating_add(StartHistory::LOST_MAX);
            self.0 = VecDeque::from([ProcessStart { number, ..last }]);
        }
    }

    fn push(&mut self, start: ProcessStart) {
        if self.0.len() == StartHistory::CAPACITY {
            self.0.pop_front();
        }
        self.0.push_back(start);
    }

    /// Returns whether `start` is missing from this list. A start that is older than the whole list
    /// does not count.
    pub fn is_missing(&self, start: ProcessStart) -> bool {
        let is_kept = |oldest: &ProcessStart| start.number >= oldest.number;
        start != ProcessStart::NONE
            && self.0.front().is_some_and(is_kept)
            && !self.0.contains(&start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_starts_are_detected() {
        let mut starts = StartHistory::default();
        assert!(!starts.is_missing(ProcessStart { number: 1, mark: 10 }), "it counts none");
        (1..=3).for_each(|mark| starts.record_start(mark * 10));
        let start = |number, mark| ProcessStart { number, mark };
        assert_eq!(starts.last(), start(3, 30));
        assert!(!starts.is_missing(start(2, 20)) && !starts.is_missing(ProcessStart::default()));
        assert!(starts.is_missing(start(4, 40)), "later than the copy");
        assert!(starts.is_missing(start(3, 31)), "another start than the one after the copy");
        (4..=70).for_each(|mark| starts.record_start(mark * 10));
        assert_eq!(starts.iter().count(), StartHistory::CAPACITY);
        assert!(!starts.is_missing(start(6, 60)), "forgotten");
        assert!(starts.is_missing(start(7, 71)));
        starts.reset();
        assert!(
            !starts.is_missing(start(7, 71)) && !starts.is_missing(start(90, 9)),
            "all of that is back"
        );
        let anew = starts.last();
        assert_eq!(anew.mark, 700);
        starts.record_start(710);
        assert!(
            !starts.is_missing(anew)
                && starts.is_missing(ProcessStart { mark: 711, ..starts.last() })
        );
    }
}
