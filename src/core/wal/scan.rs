//! Reads and verifies a segment's batches in order, and distinguishes the end of the WAL from
//! corruption.
//!
//! ```text
//!   | batch 17 | batch 18 | anything but batch 19 | ...
//!                          ^
//!        no later batch follows: batch 19 was never synced, or never written, so the WAL ends here
//!        a later batch or segment follows: batch 19 had been synced, so it is corrupt
//! ```
//!
//! A batch is only written after the previous batch is synced, so even its header alone proves that
//! the previous batch was durable.
//!
//! This module only reads. Interpreting the records is left to `replay`.
//!
//! A *slot* is one of the WAL's files, and is reused for one *segment* after another. A segment
//! holds two copies of its header, then numbered *batches* of records. A batch is *torn* if its
//! write was interrupted. A *commit mark* is a record of the commit index.

use solder_base::types::{Bug, Bugs};

use super::batch::{BATCH_HEADER_BYTES, BatchHeader, is_torn_batch};
use super::disk::Disk;
use super::error::WalError;
use super::format::{BATCHES_START, BLOCK};
use super::layout::{READ_BYTES, Segment, read};
use super::record::{Record, records};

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
        let (file, offset) = (disk.file(cursor.segment.slot), self.offset);
        WalError::Damaged {
            file,
            offset,
            what: format!("batch {} has a valid checksum, but {what}", self.header.number),
        }
    }

    /// Returns whether the batch holds only a commit mark.
    pub(super) fn is_mark(&self) -> bool {
        let only = records(&self.payload).next().filter(|_| self.header.records == 1);
        matches!(only, Some(Ok(Record::Committed(_))))
    }

    pub(super) fn invalid_record<D: Disk>(
        &self,
        disk: &D,
        cursor: &SegmentCursor<'_>,
        at: usize,
    ) -> WalError {
        self.corruption(disk, cursor, &format!("its payload has an invalid record at byte {at}"))
    }
}

/// Batches begin at multiples of this.
pub(super) fn batch_alignment(bugs: Bugs) -> u64 {
    if bugs.has(Bug::BatchesShareBlock) { 64 } else { BLOCK }
}

impl<'a> SegmentCursor<'a> {
    pub(super) fn new(segment: &'a Segment, bugs: Bugs) -> SegmentCursor<'a> {
        let (offset, number) = (BATCHES_START, segment.header.first_batch);
        SegmentCursor { segment, offset, number, follows_mark: false, bugs }
    }

    /// Moves to `offset` and expects batch `number` there. Pass number 0 to search for any batch
    /// with `later_batch`.
    pub(super) fn seek(&mut self, offset: u64, number: u64) {
        (self.offset, self.number, self.follows_mark) = (offset, number, false);
    }

    /// Reads the next batch. The cursor moves on if it is complete.
    pub(super) fn next<D: Disk>(&mut self, disk: &mut D) -> Result<NextBatch, WalError> {
        let (seed, size) =
            (self.segment.header.crc_seed, u64::from(self.segment.header.segment_bytes));
        let remaining = size - self.offset;
        if remaining < BATCH_HEADER_BYTES as u64 {
            return Ok(NextBatch::Absent);
        }
        let header_bytes = read(disk, self.segment.slot, self.offset, BATCH_HEADER_BYTES as u64)?;
        let Some(header) =
            BatchHeader::decode(&header_bytes, seed).filter(|header| self.expects(header))
        else {
            let is_torn = is_torn_batch(&header_bytes, self.segment.header.sequence, self.number);
            let torn = TornBatch { payload_bytes: None, records: None };
            return Ok(if is_torn { NextBatch::Torn(torn) } else { NextBatch::Absent });
        };
        let torn =
            TornBatch { payload_bytes: Some(header.payload_bytes), records: Some(header.records) };
        let bytes = BATCH_HEADER_BYTES as u64 + u64::from(header.payload_bytes);
        if bytes > remaining {
            return Ok(NextBatch::Torn(torn));
        }
        let payload_at = self.offset + BATCH_HEADER_BYTES as u64;
        let payload = read(disk, self.segment.slot, payload_at, header.payload_bytes.into())?;
        if !header.matches_payload(&payload, seed) && !self.bugs.has(Bug::TornBatchAccepted) {
            return Ok(NextBatch::Torn(torn));
        }
        let batch = Batch { offset: self.offset, header, payload };
        self.offset = (self.offset + bytes).next_multiple_of(batch_alignment(self.bugs));
        self.number += 1;
        self.follows_mark = batch.is_mark();
        Ok(NextBatch::Batch(batch))
    }

    fn expects(&self, header: &BatchHeader) -> bool {
        (header.sequence, header.number) == (self.segment.header.sequence, self.number)
    }

    /// Searches for the first batch header with a higher number than expected. Returns its
    /// `(offset, number)`.
    pub(super) fn later_batch<D: Disk>(
        &self,
        disk: &mut D,
    ) -> Result<Option<(u64, u64)>, WalError> {
        let (size, alignment) =
            (u64::from(self.segment.header.segment_bytes), batch_alignment(self.bugs));
        let mut offset = self.offset;
        while offset < size {
            let chunk = read(disk, self.segment.slot, offset, READ_BYTES.min(size - offset))?;
            for (at, bytes) in
                (offset..).step_by(alignment as usize).zip(chunk.chunks(alignment as usize))
            {
                let header = BatchHeader::decode(bytes, self.segment.header.crc_seed);
                if let Some(header) = header.filter(|header| self.is_later(header)) {
                    return Ok(Some((at, header.number)));
                }
            }
            offset += chunk.len() as u64;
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
        let later = match next {
            Some(next) if next.header.first_batch == self.number => return Ok(()),
            // Version 0.1's unsynced commit mark shares its number with the next batch, which went
            // to the next segment.
            Some(next)
                if self.follows_mark
                    && next.header.first_batch.checked_add(1) == Some(self.number) =>
            {
                return Ok(());
            }
            Some(next) => Some((disk.file(next.slot), BATCHES_START, next.header.first_batch)),
            None => self
                .later_batch(disk)?
                .map(|(at, number)| (disk.file(self.segment.slot), at, number)),
        };
        let Some((file, at, number)) = later else { return Ok(()) };
        let what = format!(
            "batch {} is unreadable, but had been synced: batch {number} follows in {file} at offset {at}",
            self.number
        );
        Err(self.corruption(disk, what))
    }

    /// An error about the cursor's position.
    pub(super) fn corruption<D: Disk>(&self, disk: &D, what: String) -> WalError {
        WalError::Damaged { file: disk.file(self.segment.slot), offset: self.offset, what }
    }
}
