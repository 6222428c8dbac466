//! Checks the live segments of an open WAL against the disk, a slice at a time. It only reads.
//!
//! The writer knows every header and the number of every synced batch. So unlike recovery, this
//! check also finds a last batch that has vanished.

use solder_base::types::Bugs;

use super::padded_disk::PaddedDisk;
use crate::disk::{Disk, SlotReader, read_slot};
use crate::error::{DiskOperation, WalDamage, WalError};
use crate::format::{BATCHES_START, BLOCK};
use crate::header::{HeaderCopy, SegmentHeader};
use crate::layout::Segment;
use crate::ring::SegmentRing;
use crate::scan::{BatchPosition, NextBatch, SegmentCursor};

/// The progress of one pass of `Wal::check`. The default value starts a pass.
#[derive(Clone, Debug, Default)]
pub struct WalCheck {
    /// The segments before this sequence number are done.
    sequence: u64,
    /// The next batch of that segment, once its header is checked.
    position: Option<BatchPosition>,
    /// The first batch that was not synced when the pass began. Writes cannot prolong the pass.
    end_batch: Option<u64>,
}

/// The result of one slice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckStatus {
    Unfinished,
    Intact,
    Damaged(WalDamage),
}

impl WalCheck {
    pub(crate) fn read_slice<D: Disk>(
        &mut self,
        disk: &mut D,
        ring: &SegmentRing,
        first_unsynced: u64,
        bytes_max: u64,
        bugs: Bugs,
    ) -> Result<CheckStatus, WalError> {
        let end_batch = *self.end_batch.get_or_insert(first_unsynced);
        let mut segments = ring.trusted_segments(self.sequence);
        let Some(segment) = segments.next().filter(|next| next.header.first_batch <= end_batch)
        else {
            return Ok(CheckStatus::Intact);
        };
        let end_batch =
            segments.next().map_or(end_batch, |next| next.header.first_batch.min(end_batch));

        if segment.header.sequence != self.sequence {
            self.sequence = segment.header.sequence;
            self.position = None;
        }
        disk.drop_cache(segment.slot)
            .map_err(|error| WalError::io(DiskOperation::Read, disk.file(segment.slot), &error))?;

        let mut disk = PaddedDisk::new(disk);
        let cursor = SegmentCursor::new(segment, bugs);
        let damage = match self.read_batches(&mut disk, cursor, end_batch, bytes_max) {
            Ok(()) => disk.damage(),
            Err(WalError::Damaged(damage)) => Some(damage),
            Err(error) => return Err(error),
        };
        Ok(damage.map_or(CheckStatus::Unfinished, CheckStatus::Damaged))
    }

    fn read_batches(
        &mut self,
        disk: &mut impl SlotReader,
        mut cursor: SegmentCursor<'_>,
        end_batch: u64,
        bytes_max: u64,
    ) -> Result<(), WalError> {
        match self.position {
            Some(BatchPosition { offset, number }) => cursor.seek(offset, number),
            None => check_file(disk, cursor.segment)?,
        }

        let start = cursor.offset;
        while cursor.number < end_batch {
            if !matches!(cursor.next(disk)?, NextBatch::Batch(_)) {
                let what = format!("batch {} is unreadable, but had been synced", cursor.number);
                return Err(cursor.corruption(disk, what).into());
            }
            if cursor.offset - start >= bytes_max {
                self.position = Some(cursor.position());
                return Ok(());
            }
        }

        self.sequence += 1;
        self.position = None;
        Ok(())
    }
}

/// Checks both copies of the header, and reads the last byte to reveal a truncated file.
fn check_file(disk: &mut impl SlotReader, segment: &Segment) -> Result<(), WalError> {
    let Segment { slot, header, .. } = segment;
    for offset in (0..BATCHES_START).step_by(BLOCK as usize) {
        let copy = SegmentHeader::decode(&read_slot(disk, *slot, offset, BLOCK)?);
        if !matches!(copy, HeaderCopy::Valid(copy) if copy.crc_seed == header.crc_seed) {
            let what = format!("a copy of the header of segment {} is unreadable", header.sequence);
            return Err(WalDamage::at(disk, *slot, offset, what).into());
        }
    }

    read_slot(disk, *slot, u64::from(header.segment_bytes) - 1, 1)?;
    Ok(())
}
