//! The first step of a sort: walks the keys of the range, and sorts them in groups called *runs*.
//!
//! Each slice adds its rows to the current run, sorts that run, and cuts it to the request's limit.
//! The run ends once it is longer than a slice. A request with a small limit therefore has only one
//! run, which holds the best rows so far. Runs that are already in order are joined.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;

use solder_base::types::{KeyRange, RangeRequest, SortOrder, SortTarget};

use super::VALUE_BYTES_MAX;
use super::order::{RowRef, SortKey};
use super::row_list::{RowList, SortSpace};
use crate::store::slice_reader::{Output, SliceReader, passes_filters};
use crate::store::view::KeyVersion;
use crate::store::walk::{Bounds, WalkStep};
use crate::store::{RangeTotals, ReadError, RecordRef, StoreError};

/// Sorted runs, one after the other. An earlier run has lower keys.
#[derive(Default)]
pub(super) struct Runs {
    pub(super) rows: RowList,
    /// The positions of each finished run in `rows`.
    pub(super) ranges: VecDeque<Range<u64>>,
}

impl Runs {
    /// The positions of the rows after the last finished run.
    pub(super) fn unfinished(&self) -> Range<u64> {
        self.ranges.back().map_or(0, |last| last.end)..self.rows.len()
    }

    /// Continues the last run if `next` may follow it, which saves merging them.
    fn reopen_if_before(
        &mut self,
        next: &SortKey<'_>,
        reader: &SliceReader<'_>,
    ) -> Result<(), ReadError> {
        let end = self.rows.len();
        if let Some(last) = self.rows.read(end.saturating_sub(1)..end)?.pop()
            && SortKey::load(last, reader)?.compare(next, reader.request.sort_order).is_le()
        {
            self.ranges.pop_back();
        }
        Ok(())
    }

    pub(super) fn finish_run(&mut self) {
        self.ranges.push_back(self.unfinished());
    }
}

pub(super) struct RunBuilder {
    /// The parts of the range that remain to be walked.
    parts: VecDeque<Bounds>,
    /// Only this many keys at the start of the range are sorted. The rest are only counted. This
    /// copies a quirk of etcd: with a sort target but no sort order or filters, it fetches only
    /// `limit + 1` keys before it sorts.
    window: u64,
    /// The number of rows in the window that the filters have accepted.
    matching: u64,
    current: Vec<RowRef>,
    runs: Runs,
}

impl RunBuilder {
    pub(super) fn new(request: &RangeRequest, second: Option<&KeyRange>) -> RunBuilder {
        let limits_before_sorting = request.sort_order == SortOrder::None && !request.has_filters();
        let window = match request.rows_max() {
            Some(limit) if limits_before_sorting => limit.saturating_add(1),
            _ => u64::MAX,
        };

        let mut parts = VecDeque::from([Bounds::from_range(&request.range)]);
        if let Some(second) = second {
            parts.push_back(Bounds::from_range(second));
        }
        RunBuilder { parts, window, matching: 0, current: Vec::new(), runs: Runs::default() }
    }

    /// Does one slice of work. Returns the runs once the whole range has been walked.
    pub(super) fn advance(
        &mut self,
        reader: &mut SliceReader<'_>,
        totals: &mut RangeTotals,
        space: &SortSpace,
    ) -> Result<Option<Runs>, ReadError> {
        let mut run = Vec::new();
        for &row in &self.current {
            run.push(SortKey::load(row, reader)?);
        }
        self.walk(reader, totals, &mut run)?;

        run.sort_by(|a, b| a.compare(b, reader.request.sort_order));
        if let Some(limit) = reader.request.rows_max() {
            run.truncate(usize::try_from(limit).unwrap_or(usize::MAX));
            totals.more = self.matching > limit;
        }
        self.current = run.iter().map(|key| key.row).collect();

        let value_bytes: usize = run.iter().map(SortKey::loaded_bytes).sum();
        let is_full = run.len() > reader.limits.rows as usize || value_bytes >= VALUE_BYTES_MAX;
        let is_last = self.parts.is_empty();
        if (is_full || is_last) && !run.is_empty() {
            if reader.request.rows_max().is_none() {
                self.runs.reopen_if_before(&run[0], reader)?;
            }
            self.runs.rows.append(&mem::take(&mut self.current), space)?;
            self.runs.finish_run();
        }

        Ok(is_last.then(|| mem::take(&mut self.runs)))
    }

    /// Counts the keys of one slice, and adds those that may be in the response to `run`.
    fn walk<'a>(
        &mut self,
        reader: &mut SliceReader<'a>,
        totals: &mut RangeTotals,
        run: &mut Vec<SortKey<'a>>,
    ) -> Result<(), StoreError> {
        let Some(bounds) = self.parts.front_mut() else { return Ok(()) };
        if totals.count >= self.window {
            if reader.count(bounds)? {
                self.parts.pop_front();
            }
            totals.count += mem::take(&mut reader.totals.count);
            return Ok(());
        }

        let mut walk = reader.walk(bounds)?;
        let mut value_bytes = 0;

        while reader.has_budget() && value_bytes < VALUE_BYTES_MAX {
            let found = match walk.step(&mut reader.skips_left)? {
                WalkStep::Found(found) => found,
                WalkStep::Paused(prefix) => {
                    bounds.start_at(prefix);
                    break;
                }
                WalkStep::End => {
                    self.parts.pop_front();
                    break;
                }
            };
            bounds.start_after(walk.prefix());
            reader.examined += 1;
            totals.count += 1;

            if totals.count <= self.window && passes_filters(reader.request, &found) {
                let key = sort_key(reader, walk.prefix(), &found)?;
                value_bytes += key.loaded_bytes();
                self.matching += 1;
                run.push(key);
            }
        }
        Ok(())
    }
}

/// Returns the sort key of a row. If the request has no limit, the row will be in the response, so
/// a reader that measures does so now.
fn sort_key<'a>(
    reader: &mut SliceReader<'a>,
    prefix: &[u8],
    found: &KeyVersion,
) -> Result<SortKey<'a>, StoreError> {
    let request = reader.request;
    let measurement = match &mut reader.output {
        Output::Measure(measurement) if request.rows_max().is_none() => Some(measurement),
        _ => None,
    };

    if request.sort_target != SortTarget::Value {
        if measurement.is_some() {
            reader.emit(prefix, found)?;
        }
        return Ok(SortKey::new(RowRef::new(found, request.sort_target)));
    }

    let record = reader.view.record_under(prefix, found)?;
    if let Some(measurement) = measurement {
        let value = if request.keys_only { &[] } else { record.value };
        measurement.add(RecordRef { value, ..record });
    }
    Ok(SortKey::by_value(&record))
}
