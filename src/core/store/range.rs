//! etcd's range reads, executed in bounded slices.
//!
//! A range is read at a fixed position in history, so concurrent writes and compactions do not
//! affect it. A slow reader must pin its revision, or it gets `Compacted` once GC reaches that
//! revision. A cursor tracks the progress, and at most one slice of rows is in memory.
//!
//! A single key needs one lookup. A range in ascending or descending key order needs one walk,
//! which collects rows up to the limit and then only counts keys. Other sort orders are implemented
//! in `sorted`.
//!
//! Reads of the current revision use and fill two caches. The row cache holds blocks of adjacent
//! rows. The count cache divides the key space into *segments* at keys called *boundaries*, and
//! holds the number of keys in each segment. It matters because a response reports the number of
//! all keys in the range, whatever the limit.
//!
//! A key's *prefix* is its encoded form, with which all its rows in the `keys` table start (see
//! `format`). Bounds and cache positions use this encoding. *Private keys* hold the cluster's
//! internal data, which clients must not see.
//!
//! The file also has the point lookups `get`, `get_pinned` and `record`.

use std::cell::RefMut;

use solder_base::types::{
    Error, KeyRange, KeyRev, RangeAt, RangeEnd, RangeRequest, SortOrder, SortTarget, VisibleRange,
};

use super::caches::Caches;
use super::count_cache::CountCache;
use super::row_cache::{BlockBuilder, CacheBlock};
use super::sorted::SortState;
use super::view::{KeyVersion, View};
use super::walk::{self, Bounds, KeyWalk};
use super::{
    ReadError, RecordBuffer, RecordRef, RevRecord, Store, StoreError, check_range, format,
};

/// The size limits of one slice. A slice always makes progress by at least one row, however large
/// that row is.
#[derive(Clone, Copy, Debug)]
pub struct SliceLimits {
    /// The maximum number of keys or records to examine.
    pub rows: u32,
    /// The maximum bytes to return, or to buffer for a later slice.
    pub bytes: u64,
}

/// The progress of a range read.
#[derive(Clone)]
pub struct RangeCursor {
    range: RangeAt,
    totals: RangeTotals,
    order: ScanMode,
    /// The second part of a range that the private keys split in two. It is read after the first
    /// part.
    second: Option<KeyRange>,
}

/// How a range is read. `Bounds` is the part that is still unread, and the `u64` is the number of
/// rows returned so far.
#[derive(Clone)]
enum ScanMode {
    /// A single key, which needs no walk.
    Single,
    Count(Bounds),
    Ascending(Bounds, u64),
    Descending(Bounds, u64),
    Sorted(Box<SortState>),
}

pub struct RangeSlice {
    pub rows: RecordBuffer,
    /// Set with the last slice.
    pub end: Option<RangeTotals>,
}

/// Totals of a range, known once it was read to its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeTotals {
    /// The number of keys in the range, ignoring the limit and filters.
    pub count: u64,
    /// The range has more rows than the limit.
    pub more: bool,
}

impl RangeCursor {
    pub fn new(range: RangeAt) -> RangeCursor {
        RangeCursor::from_parts(range, None)
    }

    /// Creates a cursor for a client's read. It skips the private keys as if they did not exist.
    ///
    /// Errors: `PrivateKeys` if the range has only private keys.
    pub fn for_client(mut range: RangeAt) -> Result<RangeCursor, Error> {
        let is_descending = range.request.sort_order == SortOrder::Descend
            && range.request.sort_target == SortTarget::Key;
        let second = match range.request.range.visible()? {
            VisibleRange::All => None,
            VisibleRange::Trimmed(part) => {
                range.request.range = part;
                None
            }
            VisibleRange::Split(low, high) => {
                let (first, second) = if is_descending { (high, low) } else { (low, high) };
                range.request.range = first;
                Some(second)
            }
        };
        Ok(RangeCursor::from_parts(range, second))
    }

    fn from_parts(range: RangeAt, second: Option<KeyRange>) -> RangeCursor {
        let request = &range.request;
        let bounds = || Bounds::from_range(&request.range);
        let order = match (request.sort_order, request.sort_target) {
            _ if request.count_only => ScanMode::Count(bounds()),
            (_, SortTarget::Key) if request.range.end() == RangeEnd::Single => ScanMode::Single,
            (SortOrder::None | SortOrder::Ascend, SortTarget::Key) => {
                ScanMode::Ascending(bounds(), 0)
            }
            (SortOrder::Descend, SortTarget::Key) => ScanMode::Descending(bounds(), 0),
            // Each sorting pass covers both parts of the range.
            _ => {
                let order = ScanMode::Sorted(Box::new(SortState::new(request, second)));
                return RangeCursor { range, totals: RangeTotals::default(), order, second: None };
            }
        };
        RangeCursor { range, totals: RangeTotals::default(), order, second }
    }

