//! Digests of consecutive runs of `revs`, which exist only in memory.
//!
//! A table's digest reveals a missing record only at the end of a check. By then, a transfer would
//! have sent the gap, and the receiver could resume from another sender. So a check also divides
//! the records into *segments*, and a sender verifies the segments of each slice before sending it.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use super::digest::Digest;
use super::tracked_txn::Change;
use crate::store::{Inspection, StoreError, Table};

/// The size of the first segments: a small part of a transfer's slice.
const SEGMENT_BYTES: usize = 32 << 10;

/// Segments get longer by `SEGMENT_BYTES` after each such number of segments. They then need about
/// 200 KB of memory for 100 MB of records, and 2 MB for 8 GB.
const SEGMENTS_PER_STEP: usize = 1024;

pub(super) struct Segments {
    /// By the row key at which each segment starts. The first starts at the empty key.
    digests: BTreeMap<Box<[u8]>, Digest>,
    /// The highest row key so far. A new segment can only start after it.
    last_key: Vec<u8>,
    last_segment_bytes: usize,
}

impl Default for Segments {
    fn default() -> Segments {
        let digests = BTreeMap::from([(Box::default(), Digest::default())]);
        Segments { digests, last_key: Vec::new(), last_segment_bytes: 0 }
    }
}

impl Segments {
    pub(super) fn on_change(&mut self, change: &Change, key: &[u8]) {
        match *change {
            Change::Row { table: Table::Revs, delta, bytes } => self.add(key, delta, bytes),
            Change::Clear(Table::Revs) => *self = Segments::default(),
            _ => {}
        }
    }

    pub(super) fn add(&mut self, key: &[u8], delta: Digest, bytes: usize) {
        if key > &self.last_key[..] {
            return self.append(key, delta, bytes);
        }

        let mut earlier = self.digests.range_mut::<[u8], _>(up_to(key));
        let (start, digest) = earlier.next_back().expect("the first segment is never removed");
        *digest += delta;

        if *digest == Digest::default() && !start.is_empty() {
            let start = start.clone();
            if self.start_after(&start).is_some() {
                self.digests.remove(&start);
            }
        }
    }

    fn append(&mut self, key: &[u8], delta: Digest, bytes: usize) {
        let bytes_max = SEGMENT_BYTES * (1 + self.digests.len() / SEGMENTS_PER_STEP);
        if self.last_segment_bytes >= bytes_max {
            self.digests.insert(key.into(), Digest::default());
            self.last_segment_bytes = 0;
        }

        *self.digests.values_mut().next_back().expect("there is always a segment") += delta;
        key.clone_into(&mut self.last_key);
        self.last_segment_bytes += bytes;
    }

    /// Verifies the segments that cover the row keys from `first` to `last`. Returns the start of
    /// the next segment.
    pub(super) fn verify(
        &self,
        inspection: &dyn Inspection,
        first: &[u8],
        last: &[u8],
    ) -> Result<Option<&[u8]>, StoreError> {
        let mut expected = Digest::default();
        let mut from = first;
        for (start, digest) in self.digests.range::<[u8], _>(up_to(last)).rev() {
            expected += *digest;
            from = start;
            if from <= first {
                break;
            }
        }

        let until = self.start_after(last);
        let mut found = Digest::default();
        inspection.visit(Table::Revs, from, &mut |key, value| {
            if until.is_some_and(|until| key >= until) {
                return Ok(ControlFlow::Break(()));
            }
            found += Digest::of_row(key, value);
            Ok(ControlFlow::Continue(()))
        })?;

        found.verify(Table::Revs, Some(expected))?;
        Ok(until)
    }

    fn start_after(&self, key: &[u8]) -> Option<&[u8]> {
        let mut later = self.digests.range::<[u8], _>((Bound::Excluded(key), Bound::Unbounded));
        later.next().map(|(start, _)| &start[..])
    }
}

fn up_to(key: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Unbounded, Bound::Included(key))
}
