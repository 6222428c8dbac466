//! Caches key counts per segment of the key space, so that counting a range need not scan all of
//! it.
//!
//! ```text
//!   boundaries:   ""        b07        b13               n22          END
//!   keys between:    64         61        not known         70
//!
//!   count of [b03, n30): walk b03..b07, add 61, walk b13..n22 (and cache the count), add 70, walk ..n30
//! ```
//!
//! Every etcd range response includes the total number of keys, regardless of the limit. etcd gets
//! it from an in-memory index of all keys. This cache is about a thousandth of that size.
//!
//! A segment is scanned the first time it is counted, and applied changes then keep its count up to
//! date. All counts are exact for the current revision. Reads of older revisions scan the range.
//!
//! The cache stores no keys except the boundaries, and does not survive a restart.
//!
//! Boundaries and keys are passed in the encoded form that the `keys` table uses, which is called a
//! *prefix*.

use std::collections::BTreeMap;
use std::ops::Bound;

use super::format;

/// The initial number of keys per segment, which is also how many keys must be scanned at each end
/// of a range. The stride doubles whenever the boundaries exceed `BYTES_MAX`.
const STRIDE: u32 = 32;

/// The memory limit for all boundaries. With 30-byte keys, it allows a stride of 32 up to about 100
/// 000 keys, and a stride of 512 for a million keys.
const BYTES_MAX: usize = 384 << 10;

/// The memory overhead of a boundary: its slot in the tree node (half empty at worst) and an
/// allocation.
const OVERHEAD_BYTES: usize = 80;

pub(super) struct CountCache {
    /// The start of each segment (a prefix in `keys`), and its key count if known. One segment
    /// always starts at "".
    segments: BTreeMap<Box<[u8]>, Option<u32>>,
    bytes: usize,
    stride: u32,
}

impl Default for CountCache {
    fn default() -> CountCache {
        let segments = [(Box::default(), None)].into_iter().collect();
        CountCache { segments, bytes: 0, stride: STRIDE }
    }
}

impl CountCache {
    /// While counting a segment of unknown size, a walk sets a boundary after this many keys.
    pub(super) fn stride(&self) -> u32 {
        self.stride
    }

    /// Sums the consecutive counted segments that start at `from` and end at or before `until`.
    /// Returns their end and their total count, or `None` if there is no such segment.
    pub(super) fn cached_count(&self, from: &[u8], until: &[u8]) -> Option<(&[u8], u64)> {
        let bounds = (Bound::Included(from), Bound::Unbounded);
        let mut segments = self.segments.range::<[u8], _>(bounds);
        let (_, mut count) = segments.next().filter(|(start, _)| &***start == from)?;
        let (mut end, mut keys) = (None, 0);
        while let &Some(counted) = count {
            let next = segments.next();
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

    /// Returns whether the segment that contains `at` has a known count. Such a segment should not
    /// be split.
    pub(super) fn is_counted(&self, at: &[u8]) -> bool {
        let bounds = (Bound::Unbounded, Bound::Included(at));
        self.segments.range::<[u8], _>(bounds).next_back().is_some_and(|(_, count)| count.is_some())
    }

    pub(super) fn is_boundary(&self, at: &[u8]) -> bool {
        self.segments.contains_key(at)
    }

    pub(super) fn boundary_after(&self, at: &[u8]) -> &[u8] {
        let bounds = (Bound::Excluded(at), Bound::Unbounded);
        self.segments.range::<[u8], _>(bounds).next().map_or(&format::END, |(start, _)| start)
    }

    /// Sets the number of keys of the segment that begins at the boundary `from`.
    pub(super) fn set_count(&mut self, from: &[u8], count: u32) {
        let segment = self.segments.get_mut(from).expect("only stretches are learned");
        *segment = Some(count);
    }

    /// Adds a boundary. The counts of both resulting segments are unknown.
    ///
    /// If the boundaries would exceed `BYTES_MAX`, clears the whole cache and doubles the stride
    /// instead.
    pub(super) fn split(&mut self, at: &[u8]) {
        self.bytes += at.len() + OVERHEAD_BYTES;
        if self.bytes > BYTES_MAX {
            *self = CountCache { stride: self.stride.saturating_mul(2), ..CountCache::default() };
            return;
        }
        if let Some((_, around)) = self.segment_at(at) {
            *around = None;
        }
        self.segments.insert(at.into(), None);
    }

    /// A key was created.
    pub(super) fn created(&mut self, prefix: &[u8]) {
        let widest = self.stride.saturating_mul(4);
        if let Some((_, segment @ Some(_))) = self.segment_at(prefix) {
            // Forget the count of a segment that has grown too long, so that the next read recounts
            // and splits it.
            *segment = segment.map(|count| count + 1).filter(|&count| count <= widest);
        }
    }

    /// A key was deleted.
    pub(super) fn deleted(&mut self, prefix: &[u8]) {
        if let Some((start, Some(count))) = self.segment_at(prefix) {
            *count = count
                .checked_sub(1)
                .unwrap_or_else(|| panic!("no key is in the stretch from {start:x?}"));
        }
    }

    fn segment_at(&mut self, prefix: &[u8]) -> Option<(&[u8], &mut Option<u32>)> {
        let bounds = (Bound::Unbounded, Bound::Included(prefix));
        self.segments
            .range_mut::<[u8], _>(bounds)
            .next_back()
            .map(|(start, count)| (&**start, count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn known(cache: &CountCache, from: &str) -> Option<(String, u64)> {
        let (end, count) = cache.cached_count(from.as_bytes(), &format::END)?;
        Some((String::from_utf8_lossy(end).into_owned(), count))
    }

    #[test]
    fn stretches_are_learned_and_kept() {
        let mut cache = CountCache::default();
        cache.split(b"b");
        cache.split(b"d");
        cache.set_count(b"", 3);
        cache.set_count(b"b", 5);
        assert_eq!(known(&cache, ""), Some(("d".into(), 8)), "as far as it is known");
        cache.created(b"b");
        cache.created(b"c");
        cache.deleted(b"a");
        assert_eq!(known(&cache, "b"), Some(("d".into(), 7)));
        assert_eq!(known(&cache, ""), Some(("d".into(), 9)));
        assert_eq!(
            cache.cached_count(b"", b"c"),
            Some((&b"b"[..], 2)),
            "the next one does not end there"
        );
        assert_eq!(known(&cache, "d"), None, "nobody counted it");
        assert_eq!(cache.cached_count(b"b", b"c"), None, "it does not end there");
        cache.split(b"c");
        assert_eq!((known(&cache, "b"), known(&cache, "c")), (None, None));
    }

    #[test]
    fn a_stretch_that_grew_is_counted_again() {
        let mut cache = CountCache::default();
        cache.split(b"b");
        cache.set_count(b"", 4 * STRIDE);
        cache.created(b"a");
        assert_eq!(known(&cache, ""), None);
    }

    #[test]
    fn the_size_is_limited() {
        let mut cache = CountCache::default();
        for number in 0..100_000u32 {
            cache.split(&number.to_be_bytes());
            assert!(
                cache.bytes <= BYTES_MAX
                    && cache.bytes >= cache.segments.len().saturating_sub(1) * 84
            );
        }
        assert!(cache.stride() > STRIDE);
    }
}
