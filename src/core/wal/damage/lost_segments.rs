//! Recognizes segments that are missing, are truncated, or have lost both copies of their header.
//!
//! A slot without a readable header only counts as spare if none of its batches could belong to the
//! chain or follow it. A header is synced before its segment's first batch, so a torn header can
//! only be followed by zeros or stale data. A segment that has lost both copies of its header is
//! still readable if its first batch is intact, because that batch reveals the seed of the CRCs.

use std::mem;

use solder_base::types::Index;

use crate::batch::{BATCH_HEADER_BYTES, BatchHeader, claimed_sequence};
use crate::disk::{Slot, SlotReader, read_slot};
use crate::error::{WalDamage, WalError};
use crate::format::{BATCHES_START, BLOCK, SEGMENT_BLOCKS_MIN, block_start};
use crate::header::SegmentHeader;
use crate::layout::{READ_BYTES, Segment, SegmentLayout, Spare};

/// Finds the spare slots that are really segments of the chain, and have lost their header.
pub(crate) fn add_headerless_segments(
    layout: &mut SegmentLayout,
    disk: &mut impl SlotReader,
    applied: Option<Index>,
) -> Result<(), WalError> {
    // An older segment without a header is normal after a power cut during the reuse of its
    // slot, unless the store still needs that segment.
    let headers = layout.chain.iter().map(|segment| &segment.header);
    let needs_older = applied
        .is_some_and(|applied| headers.clone().all(|header| header.preceding.index > applied));
    let oldest = headers.map(|header| header.sequence).min().filter(|_| !needs_older).unwrap_or(1);

    for spare in mem::take(&mut layout.spares) {
        if spare.max_sequence >= oldest {
            layout.damage.get_or_insert(lost_header(disk, spare.slot, spare.max_sequence));
        }
        match segment_from_first_batch(disk, spare.slot, spare.bytes, oldest)? {
            Some(segment) => layout.chain.push(segment),
            None => layout.spares.push(spare),
        }
    }
    Ok(())
}

/// Returns the damage if a spare may have held a segment after segment `newest`.
pub(crate) fn may_follow(spare: &Spare, disk: &impl SlotReader, newest: u64) -> Option<WalDamage> {
    if spare.bytes < SEGMENT_BLOCKS_MIN * BLOCK {
        return invalid_size(disk, spare.slot, spare.bytes);
    }
    (spare.max_sequence > newest).then(|| lost_header(disk, spare.slot, spare.max_sequence))
}

/// Identifies a segment from `sequence_min` on by its first batch. No later batch will do, because
/// any later block could be part of a client's value.
pub(crate) fn segment_from_first_batch(
    disk: &mut impl SlotReader,
    slot: Slot,
    bytes: u64,
    sequence_min: u64,
) -> Result<Option<Segment>, WalError> {
    let Ok(segment_bytes) = u32::try_from(bytes) else { return Ok(None) };
    if invalid_size(disk, slot, bytes).is_some() {
        return Ok(None);
    }

    let start = read_slot(disk, slot, BATCHES_START, BATCH_HEADER_BYTES as u64)?;
    let Some((batch, crc_seed)) = BatchHeader::decode_without_seed(&start) else { return Ok(None) };
    let payload_offset = BATCHES_START + BATCH_HEADER_BYTES as u64;
    let payload_bytes = u64::from(batch.payload_bytes);
    if batch.sequence < sequence_min || payload_offset + payload_bytes > bytes {
        return Ok(None);
    }
    if !batch.matches_payload(&read_slot(disk, slot, payload_offset, payload_bytes)?, crc_seed) {
        return Ok(None);
    }

    let header = SegmentHeader {
        sequence: batch.sequence,
        first_batch: batch.number,
        crc_seed,
        segment_bytes,
        ..SegmentHeader::default()
    };
    Ok(Some(Segment { has_header: false, ..Segment::new(slot, header) }))
}

/// Returns the highest segment sequence that a batch from `number_min` on claims, or 0.
pub(crate) fn find_claim(
    disk: &mut impl SlotReader,
    slot: Slot,
    bytes: u64,
    number_min: u64,
) -> Result<u64, WalError> {
    let end = block_start(bytes);
    let mut max_sequence = None;
    for offset in (BATCHES_START..end).step_by(READ_BYTES as usize) {
        let chunk = read_slot(disk, slot, offset, READ_BYTES.min(end - offset))?;
        for block in chunk.as_chunks::<{ BLOCK as usize }>().0 {
            max_sequence = max_sequence.max(claimed_sequence(block, number_min));
        }
    }
    Ok(max_sequence.unwrap_or(0))
}

/// Returns the damage if `next` does not directly follow `previous`.
pub(crate) fn missing_segment(
    disk: &impl SlotReader,
    previous: &Segment,
    next: &Segment,
) -> Option<WalDamage> {
    let expected = previous.header.sequence + 1;
    let found = next.header.sequence;
    if found == expected {
        return None;
    }

    let what = format!("segment {expected} is missing (found segment {found})");
    Some(WalDamage::at(disk, next.slot, 0, what))
}

pub(crate) fn lost_header(disk: &impl SlotReader, slot: Slot, sequence: u64) -> WalDamage {
    let what = format!("both copies of the header of segment {sequence} are unreadable");
    WalDamage::at(disk, slot, 0, what)
}

/// Returns the damage if no segment can have this size.
pub(crate) fn invalid_size(disk: &impl SlotReader, slot: Slot, bytes: u64) -> Option<WalDamage> {
    if bytes.is_multiple_of(BLOCK) && bytes >= SEGMENT_BLOCKS_MIN * BLOCK {
        return None;
    }
    Some(wrong_size(disk, slot, bytes, (bytes + 1).next_multiple_of(BLOCK)))
}

/// Describes a file that has the size `bytes`, although `written` bytes were written.
pub(crate) fn wrong_size(
    disk: &impl SlotReader,
    slot: Slot,
    bytes: u64,
    written: u64,
) -> WalDamage {
    let what = format!(
        "the file is {bytes} bytes long, but at least {written} were written. A power cut cannot \
         cause this"
    );
    WalDamage::at(disk, slot, bytes, what)
}
