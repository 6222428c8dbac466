//! The first step of a sort: walks the keys of the range, and sorts them in groups called *runs*.
//!
//! Each slice adds its rows to the current run, sorts that run, and cuts it to the request's limit.
//! The run ends once it is longer than a slice. A request with a small limit therefore has only one
//! run, which holds the best rows so far.

use std::collections::VecDeque;
use std::mem;
use std::ops::Range;

use solder_base::types::{KeyRange, RangeRequest, SortOrder};

use super::VALUE_BYTES_MAX;
use super::order::{RowRef, SortKey};
use super::row_list::{RowList, SortSpace};
use crate::store::slice_reader::{SliceReader, passes_filters};
use crate::store::walk::{Bounds, KeyWalk, WalkStep};
use crate::store::{RangeTotals, ReadError, StoreError};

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
    pub(super) fn new(request: &RangeRequest, second: Option<KeyRange>) -> RunBuilder {
        let limits_before_sorting = request.sort_order == SortOrder::None && !request.has_filters();
        let window = match request.rows_max() {
            Some(limit) if limits_before_sorting => limit.saturating_add(1),
            _ => u64::MAX,
        };

        let mut parts = VecDeque::from([Bounds::from_range(&request.range)]);
        if let Some(second) = second {
            parts.push_back(Bounds::from_range(&second));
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

        let value_bytes: usize = run.iter().map(|key| key.value.len()).sum();
        let is_full = run.len() > reader.limits.rows as usize || value_bytes >= VALUE_BYTES_MAX;
        let is_last = self.parts.is_empty();
        if (is_full || is_last) && !run.is_empty() {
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
        let mut walk = KeyWalk::new(reader.view, bounds, reader.at)?;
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
                let key = SortKey::load(RowRef::new(&found, reader.request.sort_target), reader)?;
                value_bytes += key.value.len();
                self.matching += 1;
                run.push(key);
            }
        }
        Ok(())
    }
}
