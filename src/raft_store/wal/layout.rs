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
//! A slot without a readable header only counts as spare if none of its batches could belong to the
//! chain or follow it. A header is synced before its segment's first batch, so a torn header can
//! only be followed by zeros or stale data.
//!
//! A *slot* is one of the WAL's files, and is reused for one *segment* after another. A segment
//! holds two copies of its header, then numbered *batches* of records.

use super::batch::claimed_sequence;
use super::disk::{Disk, Slot, list_slots, read_slot};
use super::error::WalError;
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
    /// Reads the headers of all slots. Fails if a segment is missing, damaged or foreign.
    pub(super) fn load<D: Disk>(disk: &mut D) -> Result<SegmentLayout, WalError> {
        let mut layout = SegmentLayout::default();
        for (slot, bytes) in list_slots(disk)? {
            layout.add(disk, slot, bytes)?;
        }
        layout.chain.sort_by_key(|segment| segment.header.sequence);

        layout.check_chain(disk)?;
        layout.check_spares(disk)?;
        Ok(layout)
    }

    /// Reads the header of a slot, and adds the slot to the chain or to the spares.
    fn add<D: Disk>(&mut self, disk: &mut D, slot: Slot, bytes: u64) -> Result<(), WalError> {
        let first = read_header_copy(disk, slot, bytes, 0)?;
        let second = read_header_copy(disk, slot, bytes, 1)?;
        for copy in [&first, &second] {
            if let HeaderCopy::Unsupported(version) = *copy {
                return Err(WalError::Version { file: disk.file(slot), version });
            }
        }

        let Some(segment) = segment_from_copies(slot, first, second) else {
            let spare = scan_spare(disk, slot, bytes)?;
            self.spares.push(spare);
            return Ok(());
        };

        let expected_bytes = u64::from(segment.header.segment_bytes);
        if bytes != expected_bytes {
            return Err(wrong_size(disk, slot, bytes, expected_bytes));
        }
        self.chain.push(segment);
        Ok(())
    }

    /// Checks that all segments belong to the same member, and that none is missing between them.
    fn check_chain<D: Disk>(&self, disk: &D) -> Result<(), WalError> {
        for pair in self.chain.windows(2) {
            let previous = &pair[0];
            let next = &pair[1];
            let file = disk.file(next.slot);

            let SegmentHeader { cluster, member, .. } = next.header;
            if cluster != previous.header.cluster || member != previous.header.member {
                return Err(WalError::Foreign { file, cluster, member });
            }

            let expected = previous.header.sequence + 1;
            if next.header.sequence != expected {
                let found = next.header.sequence;
                let what = format!("segment {expected} is missing (found segment {found})");
                return Err(WalError::Damaged { file, offset: 0, what });
            }
        }
        Ok(())
    }

    /// Checks that no spare slot is really a segment of the chain that has lost its header.
    fn check_spares<D: Disk>(&self, disk: &D) -> Result<(), WalError> {
        let Some(spare) = self.headerless_segments().next() else { return Ok(()) };

        let claimed = spare.max_sequence.unwrap_or_default();
        let what = format!("both copies of the header of segment {claimed} are unreadable");
        Err(WalError::Damaged { file: disk.file(spare.slot), offset: 0, what })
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
    /// Slots that hold a segment without a readable header, or whose file has the wrong size.
    pub(super) headerless: Vec<Slot>,
    /// The first damage.
    pub(super) damage: Option<WalError>,
}

impl ReadableSegments {
    /// Like `SegmentLayout::load`, but continues after damage.
    pub(super) fn load<D: Disk>(disk: &mut D) -> Result<ReadableSegments, WalError> {
        let mut layout = SegmentLayout::default();
        let mut headerless = Vec::new();
        let mut damage = None;
        for (slot, bytes) in list_slots(disk)? {
            if let Err(error) = layout.add(disk, slot, bytes) {
                record_damage(&mut damage, error)?;
                headerless.push(slot);
            }
        }
        layout.chain.sort_by_key(|segment| segment.header.sequence);

        if let Err(error) = layout.check_spares(disk) {
            record_damage(&mut damage, error)?;
        }
        if let Err(error) = layout.check_chain(disk) {
            record_damage(&mut damage, error)?;
        }
        headerless.extend(layout.headerless_segments().map(|spare| spare.slot));

        let mut chain = layout.chain;
        let rest = split_off_after_gap(&mut chain);
        Ok(ReadableSegments { chain, rest, headerless, damage })
    }
}

/// Stores `error` if it is the first damage. Errors other than damage are returned.
fn record_damage(first_damage: &mut Option<WalError>, error: WalError) -> Result<(), WalError> {
    if !matches!(error, WalError::Damaged { .. }) {
        return Err(error);
    }
    first_damage.get_or_insert(error);
    Ok(())
}

/// Removes and returns the segments after the first gap in the sequence numbers.
fn split_off_after_gap(segments: &mut Vec<Segment>) -> Vec<Segment> {
    let is_gap = |pair: &[Segment]| pair[1].header.sequence != pair[0].header.sequence + 1;
    match segments.windows(2).position(is_gap) {
        Some(before_gap) => segments.split_off(before_gap + 1),
        None => Vec::new(),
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
    Some(Segment { slot, header, stale_copy })
}

/// Reads copy 0 or 1 of the header. A copy that lies beyond the end of the file is invalid.
fn read_header_copy<D: Disk>(
    disk: &mut D,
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

/// Searches a slot without a valid header for batches, to find the newest segment that it held.
fn scan_spare<D: Disk>(disk: &mut D, slot: Slot, bytes: u64) -> Result<Spare, WalError> {
    if !bytes.is_multiple_of(BLOCK) || bytes < SEGMENT_BLOCKS_MIN * BLOCK {
        let next_block_boundary = (bytes + 1).next_multiple_of(BLOCK);
        return Err(wrong_size(disk, slot, bytes, next_block_boundary));
    }

    let mut max_sequence = None;
    let mut offset = BATCHES_START;
    while offset < bytes {
        let chunk = read_slot(disk, slot, offset, READ_BYTES.min(bytes - offset))?;
        for block in chunk.chunks_exact(BLOCK as usize) {
            max_sequence = max_sequence.max(claimed_sequence(block));
        }
        offset += chunk.len() as u64;
    }

    Ok(Spare { slot, bytes, max_sequence })
}

/// Builds the error for a file that has the size `bytes`, although `written` bytes were written.
pub(super) fn wrong_size<D: Disk>(disk: &D, slot: Slot, bytes: u64, written: u64) -> WalError {
    let what = format!(
        "the file is {bytes} bytes long, but at least {written} were written. A power cut cannot \
         cause this"
    );
    WalError::Damaged { file: disk.file(slot), offset: bytes, what }
}