    /// The position in history that this cursor reads. The caller should pin its revision.
    pub fn at(&self) -> KeyRev {
        self.range.at
    }
}

impl ScanMode {
    /// Continues with another part of the range.
    fn restart(&mut self, range: &KeyRange) {
        match self {
            ScanMode::Count(bounds)
            | ScanMode::Ascending(bounds, _)
            | ScanMode::Descending(bounds, _) => {
                *bounds = Bounds::from_range(range);
            }
            ScanMode::Single | ScanMode::Sorted(_) => {
                unreachable!("one key has one part, and what is sorted is sorted as a whole")
            }
        }
    }
}

/// Returns whether a row passes the request's revision filters. A filter of 0 is not set.
pub(super) fn passes_filters(request: &RangeRequest, found: &KeyVersion) -> bool {
    let (create, modified) = (found.version.create, found.rev.main);
    (request.min_mod_revision.0 == 0 || modified >= request.min_mod_revision)
        && (request.max_mod_revision.0 == 0 || modified <= request.max_mod_revision)
        && (request.min_create_revision.0 == 0 || create >= request.min_create_revision)
        && (request.max_create_revision.0 == 0 || create <= request.max_create_revision)
}

impl Store {
    /// Validates a request and resolves the position in history that it reads. A revision of 0 or
    /// less means the current revision.
    pub fn range_at(&self, request: &RangeRequest) -> Result<RangeAt, Error> {
        self.check_ready()?;
        check_range(request)?;
        let revision = self.resolve_revision(request.revision)?;
        Ok(RangeAt { request: request.clone(), at: KeyRev::end_of(revision) })
    }

    /// The next slice of a range.
    ///
    /// Errors: `Compacted` if the revision was not pinned and has since been removed; `NotReady`,
    /// like all reads.
    pub fn range(
        &self,
        cursor: &mut RangeCursor,
        limits: SliceLimits,
    ) -> Result<RangeSlice, ReadError> {
        self.check_removed(cursor.range.at.main)?;
        let snapshot = self.db_snapshot()?;
        let view = self.view(&*snapshot);
        let RangeCursor { range: RangeAt { request, at }, totals, order, second } = cursor;
        // The caches describe the end of the current revision (`sub` is `u32::MAX` there). They
        // cannot serve an earlier position, and they already include the changes of a partly
        // applied command, which readers must not see.
        let is_newest =
            at.main >= self.revision() && at.sub == u32::MAX && self.partial_apply.is_none();
        let caches = is_newest.then(|| self.caches.borrow_mut());
        let (rows, bytes, examined) = (RecordBuffer::default(), 0, 0);
        let mut slice =
            SliceReader { view, request, at: *at, limits, totals, caches, rows, bytes, examined };
        let mut ended = slice.advance(order)?;
        if ended && let Some(second) = second.take() {
            order.restart(&second);
            ended = slice.advance(order)?;
        }
        let end = ended.then_some(*slice.totals);
        Ok(RangeSlice { rows: slice.rows, end })
    }

    /// Returns the version of a key at position `at`, or `None` if the key does not exist there.
    pub fn get(&self, key: &[u8], at: KeyRev) -> Result<Option<RevRecord>, ReadError> {
        self.check_not_compacted(at.main)?;
        self.get_pinned(key, at)
    }

    /// Like `get`, but for a reader that has pinned the revision. It works even if the revision has
    /// since been compacted.
    ///
    /// Errors: `Compacted` if the revision was not pinned and has been removed.
    pub fn get_pinned(&self, key: &[u8], at: KeyRev) -> Result<Option<RevRecord>, ReadError> {
        self.check_removed(at.main)?;
        let snapshot = self.db_snapshot()?;
        let view = self.view(&*snapshot);
        let found = view.live_at(key, at)?;
        Ok(found.map(|found| view.record_of(&found)).transpose()?.map(RevRecord::from))
    }

