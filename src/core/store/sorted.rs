//! Ranges that are sorted by something other than the key.
//!
//! Sorting needs all rows, but a range may cover the whole store and not fit in memory. The range
//! is therefore scanned in several passes. Each pass selects the next rows in sort order, as many
//! as fit in a slice, and returns them.
//!
//! ```text
//!   pass 1:  walk all keys, buffer the first n in sort order  -> return them
//!   pass 2:  walk all keys, buffer the next n                 -> return them
//!   .. until no rows remain
//! ```
//!
//! A *slice* is the bounded work of one call of `Store::range`. Ties are broken by key in ascending
//! order, even in a descending sort.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use solder_base::types::{KeyRange, RangeRequest, SortOrder, SortTarget};

use super::StoreError;
use super::slice_reader::{SliceReader, passes_filters};
use super::view::KeyVersion;
use super::walk::{Bounds, KeyWalk};

/// The memory overhead of a buffered row.
const ROW_OVERHEAD_BYTES: u64 = 160;

/// The progress of a sorted range read.
#[derive(Clone, Default)]
pub(super) struct SortState {
    /// The keys that this pass has not walked yet.
    bounds: Bounds,
    /// The second part of a range that was split to skip the keys that are hidden from clients.
    /// Each pass reads it after the first.
    second: Option<KeyRange>,
    phase: Phase,
    /// Only this many rows at the start of the range are sorted. The rest are only counted. This
    /// copies a quirk of etcd: with a sort target but no sort order or filters, it fetches only
    /// `limit + 1` keys before it sorts.
    window: u64,
    /// The number of keys in this pass so far.
    seen: u64,
    /// The number of rows that the filters accept, known after the first pass.
    matching: u64,
    returned: u64,
    first_pass: bool,
    /// The first row that did not fit into this pass. It and all later rows are left for later
    /// passes.
    first_dropped: Option<SortRow>,
    buffer: BTreeSet<SortRow>,
    buffer_bytes: u64,
    /// The last row returned. The next pass selects the rows after it.
    last_returned: Option<SortRow>,
}

/// The phases of one pass, in order.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    WalkFirstPart,
    /// Skipped unless the range has a second part.
    WalkSecondPart,
    /// Return the buffered rows.
    Emit,
}

impl SliceReader<'_> {
    /// Does one slice of work: either walks keys or returns buffered rows. Returns true when the
    /// range is finished, which is when the buffer is empty and no row was left for a later pass.
    pub(super) fn sorted(&mut self, sorted: &mut SortState) -> Result<bool, StoreError> {
        if sorted.phase != Phase::Emit {
            self.select(sorted)?;
            return Ok(false);
        }

        self.emit_buffered(sorted)?;
        if !sorted.buffer.is_empty() {
            return Ok(false);
        }

        let is_finished = sorted.first_dropped.is_none();
        sorted.start_pass(self.request);
        Ok(is_finished)
    }

    /// Continues the current pass for one slice, buffering the rows that come next in sort order.
    ///
    /// Only the first pass counts keys, so only it walks beyond the window.
    fn select(&mut self, sorted: &mut SortState) -> Result<(), StoreError> {
        let mut walk = KeyWalk::new(self.view, &sorted.bounds, self.at)?;
        for _ in 0..self.limits.rows.max(1) {
            let in_window = sorted.seen < sorted.window;
            let next = if in_window || sorted.first_pass { walk.next()? } else { None };
            let Some(found) = next else {
                self.finish_walk(sorted);
                return Ok(());
            };

            sorted.bounds.start_after(walk.prefix());
            sorted.seen += 1;
            if sorted.first_pass {
                self.totals.count += 1;
            }

            if !in_window || !passes_filters(self.request, &found) {
                continue;
            }
            if sorted.first_pass {
                sorted.matching += 1;
            }

            let row = self.sort_row(walk.prefix(), found)?;
            let was_returned = sorted.last_returned.as_ref().is_some_and(|last| row <= *last);
            if !was_returned {
                sorted.push(row, self.limits.bytes);
            }
        }
        Ok(())
    }

    /// Moves on to the second part of the range. After the last part, starts to return rows.
    fn finish_walk(&mut self, sorted: &mut SortState) {
        if let Some(second) = &sorted.second
            && sorted.phase == Phase::WalkFirstPart
        {
            sorted.bounds = Bounds::from_range(second);
            sorted.phase = Phase::WalkSecondPart;
        } else {
            sorted.phase = Phase::Emit;
            self.totals.more = self.request.rows_max().is_some_and(|max| sorted.matching > max);
        }
    }

    /// Moves buffered rows into the slice, until the buffer is empty or the slice is full.
    fn emit_buffered(&mut self, sorted: &mut SortState) -> Result<(), StoreError> {
        while let Some(row) = sorted.buffer.pop_first() {
            sorted.buffer_bytes -= row.bytes();
            self.emit(&row.prefix, &row.found)?;
            sorted.returned += 1;
            sorted.last_returned = Some(row);

            // At the request's limit, discard the remaining rows so that no further pass follows.
            if self.request.rows_max() == Some(sorted.returned) {
                sorted.buffer.clear();
                sorted.first_dropped = None;
            }

            if self.bytes >= self.limits.bytes || self.rows.len() >= self.limits.rows as usize {
                break;
            }
        }
        Ok(())
    }

    fn sort_row(&self, prefix: &[u8], found: KeyVersion) -> Result<SortRow, StoreError> {
        let version = &found.version;
        let sort_key = match self.request.sort_target {
            SortTarget::Version => SortKey::Number(version.version),
            SortTarget::Create => SortKey::Number(version.create.0),
            SortTarget::Mod => SortKey::Number(found.rev.main.0),
            SortTarget::Value => SortKey::Value(self.view.record_of(&found)?.value.to_vec()),
            SortTarget::Key => unreachable!("the order of keys is that of the walk"),
        };

        let descending = self.request.sort_order == SortOrder::Descend;
        Ok(SortRow { sort_key, descending, prefix: prefix.to_vec(), found })
    }
}

