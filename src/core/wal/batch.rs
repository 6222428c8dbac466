//! The on-disk format of a batch: the group of records that one sync makes durable.
//!
//! All numbers are little-endian. A batch starts at the boundary of a 4 KiB block, and is padded
//! with zeros to the next boundary. A *segment* is the content of one WAL file. Files are reused,
//! so they may still hold *stale* batches of an earlier segment.
//!
//! ```text
//! offset  bytes
//!      0      8  magic "SolderBt"
//!      8      8  sequence number of its segment
//!     16      8  batch number: 1, 2, 3, ...
//!     24      4  size of the payload
//!     28      4  number of records in the payload
//!     32      4  CRC of the payload
//!     36      4  CRC of bytes 0..36
//!     40     ..  payload: the records
//!            ..  padding: an optional `trailer`, then zeros that no CRC covers
//! ```
//!
//! Both CRCs start from the *seed*, a random number in the header of the batch's segment. The first
//! three fields do not depend on the seed. Even if the seed is lost, they distinguish a current
//! batch from a stale batch, and a damaged batch from none.
//!
//! The header has its own CRC, so that a batch with a lost payload still proves that the previous
//! batch was synced.

use std::ops::RangeInclusive;

use super::format::{crc, rewind_crc, u32_at, u64_at};

const MAGIC: &[u8; 8] = b"SolderBt";
pub(super) const BATCH_HEADER_BYTES: usize = 40;

const SEQUENCE_OFFSET: usize = 8;
const NUMBER_OFFSET: usize = 16;
const PAYLOAD_BYTES_OFFSET: usize = 24;
const RECORDS_OFFSET: usize = 28;
const PAYLOAD_CRC_OFFSET: usize = 32;
const HEADER_CRC_OFFSET: usize = 36;

/// The first bytes of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    pub sequence: u64,
    pub number: u64,
    pub payload_bytes: u32,
    pub records: u32,
    pub(super) payload_crc: u32,
}

impl BatchHeader {
    pub(super) fn new(
        sequence: u64,
        number: u64,
        records: u32,
        payload: &[u8],
        seed: u32,
    ) -> BatchHeader {
        let payload_bytes = u32::try_from(payload.len()).expect("a batch fits in a segment");
        BatchHeader { sequence, number, payload_bytes, records, payload_crc: crc(seed, &[payload]) }
    }

    pub(super) fn encode(&self, seed: u32, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend(MAGIC);
        out.extend(self.sequence.to_le_bytes());
        out.extend(self.number.to_le_bytes());
        out.extend(self.payload_bytes.to_le_bytes());
        out.extend(self.records.to_le_bytes());
        out.extend(self.payload_crc.to_le_bytes());

        let header_crc = crc(seed, &[&out[start..]]);
        out.extend(header_crc.to_le_bytes());
    }

    /// Returns `None` if the header is incomplete, corrupt, or was written with a different seed.
    pub(super) fn decode(bytes: &[u8], seed: u32) -> Option<BatchHeader> {
        let bytes = bytes.get(..BATCH_HEADER_BYTES)?;
        if !bytes.starts_with(MAGIC) {
            return None;
        }
        if crc(seed, &[&bytes[..HEADER_CRC_OFFSET]]) != u32_at(bytes, HEADER_CRC_OFFSET) {
            return None;
        }

        Some(BatchHeader {
            sequence: u64_at(bytes, SEQUENCE_OFFSET),
            number: u64_at(bytes, NUMBER_OFFSET),
            payload_bytes: u32_at(bytes, PAYLOAD_BYTES_OFFSET),
            records: u32_at(bytes, RECORDS_OFFSET),
            payload_crc: u32_at(bytes, PAYLOAD_CRC_OFFSET),
        })
    }

    /// Like `decode`, but one byte may be wrong. Finds only the batches of segment `sequence` from
    /// `number_min` on.
    pub(super) fn decode_damaged(
        bytes: &[u8],
        seed: u32,
        sequence: u64,
        number_min: u64,
    ) -> Option<BatchHeader> {
        let bytes: [u8; BATCH_HEADER_BYTES] = *bytes.first_chunk()?;
        if !resembles_batch(&bytes, sequence, number_min..=u64::MAX) {
            return None;
        }

        let decode_with = |offset: usize, mask: u8| {
            let mut candidate = bytes;
            candidate[offset] ^= mask;
            BatchHeader::decode(&candidate, seed)
        };
        let header = (0..BATCH_HEADER_BYTES)
            .find_map(|offset| (0..=u8::MAX).find_map(|mask| decode_with(offset, mask)))?;
        (header.sequence == sequence && header.number >= number_min).then_some(header)
    }

    /// Decodes a header whose seed is lost, and derives the seed from its CRC. Some seed fits any
    /// bytes, so the caller must confirm it with `matches_payload`.
    pub(super) fn decode_without_seed(bytes: &[u8]) -> Option<(BatchHeader, u32)> {
        let bytes = bytes.get(..BATCH_HEADER_BYTES)?;
        let mut seed = crc(0, &[&bytes[..HEADER_CRC_OFFSET]]) ^ u32_at(bytes, HEADER_CRC_OFFSET);
        for _ in 0..HEADER_CRC_OFFSET {
            seed = rewind_crc(seed);
        }
        Some((BatchHeader::decode(bytes, seed)?, seed))
    }

    pub(super) fn matches_payload(&self, payload: &[u8], seed: u32) -> bool {
        crc(seed, &[payload]) == self.payload_crc
    }
}

/// Returns whether `block` is the damaged start of an expected batch. It is enough for two of the
/// three unseeded fields to match, since the third may be the damaged one. Stale data from an
/// earlier use of the file has a different sequence and a different number.
pub(super) fn resembles_batch(block: &[u8], sequence: u64, numbers: RangeInclusive<u64>) -> bool {
    let field_matches = [
        block.starts_with(MAGIC),
        u64_at(block, SEQUENCE_OFFSET) == sequence,
        numbers.contains(&u64_at(block, NUMBER_OFFSET)),
    ];
    let matching_fields = field_matches.into_iter().filter(|&matches| matches).count();
    matching_fields >= 2
}

/// Returns the segment sequence in a block that looks like the start of batch `number_min` or a
/// later batch. It does not check the CRC, because it is meant for segments whose seed is lost.
pub(super) fn claimed_sequence(block: &[u8], number_min: u64) -> Option<u64> {
    if !block.starts_with(MAGIC) || u64_at(block, NUMBER_OFFSET) < number_min {
        return None;
    }
    Some(u64_at(block, SEQUENCE_OFFSET))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_bit_of_the_header_is_checked() {
        let header = BatchHeader::new(3, 17, 1, b"payload", 0xfeed);
        let mut good = Vec::new();
        header.encode(0xfeed, &mut good);

        assert_eq!(good.len(), BATCH_HEADER_BYTES);
        assert_eq!(BatchHeader::decode(&good, 0xfeed), Some(header));
        assert_eq!(BatchHeader::decode(&good, 0xbeef), None, "another seed");

        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);

            assert_eq!(BatchHeader::decode(&bad, 0xfeed), None, "bit {bit}");
            assert!(resembles_batch(&bad, 3, 17..=17), "bit {bit}");
        }
    }
}
