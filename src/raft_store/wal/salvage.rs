//! Salvages the damaged WAL of a single board by discarding everything from the damage on. The user
//! must decide to do this.
//!
//! ```text
//!   | batch 17 | batch 18 | (damage) | batch 20 | batch 21 |     segment 4 ..
//!   kept                  ^ discarded from here                  deleted
//! ```
//!
//! Data after the damage cannot be kept, because the entries before it are missing. Whatever is
//! still readable there is reported in advance, and again when it is discarded.
//!
//! The WAL is truncated from the end backwards. After a crash, it is therefore either still
//! rejected as damaged, or completely salvaged.
//!
//! A *slot* is one of the WAL's files, and is reused for one *segment* after another. A segment
//! holds two copies of its header, then numbered *batches* of records. The *chain* is the
//! consecutive segments from the oldest up to the first gap.

use solder_base::types::Bugs;

use super::disk::{Disk, Slot, read_slot, remove_slot, sync_slot};
use super::error::{DiskOperation, WalError};
use super::format::{BATCHES_START, BLOCK, block_start};
use super::inspect::{Inspector, WalItem, WalSummary};
use super::layout::{READ_BYTES, ReadableSegments, Segment, wrong_size};
use super::padded_disk::PaddedDisk;
use super::record::{Record, records};
use super::recovery::TornTail;
use super::scan::{BatchPosition, NextBatch, SegmentCursor};

/// The changes that would salvage a damaged WAL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SalvagePlan {
    pub damage: WalError,
    /// A summary of the WAL after salvaging. Its members come from the whole WAL, as far as that is
    /// readable.
    pub kept: WalSummary,
    /// The parts to fill with zeros: the end of the last segment that is kept, and the missing ends
    /// of truncated files.
    zeros: Vec<ZeroRange>,
    /// The segments after the damage, newest first.
    remove: Vec<Slot>,
}

/// The bytes `from..to` of a slot, which are to be filled with zeros.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ZeroRange {
    slot: Slot,
    from: u64,
    to: u64,
}

