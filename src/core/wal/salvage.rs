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

use std::io;

use solder_base::types::Bugs;

use super::disk::{Disk, Slot};
use super::error::{DiskOperation, WalError};
use super::format::{BATCHES_START, BLOCK};
use super::header::{HeaderCopy, SegmentHeader};
use super::inspect::{Inspector, WalItem, WalSummary};
use super::layout::{READ_BYTES, ReadableSegments, Segment, read, wrong_size};
use super::record::{Record, records};
use super::scan::{NextBatch, SegmentCursor};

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

#[derive(Clone, Debug, PartialEq, Eq)]
struct ZeroRange {
    slot: Slot,
    from: u64,
    to: u64,
}

impl SalvagePlan {
    /// Checks the WAL, and returns `None` if it is undamaged. Passes everything readable that would
    /// be discarded to `on_discard`.
    pub fn build<D: Disk>(
        disk: &mut D,
        on_discard: &mut dyn FnMut(WalItem<'_>),
    ) -> Result<Option<SalvagePlan>, WalError> {
        let mut disk = PaddedDisk(disk);
        let ReadableSegments { chain, rest, headerless, damage: layout_damage } =
            ReadableSegments::load(&mut disk)?;
        let (mut zeros, truncation) = truncated_ranges(&mut disk, &chain)?;
        let mut kept = WalSummary::default();
        let ((end_file, end_offset), batch_damage) =
            find_readable_end(&mut disk, &chain, &mut kept)?;
        let Some(damage) = batch_damage.or(layout_damage).or(truncation) else { return Ok(None) };
        // `at` is the last segment that is kept. If there is none, nothing can be salvaged.
        let Some(at) = chain.iter().position(|segment| disk.file(segment.slot) == end_file) else {
            return Err(damage);
        };
        let later: Vec<&Segment> = chain[at + 1..].iter().chain(&rest).collect();
        report_discarded(&mut disk, &chain[at], end_offset, &mut kept, on_discard)?;
        for segment in &later {
            on_discard(WalItem::Segment { file: disk.file(segment.slot), header: &segment.header });
            report_discarded(&mut disk, segment, BATCHES_START, &mut kept, on_discard)?;
        }
        let remove: Vec<Slot> =
            headerless.into_iter().chain(later.iter().rev().map(|segment| segment.slot)).collect();
        zeros.retain(|zeros| !remove.contains(&zeros.slot));
        let Segment { slot, header, .. } = &chain[at];
        zeros.push(ZeroRange { slot: *slot, from: end_offset, to: header.segment_bytes.into() });
        Ok(Some(SalvagePlan { damage, kept, zeros, remove }))
    }

    /// The slots that will be changed or removed.
    pub fn slots(&self) -> Vec<Slot> {
        let changed = self.zeros.iter().map(|zeros| zeros.slot);
        let mut slots: Vec<Slot> = changed.chain(self.remove.iter().copied()).collect();
        slots.sort();
        slots.dedup();
        slots
    }

    /// Carries out the plan.
    pub fn execute<D: Disk>(&self, disk: &mut D) -> Result<(), WalError> {
        let mut disk = PaddedDisk(disk);
        for &slot in &self.remove {
            disk.remove(slot)
                .map_err(|error| WalError::io(DiskOperation::Remove, disk.file(slot), &error))?;
        }
        for zeros in &self.zeros {
            zeros.write(&mut disk)?;
        }
        Ok(())
    }
}

impl ZeroRange {
    /// Writes from the end backwards, so that the damage disappears last.
    fn write<D: Disk>(&self, disk: &mut PaddedDisk<'_, D>) -> Result<(), WalError> {
        let failed = |operation, file, error| WalError::io(operation, file, &error);
        let mut end = self.to;
        while end > self.from {
            let start = (self.from / BLOCK * BLOCK).max(end.saturating_sub(READ_BYTES));
            let mut bytes = read(disk, self.slot, start, end - start)?;
            bytes[self.from.saturating_sub(start) as usize..].fill(0);
            disk.write(self.slot, start, &bytes)
                .map_err(|error| failed(DiskOperation::Write, disk.file(self.slot), error))?;
            end = start;
        }
        disk.sync(self.slot)
            .map_err(|error| failed(DiskOperation::Sync, disk.file(self.slot), error))
    }
}

/// The missing ends of truncated files in the chain, and an error for the first of them.
fn truncated_ranges<D: Disk>(
    disk: &mut PaddedDisk<'_, D>,
    chain: &[Segment],
) -> Result<(Vec<ZeroRange>, Option<WalError>), WalError> {
    let (mut zeros, mut error) = (Vec::new(), None);
    for Segment { slot, header, .. } in chain {
        let to = u64::from(header.segment_bytes);
        let from = disk
            .real_size(*slot)
            .map_err(|error| WalError::io(DiskOperation::List, disk.directory(), &error))?;
        if from < to {
            error.get_or_insert(wrong_size(disk, *slot, from, to));
            zeros.push(ZeroRange { slot: *slot, from, to });
        }
    }
    Ok((zeros, error))
}

/// The file and offset where the readable part ends, and the damage there, if there is any.
type ReadableEnd = ((String, u64), Option<WalError>);

fn find_readable_end<D: Disk>(
    disk: &mut D,
    chain: &[Segment],
    kept: &mut WalSummary,
) -> Result<ReadableEnd, WalError> {
    let mut end = (String::new(), BATCHES_START);
    let mut find_end = |found: WalItem<'_>| match found {
        WalItem::End { file, offset } => end = (file, offset),
        WalItem::Torn(torn) => end = (torn.file, torn.offset),
        _ => {}
    };
    let mut inspector = Inspector { on_item: &mut find_end, pause: &mut || {} };
    match inspector.read_chain(disk, chain, kept) {
        Ok(()) => Ok((end, None)),
        Err(WalError::Damaged { file, offset, what }) => {
            Ok(((file.clone(), offset), Some(WalError::Damaged { file, offset, what })))
        }
        Err(error) => Err(error),
    }
}

