//! Reads and verifies a segment's batches in order, and distinguishes the end of the WAL from
//! corruption.
//!
//! ```text
//!   | batch 17 | batch 18 | anything but batch 19 | ...
//!                          ^
//! ```
//!
//! - If no later batch follows, batch 19 was never synced or never written, so the WAL ends here.
//! - If a later batch or segment follows, batch 19 had been synced, so it is corrupt.
//!
//! A batch is only written after the previous batch is synced, so even its header alone proves that
//! the previous batch was durable.
//!
//! This module only reads. Interpreting the records is left to `replay`.
//!
//! A *slot* is one of the WAL's files, and is reused for one *segment* after another. A segment
//! holds two copies of its header, then numbered *batches* of records. A batch is *torn* if its
//! write was interrupted. A *commit mark* is a record of the commit index. `Bug` switches turn on
//! deliberate faults, which show that the tests detect them.

use solder_base::types::{Bug, Bugs};

use super::batch::{BATCH_HEADER_BYTES, BatchHeader, is_torn_batch};
use super::disk::{Disk, read_slot};
use super::error::WalError;
use super::format::{BATCHES_START, BLOCK};
use super::header::SegmentHeader;
use super::layout::{READ_BYTES, Segment};
use super::record::{Record, records};

/// The alignment of batches under `Bug::BatchesShareBlock`, at which several fit into one block.
const SHARED_BLOCK_ALIGNMENT_BYTES: u64 = 64;

/// A position in a segment.
#[derive(Clone, Debug)]
pub(super) struct SegmentCursor<'a> {
    pub segment: &'a Segment,
    /// Where the next batch begins.
    pub offset: u64,
    /// The number of the next batch.
    pub number: u64,
    /// The previous batch holds only a commit mark.
    follows_mark: bool,
    bugs: Bugs,
}

/// Where a batch begins in its segment, and the batch's number.
#[derive(Clone, Copy, Debug)]
pub(super) struct BatchPosition {
    pub offset: u64,
    pub number: u64,
}

/// A complete batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Batch {
    pub offset: u64,
    pub header: BatchHeader,
    pub payload: Vec<u8>,
}

/// What the cursor finds where the next batch should start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum NextBatch {
    Batch(Batch),
    /// An incomplete batch with the expected number.
    Torn(TornBatch),
    /// There is no trace of the expected batch.
    Absent,
}

/// An incomplete batch. The fields are `None` if its header is lost, too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TornBatch {
    pub payload_bytes: Option<u32>,
    pub records: Option<u32>,
}

impl Batch {
    /// Builds the error for a batch with a valid checksum but invalid content. Its writer had a bug
    /// or was newer.
    pub(super) fn corruption<D: Disk>(
        &self,
        disk: &D,
        cursor: &SegmentCursor<'_>,
        what: &str,
    ) -> WalError {
        WalError::Damaged {
            file: disk.file(cursor.segment.slot),
            offset: self.offset,
            what: format!("batch {} has a valid checksum, but {what}", self.header.number),
        }
    }

    /// Returns whether the batch holds only a commit mark.
    pub(super) fn is_mark(&self) -> bool {
        let first = records(&self.payload).next();
        self.header.records == 1 && matches!(first, Some(Ok(Record::Committed(_))))
    }

    /// Builds the error for a record that cannot be decoded, at `offset` within the payload.
    pub(super) fn invalid_record<D: Disk>(
        &self,
        disk: &D,
        cursor: &SegmentCursor<'_>,
        offset: usize,
    ) -> WalError {
        let what = format!("its payload has an invalid record at byte {offset}");
        self.corruption(disk, cursor, &what)
    }
}

/// Batches begin at multiples of this.
pub(super) fn batch_alignment(bugs: Bugs) -> u64 {
    if bugs.has(Bug::BatchesShareBlock) { SHARED_BLOCK_ALIGNMENT_BYTES } else { BLOCK }
}

