//! Ranges that are sorted by something other than the key.
//!
//! Sorting needs all rows, but a range may cover the whole store and not fit in memory. So this is
//! an external merge sort of small references to the rows (`order`):
//!
//! 1. `runs` walks the keys once, and sorts them in small groups, called *runs*.
//! 2. `merge` merges the runs until only one is left.
//! 3. `emit_sorted` looks up the rows of that run, and returns them.
//!
//! The runs are in memory, and continue in a temporary file if they are too large (`row_list`).
//! Each step is divided into *slices*, the bounded work of one call of `Store::range`.
//!
//! Without a limit, the size of the result does not depend on its order. A cursor that measures
//! such a range does so in step 1, and stops there until it is rewound.
//!
//! The walk is in key order and the sort is stable, so ties are in ascending order of their keys,
//! even in a descending sort.

mod merge;
mod order;
mod row_list;
mod runs;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Mutex};

use solder_base::types::{KeyRange, RangeRequest};

use self::merge::MergePass;
use self::row_list::RowList;
pub(super) use self::row_list::SortSpace;
use self::runs::{RunBuilder, Runs};
use super::slice_reader::{Output, SliceReader};
use super::{RangeTotals, ReadError, RecordRef};

/// A slice ends once it has looked up values of this total size. They are not copied, but reading
/// them takes time.
const VALUE_BYTES_MAX: usize = 16 << 20;

/// The progress of a sorted range read.
///
/// A reader clones its cursor so that it can read a slice again. The clones share the work of
/// sorting, and each has its own position in the result.
#[derive(Clone)]
pub(super) struct SortState {
    sorter: Arc<Mutex<Sorter>>,
    returned: u64,
    measures_in_walk: bool,
}

#[derive(Default)]
struct Sorter {
    phase: Phase,
    /// Known once the walk has ended.
    totals: RangeTotals,
}

enum Phase {
    Walking(RunBuilder),
    Merging(MergePass),
    Sorted(RowList),
}

impl SortState {
    /// `second` is the second part of a range that was split to skip the private keys.
    pub(super) fn new(request: &RangeRequest, second: Option<&KeyRange>) -> SortState {
        let phase = Phase::Walking(RunBuilder::new(request, second));
        let sorter = Sorter { phase, totals: RangeTotals::default() };
        SortState { sorter: Arc::new(Mutex::new(sorter)), returned: 0, measures_in_walk: false }
    }

    /// Starts the walk again if the walk can measure the rows.
    pub(super) fn start_measuring(&mut self, request: &RangeRequest, second: Option<&KeyRange>) {
        if self.returned == 0 && request.rows_max().is_none() {
            *self = SortState { measures_in_walk: true, ..SortState::new(request, second) };
        }
    }

    pub(super) fn rewind(&mut self) {
        self.returned = 0;
        self.measures_in_walk = false;
    }
}

impl SliceReader<'_> {
    /// Does one slice of work. Returns true when the range is finished.
    pub(super) fn sorted(
        &mut self,
        state: &mut SortState,
        space: &SortSpace,
    ) -> Result<bool, ReadError> {
        let mut sorter = state.sorter.lock().expect("the lock is not poisoned");
        sorter.advance(self, space)?;
        if state.measures_in_walk && !matches!(sorter.phase, Phase::Walking(_)) {
            *self.totals = sorter.totals;
            return Ok(true);
        }
        let Phase::Sorted(rows) = &sorter.phase else { return Ok(false) };

        self.emit_sorted(rows, &mut state.returned)?;
        if state.returned < rows.len() {
            return Ok(false);
        }
        *self.totals = sorter.totals;

        // Free the rows now, because the caller may keep a finished cursor. After measuring, they
        // are needed again.
        drop(sorter);
        if matches!(self.output, Output::Copy { .. }) {
            state.sorter = Arc::default();
        }
        Ok(true)
    }

    /// Adds the rows after the first `returned` to the slice, until it is full.
    fn emit_sorted(&mut self, rows: &RowList, returned: &mut u64) -> Result<(), ReadError> {
        let end = rows.len().min(*returned + u64::from(self.limits.rows.max(1)));
        let mut value_bytes = 0;

        for row in rows.read(*returned..end)? {
            let record = self.view.indexed_record(row.rev)?;
            let value = if self.request.keys_only { &[] } else { record.value };
            self.push(&RecordRef { value, ..record });
            *returned += 1;

            value_bytes += record.value.len();
            if self.bytes >= self.limits.bytes || value_bytes >= VALUE_BYTES_MAX {
                break;
            }
        }
        Ok(())
    }
}

impl Sorter {
    /// Walks or merges for one slice.
    fn advance(
        &mut self,
        reader: &mut SliceReader<'_>,
        space: &SortSpace,
    ) -> Result<(), ReadError> {
        let finished_runs = match &mut self.phase {
            Phase::Walking(builder) => builder.advance(reader, &mut self.totals, space)?,
            Phase::Merging(pass) => pass.advance(reader, space)?,
            Phase::Sorted(_) => None,
        };

        if let Some(runs) = finished_runs {
            self.phase = Phase::after(runs);
        }
        Ok(())
    }
}

impl Phase {
    fn after(runs: Runs) -> Phase {
        if runs.ranges.len() > 1 {
            Phase::Merging(MergePass::new(runs))
        } else {
            Phase::Sorted(runs.rows)
        }
    }
}

impl Default for Phase {
    fn default() -> Phase {
        Phase::Sorted(RowList::default())
    }
}
