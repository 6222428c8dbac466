//! Ranges that are sorted by something other than the key.
//!
//! Sorting needs all rows, but a range may cover the whole store and not fit in memory. The range is therefore scanned
//! in several passes. Each pass selects the next rows in sort order, as many as fit in a slice, and returns them.
//!
//! ```text
//!   pass 1:  walk all keys, buffer the first n in sort order  -> return them
//!   pass 2:  walk all keys, buffer the next n                 -> return them      .. until no rows remain
//! ```
//!
//! Ties are broken by key in ascending order, even in a descending sort.

use std::{cmp::Ordering, collections::BTreeSet};

use solder_base::types::{KeyRange, RangeRequest, SortOrder, SortTarget};

use super::{
    StoreError,
    range::Slice,
    view::Found,
    walk::{Bounds, Walk},
};

/// The memory overhead of a buffered row.
const HELD_OVERHEAD_BYTES: u64 = 160;

/// The progress of a sorted range read.
#[derive(Clone, Default)]
pub(super) struct Sorted {
    bounds: Bounds,
    /// The second part of the range, which each pass reads after the first.
    second: Option<KeyRange>,
    in_second: bool,
    /// Only this many rows at the start of the range are sorted. The rest are only counted. This copies a quirk of
    /// etcd: with a sort target but no sort order or filters, it fetches only `limit + 1` keys before it sorts.
    window: u64,
    /// The number of keys in this pass so far.
    seen: u64,
    /// The number of rows that the filters accept, known after the first pass.
    through: u64,
    answered: u64,
    first_pass: bool,
    answering: bool,
    /// The first row that did not fit into this pass. It and all later rows are left for later passes.
    first_dropped: Option<Held>,
    held: BTreeSet<Held>,
    held_bytes: u64,
    /// The last row returned. The next pass selects the rows after it.
    last: Option<Held>,
}

/// A buffered row with its sort key.
#[derive(Clone, PartialEq, Eq)]
struct Held {
    by: By,
    descending: bool,
    prefix: Vec<u8>,
    found: Found,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum By {
    Number(i64),
    Value(Vec<u8>),
}

impl Ord for Held {
    fn cmp(&self, other: &Held) -> Ordering {
        let by = self.by.cmp(&other.by);
        let by = if self.descending { by.reverse() } else { by };
        by.then_with(|| self.prefix.cmp(&other.prefix))
    }
}

impl PartialOrd for Held {
    fn partial_cmp(&self, other: &Held) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Held {
    fn bytes(&self) -> u64 {
        let by = if let By::Value(value) = &self.by { value.len() } else { 0 };
        HELD_OVERHEAD_BYTES + (by + self.prefix.len()) as u64
    }
}

impl Sorted {
    pub(super) fn new(request: &RangeRequest, second: Option<KeyRange>) -> Sorted {
        let quirk = request.sort_order == SortOrder::None && !request.has_filters();
        let window = request.rows_max().filter(|_| quirk).map_or(u64::MAX, |limit| limit.saturating_add(1));
        Sorted { bounds: Bounds::of(&request.range), second, window, first_pass: true, ..Sorted::default() }
    }

    fn hold(&mut self, row: Held, bytes_max: u64) {
        if self.first_dropped.as_ref().is_some_and(|first| row > *first) {
            return;
        }
        self.held_bytes += row.bytes();
        self.held.insert(row);
        while self.held_bytes > bytes_max && self.held.len() > 1 {
            let dropped = self.held.pop_last().expect("more than one is held");
            self.held_bytes -= dropped.bytes();
            self.first_dropped = Some(dropped);
        }
    }

    fn start_pass(&mut self, request: &RangeRequest) {
        self.bounds = Bounds::of(&request.range);
        self.in_second = false;
        self.seen = 0;
        self.first_pass = false;
        self.answering = false;
        self.first_dropped = None;
    }
}

impl Slice<'_> {
    pub(super) fn sorted(&mut self, sorted: &mut Sorted) -> Result<bool, StoreError> {
        if !sorted.answering {
            self.select(sorted)?;
            return Ok(false);
        }
        while let Some(row) = sorted.held.pop_first() {
            sorted.held_bytes -= row.bytes();
            self.answer(&row.prefix, &row.found)?;
            sorted.answered += 1;
            sorted.last = Some(row);
            if self.request.rows_max() == Some(sorted.answered) {
                sorted.held.clear();
                sorted.first_dropped = None;
            }
            if self.bytes >= self.limits.bytes || self.rows.len() >= self.limits.rows as usize {
                break;
            }
        }
        if !sorted.held.is_empty() {
            return Ok(false);
        }
        let ended = sorted.first_dropped.is_none();
        sorted.start_pass(self.request);
        Ok(ended)
    }

    /// Continues the current pass for one slice, buffering the rows that come next in sort order.
    fn select(&mut self, sorted: &mut Sorted) -> Result<(), StoreError> {
        let mut walk = Walk::new(self.view, &sorted.bounds, self.at)?;
        for _ in 0..self.limits.rows.max(1) {
            let in_window = sorted.seen < sorted.window;
            let next = if in_window || sorted.first_pass { walk.next()? } else { None };
            let Some(found) = next else {
                if let Some(second) = sorted.second.as_ref().filter(|_| !sorted.in_second) {
                    (sorted.bounds, sorted.in_second) = (Bounds::of(second), true);
                    return Ok(());
                }
                sorted.answering = true;
                self.totals.more = self.request.rows_max().is_some_and(|max| sorted.through > max);
                return Ok(());
            };
            sorted.bounds.after(walk.prefix());
            sorted.seen += 1;
            self.totals.count += u64::from(sorted.first_pass);
            if in_window && super::range::passes_filters(&self.request, &found) {
                sorted.through += u64::from(sorted.first_pass);
                let row = self.held(walk.prefix(), found)?;
                if sorted.last.as_ref().is_none_or(|last| row > *last) {
                    sorted.hold(row, self.limits.bytes);
                }
            }
        }
        Ok(())
    }

    fn held(&self, prefix: &[u8], found: Found) -> Result<Held, StoreError> {
        let version = &found.version;
        let by = match self.request.sort_target {
            SortTarget::Version => By::Number(version.version),
            SortTarget::Create => By::Number(version.create.0),
            SortTarget::Mod => By::Number(found.rev.main.0),
            SortTarget::Value => By::Value(self.view.record_of(&found)?.value.to_vec()),
            SortTarget::Key => unreachable!("the order of keys is that of the walk"),
        };
        let descending = self.request.sort_order == SortOrder::Descend;
        Ok(Held { by, descending, prefix: prefix.to_vec(), found })
    }
}
