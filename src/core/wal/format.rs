//! Constants and helpers for the WAL's on-disk format.
//!
//! Each file holds one *segment*: two copies of a header, then *batches* of records. Headers and
//! batches occupy whole blocks, and store their numbers little-endian.

/// The unit of writes. To write part of a block, a flash card has to rewrite all of it, and it may
/// lose the whole block if the power fails.
pub const BLOCK: u64 = 4096;

/// The format version of new segments.
///
/// - 1: the layout shown in `header`, `batch` and `record`, without `Record::Committed`.
/// - 2: adds `Record::Committed`. A reader that only supports format 1 would mistake that record
///   for corruption, so it must reject the segment.
pub const VERSION: u32 = 2;

/// The oldest readable format. Old segments are left unchanged, and the next write starts a new
/// segment.
pub(super) const VERSION_MIN: u32 = 1;

/// The offset of a segment's first batch, after the two copies of the header.
pub const BATCHES_START: u64 = 2 * BLOCK;

/// The minimum size of a segment: both header copies and one batch.
pub(super) const SEGMENT_BLOCKS_MIN: u64 = 3;

/// Rounds `offset` down to the start of its block.
pub(super) fn block_start(offset: u64) -> u64 {
    offset / BLOCK * BLOCK
}

pub(super) fn u16_at(bytes: &[u8], offset: usize) -> u16 {
    u16::from_le_bytes(bytes[offset..offset + 2].try_into().expect("two bytes"))
}

pub(super) fn u32_at(bytes: &[u8], offset: usize) -> u32 {
    u32::from_le_bytes(bytes[offset..offset + 4].try_into().expect("four bytes"))
}

pub(super) fn u64_at(bytes: &[u8], offset: usize) -> u64 {
    u64::from_le_bytes(bytes[offset..offset + 8].try_into().expect("eight bytes"))
}

/// CRC-32 of `parts`, one after the other, starting with `seed`.
pub fn crc(seed: u32, parts: &[&[u8]]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(seed);
    for part in parts {
        hasher.update(part);
    }
    hasher.finalize()
}

/// Takes the XOR of two CRCs of the same length, and returns what it was one equal byte earlier.
/// CRCs are linear, so this leads back to a changed byte, or to the XOR of their seeds.
pub(super) fn rewind_crc(mut difference: u32) -> u32 {
    const POLYNOMIAL: u32 = 0xedb8_8320;

    for _ in 0..u8::BITS {
        let carry = difference >> 31;
        difference = ((difference ^ (carry * POLYNOMIAL)) << 1) | carry;
    }
    difference
}