    /// Returns the record at exactly `rev`, which may be a tombstone. Returns `None` if it was
    /// compacted away.
    pub fn record(&self, rev: KeyRev) -> Result<Option<RevRecord>, ReadError> {
        self.check_ready()?;
        Ok(self.view(&*self.db_snapshot()?).record(rev)?.map(RevRecord::from))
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
        match prefix {
            _ if prefix >= &self.end[..] => Some(self.end.clone()),
            _ if count >= self.keys_max => Some(prefix.to_vec()),
            _ => None,
        }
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
        // `split` may have cleared all boundaries to stay within its memory limit.
        if self.starts_at_boundary
            && (is_split || stop == &self.end[..])
            && counts.is_boundary(&self.from)
        {
            counts.set_count(&self.from, count);
        }
    }
}

/// The state for reading one slice of a range.
pub(super) struct SliceReader<'a> {
    pub(super) view: View<'a>,
    pub(super) request: &'a RangeRequest,
    pub(super) at: KeyRev,
    pub(super) limits: SliceLimits,
    pub(super) totals: &'a mut RangeTotals,
    /// The caches. They are only used for reads of the current revision.
    caches: Option<RefMut<'a, Caches>>,
    pub(super) rows: RecordBuffer,
    pub(super) bytes: u64,
    /// The number of keys examined so far.
    examined: u32,
}

/// Space is reserved for this many rows of a range without a limit.
const EXPECTED_ROWS: u64 = 16;

