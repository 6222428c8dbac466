//! etcd's range reads, executed in bounded slices.
//!
//! A range is read at a fixed position in history, so concurrent writes and compactions do not
//! affect it. Garbage collection deletes compacted history later, so a slow reader must protect its
//! revision with `Store::pin`, or it may get `Compacted`. A cursor tracks the progress, and at most
//! one slice of rows is in memory.
//!
//! This file has the cursor, which chooses how to scan the range, and the point lookups `get`,
//! `get_pinned` and `record`. `slice_reader` reads the rows of each slice.
//!
//! A caller that needs the size of the result in advance lets the cursor *measure* the rows, which
//! does not copy them, and then rewinds it.
//!
//! *Private keys* hold the cluster's internal data, which clients must not see. A client's range
//! that spans them is read in two parts.

use solder_base::types::{
    Error, KeyRange, KeyRev, RangeAt, RangeEnd, RangeRequest, SortOrder, SortTarget, VisibleRange,
};

use super::caches::Caches;
use super::count_cache::CountCache;
use super::slice_reader::{Output, ReadCaches, SliceReader};
use super::sorted::SortState;
use super::walk::Bounds;
use super::{ReadError, RecordBuffer, RecordRef, RevRecord, Store, check_range, format};

/// The size limits of one slice. A slice always makes progress by at least one row, however large
/// that row is.
#[derive(Clone, Copy, Debug)]
pub struct SliceLimits {
    /// The maximum number of keys or records to examine.
    pub rows: u32,
    /// The maximum bytes to return.
    pub bytes: u64,
}

/// The progress of a range read.
#[derive(Clone)]
pub struct RangeCursor {
    range: RangeAt,
    totals: RangeTotals,
    mode: ScanMode,
    /// The second part of a range that the private keys split in two. It is read after the first
    /// part.
    second: Option<KeyRange>,
    is_in_second: bool,
    measurement: Option<Measurement>,
}

/// The total size of the rows that a cursor has measured, in the caller's encoding.
#[derive(Clone)]
pub(super) struct Measurement {
    row_size: fn(RecordRef<'_>) -> usize,
    bytes: u64,
}

impl Measurement {
    pub(super) fn add(&mut self, row: RecordRef<'_>) {
        self.bytes += (self.row_size)(row) as u64;
    }
}

/// How a range is read. `bounds` is the part that is still unread, and `returned` is the number of
/// rows returned so far.
#[derive(Clone)]
pub(super) enum ScanMode {
    /// A single key, which needs no walk.
    Single,
    Count {
        bounds: Bounds,
    },
    Ascending {
        bounds: Bounds,
        returned: u64,
    },
    Descending {
        bounds: Bounds,
        returned: u64,
    },
    Sorted(SortState),
}

/// The rows that one call of `Store::range` has read.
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
            VisibleRange::Split(low, high) if is_descending => {
                range.request.range = high;
                Some(low)
            }
            VisibleRange::Split(low, high) => {
                range.request.range = low;
                Some(high)
            }
        };

        Ok(RangeCursor::from_parts(range, second))
    }

    fn from_parts(range: RangeAt, second: Option<KeyRange>) -> RangeCursor {
        RangeCursor {
            mode: ScanMode::new(&range.request, second.as_ref()),
            range,
            totals: RangeTotals::default(),
            second,
            is_in_second: false,
            measurement: None,
        }
    }

    /// Makes the following slices measure their rows instead of returning them.
    pub fn start_measuring(&mut self, row_size: fn(RecordRef<'_>) -> usize) {
        self.measurement = Some(Measurement { row_size, bytes: 0 });
        if let ScanMode::Sorted(sort) = &mut self.mode {
            sort.start_measuring(&self.range.request, self.second.as_ref());
        }
    }

    /// Returns the size of the measured rows, and rewinds to the first row of the range. The range
    /// need not be sorted again.
    pub fn finish_measuring(&mut self) -> u64 {
        match &mut self.mode {
            ScanMode::Sorted(sort) => sort.rewind(),
            mode => *mode = ScanMode::new(&self.range.request, self.second.as_ref()),
        }
        self.totals = RangeTotals::default();
        self.is_in_second = false;

        self.measurement.take().map_or(0, |measurement| measurement.bytes)
    }

    /// The position in history that this cursor reads. The caller should pin its revision.
    pub fn at(&self) -> KeyRev {
        self.range.at
    }
}

