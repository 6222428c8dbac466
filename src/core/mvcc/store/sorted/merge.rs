//! The second step of a sort: one *pass* merges each group of adjacent runs into a longer run.
//!
//! A group has about a hundred runs, so a server needs one pass for 250 000 keys, and two passes
//! for 30 million. Between slices, a pass keeps only its position in each run of the group.

use std::ops::Range;
use std::{mem, vec};

use super::VALUE_BYTES_MAX;
use super::order::{RowRef, SortKey};
use super::row_list::{RowList, SortSpace};
use super::runs::Runs;
use crate::store::ReadError;
use crate::store::slice_reader::SliceReader;

/// Each slice starts by reading from every run of its group. To keep that a small part of the
/// work, a group has one run for this many rows of a slice.
const SLICE_ROWS_PER_RUN: u32 = 8;

/// The number of rows that are read from a run at a time.
const READ_ROWS: u64 = 16;

pub(super) struct MergePass {
    input: Runs,
    /// What remains of the runs that are being merged.
    group: Vec<Range<u64>>,
    output: Runs,
}

impl MergePass {
    pub(super) fn new(input: Runs) -> MergePass {
        MergePass { input, group: Vec::new(), output: Runs::default() }
    }

    /// Does one slice of work. Returns the merged runs at the end of the pass.
    pub(super) fn advance(
        &mut self,
        reader: &SliceReader<'_>,
        space: &SortSpace,
    ) -> Result<Option<Runs>, ReadError> {
        if self.group.is_empty() {
            let runs_max = (reader.limits.rows / SLICE_ROWS_PER_RUN).max(2) as usize;
            let run_count = runs_max.min(self.input.ranges.len());
            self.group.extend(self.input.ranges.drain(..run_count));
        }

        // No run needs more rows than the request's limit.
        let merged = self.output.unfinished();
        let wanted = reader.request.rows_max().unwrap_or(u64::MAX) - (merged.end - merged.start);
        let rows = self.merge(reader, wanted.min(reader.limits.rows.max(1).into()) as usize)?;
        self.output.rows.append(&rows, space)?;

        if rows.len() as u64 == wanted || self.group.iter().all(Range::is_empty) {
            self.group.clear();
            self.output.finish_run();
        }

        let is_finished = self.group.is_empty() && self.input.ranges.is_empty();
        Ok(is_finished.then(|| mem::take(&mut self.output)))
    }

    /// Takes up to `rows_max` rows from the group, in sort order.
    fn merge(
        &mut self,
        reader: &SliceReader<'_>,
        rows_max: usize,
    ) -> Result<Vec<RowRef>, ReadError> {
        let mut heads = Heads {
            reader,
            rows: &self.input.rows,
            read_ahead: vec![vec::IntoIter::default(); self.group.len()],
            sorted: Vec::new(),
        };
        for (run, remaining) in self.group.iter().enumerate() {
            heads.add(run, remaining)?;
        }

        let mut rows = Vec::new();
        let mut value_bytes = 0;
        while rows.len() < rows_max && value_bytes < VALUE_BYTES_MAX {
            let Some((key, run)) = heads.sorted.pop() else { break };
            rows.push(key.row);
            value_bytes += key.loaded_bytes();

            self.group[run].start += 1;
            heads.add(run, &self.group[run])?;
        }
        Ok(rows)
    }
}

/// The first remaining row of each run in a group.
struct Heads<'s, 'a> {
    reader: &'s SliceReader<'a>,
    rows: &'s RowList,
    /// For each run, the rows that follow its head.
    read_ahead: Vec<vec::IntoIter<RowRef>>,
    /// Each head with the index of its run. The next row in sort order is at the end.
    sorted: Vec<(SortKey<'a>, usize)>,
}

impl Heads<'_, '_> {
    /// Adds the first of a run's `remaining` rows, if there is one.
    fn add(&mut self, run: usize, remaining: &Range<u64>) -> Result<(), ReadError> {
        let read_ahead = &mut self.read_ahead[run];
        if read_ahead.as_slice().is_empty() {
            let end = remaining.end.min(remaining.start + READ_ROWS);
            *read_ahead = self.rows.read(remaining.start..end)?.into_iter();
        }
        let Some(row) = read_ahead.next() else { return Ok(()) };

        // If several heads are tied with the new head, they have already been loaded.
        let mut key = SortKey::new(row);
        if let Some((tied, _)) = self.sorted.iter_mut().find(|(head, _)| head.is_tied_with(&key)) {
            tied.load_value(self.reader)?;
            key.load_value(self.reader)?;
        }

        // The earlier run wins a tie, because it has the lower key.
        let order = self.reader.request.sort_order;
        let position = self.sorted.partition_point(|(other, other_run)| {
            other.compare(&key, order).then(other_run.cmp(&run)).is_gt()
        });
        self.sorted.insert(position, (key, run));
        Ok(())
    }
}