impl SliceReader<'_> {
    /// Reads until the range is finished (true) or the slice is full (false).
    fn advance(&mut self, order: &mut ScanMode) -> Result<bool, StoreError> {
        match order {
            ScanMode::Single => self.single(),
            ScanMode::Count(bounds) => self.count(bounds),
            ScanMode::Ascending(bounds, returned) => self.ascending(bounds, returned),
            ScanMode::Descending(bounds, returned) => self.descending(bounds, returned),
            ScanMode::Sorted(sorted) => self.sorted(sorted),
        }
    }

    /// Reads a single key. Like the other methods that `advance` calls, it returns true when the
    /// range is finished.
    fn single(&mut self) -> Result<bool, StoreError> {
        let prefix = format::key_prefix(&self.request.range.key);
        let prefix_len = prefix.len();
        let from = format::with_rev(prefix, self.at);
        let found = self.view.newest_from(&from, prefix_len, self.at)?;
        if let Some(found) = found.filter(|found| !found.version.tombstone) {
            // No row has been returned before this one.
            self.visit(&from[..prefix_len], &found, &mut 0)?;
        }
        Ok(true)
    }

    /// Returns rows, from the row cache where possible, until the limit is exceeded. Then counts
    /// the remaining keys.
    fn ascending(&mut self, bounds: &mut Bounds, returned: &mut u64) -> Result<bool, StoreError> {
        // Only the start of a range is worth caching. A client that reads further reads everything,
        // and only once.
        let fills_cache = *returned == 0 && !self.request.keys_only && !self.request.has_filters();
        while !self.totals.more {
            if bounds.from() >= bounds.until() {
                return Ok(true);
            }
            if !self.has_budget() {
                return Ok(false);
            }
            match self.caches.as_ref().and_then(|caches| caches.rows.block_at(bounds.from())) {
                Some(block) => self.read_cached(&block, bounds, returned),
                None => self.read_uncached(bounds, returned, fills_cache)?,
            }
        }
        self.count(bounds)
    }

    /// Takes rows from a cached block until the block ends, the request's limit is reached, or the
    /// slice is full.
    fn read_cached(&mut self, block: &CacheBlock, bounds: &mut Bounds, returned: &mut u64) {
        let mut end = block.end().min(bounds.until()).to_vec();
        for row in block.between(bounds.from(), bounds.until()) {
            self.examined += 1;
            let found = KeyVersion::from_record(&row);
            if self.count_and_filter(&found, returned) {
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
        let block = self.caches.as_ref().and_then(|caches| caches.rows.next_start(&start));
        let until = block.map_or(bounds.until(), |start| start.min(bounds.until())).to_vec();
        let mut builder =
            (fills_cache && self.caches.is_some()).then(|| BlockBuilder::starting_at(&start));
        let mut walk = KeyWalk::new(self.view, &bounds.up_to(&until), self.at)?;
        // `end` is where the new cache block ends: the builder has every row before it.
        let mut end = start;
        while !self.totals.more && self.has_budget() {
            let Some(found) = walk.next()? else {
                bounds.start_at(&until);
                end = until;
                break;
            };
            self.examined += 1;
            bounds.start_after(walk.prefix());
            if self.count_and_filter(&found, returned) {
                match (&mut builder, &mut self.caches) {
                    (Some(builder), Some(caches)) => {
                        let row = self.view.record_of(&found)?;
                        builder.push(&mut caches.rows, walk.prefix(), &row);
                        self.push(&row);
                    }
                    _ => self.emit(walk.prefix(), &found)?,
                }
                end.clear();
                end.extend_from_slice(bounds.from());
            }
        }
        if let (Some(builder), Some(caches)) = (&mut builder, &mut self.caches) {
            builder.finish(&mut caches.rows, &end);
        }
        Ok(())
    }

    /// Returns whether the slice may examine another key.
    fn has_budget(&self) -> bool {
        self.examined < self.limits.rows.max(1) && self.bytes < self.limits.bytes.max(1)
    }

    /// Counts the remaining keys without returning them.
    fn count(&mut self, bounds: &mut Bounds) -> Result<bool, StoreError> {
        while bounds.from() < bounds.until() {
            if let Some((end, count)) = self.cached_count(bounds) {
                self.totals.count += count;
                bounds.start_at(&end);
            } else if !self.count_segment(bounds)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Counts keys from the start of `bounds` using only the caches. Returns the end position and
    /// the count. The result covers either whole segments, or the part of one segment whose rows
    /// are cached.
    fn cached_count(&self, bounds: &Bounds) -> Option<(Vec<u8>, u64)> {
        let Caches { counts, rows, .. } = self.caches.as_deref()?;
        let (from, until) = (bounds.from(), bounds.until());
        if let Some((end, count)) = counts.cached_count(from, until) {
            return Some((end.to_vec(), count));
        }
        if !counts.is_counted(from) {
            return None;
        }
        let block = rows.block_at(from)?;
        let end = block.end().min(until).min(counts.boundary_after(from));
        Some((end.to_vec(), block.between(from, end).count() as u64))
    }

    /// Counts keys up to the next boundary, or sets a new boundary. Returns false if the slice is
    /// full.
    fn count_segment(&mut self, bounds: &mut Bounds) -> Result<bool, StoreError> {
        let segment = self.caches.as_deref().map(|caches| CountSegment::at(&caches.counts, bounds));
        let mut walk = KeyWalk::new(self.view, bounds, self.at)?;
        let mut count = 0;
        while self.has_budget() {
            let stop = match walk.next()? {
                None => Some(bounds.until().to_vec()),
                Some(_) => segment.as_ref().and_then(|segment| segment.stop(walk.prefix(), count)),
            };
            if let Some(stop) = stop {
                if let (Some(segment), Some(caches)) = (&segment, &mut self.caches) {
                    segment.cache_count(&mut caches.counts, &stop, count);
                }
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

    /// Like `ascending`, but from the last key backwards, and without the row cache.
    fn descending(&mut self, bounds: &mut Bounds, returned: &mut u64) -> Result<bool, StoreError> {
        while self.has_budget() {
            if self.totals.more {
                return self.count(bounds);
            }
            let Some(found) = walk::last_key(&self.view, bounds, self.at)? else { return Ok(true) };
            self.examined += 1;
            // `last_key` has moved `until` to the prefix of the key that it found.
            self.visit(bounds.until(), &found, returned)?;
        }
        Ok(false)
    }

    /// Counts a key, and adds its row to the slice if it belongs in the response.
    fn visit(
        &mut self,
        prefix: &[u8],
        found: &KeyVersion,
        returned: &mut u64,
    ) -> Result<(), StoreError> {
        if self.count_and_filter(found, returned) { self.emit(prefix, found) } else { Ok(()) }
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
        self.totals.more = self.request.rows_max().is_some_and(|max| *returned == max);
        *returned += u64::from(!self.totals.more);
        !self.totals.more
    }

    pub(super) fn emit(&mut self, prefix: &[u8], found: &KeyVersion) -> Result<(), StoreError> {
        if self.request.keys_only {
            self.push(&found.without_value(&format::decode_prefix(prefix)?));
        } else {
            self.push(&self.view.record_of(found)?);
        }
        Ok(())
    }

    /// Adds a row to the slice, and reserves memory for the rows that are likely to follow.
    fn push(&mut self, row: &RecordRef<'_>) {
        let weight_bytes = row.weight_bytes();
        self.bytes += weight_bytes;
        // The rows of a range tend to have similar sizes.
        let expected = match self.request.range.end() {
            RangeEnd::Single => 0,
            _ => self
                .request
                .rows_max()
                .unwrap_or(EXPECTED_ROWS)
                .saturating_sub(self.rows.len() as u64 + 1),
        };
        let rows_left = self.limits.bytes.saturating_sub(self.bytes) / weight_bytes;
        self.rows.push(row, expected.min(rows_left) as usize);
    }
}
