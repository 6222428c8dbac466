//! Sizes and helpers that all parts of the format use.

/// The unit of writes. When a flash card writes a part of a block, it reads the rest first, and may lose the whole block when the
/// power fails.
pub const BLOCK: u64 = 4096;

/// The format of segments that this build begins.
///
/// - 1: as drawn in `header`, `batch` and `record`, without `Record::Committed`.
/// - 2: the same with that record. A build that knows only version 1 would take the record for damage, so it must refuse the
///   segment.
pub const VERSION: u32 = 2;

/// The oldest format that can be read. Old segments stay as they are, and the next write begins a new one.
pub(super) const VERSION_MIN: u32 = 1;

/// Both copies of the header are before the first batch.
pub const BATCHES_AT: u64 = 2 * BLOCK;

/// A segment must have room for at least one batch.
pub(super) const SEGMENT_BLOCKS_MIN: u64 = 3;

pub(super) fn u16_at(bytes: &[u8], at: usize) -> u16 {
    u16::from_le_bytes(bytes[at..at + 2].try_into().expect("two bytes"))
}

pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"))
}

pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

/// CRC-32 of `parts`, one after the other, starting with `seed`.
pub(super) fn crc(seed: u32, parts: &[&[u8]]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(seed);
    parts.iter().for_each(|part| hasher.update(part));
    hasher.finalize()
}
