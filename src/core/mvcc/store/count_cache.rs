//! Caches key counts per segment of the key space, so that counting a range need not scan all of
//! it.
//!
//! ```text
//!   boundaries:   ""        b07        b13               n22          END
//!   keys between:    64         61        not known         70
//!
//!   count of [b03, n30):  walk b03..b07, add 61, walk b13..n22 (and cache the count),
//!                         walk n22..n30
//! ```
//!
//! Every etcd range response includes the total number of keys, regardless of the limit. etcd gets
//! it from an in-memory index of all keys. This cache is about a thousandth of that size.
//!
//! A segment is scanned the first time it is counted, and applied changes then keep its count up to
//! date. All counts are exact for the current revision. An older revision has a separate cache in
//! `OlderCounts`, which needs no updates because history never changes.
//!
//! The cache stores no keys except the boundaries, and does not survive a restart.
//!
//! Boundaries and keys are passed in the encoded form that the `keys` table uses, which is called a
//! *prefix*.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use solder_base::types::KeyRev;

use super::format;

/// The initial number of keys per segment, which is also how many keys must be scanned at each end
/// of a range. The stride doubles whenever the boundaries exceed `BYTES_MAX`.
const STRIDE: u32 = 32;

/// The initial stride for an older revision. With 100 000 keys, about ten such caches fit into
/// `BYTES_MAX`.
const OLDER_STRIDE: u32 = 256;

/// The most older revisions that have a cache. Each read searches their list.
const OLDER_CACHES_MAX: usize = 32;

/// A segment may grow to this many strides. Then its count is forgotten, so that the next read
/// recounts and splits it.
const STRIDES_PER_SEGMENT_MAX: u32 = 4;

/// The memory limit for all boundaries. With 30-byte keys, it allows a stride of 32 up to about
/// 100 000 keys, and a stride of 512 for a million keys.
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
        let segments = BTreeMap::from([(Box::default(), None)]);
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
        let mut segments = self.segments.range::<[u8], _>(bounds).peekable();
        let (first_start, _) = segments.peek()?;
        if first_start[..] != *from {
            return None;
        }

        let mut counted_until = None;
        let mut total = 0;
        while let Some((_, &Some(count))) = segments.next() {
            let end = match segments.peek() {
                Some(&(next_start, _)) => &next_start[..],
                None => &format::END[..],
            };
            if end > until {
                break;
            }

            counted_until = Some(end);
            total += u64::from(count);
        }

        counted_until.map(|end| (end, total))
    }

    /// Returns whether the segment that contains `at` has a known count. Such a segment should not
    /// be split.
    pub(super) fn is_counted(&self, at: &[u8]) -> bool {
        let bounds = (Bound::Unbounded, Bound::Included(at));
        let segment = self.segments.range::<[u8], _>(bounds).next_back();
        segment.is_some_and(|(_, count)| count.is_some())
    }

    pub(super) fn is_boundary(&self, at: &[u8]) -> bool {
        self.segments.contains_key(at)
    }

    /// The end of the segment that contains `at`.
    pub(super) fn boundary_after(&self, at: &[u8]) -> &[u8] {
        let bounds = (Bound::Excluded(at), Bound::Unbounded);
        match self.segments.range::<[u8], _>(bounds).next() {
            Some((start, _)) => start,
            None => &format::END,
        }
    }

    /// Sets the number of keys of the segment that begins at the boundary `from`.
    pub(super) fn set_count(&mut self, from: &[u8], count: u32) {
        let segment = self.segments.get_mut(from).expect("a segment starts at `from`");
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

        if let Some(count) = self.segment_at(at) {
            *count = None;
        }
        self.segments.insert(at.into(), None);
    }

    /// Adds a new key to the count of its segment.
    pub(super) fn created(&mut self, prefix: &[u8]) {
        let count_max = self.stride.saturating_mul(STRIDES_PER_SEGMENT_MAX);
        if let Some(segment) = self.segment_at(prefix)
            && let Some(count) = *segment
        {
            *segment = if count < count_max { Some(count + 1) } else { None };
        }
    }

    /// Subtracts a deleted key from the count of its segment.
    pub(super) fn deleted(&mut self, prefix: &[u8]) {
        if let Some(count) = self.segment_at(prefix) {
            // The count can only be 0 if a damaged page has hidden the key.
            *count = count.and_then(|count| count.checked_sub(1));
        }
    }

    /// The count of the segment that contains a key.
    fn segment_at(&mut self, prefix: &[u8]) -> Option<&mut Option<u32>> {
        let bounds = (Bound::Unbounded, Bound::Included(prefix));
        let (_, count) = self.segments.range_mut::<[u8], _>(bounds).next_back()?;
        Some(count)
    }
}