/// Reports every readable batch from `offset` on.
fn report_discarded<D: Disk>(
    disk: &mut D,
    segment: &Segment,
    offset: u64,
    summary: &mut WalSummary,
    on_discard: &mut dyn FnMut(WalItem<'_>),
) -> Result<(), WalError> {
    let mut cursor = SegmentCursor::new(segment, Bugs::default());
    // Batch numbers start at 1, so expecting number 0 makes `later_batch` find any batch.
    cursor.seek(offset, 0);
    while let Some((offset, number)) = cursor.later_batch(disk)? {
        cursor.seek(offset, number);
        let NextBatch::Batch(batch) = cursor.next(disk)? else {
            cursor.seek(offset + BLOCK, 0);
            continue;
        };
        on_discard(WalItem::Batch { offset, header: &batch.header });
        for record in records(&batch.payload).filter_map(Result::ok) {
            if let Record::Entry(entry) = &record {
                summary.apply_membership(&entry.payload);
            }
            on_discard(WalItem::Record(&record));
        }
        cursor.seek(cursor.offset, 0);
    }
    Ok(())
}

/// A disk on which truncated files appear complete, with zeros for the missing parts.
struct PaddedDisk<'a, D>(&'a mut D);

impl<D: Disk> PaddedDisk<'_, D> {
    /// The segment's size according to its header, or `bytes` if that is larger or there is no
    /// valid header.
    fn size(&mut self, slot: Slot, bytes: u64) -> io::Result<u64> {
        for copy in 0..bytes.min(BATCHES_START) / BLOCK {
            let mut block = [0; BLOCK as usize];
            self.0.read(slot, copy * BLOCK, &mut block)?;
            if let HeaderCopy::Valid(header) = SegmentHeader::decode(&block) {
                return Ok(bytes.max(header.segment_bytes.into()));
            }
        }
        Ok(bytes)
    }

    fn real_size(&mut self, slot: Slot) -> io::Result<u64> {
        let slots = self.0.list()?;
        slots
            .iter()
            .find(|found| found.0 == slot)
            .map(|found| found.1)
            .ok_or(io::ErrorKind::NotFound.into())
    }
}

impl<D: Disk> Disk for PaddedDisk<'_, D> {
    fn list(&mut self) -> io::Result<Vec<(Slot, u64)>> {
        let slots = self.0.list()?;
        slots.into_iter().map(|(slot, bytes)| Ok((slot, self.size(slot, bytes)?))).collect()
    }

    fn read(&mut self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let present =
            self.real_size(slot)?.saturating_sub(offset).min(buffer.len() as u64) as usize;
        buffer[present..].fill(0);
        match present {
            0 => Ok(()),
            present => self.0.read(slot, offset, &mut buffer[..present]),
        }
    }

    fn allocate(&mut self, slot: Slot, bytes: u64) -> io::Result<()> {
        self.0.allocate(slot, bytes)
    }

    fn write(&mut self, slot: Slot, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write(slot, offset, bytes)
    }

    fn sync(&mut self, slot: Slot) -> io::Result<()> {
        self.0.sync(slot)
    }

    fn sync_and_drop_cache(&mut self, slot: Slot) -> io::Result<()> {
        self.0.sync_and_drop_cache(slot)
    }

    fn remove(&mut self, slot: Slot) -> io::Result<()> {
        self.0.remove(slot)
    }

    fn file(&self, slot: Slot) -> String {
        self.0.file(slot)
    }

    fn directory(&self) -> String {
        self.0.directory()
    }
}
