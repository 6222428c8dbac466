//! Caches key counts per segment of the key space, so that counting a range need not scan all of it.
//!
//! ```text
//!   boundaries:   ""        b07        b13               n22          END
//!   keys between:    64         61        not known         70
//!
//!   count of [b03, n30): walk b03..b07, add 61, walk b13..n22 (and cache the count), add 70, walk ..n30
//! ```
//!
//! Every etcd range response includes the total number of keys, regardless of the limit. etcd gets it from an in-memory
//! index of all keys. This cache is about a thousandth of that size.
//!
//! A segment is scanned the first time it is counted, and applied changes then keep its count up to date. All counts
//! are exact for the current revision. Reads of older revisions scan the range.
//!
//! The cache stores no keys except the boundaries, and does not survive a restart.

use std::{collections::BTreeMap, ops::Bound};

use super::format;

/// The initial number of keys per segment, which is also how many keys must be scanned at each end of a range. The
/// stride doubles whenever the boundaries exceed `BYTES_MAX`.
const STRIDE: u32 = 32;

/// The memory limit for all boundaries. With 30-byte keys, it allows a stride of 32 up to about 100 000 keys, and a
/// stride of 512 for a million keys.
const BYTES_MAX: usize = 384 << 10;

/// The memory overhead of a boundary: its slot in the tree node (half empty at worst) and an allocation.
const OVERHEAD_BYTES: usize = 80;

pub(super) struct Tally {
    /// The start of each segment (a prefix in `keys`), and its key count if known. One segment always starts at "".
    stretches: BTreeMap<Box<[u8]>, Option<u32>>,
    bytes: usize,
    stride: u32,
}

impl Default for Tally {
    fn default() -> Tally {
        let stretches = BTreeMap::from([(Box::default(), None)]);
        Tally { stretches, bytes: 0, stride: STRIDE }
    }
}

impl Tally {
    /// While counting a segment of unknown size, a walk sets a boundary after this many keys.
    pub(super) fn stride(&self) -> u32 {
        self.stride
    }

    /// Sums the consecutive counted segments that start at `from` and end at or before `until`. Returns their end and
    /// their total count, or `None` if there is no such segment.
    pub(super) fn known(&self, from: &[u8], until: &[u8]) -> Option<(&[u8], u64)> {
        let bounds = (Bound::Included(from), Bound::Unbounded);
        let mut stretches = self.stretches.range::<[u8], _>(bounds);
        let (_, mut count) = stretches.next().filter(|(start, _)| &***start == from)?;
        let (mut end, mut keys) = (None, 0);
        while let &Some(counted) = count {
            let next = stretches.next();
            let start = next.map_or(&format::END[..], |(start, _)| start);
            if start > until {
                break;
            }
            (end, keys) = (Some(start), keys + u64::from(counted));
            let Some((_, after)) = next else { break };
            count = after;
        }
        Some((end?, keys))
    }

    /// Returns whether the segment that contains `at` has a known count. Such a segment should not be split.
    pub(super) fn is_known_around(&self, at: &[u8]) -> bool {
        let bounds = (Bound::Unbounded, Bound::Included(at));
        self.stretches.range::<[u8], _>(bounds).next_back().is_some_and(|(_, count)| count.is_some())
    }

    pub(super) fn is_boundary(&self, at: &[u8]) -> bool {
        self.stretches.contains_key(at)
    }

    pub(super) fn boundary_after(&self, at: &[u8]) -> &[u8] {
        let bounds = (Bound::Excluded(at), Bound::Unbounded);
        self.stretches.range::<[u8], _>(bounds).next().map_or(&format::END, |(start, _)| start)
    }

    /// Sets the number of keys of the segment that begins at the boundary `from`.
    pub(super) fn learn(&mut self, from: &[u8], count: u32) {
        let stretch = self.stretches.get_mut(from).expect("only stretches are learned");
        *stretch = Some(count);
    }

    /// Adds a boundary. The counts of both resulting segments are unknown.
    pub(super) fn split(&mut self, at: &[u8]) {
        self.bytes += at.len() + OVERHEAD_BYTES;
        if self.bytes > BYTES_MAX {
            *self = Tally { stride: self.stride.saturating_mul(2), ..Tally::default() };
            return;
        }
        if let Some((_, around)) = self.around(at) {
            *around = None;
        }
        self.stretches.insert(at.into(), None);
    }

    /// A key was created.
    pub(super) fn created(&mut self, prefix: &[u8]) {
        let widest = self.stride.saturating_mul(4);
        if let Some((_, stretch @ Some(_))) = self.around(prefix) {
            // Forget the count of a segment that has grown too long, so that the next read recounts and splits it.
            *stretch = stretch.map(|count| count + 1).filter(|&count| count <= widest);
        }
    }

    /// A key was deleted.
    pub(super) fn deleted(&mut self, prefix: &[u8]) {
        if let Some((start, Some(count))) = self.around(prefix) {
            *count =
                count.checked_sub(1).unwrap_or_else(|| panic!("no key is in the stretch from {start:x?}"));
        }
    }

    fn around(&mut self, prefix: &[u8]) -> Option<(&[u8], &mut Option<u32>)> {
        let bounds = (Bound::Unbounded, Bound::Included(prefix));
        self.stretches.range_mut::<[u8], _>(bounds).next_back().map(|(start, count)| (&**start, count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(tally: &Tally, from: &str) -> Option<(String, u64)> {
        let (end, count) = tally.known(from.as_bytes(), &format::END)?;
        Some((String::from_utf8_lossy(end).into_owned(), count))
    }

    #[test]
    fn stretches_are_learned_and_kept() {
        let mut tally = Tally::default();
        tally.split(b"b");
        tally.split(b"d");
        tally.learn(b"", 3);
        tally.learn(b"b", 5);
        assert_eq!(known(&tally, ""), Some(("d".into(), 8)), "as far as it is known");
        tally.created(b"b");
        tally.created(b"c");
        tally.deleted(b"a");
        assert_eq!(known(&tally, "b"), Some(("d".into(), 7)));
        assert_eq!(known(&tally, ""), Some(("d".into(), 9)));
        assert_eq!(tally.known(b"", b"c"), Some((&b"b"[..], 2)), "the next one does not end there");
        assert_eq!(known(&tally, "d"), None, "nobody counted it");
        assert_eq!(tally.known(b"b", b"c"), None, "it does not end there");
        tally.split(b"c");
        assert_eq!((known(&tally, "b"), known(&tally, "c")), (None, None));
    }

    #[test]
    fn a_stretch_that_grew_is_counted_again() {
        let mut tally = Tally::default();
        tally.split(b"b");
        tally.learn(b"", 4 * STRIDE);
        tally.created(b"a");
        assert_eq!(known(&tally, ""), None);
    }

    #[test]
    fn the_size_is_limited() {
        let mut tally = Tally::default();
        for number in 0..100_000u32 {
            tally.split(&number.to_be_bytes());
            assert!(tally.bytes <= BYTES_MAX && tally.bytes >= tally.stretches.len().saturating_sub(1) * 84);
        }
        assert!(tally.stride() > STRIDE);
    }
}