/// The counts at older positions in history. A client that reads a list in pages, as Kubernetes
/// does, stays at one revision, and each page counts all remaining keys.
#[derive(Default)]
pub(super) struct OlderCounts {
    /// The least recently used cache comes first.
    caches: VecDeque<(KeyRev, CountCache)>,
}

impl OlderCounts {
    /// Returns the cache for a position, and limits all other caches to `BYTES_MAX` together.
    pub(super) fn at(&mut self, at: KeyRev) -> &mut CountCache {
        let index = self.caches.iter().position(|(position, _)| *position == at);
        let cache = match index.and_then(|index| self.caches.remove(index)) {
            Some((_, cache)) => cache,
            None => CountCache { stride: OLDER_STRIDE, ..CountCache::default() },
        };

        // A small read sets no boundaries, and must not displace a useful cache.
        self.caches.retain(|(_, cache)| cache.bytes > 0);
        while self.caches.len() >= OLDER_CACHES_MAX || self.bytes() > BYTES_MAX {
            self.caches.pop_front();
        }

        self.caches.push_back((at, cache));
        let (_, cache) = self.caches.back_mut().expect("a cache was just added");
        cache
    }

    fn bytes(&self) -> usize {
        self.caches.iter().map(|(_, cache)| cache.bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_from(cache: &CountCache, from: &str) -> Option<(String, u64)> {
        let (end, count) = cache.cached_count(from.as_bytes(), &format::END)?;
        Some((String::from_utf8_lossy(end).into_owned(), count))
    }

    #[test]
    fn segment_counts_are_summed_and_follow_changes() {
        let mut cache = CountCache::default();
        cache.split(b"b");
        cache.split(b"d");
        cache.set_count(b"", 3);
        cache.set_count(b"b", 5);
        assert_eq!(count_from(&cache, ""), Some(("d".into(), 8)), "as far as it is known");

        cache.created(b"b");
        cache.created(b"c");
        cache.deleted(b"a");
        assert_eq!(count_from(&cache, "b"), Some(("d".into(), 7)));
        assert_eq!(count_from(&cache, ""), Some(("d".into(), 9)));

        assert_eq!(
            cache.cached_count(b"", b"c"),
            Some((&b"b"[..], 2)),
            "the second segment extends beyond the range"
        );
        assert_eq!(count_from(&cache, "d"), None, "the segment was never counted");
        assert_eq!(cache.cached_count(b"b", b"c"), None, "the segment extends beyond the range");

        cache.split(b"c");
        assert_eq!(count_from(&cache, "b"), None);
        assert_eq!(count_from(&cache, "c"), None);
    }

    #[test]
    fn a_segment_that_grew_too_long_loses_its_count() {
        let mut cache = CountCache::default();
        cache.split(b"b");
        cache.set_count(b"", STRIDES_PER_SEGMENT_MAX * STRIDE);

        cache.created(b"a");

        assert_eq!(count_from(&cache, ""), None);
    }

    #[test]
    fn older_counts_are_limited_and_keep_the_revision_in_use() {
        let mut older = OlderCounts::default();
        let in_use = KeyRev::new(1, 0);
        older.at(in_use).split(b"b");

        for revision in 2..100 {
            let cache = older.at(KeyRev::new(revision, 0));
            for number in 0..revision {
                cache.split(&[number as u8; 200]);
            }

            assert!(older.at(in_use).is_boundary(b"b"));
            assert!(older.caches.len() <= OLDER_CACHES_MAX);
            assert!(older.bytes() <= BYTES_MAX + older.at(in_use).bytes);
        }
    }

    #[test]
    fn the_size_is_limited() {
        let mut cache = CountCache::default();

        for number in 0..100_000u32 {
            cache.split(&number.to_be_bytes());

            let boundaries = cache.segments.len().saturating_sub(1);
            assert!(cache.bytes <= BYTES_MAX);
            assert!(cache.bytes >= boundaries * (size_of::<u32>() + OVERHEAD_BYTES));
        }

        assert!(cache.stride() > STRIDE);
    }
}
