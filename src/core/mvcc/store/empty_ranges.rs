//! Remembers ranges in which every key is deleted, so that a read can jump over them.
//!
//! A deleted key keeps its rows until it is compacted. A lock or a work queue uses each key once,
//! so its few keys lie among thousands of deleted ones.
//!
//! ```text
//!   keys, deleted (.) and existing (K):   . . . . . . . K . . . . . .
//!   empty ranges:                         [------------) [----------)
//! ```
//!
//! A walk reports the ranges that were costly to cross, and a new key splits the range that it is
//! in. Bounds are encoded keys, called *prefixes*.

use std::collections::BTreeMap;
use std::ops::Bound;

use solder_base::types::KeyRev;

use super::format;

/// All ranges are forgotten once there are this many. Walks find the useful ones again.
const RANGES_MAX: usize = 512;

#[derive(Default)]
pub(super) struct EmptyRanges {
    /// The ranges by their start. They do not overlap.
    ranges: BTreeMap<Box<[u8]>, EmptyRange>,
    /// No key was created after this position in history.
    complete_at: Option<KeyRev>,
}

#[derive(Clone)]
struct EmptyRange {
    end: Box<[u8]>,
    /// The range has been empty from this position in history on.
    since: KeyRev,
}

impl EmptyRanges {
    /// Returns the end of the range that contains `prefix`, if it is known to be empty at `at`.
    pub(super) fn end_of(&self, prefix: &[u8], at: KeyRev) -> Option<&[u8]> {
        let range = self.containing(prefix)?;
        (range.since <= at).then_some(&range.end)
    }

    /// Records that a read at `at` has found no key from `start` to `end`. This is ignored if a key
    /// may have been created there since.
    pub(super) fn insert(&mut self, start: &[u8], end: &[u8], at: KeyRev) {
        if self.complete_at.is_none_or(|complete_at| at < complete_at) {
            return;
        }

        self.remove(start, end);
        self.add(start.into(), EmptyRange { end: end.into(), since: at });
    }

    /// Notes that the store has no changes after `at`.
    pub(super) fn on_current_read(&mut self, at: KeyRev) {
        self.complete_at.get_or_insert(at);
    }

    pub(super) fn on_created(&mut self, prefix: &[u8], rev: KeyRev) {
        self.complete_at = Some(rev);
        if self.containing(prefix).is_some() {
            self.remove(prefix, &format::after_prefix(prefix));
        }
    }

    /// Cuts the keys from `start` to `end` out of all ranges.
    fn remove(&mut self, start: &[u8], end: &[u8]) {
        let before_end = self.ranges.range::<[u8], _>((Bound::Unbounded, Bound::Excluded(end)));
        let overlapping: Vec<_> = before_end
            .rev()
            .take_while(|(_, range)| *range.end > *start)
            .map(|(range_start, range)| (range_start.clone(), range.clone()))
            .collect();

        for (range_start, range) in overlapping {
            self.ranges.remove(&range_start);
            if *range_start < *start {
                self.add(range_start, EmptyRange { end: start.into(), since: range.since });
            }
            if *range.end > *end {
                self.add(end.into(), range);
            }
        }
    }

    fn add(&mut self, start: Box<[u8]>, range: EmptyRange) {
        if self.ranges.len() >= RANGES_MAX {
            self.ranges.clear();
        }
        self.ranges.insert(start, range);
    }

    fn containing(&self, prefix: &[u8]) -> Option<&EmptyRange> {
        let up_to_prefix = (Bound::Unbounded, Bound::Included(prefix));
        let (_, range) = self.ranges.range::<[u8], _>(up_to_prefix).next_back()?;
        (*prefix < *range.end).then_some(range)
    }
}
