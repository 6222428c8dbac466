//! The on-disk format of a segment header. A *segment* is the part of the WAL that one file holds.
//! Its header is stored twice, in blocks 0 and 1. All numbers are little-endian.
//!
//! ```text
//! offset  bytes
//!      0      8  magic "SolderWl"                       \
//!      8      4  format version                         |  the same in every version
//!     12      4  CRC of this block without this field   /
//!     16      8  sequence number: 1, 2, 3, ...; a reused file gets a new one
//!     24      8  number of its first batch
//!     32      8  cluster
//!     40      8  member
//!     48      8  preceding entry: index                 \
//!     56      8  preceding entry: term                  |  needed once all earlier
//!     64      8  hard state: term                       |  segments have been reused
//!     72      8  hard state: vote, 0 is none            /
//!     80      4  seed of the CRCs of all its batches, random
//!     84      4  size of the segment
//!     88      2  number of voters                       \  the members when the
//!     90      2  number of learners                     /  segment was started
//!     92      4  zeros
//!     96     8n  member ids, voters first; ids beyond the 400th are not written
//!            ..  zeros
//! ```
//!
//! The random seed ensures that neither stale data from an earlier use of the file nor bytes that a
//! client puts into a value can pass as a valid batch.

use solder_base::types::{ClusterId, EntryId, HardState, Membership, NodeId, Term};

use super::format::{BLOCK, VERSION, VERSION_MIN, crc, u16_at, u32_at, u64_at};

const MAGIC: &[u8; 8] = b"SolderWl";

const VERSION_OFFSET: usize = 8;
const CRC_OFFSET: usize = 12;
const CRC_END: usize = CRC_OFFSET + size_of::<u32>();
const IDS_OFFSET: usize = 96;

/// The maximum number of member ids in a header, far more than any real cluster has. The stored
/// counts are exact regardless, and show whether there is more than one voter.
const IDS_MAX: usize = 400;

/// The header of a segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentHeader {
    /// The format version in which the segment was written.
    pub version: u32,
    pub sequence: u64,
    pub first_batch: u64,
    pub cluster: ClusterId,
    pub member: NodeId,
    /// The last entry before this segment.
    pub preceding: EntryId,
    pub hard_state: HardState,
    pub crc_seed: u32,
    pub segment_bytes: u32,
    /// The voters and learners when the segment was started.
    pub members: Membership,
}

/// One of the two copies of a header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum HeaderCopy {
    Valid(SegmentHeader),
    /// Intact, but in an unsupported format version.
    Unsupported(u32),
    /// Zeros, torn, damaged, or cut off.
    Invalid,
}

impl SegmentHeader {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut block = Vec::with_capacity(BLOCK as usize);
        block.extend(MAGIC);
        block.extend(self.version.to_le_bytes());
        block.extend([0; 4]); // The CRC is filled in last.

        block.extend(self.sequence.to_le_bytes());
        block.extend(self.first_batch.to_le_bytes());
        block.extend(self.cluster.0.to_le_bytes());
        block.extend(self.member.0.to_le_bytes());

        let vote = self.hard_state.vote.unwrap_or_default();
        block.extend(self.preceding.index.0.to_le_bytes());
        block.extend(self.preceding.term.0.to_le_bytes());
        block.extend(self.hard_state.term.0.to_le_bytes());
        block.extend(vote.0.to_le_bytes());

        block.extend(self.crc_seed.to_le_bytes());
        block.extend(self.segment_bytes.to_le_bytes());
        encode_members(&self.members, &mut block);
        block.resize(BLOCK as usize, 0);

