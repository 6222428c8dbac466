//! Counts the keys of a range. A response reports their total, however few rows it returns.
//!
//! To avoid walking every key, the count cache divides the key space into *segments* at keys called
//! *boundaries*, and remembers the number of keys in each. With boundaries at `c`, `f` and `k`, the
//! range `a..k` might be counted like this:
//!
//! ```text
//!   a..c   part of a segment       walk it, or count its rows in the row cache
//!   c..f   its count is cached     add the count
//!   f..k   not counted yet         walk it, split it every `stride` keys, and cache the counts
//! ```
//!
//! One call does a bounded *slice* of the work, and leaves the uncounted part in `bounds`.
//! Positions are encoded keys, called *prefixes*. Reads of older revisions have no row cache.

use super::StoreError;
use super::count_cache::CountCache;
use super::slice_reader::SliceReader;
use super::walk::{Bounds, WalkStep};

impl SliceReader<'_> {
    /// Counts the remaining keys without returning them. Returns false if the slice is full.
    pub(super) fn count(&mut self, bounds: &mut Bounds) -> Result<bool, StoreError> {
        while bounds.from() < bounds.until() {
            if let Some((end, count)) = self.cached_count(bounds) {
                self.totals.count += count;
                bounds.start_at(&end);
                continue;
            }

            let is_segment_done = self.count_segment(bounds)?;
            if !is_segment_done {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Counts keys from the start of `bounds` using only the caches. Returns the end position and
    /// the count. The result covers either whole segments, or the part of one segment whose rows
    /// are cached.
    fn cached_count(&self, bounds: &Bounds) -> Option<(Vec<u8>, u64)> {
        let counts = &*self.counts;
        let from = bounds.from();
        let until = bounds.until();
        if let Some((end, count)) = counts.cached_count(from, until) {
            return Some((end.to_vec(), count));
        }

        // Leave an uncounted segment to `count_segment`, so that its count gets cached.
        if !counts.is_counted(from) {
            return None;
        }
        let block = self.row_cache.as_ref()?.block_at(from)?;
        let end = block.end().min(until).min(counts.boundary_after(from));
        Some((end.to_vec(), block.between(from, end).count() as u64))
    }

    /// Counts keys up to the next boundary, or sets a new boundary. Returns false if the slice is
    /// full.
    fn count_segment(&mut self, bounds: &mut Bounds) -> Result<bool, StoreError> {
        let mut segment = CountSegment::at(self.counts, bounds);
        let mut walk = self.walk(bounds)?;

        let mut count = 0;
        while self.has_budget() {
            // The walk stops at the end of the range or of the segment. A key at `stop` belongs to
            // the next segment, so it is not counted here.
            let stop = match walk.step(&mut self.skips_left)? {
                WalkStep::Found(_) => segment.stop(walk.prefix(), count),
                WalkStep::Paused(prefix) => Some(segment.stop_early(prefix, count)),
                WalkStep::End => Some(bounds.until().to_vec()),
            };
            if let Some(stop) = stop {
                segment.cache_count(self.counts, &stop, count);
                bounds.start_at(&stop);
                return Ok(true);
            }

            bounds.start_after(walk.prefix());
            count += 1;
            self.totals.count += 1;
            self.examined += 1;
        }
        Ok(false)
    }
}

/// The part of the key space whose key count a walk can add to the `CountCache`. It extends from
/// `from` to the next boundary, or to a new boundary that the walk sets.
struct CountSegment {
    from: Vec<u8>,
    /// The next boundary.
    end: Vec<u8>,
    /// `from` is a boundary, so the count up to the next boundary can be cached.
    starts_at_boundary: bool,
    /// A boundary is set after this many keys.
    keys_max: u32,
}

impl CountSegment {
    /// Starts a segment at the start of `bounds`. A segment whose count is already cached is never
    /// split.
    fn at(counts: &CountCache, bounds: &Bounds) -> CountSegment {
        let from = bounds.from().to_vec();
        let end = counts.boundary_after(&from).to_vec();
        let keys_max = if counts.is_counted(&from) { u32::MAX } else { counts.stride() };
        CountSegment { starts_at_boundary: counts.is_boundary(&from), from, end, keys_max }
    }

    /// Returns the end of the segment if the walk has reached it at key `prefix`, having counted
    /// `count` keys.
    fn stop(&self, prefix: &[u8], count: u32) -> Option<Vec<u8>> {
        if prefix >= &self.end[..] {
            Some(self.end.clone())
        } else if count >= self.keys_max {
            Some(prefix.to_vec())
        } else {
            None
        }
    }

    /// Returns where to stop if the walk has paused at `prefix` among deleted keys. An uncounted
    /// segment is split there, so that later counts need not skip those keys again.
    fn stop_early(&mut self, prefix: &[u8], count: u32) -> Vec<u8> {
        let is_counted = self.keys_max == u32::MAX;
        if !is_counted {
            self.keys_max = count;
        }
        prefix.min(&self.end[..]).to_vec()
    }

    /// Records that the walk counted `count` keys before `stop`.
    ///
    /// If the walk stopped at `keys_max`, `stop` becomes a new boundary. The count is only cached
    /// if it covers a whole segment, from one boundary to the next.
    fn cache_count(&self, counts: &mut CountCache, stop: &[u8], count: u32) {
        let is_split = count >= self.keys_max && stop < &self.end[..];
        if is_split {
            counts.split(stop);
        }

        let ends_at_boundary = is_split || stop == &self.end[..];
        // `split` may have cleared all boundaries to stay within its memory limit.
        if self.starts_at_boundary && ends_at_boundary && counts.is_boundary(&self.from) {
            counts.set_count(&self.from, count);
        }
    }
}
