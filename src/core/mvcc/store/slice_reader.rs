//! Reads one *slice* of a range: the bounded work of one call of `Store::range`.
//!
//! A single key needs one lookup. A range in ascending or descending key order needs one walk,
//! which collects rows up to the limit and then only counts keys. Other sort orders are implemented
//! in `sorted`.
//!
//! Reads of the current revision use and fill the row cache, which holds *blocks* of adjacent rows.
//!
//! For example, an ascending read of 1000 keys with a limit of 10 has two phases:
//!
//! 1. `ascending` returns 10 rows, from cached blocks (`read_cached`) or the store
//!    (`read_uncached`). The 11th key sets `totals.more`.
//! 2. `count` counts the other 989 keys, because the response reports the total (`range_count`).
//!
//! Either phase stops when the slice's budget (`limits`) is used up. The next slice resumes from
//! `bounds`, the unread part of the range, and `returned`, the number of rows so far.
//!
//! A key's *prefix* is its encoded form, with which all its rows in the `keys` table start (see
//! `format`). Bounds and cache positions use this encoding.

use std::cell::RefCell;

use solder_base::types::{KeyRev, RangeAt, RangeEnd, RangeRequest, Revision};

use super::count_cache::CountCache;
use super::empty_ranges::EmptyRanges;
use super::range::{Measurement, ScanMode};
use super::row_cache::{BlockBuilder, CacheBlock, RowCache};
use super::sorted::SortSpace;
use super::view::{KeyVersion, View};
use super::walk::{Bounds, KeyWalk, ReverseWalk, WalkStep};
use super::{RangeTotals, ReadError, RecordBuffer, RecordRef, SliceLimits, StoreError, format};

/// The state for reading one slice of a range.
pub(super) struct SliceReader<'a> {
    pub(super) view: View<'a>,
    pub(super) request: &'a RangeRequest,
    /// The position in history to read at. Later changes are invisible.
    pub(super) at: KeyRev,
    pub(super) limits: SliceLimits,
    pub(super) totals: &'a mut RangeTotals,
    /// The key counts at `at`.
    pub(super) counts: &'a mut CountCache,
    /// Only reads of the current revision have the row cache.
    pub(super) row_cache: Option<&'a mut RowCache>,
    empty_ranges: &'a RefCell<EmptyRanges>,
    pub(super) output: Output<'a>,
    pub(super) rows: RecordBuffer,
    /// The size of the rows so far, which counts against `limits.bytes`.
    pub(super) bytes: u64,
    /// The number of keys examined so far.
    pub(super) examined: u32,
    /// How many more keys the slice may skip because they do not exist at `at`.
    pub(super) skips_left: u64,
}

/// The caches that suit a read's position in history.
pub(super) struct ReadCaches<'a> {
    pub(super) counts: &'a mut CountCache,
    pub(super) row_cache: Option<&'a mut RowCache>,
    pub(super) empty_ranges: &'a RefCell<EmptyRanges>,
}

/// What happens to the rows of a slice.
pub(super) enum Output<'a> {
    /// They are copied to `rows`, until their size exceeds `bytes_max`.
    Copy {
        bytes_max: u64,
    },
    Measure(&'a mut Measurement),
}

/// Measured rows need no memory, so a slice may read this many times its limit in bytes.
const MEASURED_BYTES_FACTOR: u64 = 4;

/// Skipping this many keys costs about as much as returning one row.
const SKIPS_PER_ROW: u64 = 4;

/// Space is reserved for this many rows of a range without a limit.
const EXPECTED_ROWS: u64 = 16;