        let checksum = block_crc(&block);
        block[CRC_OFFSET..CRC_END].copy_from_slice(&checksum.to_le_bytes());
        block
    }

    pub(super) fn decode(block: &[u8]) -> HeaderCopy {
        if block.len() != BLOCK as usize || !block.starts_with(MAGIC) {
            return HeaderCopy::Invalid;
        }
        if block_crc(block) != u32_at(block, CRC_OFFSET) {
            return HeaderCopy::Invalid;
        }

        match u32_at(block, VERSION_OFFSET) {
            VERSION_MIN..=VERSION => HeaderCopy::Valid(SegmentHeader::decode_fields(block)),
            version => HeaderCopy::Unsupported(version),
        }
    }

    /// Decodes a verified block. The offsets are those of the layout at the top of this file.
    fn decode_fields(block: &[u8]) -> SegmentHeader {
        let preceding_index = u64_at(block, 48);
        let preceding_term = u64_at(block, 56);
        let vote = match u64_at(block, 72) {
            0 => None,
            id => Some(NodeId(id)),
        };

        SegmentHeader {
            version: u32_at(block, VERSION_OFFSET),
            sequence: u64_at(block, 16),
            first_batch: u64_at(block, 24),
            cluster: ClusterId(u64_at(block, 32)),
            member: NodeId(u64_at(block, 40)),
            preceding: EntryId::new(preceding_term, preceding_index),
            hard_state: HardState { term: Term(u64_at(block, 64)), vote },
            crc_seed: u32_at(block, 80),
            segment_bytes: u32_at(block, 84),
            members: decode_members(block),
        }
    }
}

/// Returns the CRC of a header block, which covers everything except the CRC field.
fn block_crc(block: &[u8]) -> u32 {
    crc(0, &[&block[..CRC_OFFSET], &block[CRC_END..]])
}

fn encode_members(members: &Membership, block: &mut Vec<u8>) {
    let voter_count = u16::try_from(members.voters.len()).unwrap_or(u16::MAX);
    let learner_count = u16::try_from(members.learners.len()).unwrap_or(u16::MAX);
    block.extend(voter_count.to_le_bytes());
    block.extend(learner_count.to_le_bytes());
    block.extend([0; 4]);
    assert_eq!(block.len(), IDS_OFFSET, "the header does not match the documented layout");

    for id in members.voters.iter().chain(&members.learners).take(IDS_MAX) {
        block.extend(id.0.to_le_bytes());
    }
}

fn decode_members(block: &[u8]) -> Membership {
    let voter_count = usize::from(u16_at(block, 88));
    let learner_count = usize::from(u16_at(block, 90));

    let (id_fields, _) = block[IDS_OFFSET..].as_chunks::<{ size_of::<u64>() }>();
    let mut ids = id_fields.iter().take(IDS_MAX).map(|field| NodeId(u64_at(field, 0)));
    let voters = ids.by_ref().take(voter_count).collect();
    let learners = ids.take(learner_count).collect();
    Membership { voters, learners, ..Membership::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> SegmentHeader {
        SegmentHeader {
            version: VERSION,
            sequence: 3,
            first_batch: 17,
            cluster: ClusterId(0xc1),
            member: NodeId(0xa),
            preceding: EntryId::new(4, 99),
            hard_state: HardState { term: Term(5), vote: Some(NodeId(0xb)) },
            crc_seed: 0x1234_5678,
            segment_bytes: 4 << 20,
            members: Membership {
                voters: [NodeId(0xa), NodeId(0xb)].into(),
                learners: [NodeId(0xc)].into(),
                ..Membership::default()
            },
        }
    }

    #[test]
    fn a_header_is_decoded_as_encoded() {
        for version in VERSION_MIN..=VERSION {
            let header = SegmentHeader { version, ..header() };
            assert_eq!(SegmentHeader::decode(&header.encode()), HeaderCopy::Valid(header));
        }
    }

    #[test]
    fn every_bit_is_checked() {
        let good = header().encode();

        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SegmentHeader::decode(&bad), HeaderCopy::Invalid, "bit {bit}");
        }
    }

    #[test]
    fn another_version_is_recognized() {
        let newer = SegmentHeader { version: VERSION + 1, ..header() };
        assert_eq!(SegmentHeader::decode(&newer.encode()), HeaderCopy::Unsupported(VERSION + 1));
    }

    #[test]
    fn ids_beyond_the_limit_are_left_out() {
        let members = Membership::from_voters((1..=1000).map(NodeId));
        let block = SegmentHeader { members, ..header() }.encode();

        let HeaderCopy::Valid(decoded) = SegmentHeader::decode(&block) else {
            panic!("expected a valid header");
        };

        assert_eq!(decoded.members.voters.len(), IDS_MAX);
    }
}
