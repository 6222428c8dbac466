//! Reads and verifies a segment's batches in order, and distinguishes the end of the WAL from
//! corruption.
//!
//! ```text
//!   | batch 17 | batch 18 | anything but batch 19 | ...
//!                          ^
//! ```
//!
//! - If a later batch or segment follows, batch 19 had been synced, so it is corrupt.
//! - If no power cut can explain its state, it is corrupt too (see `damage::broken_batch`).
//! - Otherwise batch 19 was never synced or never written, so the WAL ends here.
//!
//! A batch is only written after the previous batch is synced, so even its header alone proves that
//! the previous batch was durable.
//!
//! This module only reads. Interpreting the records is left to `replay`.

use solder_base::types::{Bug, Bugs};

use super::batch::{BATCH_HEADER_BYTES, BatchHeader, resembles_batch};
use super::disk::{SlotReader, read_slot};
use super::error::{WalDamage, WalError};
use super::format::{BATCHES_START, BLOCK};
use super::header::SegmentHeader;
use super::layout::{READ_BYTES, Segment};
use super::record::{Record, records};
use super::trailer::Trailer;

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
    pub trailer: Option<Trailer>,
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
    pub(super) fn corruption<D: SlotReader>(
        &self,
        disk: &D,
        cursor: &SegmentCursor<'_>,
        what: &str,
    ) -> WalDamage {
        WalDamage::Corrupt {
            file: disk.file_name(cursor.segment.slot),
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
    pub(super) fn invalid_record<D: SlotReader>(
        &self,
        disk: &D,
        cursor: &SegmentCursor<'_>,
        offset: usize,
    ) -> WalDamage {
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

    /// Reads the next batch. The cursor moves on if it is complete.
    pub(super) fn next<D: SlotReader>(&mut self, disk: &mut D) -> Result<NextBatch, WalError> {
        let SegmentHeader { sequence, crc_seed, .. } = self.segment.header;
        let Some(header_bytes) = self.read_header(disk)? else { return Ok(NextBatch::Absent) };
        let header = match BatchHeader::decode(&header_bytes, crc_seed) {
            Some(header) if self.expects(&header) => header,
            _ if resembles_batch(&header_bytes, sequence, self.number..=self.number) => {
                return Ok(NextBatch::Torn(TornBatch { payload_bytes: None, records: None }));
            }
            _ => return Ok(NextBatch::Absent),
        };

        let torn =
            TornBatch { payload_bytes: Some(header.payload_bytes), records: Some(header.records) };
        let Some(body) = self.read_body(disk, &header)? else { return Ok(NextBatch::Torn(torn)) };
        let payload = &body[..header.payload_bytes as usize];
        if !header.matches_payload(payload, crc_seed) && !self.bugs.has(Bug::TornBatchAccepted) {
            return Ok(NextBatch::Torn(torn));
        }
        Ok(NextBatch::Batch(self.accept(header, body)))
    }

    pub(super) fn position(&self) -> BatchPosition {
        BatchPosition { offset: self.offset, number: self.number }
    }

    pub(super) fn read_header<D: SlotReader>(
        &self,
        disk: &mut D,
    ) -> Result<Option<Vec<u8>>, WalError> {
        self.read_range(disk, self.offset, self.offset + BATCH_HEADER_BYTES as u64)
    }

    /// Reads the payload and the padding.
    pub(super) fn read_body<D: SlotReader>(
        &self,
        disk: &mut D,
        header: &BatchHeader,
    ) -> Result<Option<Vec<u8>>, WalError> {
        let start = self.offset + BATCH_HEADER_BYTES as u64;
        let payload_end = start + u64::from(header.payload_bytes);
        self.read_range(disk, start, payload_end.next_multiple_of(batch_alignment(self.bugs)))
    }

    /// Returns `None` if the range does not fit into the segment.
    fn read_range<D: SlotReader>(
        &self,
        disk: &mut D,
        start: u64,
        end: u64,
    ) -> Result<Option<Vec<u8>>, WalError> {
        if end > self.segment.header.segment_bytes.into() {
            return Ok(None);
        }
        read_slot(disk, self.segment.slot, start, end - start).map(Some)
    }

    /// Returns the batch at the cursor, and moves past it.
    pub(super) fn accept(&mut self, header: BatchHeader, mut body: Vec<u8>) -> Batch {
        let offset = self.offset;
        self.advance(&body);

        let payload_bytes = header.payload_bytes as usize;
        let trailer =
            Trailer::decode(&header, self.segment.header.crc_seed, &body[payload_bytes..]);
        body.truncate(payload_bytes);

        let batch = Batch { offset, header, payload: body, trailer };
        self.follows_mark = batch.is_mark();
        batch
    }

    pub(super) fn advance(&mut self, body: &[u8]) {
        self.seek(self.offset + (BATCH_HEADER_BYTES + body.len()) as u64, self.number + 1);
    }

    pub(super) fn expects(&self, header: &BatchHeader) -> bool {
        header.sequence == self.segment.header.sequence && header.number == self.number
    }

    /// Searches the rest of the segment for a batch header with a higher number than expected.
    pub(super) fn find_later_batch<D: SlotReader>(
        &self,
        disk: &mut D,
    ) -> Result<Option<BatchPosition>, WalError> {
        let SegmentHeader { sequence, crc_seed, segment_bytes, .. } = self.segment.header;
        let segment_bytes = u64::from(segment_bytes);
        let alignment = batch_alignment(self.bugs) as usize;

        let mut offset = self.offset;
        while offset < segment_bytes {
            let chunk_bytes = READ_BYTES.min(segment_bytes - offset);
            let chunk = read_slot(disk, self.segment.slot, offset, chunk_bytes)?;
            for candidate in chunk.chunks(alignment) {
                if let Some(header) =
                    BatchHeader::decode_damaged(candidate, crc_seed, sequence, self.number + 1)
                {
                    return Ok(Some(BatchPosition { offset, number: header.number }));
                }
                offset += candidate.len() as u64;
            }
        }

        Ok(None)
    }

    /// Checks that the segment may end at the cursor. `next` is the following segment, or `None`
    /// for the last one.
    ///
    /// It may if the next segment starts with the expected batch number. The last segment may end
    /// if no later batch is found in it, and a power cut can explain what is at the cursor.
    pub(super) fn check_end<D: SlotReader>(
        &self,
        disk: &mut D,
        next: Option<&Segment>,
    ) -> Result<(), WalError> {
        match next {
            Some(next) if self.continues_in(next) => Ok(()),
            Some(next) => {
                let later =
                    BatchPosition { offset: BATCHES_START, number: next.header.first_batch };
                Err(self.lost_batch(disk, next, later).into())
            }
            None => match self.find_later_batch(disk)? {
                Some(later) => Err(self.lost_batch(disk, self.segment, later).into()),
                None => self.check_may_be_torn(disk),
            },
        }
    }

    /// Returns whether `next` starts with the batch that follows the cursor.
    fn continues_in(&self, next: &Segment) -> bool {
        let first_batch = next.header.first_batch;
        // An unsynced commit mark (see `log::migrate`) shares its number with the next batch, which
        // went to the next segment.
        let replaces_mark = self.follows_mark && first_batch.checked_add(1) == Some(self.number);
        first_batch == self.number || replaces_mark
    }

    /// Builds the error for an unreadable batch at the cursor. The `later` batch in `segment`
    /// proves that it had been synced.
    fn lost_batch<D: SlotReader>(
        &self,
        disk: &D,
        segment: &Segment,
        later: BatchPosition,
    ) -> WalDamage {
        let BatchPosition { offset, number } = later;
        let file = disk.file_name(segment.slot);
        let what = format!(
            "batch {} is unreadable, but had been synced: batch {number} follows in {file} at \
             offset {offset}",
            self.number
        );
        self.corruption(disk, what)
    }

    /// An error about the cursor's position.
    pub(super) fn corruption<D: SlotReader>(&self, disk: &D, what: String) -> WalDamage {
        WalDamage::Corrupt { file: disk.file_name(self.segment.slot), offset: self.offset, what }
    }
}
