//! Reads the segment headers to find out which slots hold the WAL, in which order, and which slots
//! are spare.
//!
//! ```text
//!   slot 02      slot 00      slot 03      slot 01
//!   seq 7   ->   seq 8   ->   seq 9        (spare)
//! ```
//!
//! The *chain* is the sequence of segments that make up the WAL. It has no gaps, and only its last
//! segment may still grow. Slots are reused oldest first, so its newest segments always remain.
//!
//! A slot without a readable header is a spare, unless `damage::lost_segments` finds that it held a
//! segment of the chain.

use solder_base::types::Index;

use super::damage::lost_segments::{
    add_headerless_segments, find_claim, invalid_size, lost_header, missing_segment,
    segment_from_first_batch, wrong_size,
};
use super::disk::{Slot, SlotReader, read_slot};
use super::error::{WalDamage, WalError};
use super::format::BLOCK;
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
    /// False if both copies are lost. `header` then has only the fields needed to read batches.
    pub has_header: bool,
}

impl Segment {
    pub(super) fn new(slot: Slot, header: SegmentHeader) -> Segment {
        Segment { slot, header, stale_copy: None, has_header: true }
    }
}

/// A slot without a valid segment header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Spare {
    pub slot: Slot,
    pub bytes: u64,
    /// The highest segment sequence that any batch header in the slot claims, or 0.
    pub max_sequence: u64,
}

/// All slots, sorted into the chain and spare ones.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct SegmentLayout {
    /// Oldest first.
    pub chain: Vec<Segment>,
    pub spares: Vec<Spare>,
    /// The first damage that the headers and file sizes show. The chain may then have gaps.
    pub damage: Option<WalDamage>,
}

impl SegmentLayout {
    /// Reads the headers of these slots, which come with their sizes. Damage is not an error.
    /// `applied` is the entry to which the chain must reach back, if that is known.
    pub(super) fn load(
        disk: &mut impl SlotReader,
        slots: &[(Slot, u64)],
        applied: Option<Index>,
    ) -> Result<SegmentLayout, WalError> {
        let mut layout = SegmentLayout::default();
        for &(slot, bytes) in slots {
            layout.add(disk, slot, bytes)?;
        }
        add_headerless_segments(&mut layout, disk, applied)?;
        layout.chain.sort_by_key(|segment| segment.header.sequence);

        layout.check_same_owner(disk)?;
        let gap =
            layout.chain.windows(2).find_map(|pair| missing_segment(disk, &pair[0], &pair[1]));
        layout.damage = layout.damage.or(gap);
        Ok(layout)
    }

    /// The newest header that is readable.
    pub(super) fn newest_header(&self) -> Option<&SegmentHeader> {
        let segment = self.chain.iter().rfind(|segment| segment.has_header)?;
        Some(&segment.header)
    }

    /// Reads the header of a slot, and adds the slot to the chain or to the spares.
    fn add(&mut self, disk: &mut impl SlotReader, slot: Slot, bytes: u64) -> Result<(), WalError> {
        let first = read_header_copy(disk, slot, bytes, 0)?;
        let second = read_header_copy(disk, slot, bytes, 1)?;
        for copy in [&first, &second] {
            if let HeaderCopy::Unsupported(version) = *copy {
                return Err(WalError::Version { file: disk.file_name(slot), version });
            }
        }

        let Some(mut segment) = segment_from_copies(slot, first, second) else {
            self.damage = self.damage.take().or(invalid_size(disk, slot, bytes));
            let max_sequence = find_claim(disk, slot, bytes, 0)?;
            self.spares.push(Spare { slot, bytes, max_sequence });
            return Ok(());
        };

        let expected_bytes = u64::from(segment.header.segment_bytes);
        let later = segment.header.sequence.saturating_add(1);
        if bytes != expected_bytes {
            self.damage.get_or_insert(wrong_size(disk, slot, bytes, expected_bytes));
        } else if let Some(newer) = segment_from_first_batch(disk, slot, bytes, later)? {
            // The disk has returned the header of the slot's previous segment.
            self.damage.get_or_insert(lost_header(disk, slot, newer.header.sequence));
            segment = newer;
        }
        self.chain.push(segment);
        Ok(())
    }

    /// Checks that all segments belong to the same member.
    fn check_same_owner(&self, disk: &impl SlotReader) -> Result<(), WalError> {
        let mut segments = self.chain.iter().filter(|segment| segment.has_header);
        let Some(first) = segments.next() else { return Ok(()) };

        for segment in segments {
            let SegmentHeader { cluster, member, .. } = segment.header;
            if cluster != first.header.cluster || member != first.header.member {
                let file = disk.file_name(segment.slot);
                return Err(WalError::Foreign { file, cluster, member });
            }
        }
        Ok(())
    }
}

/// Picks the newer valid copy as the header. If the other copy differs, it is either damaged, or
/// left from the slot's previous segment because the power failed between the two writes.
fn segment_from_copies(slot: Slot, first: HeaderCopy, second: HeaderCopy) -> Option<Segment> {
    use HeaderCopy::Valid;

    let (header, stale_copy) = match (first, second) {
        (Valid(first), Valid(second)) if first == second => (first, None),
        (Valid(first), Valid(second)) if first.sequence < second.sequence => (second, Some(0)),
        (Valid(first), _) => (first, Some(1)),
        (_, Valid(second)) => (second, Some(0)),
        _ => return None,
    };
    Some(Segment { stale_copy, ..Segment::new(slot, header) })
}

/// Reads copy 0 or 1 of the header. A copy that lies beyond the end of the file is invalid.
fn read_header_copy(
    disk: &mut impl SlotReader,
    slot: Slot,
    slot_bytes: u64,
    copy: u64,
) -> Result<HeaderCopy, WalError> {
    let offset = copy * BLOCK;
    if offset + BLOCK > slot_bytes {
        return Ok(HeaderCopy::Invalid);
    }

    let block = read_slot(disk, slot, offset, BLOCK)?;
    Ok(SegmentHeader::decode(&block))
}