impl SortState {
    pub(super) fn new(request: &RangeRequest, second: Option<KeyRange>) -> SortState {
        let limits_before_sorting = request.sort_order == SortOrder::None && !request.has_filters();
        let window = match request.rows_max() {
            Some(limit) if limits_before_sorting => limit.saturating_add(1),
            _ => u64::MAX,
        };

        let bounds = Bounds::from_range(&request.range);
        SortState { bounds, second, window, first_pass: true, ..SortState::default() }
    }

    /// Buffers a row, then drops the last rows in sort order until the buffer fits into `bytes_max`
    /// or has one row left.
    fn push(&mut self, row: SortRow, bytes_max: u64) {
        if self.first_dropped.as_ref().is_some_and(|first| row > *first) {
            return;
        }

        self.buffer_bytes += row.bytes();
        self.buffer.insert(row);

        while self.buffer_bytes > bytes_max && self.buffer.len() > 1 {
            let dropped = self.buffer.pop_last().expect("more than one is held");
            self.buffer_bytes -= dropped.bytes();
            self.first_dropped = Some(dropped);
        }
    }

    fn start_pass(&mut self, request: &RangeRequest) {
        self.bounds = Bounds::from_range(&request.range);
        self.phase = Phase::WalkFirstPart;
        self.seen = 0;
        self.first_pass = false;
        self.first_dropped = None;
    }
}

/// A buffered row with its sort key.
#[derive(Clone, PartialEq, Eq)]
struct SortRow {
    sort_key: SortKey,
    descending: bool,
    /// The encoded key, which sorts like the key itself.
    prefix: Vec<u8>,
    found: KeyVersion,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum SortKey {
    Number(i64),
    Value(Vec<u8>),
}

impl Ord for SortRow {
    fn cmp(&self, other: &SortRow) -> Ordering {
        let ascending = self.sort_key.cmp(&other.sort_key);
        let order = if self.descending { ascending.reverse() } else { ascending };
        order.then_with(|| self.prefix.cmp(&other.prefix))
    }
}

impl PartialOrd for SortRow {
    fn partial_cmp(&self, other: &SortRow) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl SortRow {
    fn bytes(&self) -> u64 {
        let sort_key_bytes = match &self.sort_key {
            SortKey::Number(_) => 0,
            SortKey::Value(value) => value.len(),
        };
        ROW_OVERHEAD_BYTES + (sort_key_bytes + self.prefix.len()) as u64
    }
}
