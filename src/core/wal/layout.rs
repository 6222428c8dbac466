//! Reads the segment headers to find out which slots hold the WAL, in which order, and which slots
//! are spare.
//!
//! ```text
//!   slot 02      slot 00      slot 03      slot 01
//!   seq 7   ->   seq 8   ->   seq 9        (spare)      a chain without gaps; the last may still grow
//! ```
//!
//! The *chain* is the sequence of segments that make up the WAL. Slots are reused oldest first, so
//! its newest segments always remain.
//!
//! A slot without a readable header only counts as spare if none of its batches could belong to the
//! chain or follow it. A header is synced before its segment's first batch, so a torn header can
//! only be followed by zeros or stale data.
//!
//! A *slot* is one of the WAL's files, and is reused for one *segment* after another. A segment
//! holds two copies of its header, then numbered *batches* of records.

use super::batch::claimed_sequence;
use super::disk::{Disk, Slot};
use super::error::{DiskOperation, WalError};
use super::format::{BATCHES_START, BLOCK, SEGMENT_BLOCKS_MIN};
use super::header::{HeaderCopy, SegmentHeader};

/// The size of one read while searching.
pub(super) const READ_BYTES: u64 = 16 * BLOCK;

/// One segment of the chain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    pub slot: Slot,
    pub header: SegmentHeader,
    /// The bad copy of the header (0 or 1), if there is one.
    pub stale_copy: Option<u64>,
}

/// A slot without a valid segment header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Spare {
    pub slot: Slot,
    pub bytes: u64,
    /// The highest segment sequence that any batch header in the slot claims.
    max_sequence: Option<u64>,
}

/// All slots, sorted into the chain and spare ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentLayout {
    /// Oldest first.
    pub chain: Vec<Segment>,
    pub spares: Vec<Spare>,
}

impl SegmentLayout {
    pub(super) fn load<D: Disk>(disk: &mut D) -> Result<SegmentLayout, WalError> {
        let slots = disk
            .list()
            .map_err(|error| WalError::io(DiskOperation::List, disk.directory(), &error))?;
        let mut layout = SegmentLayout::default();
        for (slot, bytes) in slots {
            layout.add(disk, slot, bytes)?;
        }
        layout.chain.sort_by_key(|segment| segment.header.sequence);
        layout.check_chain(disk)?;
        layout.check_spares(disk)?;
        Ok(layout)
    }

    /// Reads the header of a slot, and adds the slot to the chain or to the spares.
    fn add<D: Disk>(&mut self, disk: &mut D, slot: Slot, bytes: u64) -> Result<(), WalError> {
        let copies = [header_copy(disk, slot, bytes, 0)?, header_copy(disk, slot, bytes, 1)?];
        if let [HeaderCopy::Unsupported(version), _] | [_, HeaderCopy::Unsupported(version)] =
            copies
        {
            return Err(WalError::Version { file: disk.file(slot), version });
        }
        match segment(slot, copies) {
            None => self.spares.push(scan_spare(disk, slot, bytes)?),
            Some(segment) if u64::from(segment.header.segment_bytes) == bytes => {
                self.chain.push(segment)
            }
            Some(segment) => {
                return Err(wrong_size(disk, slot, bytes, segment.header.segment_bytes.into()));
            }
        }
        Ok(())
    }

    fn check_chain<D: Disk>(&self, disk: &D) -> Result<(), WalError> {
        for pair in self.chain.windows(2) {
            let (one, next) = (&pair[0], &pair[1]);
            let (file, owner) = (disk.file(next.slot), (next.header.cluster, next.header.member));
            if owner != (one.header.cluster, one.header.member) {
                return Err(WalError::Foreign { file, cluster: owner.0, member: owner.1 });
            }
            let expected = one.header.sequence + 1;
            if next.header.sequence != expected {
                let found = next.header.sequence;
                let what = format!("segment {expected} is missing (found segment {found})");
                return Err(WalError::Damaged { file, offset: 0, what });
            }
        }
        Ok(())
    }

    fn check_spares<D: Disk>(&self, disk: &D) -> Result<(), WalError> {
        match self.headerless_segments().next() {
            None => Ok(()),
            Some(Spare { slot, max_sequence, .. }) => {
                let claimed = max_sequence.unwrap_or_default();
                let what = format!("both copies of the header of segment {claimed} are unreadable");
                Err(WalError::Damaged { file: disk.file(*slot), offset: 0, what })
            }
        }
    }

    /// Slots without a header that may hold a part of the chain.
    fn headerless_segments(&self) -> impl Iterator<Item = &Spare> {
        let oldest = self.chain.first().map_or(0, |segment| segment.header.sequence);
        self.spares
            .iter()
            .filter(move |spare| spare.max_sequence.is_some_and(|claimed| claimed >= oldest))
    }
}