impl<'a> SliceReader<'a> {
    pub(super) fn new(
        view: View<'a>,
        range: &'a RangeAt,
        limits: SliceLimits,
        totals: &'a mut RangeTotals,
        caches: ReadCaches<'a>,
        output: Output<'a>,
    ) -> SliceReader<'a> {
        let ReadCaches { counts, row_cache, empty_ranges } = caches;
        SliceReader {
            view,
            request: &range.request,
            at: range.at,
            limits,
            totals,
            counts,
            row_cache,
            empty_ranges,
            output,
            rows: RecordBuffer::default(),
            bytes: 0,
            examined: 0,
            skips_left: SKIPS_PER_ROW * u64::from(limits.rows.max(1)),
        }
    }

    /// Reads until the range is finished (true) or the slice is full (false).
    pub(super) fn advance(
        &mut self,
        mode: &mut ScanMode,
        sort_space: &SortSpace,
    ) -> Result<bool, ReadError> {
        Ok(match mode {
            ScanMode::Single => self.single()?,
            ScanMode::Count { bounds } => self.count(bounds)?,
            ScanMode::Ascending { bounds, returned } => self.ascending(bounds, returned)?,
            ScanMode::Descending { bounds, returned } => self.descending(bounds, returned)?,
            ScanMode::Sorted(sorted) => self.sorted(sorted, sort_space)?,
        })
    }

    pub(super) fn walk(&self, bounds: &Bounds) -> Result<KeyWalk<'a>, StoreError> {
        Ok(KeyWalk::new(self.view, bounds, self.at)?.with_empty_ranges(self.empty_ranges))
    }

    /// Reads a single key. Like the other methods that `advance` calls, it returns true when the
    /// range is finished.
    fn single(&mut self) -> Result<bool, StoreError> {
        let prefix = format::key_prefix(&self.request.range.key);
        let prefix_len = prefix.len();
        let from = format::with_rev(prefix, self.at);

        if let Some(found) = self.view.newest_from(&from, prefix_len, self.at)?
            && !found.version.tombstone
        {
            let mut returned = 0;
            self.visit(&from[..prefix_len], &found, &mut returned)?;
        }
        Ok(true)
    }

    /// Returns rows, from the row cache where possible, until the limit is exceeded. Then counts
    /// the remaining keys.
    fn ascending(&mut self, bounds: &mut Bounds, returned: &mut u64) -> Result<bool, StoreError> {
        // Only the start of a range is cached: a read that needs several slices is usually a
        // one-off scan. A block must hold every row with its value, which rules out filters and
        // `keys_only`.
        let fills_cache = *returned == 0 && !self.request.keys_only && !self.request.has_filters();

        while !self.totals.more {
            if bounds.from() >= bounds.until() {
                return Ok(true);
            }
            if !self.has_budget() {
                return Ok(false);
            }

            let block = self.row_cache.as_ref().and_then(|cache| cache.block_at(bounds.from()));
            match block {
                Some(block) => self.read_cached(&block, bounds, returned),
                None => self.read_uncached(bounds, returned, fills_cache)?,
            }
        }

        self.count(bounds)
    }

    /// Like `ascending`, but from the last key backwards, and without the row cache.
    fn descending(&mut self, bounds: &mut Bounds, returned: &mut u64) -> Result<bool, StoreError> {
        let mut walk = ReverseWalk::before(self.view, bounds.until(), self.at)?;
        while self.has_budget() {
            if self.totals.more {
                return self.count(bounds);
            }

            let found = match walk.step(bounds, &mut self.skips_left)? {
                WalkStep::Found(found) => found,
                WalkStep::Paused(_) => return Ok(false),
                WalkStep::End => return Ok(true),
            };
            self.examined += 1;
            // The walk has moved `until` to the prefix of the key that it found.
            self.visit(bounds.until(), &found, returned)?;
        }
        Ok(false)
    }

    /// Takes rows from a cached block until the block ends, the request's limit is reached, or the
    /// slice is full.
    fn read_cached(&mut self, block: &CacheBlock, bounds: &mut Bounds, returned: &mut u64) {
        let mut end = block.end().min(bounds.until()).to_vec();
        for row in block.between(bounds.from(), bounds.until()) {
            self.examined += 1;
            let found = KeyVersion::from_record(&row);
            let is_included = self.count_and_filter(&found, returned);
            if is_included {
                let output =
                    if self.request.keys_only { found.without_value(row.key) } else { row };
                self.push(&output);
            }

            if self.totals.more || !self.has_budget() {
                end = format::after_prefix(&format::key_prefix(row.key));
                break;
            }
        }

        bounds.start_at(&end);
    }

    /// Reads uncached rows until the next cached block starts, the request's limit is reached, or
    /// the slice is full.
    fn read_uncached(
        &mut self,
        bounds: &mut Bounds,
        returned: &mut u64,
        fills_cache: bool,
    ) -> Result<(), StoreError> {
        let start = bounds.from().to_vec();
        let until = self.uncached_until(bounds);
        let mut builder = if fills_cache && self.row_cache.is_some() {
            Some(BlockBuilder::starting_at(&start))
        } else {
            None
        };
        let mut walk = self.walk(&bounds.up_to(&until))?;

        // `end` is where the new cache block ends: the builder has every row before it.
        let mut end = start;
        while !self.totals.more && self.has_budget() {
            let found = match walk.step(&mut self.skips_left)? {
                WalkStep::Found(found) => found,
                WalkStep::Paused(prefix) => {
                    bounds.start_at(prefix);
                    end = prefix.to_vec();
                    break;
                }
                WalkStep::End => {
                    bounds.start_at(&until);
                    end = until;
                    break;
                }
            };
            self.examined += 1;
            bounds.start_after(walk.prefix());

            let is_included = self.count_and_filter(&found, returned);
            if is_included {
                self.emit_and_cache(walk.prefix(), &found, builder.as_mut())?;
                end.clear();
                end.extend_from_slice(bounds.from());
            }
        }

        if let (Some(builder), Some(cache)) = (&mut builder, &mut self.row_cache) {
            builder.finish(cache, &end);
        }
        Ok(())
    }

    /// The start of the next cached block, or the end of `bounds` if that comes first.
    fn uncached_until(&self, bounds: &Bounds) -> Vec<u8> {
        let next_block = self.row_cache.as_ref().and_then(|cache| cache.next_start(bounds.from()));
        match next_block {
            Some(start) => start.min(bounds.until()).to_vec(),
            None => bounds.until().to_vec(),
        }
    }

    /// Like `emit`, but also adds the row to the cache block that is being built, if there is one.
    fn emit_and_cache(
        &mut self,
        prefix: &[u8],
        found: &KeyVersion,
        builder: Option<&mut BlockBuilder>,
    ) -> Result<(), StoreError> {
        let (Some(builder), Some(cache)) = (builder, &mut self.row_cache) else {
            return self.emit(prefix, found);
        };

        let row = self.view.record_under(prefix, found)?;
        builder.push(cache, prefix, &row);
        self.push(&row);
        Ok(())
    }

    /// Returns whether the slice may examine another key.
    pub(super) fn has_budget(&self) -> bool {
        self.examined < self.limits.rows.max(1)
            && self.bytes < self.limits.bytes.max(1)
            && self.skips_left > 0
    }

    /// Counts a key, and adds its row to the slice if it belongs in the response.
    fn visit(
        &mut self,
        prefix: &[u8],
        found: &KeyVersion,
        returned: &mut u64,
    ) -> Result<(), StoreError> {
        let is_included = self.count_and_filter(found, returned);
        if is_included {
            self.emit(prefix, found)?;
        }
        Ok(())
    }

    /// Counts one more key, and returns whether it belongs in the response.
    ///
    /// A key that passes the filters increments `returned`. If the limit was already reached, it
    /// sets `totals.more` instead.
    fn count_and_filter(&mut self, found: &KeyVersion, returned: &mut u64) -> bool {
        self.totals.count += 1;
        if self.totals.more || !passes_filters(self.request, found) {
            return false;
        }

        if self.request.rows_max() == Some(*returned) {
            self.totals.more = true;
            return false;
        }

        *returned += 1;
        true
    }

    /// Adds a key's row to the slice. Its value is only read if the request needs it.
    pub(super) fn emit(&mut self, prefix: &[u8], found: &KeyVersion) -> Result<(), StoreError> {
        if !self.request.keys_only {
            let row = self.view.record_under(prefix, found)?;
            self.push(&row);
        } else if let Some(key) = format::plain_key(prefix) {
            self.push(&found.without_value(key));
        } else {
            self.push(&found.without_value(&format::decode_prefix(prefix)?));
        }
        Ok(())
    }

    /// Adds a row to the slice.
    pub(super) fn push(&mut self, row: &RecordRef<'_>) {
        match &mut self.output {
            Output::Copy { bytes_max } => {
                self.bytes += row.weight_bytes();
                if self.bytes <= *bytes_max {
                    self.copy(row);
                }
            }
            Output::Measure(measurement) => {
                self.bytes += row.weight_bytes() / MEASURED_BYTES_FACTOR;
                measurement.add(*row);
            }
        }
    }

    /// Copies a row, and reserves memory for the rows that are likely to follow.
    fn copy(&mut self, row: &RecordRef<'_>) {
        let expected_total = match self.request.range.end() {
            RangeEnd::Single => 1,
            _ => self.request.rows_max().unwrap_or(EXPECTED_ROWS),
        };
        let expected_more = expected_total.saturating_sub(self.rows.len() as u64 + 1);

        // The rows of a range tend to have similar sizes.
        let rows_that_fit = self.limits.bytes.saturating_sub(self.bytes) / row.weight_bytes();
        self.rows.push(row, expected_more.min(rows_that_fit) as usize);
    }
}

/// Returns whether a row passes the request's revision filters.
pub(super) fn passes_filters(request: &RangeRequest, found: &KeyVersion) -> bool {
    is_within(found.rev.main, request.min_mod_revision, request.max_mod_revision)
        && is_within(found.version.create, request.min_create_revision, request.max_create_revision)
}

/// Returns whether `revision` is within the inclusive limits. A limit of 0 is not set.
fn is_within(revision: Revision, min: Revision, max: Revision) -> bool {
    (min.0 == 0 || revision >= min) && (max.0 == 0 || revision <= max)
}