impl ScanMode {
    fn new(request: &RangeRequest, second: Option<&KeyRange>) -> ScanMode {
        let bounds = || Bounds::from_range(&request.range);

        if request.count_only {
            ScanMode::Count { bounds: bounds() }
        } else if request.sort_target != SortTarget::Key {
            ScanMode::Sorted(SortState::new(request, second))
        } else if request.range.end() == RangeEnd::Single {
            ScanMode::Single
        } else if request.sort_order == SortOrder::Descend {
            ScanMode::Descending { bounds: bounds(), returned: 0 }
        } else {
            ScanMode::Ascending { bounds: bounds(), returned: 0 }
        }
    }

    /// The bounds of a mode that reads one part of the range at a time. A sort covers both parts.
    fn bounds_mut(&mut self) -> Option<&mut Bounds> {
        match self {
            ScanMode::Count { bounds }
            | ScanMode::Ascending { bounds, .. }
            | ScanMode::Descending { bounds, .. } => Some(bounds),
            ScanMode::Single | ScanMode::Sorted(_) => None,
        }
    }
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

    /// The next slice of a range. It may have no rows, even if more rows follow.
    ///
    /// Errors: `Compacted` if the revision was not pinned and has since been removed; `NotReady`,
    /// like all reads, while the store receives a copy from another member.
    pub fn range(
        &self,
        cursor: &mut RangeCursor,
        limits: SliceLimits,
    ) -> Result<RangeSlice, ReadError> {
        let (_, slice) = self.range_within(cursor, limits, u64::MAX)?;
        Ok(slice.expect("any size was allowed"))
    }

    /// Like `range`, but also returns the total `weight_bytes` of the rows. If that exceeds
    /// `bytes_max`, it skips the slice, which saves copying a large value.
    pub fn range_within(
        &self,
        cursor: &mut RangeCursor,
        limits: SliceLimits,
        bytes_max: u64,
    ) -> Result<(u64, Option<RangeSlice>), ReadError> {
        let RangeCursor { range, totals, mode, second, is_in_second, measurement } = cursor;
        self.check_removed_at(range.at)?;

        let is_current = self.caches_match(range.at);
        let Caches { counts, older_counts, rows, empty_ranges, .. } =
            &mut *self.caches.borrow_mut();
        let (counts, row_cache) = if is_current {
            empty_ranges.get_mut().on_current_read(range.at);
            (counts, Some(rows))
        } else if range.at.main <= self.revision() {
            (older_counts.at(range.at), None)
        } else {
            // The counts at this position may still change.
            (&mut CountCache::default(), None)
        };

        let snapshot = self.db_snapshot()?;
        let view = self.view(&*snapshot);
        let output = measurement.as_mut().map_or(Output::Copy { bytes_max }, Output::Measure);
        let caches = ReadCaches { counts, row_cache, empty_ranges };
        let mut reader = SliceReader::new(view, range, limits, totals, caches, output);

        let mut is_finished = reader.advance(mode, &self.sort_space)?;
        if is_finished
            && !*is_in_second
            && let (Some(second), Some(bounds)) = (second, mode.bounds_mut())
        {
            *is_in_second = true;
            *bounds = Bounds::from_range(second);
            is_finished = reader.advance(mode, &self.sort_space)?;
        }

        let SliceReader { rows, bytes, .. } = reader;
        if bytes > bytes_max {
            return Ok((bytes, None));
        }
        if is_current && measurement.is_none() {
            self.hot_keys.on_read(&range.request, &rows, self.revision());
        }

        let end = is_finished.then_some(*totals);
        Ok((bytes, Some(RangeSlice { rows, end })))
    }

    /// Returns whether the caches can serve a read at position `at`.
    ///
    /// The caches describe the end of the current revision. They cannot serve an earlier position,
    /// and they already include the changes of a partly applied command, which readers must not
    /// see.
    fn caches_match(&self, at: KeyRev) -> bool {
        let is_end_of_revision = at.sub == u32::MAX;
        at.main >= self.revision() && is_end_of_revision && self.partial_apply.is_none()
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
        self.check_removed_at(at)?;

        let snapshot = self.db_snapshot()?;
        let view = self.view(&*snapshot);
        let Some(found) = view.live_at(key, at)? else { return Ok(None) };
        let record = view.record_under(&format::key_prefix(key), &found)?;
        Ok(Some(record.into()))
    }

    /// Returns the record at exactly `rev`, which may be a tombstone. Returns `None` if it was
    /// compacted away.
    pub fn record(&self, rev: KeyRev) -> Result<Option<RevRecord>, ReadError> {
        self.check_ready()?;

        let snapshot = self.db_snapshot()?;
        let record = self.view(&*snapshot).record(rev)?;
        Ok(record.map(RevRecord::from))
    }
}