impl SalvagePlan {
    /// Checks the WAL, and returns `None` if it is undamaged. Passes everything readable that would
    /// be discarded to `on_discard`.
    ///
    /// 1. Sort the slots into the `chain`, the `rest` after a gap, and those that are `headerless`.
    ///    `PaddedDisk` makes truncated files readable, with zeros for their missing ends.
    /// 2. Read the chain up to its end or its first damaged batch. That part is kept.
    /// 3. Plan to zero the remainder of that segment, and to delete all later and headerless ones.
    pub fn build<D: Disk>(
        disk: &mut D,
        on_discard: &mut dyn FnMut(WalItem<'_>),
    ) -> Result<Option<SalvagePlan>, WalError> {
        let mut disk = PaddedDisk::new(disk);
        let ReadableSegments { chain, rest, headerless, damage: layout_damage } =
            ReadableSegments::load(&mut disk)?;
        let mut zeros = truncated_ranges(&mut disk, &chain)?;
        let truncation =
            zeros.first().map(|range| wrong_size(&disk, range.slot, range.from, range.to));

        let mut kept = WalSummary::default();
        let end = find_readable_end(&mut disk, &chain, &mut kept)?;
        let Some(damage) = end.damage.or(layout_damage).or(truncation) else { return Ok(None) };

        let Some(end_index) = chain.iter().position(|segment| disk.file(segment.slot) == end.file)
        else {
            // No segment can be kept, so there is nothing to salvage.
            return Err(damage);
        };
        let last_kept = &chain[end_index];
        let later: Vec<&Segment> = chain[end_index + 1..].iter().chain(&rest).collect();

        report_discarded(&mut disk, last_kept, end.offset, &mut kept, on_discard)?;
        for segment in &later {
            on_discard(WalItem::Segment { file: disk.file(segment.slot), header: &segment.header });
            report_discarded(&mut disk, segment, BATCHES_START, &mut kept, on_discard)?;
        }

        let mut remove = headerless;
        remove.extend(later.iter().rev().map(|segment| segment.slot));

        zeros.retain(|range| !remove.contains(&range.slot));
        zeros.push(ZeroRange {
            slot: last_kept.slot,
            from: end.offset,
            to: last_kept.header.segment_bytes.into(),
        });
        Ok(Some(SalvagePlan { damage, kept, zeros, remove }))
    }

    /// The slots that will be changed or removed.
    pub fn slots(&self) -> Vec<Slot> {
        let mut slots: Vec<Slot> = self.zeros.iter().map(|range| range.slot).collect();
        slots.extend(&self.remove);
        slots.sort();
        slots.dedup();
        slots
    }

    /// Carries out the plan.
    pub fn execute<D: Disk>(&self, disk: &mut D) -> Result<(), WalError> {
        let mut disk = PaddedDisk::new(disk);
        for &slot in &self.remove {
            remove_slot(&mut disk, slot)?;
        }
        for range in &self.zeros {
            range.write(&mut disk)?;
        }
        Ok(())
    }
}

impl ZeroRange {
    /// Writes from the end backwards, so that the damage disappears last.
    fn write<D: Disk>(&self, disk: &mut PaddedDisk<'_, D>) -> Result<(), WalError> {
        let mut end = self.to;
        while end > self.from {
            // Only whole blocks can be written, so preserve what precedes `from` in its block.
            let start = block_start(self.from).max(end.saturating_sub(READ_BYTES));
            let mut bytes = read_slot(disk, self.slot, start, end - start)?;
            let kept_bytes = self.from.saturating_sub(start) as usize;
            bytes[kept_bytes..].fill(0);

            disk.write(self.slot, start, &bytes).map_err(|error| {
                WalError::io(DiskOperation::Write, disk.file(self.slot), &error)
            })?;
            end = start;
        }

        sync_slot(disk, self.slot)
    }
}

/// Returns the missing ends of truncated files in the chain.
fn truncated_ranges<D: Disk>(
    disk: &mut PaddedDisk<'_, D>,
    chain: &[Segment],
) -> Result<Vec<ZeroRange>, WalError> {
    let mut ranges = Vec::new();
    for segment in chain {
        let expected_bytes = u64::from(segment.header.segment_bytes);
        let real_bytes = disk
            .real_size(segment.slot)
            .map_err(|error| WalError::io(DiskOperation::List, disk.directory(), &error))?;

        if real_bytes < expected_bytes {
            ranges.push(ZeroRange { slot: segment.slot, from: real_bytes, to: expected_bytes });
        }
    }
    Ok(ranges)
}

/// Where the readable part of the chain ends.
struct ReadableEnd {
    /// Empty if the chain has no segments.
    file: String,
    offset: u64,
    /// The damage at this position. `None` if the chain ends normally, or with a torn batch: a last
    /// write that a crash interrupted.
    damage: Option<WalError>,
}

/// Reads the chain up to its end or its first damage, and summarizes that part in `kept`.
fn find_readable_end<D: Disk>(
    disk: &mut D,
    chain: &[Segment],
    kept: &mut WalSummary,
) -> Result<ReadableEnd, WalError> {
    let mut end = ReadableEnd { file: String::new(), offset: BATCHES_START, damage: None };
    let mut record_end = |item: WalItem<'_>| {
        if let WalItem::End { file, offset } | WalItem::Torn(TornTail { file, offset, .. }) = item {
            end.file = file;
            end.offset = offset;
        }
    };

    let mut inspector = Inspector { on_item: &mut record_end, pause: &mut || {} };
    let Err(error) = inspector.read_chain(disk, chain, kept) else { return Ok(end) };

    let WalError::Damaged { file, offset, .. } = &error else { return Err(error) };
    Ok(ReadableEnd { file: file.clone(), offset: *offset, damage: Some(error) })
}

/// Reports every readable batch from `offset` on. Its membership changes are still applied to
/// `summary`, so that the caller can tell whether this board really was the only voter.
fn report_discarded<D: Disk>(
    disk: &mut D,
    segment: &Segment,
    offset: u64,
    summary: &mut WalSummary,
    on_discard: &mut dyn FnMut(WalItem<'_>),
) -> Result<(), WalError> {
    let mut cursor = SegmentCursor::new(segment, Bugs::default());
    // After `seek_any`, the search accepts a batch with any number.
    cursor.seek_any(offset);

    while let Some(BatchPosition { offset, number }) = cursor.find_later_batch(disk)? {
        cursor.seek(offset, number);
        let NextBatch::Batch(batch) = cursor.next(disk)? else {
            // Only the batch's header is intact. Continue the search after it.
            cursor.seek_any(offset + BLOCK);
            continue;
        };

        on_discard(WalItem::Batch { offset, header: &batch.header });
        for record in records(&batch.payload).filter_map(Result::ok) {
            if let Record::Entry(entry) = &record {
                summary.apply_membership(&entry.payload);
            }
            on_discard(WalItem::Record(&record));
        }

        cursor.seek_any(cursor.offset);
    }
    Ok(())
}