/// The readable parts of a damaged WAL, for `salvage`.
pub(super) struct ReadableSegments {
    /// The consecutive segments from the oldest one up to the first gap.
    pub(super) chain: Vec<Segment>,
    /// The segments after the gap.
    pub(super) rest: Vec<Segment>,
    /// Slots that hold a segment without a readable header.
    pub(super) headerless: Vec<Slot>,
    /// The first damage.
    pub(super) damage: Option<WalError>,
}

impl ReadableSegments {
    pub(super) fn load<D: Disk>(disk: &mut D) -> Result<ReadableSegments, WalError> {
        let slots = disk
            .list()
            .map_err(|error| WalError::io(DiskOperation::List, disk.directory(), &error))?;
        let (mut layout, mut headerless, mut damage) = (SegmentLayout::default(), Vec::new(), None);
        for (slot, bytes) in slots {
            match layout.add(disk, slot, bytes) {
                Ok(()) => {}
                Err(error @ WalError::Damaged { .. }) => {
                    damage.get_or_insert(error);
                    headerless.push(slot);
                }
                Err(error) => return Err(error),
            }
        }
        layout.chain.sort_by_key(|segment| segment.header.sequence);
        for check in [layout.check_spares(disk), layout.check_chain(disk)] {
            match check {
                Ok(()) => {}
                Err(error @ WalError::Damaged { .. }) => drop(damage.get_or_insert(error)),
                Err(error) => return Err(error),
            }
        }
        headerless.extend(layout.headerless_segments().map(|spare| spare.slot));
        let mut chain = layout.chain;
        let follows = |pair: &[Segment]| pair[1].header.sequence == pair[0].header.sequence + 1;
        let contiguous = chain.windows(2).take_while(|pair| follows(pair)).count() + 1;
        let rest = chain.split_off(contiguous.min(chain.len()));
        Ok(ReadableSegments { chain, rest, headerless, damage })
    }
}

/// Picks the newer valid copy as the header. If the other copy differs, it is either damaged, or
/// left from the slot's previous segment because the power failed between the two writes.
fn segment(slot: Slot, copies: [HeaderCopy; 2]) -> Option<Segment> {
    let [one, two] = copies;
    let (header, stale_copy) = match (one, two) {
        (HeaderCopy::Valid(one), HeaderCopy::Valid(two)) if one == two => (one, None),
        (HeaderCopy::Valid(one), HeaderCopy::Valid(two)) if one.sequence < two.sequence => {
            (two, Some(0))
        }
        (HeaderCopy::Valid(one), _) => (one, Some(1)),
        (_, HeaderCopy::Valid(two)) => (two, Some(0)),
        _ => return None,
    };
    Some(Segment { slot, header, stale_copy })
}

fn header_copy<D: Disk>(
    disk: &mut D,
    slot: Slot,
    bytes: u64,
    copy: u64,
) -> Result<HeaderCopy, WalError> {
    if (copy + 1) * BLOCK > bytes {
        return Ok(HeaderCopy::Invalid);
    }
    Ok(SegmentHeader::decode(&read(disk, slot, copy * BLOCK, BLOCK)?))
}

fn scan_spare<D: Disk>(disk: &mut D, slot: Slot, bytes: u64) -> Result<Spare, WalError> {
    if !bytes.is_multiple_of(BLOCK) || bytes < SEGMENT_BLOCKS_MIN * BLOCK {
        return Err(wrong_size(disk, slot, bytes, (bytes + 1).next_multiple_of(BLOCK)));
    }
    let mut max_sequence = None;
    let mut offset = BATCHES_START;
    while offset < bytes {
        let chunk = read(disk, slot, offset, READ_BYTES.min(bytes - offset))?;
        max_sequence =
            max_sequence.max(chunk.chunks_exact(BLOCK as usize).filter_map(claimed_sequence).max());
        offset += chunk.len() as u64;
    }
    Ok(Spare { slot, bytes, max_sequence })
}

pub(super) fn wrong_size<D: Disk>(disk: &D, slot: Slot, bytes: u64, written: u64) -> WalError {
    let what = format!(
        "the file is {bytes} bytes long, but at least {written} were written. A power cut cannot cause this"
    );
    WalError::Damaged { file: disk.file(slot), offset: bytes, what }
}

pub(super) fn read<D: Disk>(
    disk: &mut D,
    slot: Slot,
    offset: u64,
    bytes: u64,
) -> Result<Vec<u8>, WalError> {
    let mut buffer = vec![0; usize::try_from(bytes).expect("one read fits in memory")];
    disk.read(slot, offset, &mut buffer)
        .map_err(|error| WalError::io(DiskOperation::Read, disk.file(slot), &error))?;
    Ok(buffer)
}