impl<'a> SegmentCursor<'a> {
    pub(super) fn new(segment: &'a Segment, bugs: Bugs) -> SegmentCursor<'a> {
        SegmentCursor {
            segment,
            offset: BATCHES_START,
            number: segment.header.first_batch,
            follows_mark: false,
            bugs,
        }
    }

    /// Moves to `offset` and expects batch `number` there.
    pub(super) fn seek(&mut self, offset: u64, number: u64) {
        self.offset = offset;
        self.number = number;
        self.follows_mark = false;
    }

    /// Moves to `offset`, from where `find_later_batch` finds a batch with any number.
    pub(super) fn seek_any(&mut self, offset: u64) {
        // Batch numbers start at 1, so every batch is later than number 0.
        self.seek(offset, 0);
    }

    /// Reads the next batch. The cursor moves on if it is complete.
    pub(super) fn next<D: Disk>(&mut self, disk: &mut D) -> Result<NextBatch, WalError> {
        let SegmentHeader { sequence, crc_seed, segment_bytes, .. } = self.segment.header;
        let slot = self.segment.slot;
        let remaining = u64::from(segment_bytes) - self.offset;
        if remaining < BATCH_HEADER_BYTES as u64 {
            return Ok(NextBatch::Absent);
        }

        let header_bytes = read_slot(disk, slot, self.offset, BATCH_HEADER_BYTES as u64)?;
        let header = match BatchHeader::decode(&header_bytes, crc_seed) {
            Some(header) if self.expects(&header) => header,
            _ if is_torn_batch(&header_bytes, sequence, self.number) => {
                return Ok(NextBatch::Torn(TornBatch { payload_bytes: None, records: None }));
            }
            _ => return Ok(NextBatch::Absent),
        };

        let torn =
            TornBatch { payload_bytes: Some(header.payload_bytes), records: Some(header.records) };
        let batch_bytes = BATCH_HEADER_BYTES as u64 + u64::from(header.payload_bytes);
        if batch_bytes > remaining {
            return Ok(NextBatch::Torn(torn));
        }

        let payload_offset = self.offset + BATCH_HEADER_BYTES as u64;
        let payload = read_slot(disk, slot, payload_offset, header.payload_bytes.into())?;
        if !header.matches_payload(&payload, crc_seed) && !self.bugs.has(Bug::TornBatchAccepted) {
            return Ok(NextBatch::Torn(torn));
        }

        let batch = Batch { offset: self.offset, header, payload };
        self.offset = (self.offset + batch_bytes).next_multiple_of(batch_alignment(self.bugs));
        self.number += 1;
        self.follows_mark = batch.is_mark();
        Ok(NextBatch::Batch(batch))
    }

    fn expects(&self, header: &BatchHeader) -> bool {
        header.sequence == self.segment.header.sequence && header.number == self.number
    }

    /// Searches the rest of the segment for a batch header with a higher number than expected.
    pub(super) fn find_later_batch<D: Disk>(
        &self,
        disk: &mut D,
    ) -> Result<Option<BatchPosition>, WalError> {
        let segment_bytes = u64::from(self.segment.header.segment_bytes);
        let alignment = batch_alignment(self.bugs) as usize;

        let mut offset = self.offset;
        while offset < segment_bytes {
            let chunk_bytes = READ_BYTES.min(segment_bytes - offset);
            let chunk = read_slot(disk, self.segment.slot, offset, chunk_bytes)?;
            for candidate in chunk.chunks(alignment) {
                if let Some(header) = BatchHeader::decode(candidate, self.segment.header.crc_seed)
                    && self.is_later(&header)
                {
                    return Ok(Some(BatchPosition { offset, number: header.number }));
                }
                offset += candidate.len() as u64;
            }
        }

        Ok(None)
    }

    fn is_later(&self, header: &BatchHeader) -> bool {
        header.sequence == self.segment.header.sequence && header.number > self.number
    }

    /// Checks that the segment may end at the cursor. `next` is the following segment, or `None`
    /// for the last one.
    ///
    /// It may if the next segment starts with the expected batch number. The last segment may end
    /// if no later batch is found in it.
    pub(super) fn check_end<D: Disk>(
        &self,
        disk: &mut D,
        next: Option<&Segment>,
    ) -> Result<(), WalError> {
        match next {
            Some(next) if self.continues_in(next) => Ok(()),
            Some(next) => {
                let later =
                    BatchPosition { offset: BATCHES_START, number: next.header.first_batch };
                Err(self.lost_batch(disk, next, later))
            }
            None => match self.find_later_batch(disk)? {
                Some(later) => Err(self.lost_batch(disk, self.segment, later)),
                None => Ok(()),
            },
        }
    }

    /// Returns whether `next` starts with the batch that follows the cursor.
    fn continues_in(&self, next: &Segment) -> bool {
        let first_batch = next.header.first_batch;
        // Version 0.1's unsynced commit mark shares its number with the next batch, which went to
        // the next segment.
        let replaces_mark = self.follows_mark && first_batch.checked_add(1) == Some(self.number);
        first_batch == self.number || replaces_mark
    }

    /// Builds the error for an unreadable batch at the cursor. The `later` batch in `segment`
    /// proves that it had been synced.
    fn lost_batch<D: Disk>(&self, disk: &D, segment: &Segment, later: BatchPosition) -> WalError {
        let BatchPosition { offset, number } = later;
        let file = disk.file(segment.slot);
        let what = format!(
            "batch {} is unreadable, but had been synced: batch {number} follows in {file} at \
             offset {offset}",
            self.number
        );
        self.corruption(disk, what)
    }

    /// An error about the cursor's position.
    pub(super) fn corruption<D: Disk>(&self, disk: &D, what: String) -> WalError {
        WalError::Damaged { file: disk.file(self.segment.slot), offset: self.offset, what }
    }
}
