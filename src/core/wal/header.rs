//! The on-disk format of a segment header. The header is stored twice, in blocks 0 and 1.
//!
//! ```text
//! all numbers little-endian
//!
//!   0  8  magic "SolderWl"
//!   8  4  format version
//!  12  4  crc of this block without this field            --- up to here the same in every version
//!  16  8  sequence number: 1, 2, 3, ...; a reused file gets a new one
//!  24  8  number of its first batch
//!  32  8  cluster
//!  40  8  member
//!  48  8  preceding entry: index                          \
//!  56  8  preceding entry: term                           |  needed once all earlier
//!  64  8  hard state: term                                |  segments have been reused
//!  72  8  hard state: vote, 0 is none                     /
//!  80  4  seed of the crc of all its batches, random
//!  84  4  size of the segment
//!  88  2  voters                                          \  the members when the segment was started; ids beyond
//!  90  2  learners                                        /  the 400th are not written
//!  92  4  0
//!  96  8n ids, voters first
//!     ..  zeros
//! ```
//!
//! The random seed ensures that neither stale data from an earlier use of the file nor bytes that a
//! client puts into a value can pass as a valid batch.

use solder_base::types::{ClusterId, EntryId, HardState, Membership, NodeId, Term};

use super::format::{BLOCK, VERSION, VERSION_MIN, crc, u16_at, u32_at, u64_at};

const MAGIC: &[u8; 8] = b"SolderWl";
const IDS_OFFSET: usize = 96;
/// The maximum number of member ids in a header, far more than any real cluster has. The stored
/// counts are exact regardless, and show whether there is more than one voter.
const IDS_MAX: usize = 400;

/// The header of a segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SegmentHeader {
    /// The format's version: see `VERSION`.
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
        let vote = self.hard_state.vote.unwrap_or_default();
        let mut out = Vec::with_capacity(BLOCK as usize);
        out.extend(MAGIC);
        out.extend(self.version.to_le_bytes());
        out.extend([0; 4]);
        for number in [self.sequence, self.first_batch, self.cluster.0, self.member.0] {
            out.extend(number.to_le_bytes());
        }
        for number in
            [self.preceding.index.0, self.preceding.term.0, self.hard_state.term.0, vote.0]
        {
            out.extend(number.to_le_bytes());
        }
        out.extend(self.crc_seed.to_le_bytes());
        out.extend(self.segment_bytes.to_le_bytes());
        for members in [&self.members.voters, &self.members.learners] {
            out.extend(u16::try_from(members.len()).unwrap_or(u16::MAX).to_le_bytes());
        }
        out.extend([0; 4]);
        assert_eq!(out.len(), IDS_OFFSET, "the header does not match the documented layout");
        let ids = self.members.voters.iter().chain(&self.members.learners).take(IDS_MAX);
        ids.for_each(|id| out.extend(id.0.to_le_bytes()));
        out.resize(BLOCK as usize, 0);
        let sum = crc(0, &[&out[..12], &out[16..]]);
        out[12..16].copy_from_slice(&sum.to_le_bytes());
        out
    }

    pub(super) fn decode(block: &[u8]) -> HeaderCopy {
        if block.len() != BLOCK as usize || &block[..8] != MAGIC {
            return HeaderCopy::Invalid;
        }
        if crc(0, &[&block[..12], &block[16..]]) != u32_at(block, 12) {
            return HeaderCopy::Invalid;
        }
        match u32_at(block, 8) {
            VERSION_MIN..=VERSION => HeaderCopy::Valid(SegmentHeader::decode_fields(block)),
            version => HeaderCopy::Unsupported(version),
        }
    }

    fn decode_fields(block: &[u8]) -> SegmentHeader {
        let vote = NodeId(u64_at(block, 72));
        let (voters, learners) = (u16_at(block, 88).into(), u16_at(block, 90).into());
        let mut ids =
            block[IDS_OFFSET..].chunks_exact(8).take(IDS_MAX).map(|id| NodeId(u64_at(id, 0)));
        let voters = ids.by_ref().take(voters).collect();
        let learners = ids.take(learners).collect();
        SegmentHeader {
            version: u32_at(block, 8),
            sequence: u64_at(block, 16),
            first_batch: u64_at(block, 24),
            cluster: ClusterId(u64_at(block, 32)),
            member: NodeId(u64_at(block, 40)),
            preceding: EntryId::new(u64_at(block, 56), u64_at(block, 48)),
            hard_state: HardState {
                term: Term(u64_at(block, 64)),
                vote: (vote != NodeId::default()).then_some(vote),
            },
            crc_seed: u32_at(block, 80),
            segment_bytes: u32_at(block, 84),
            members: Membership { voters, learners, ..Membership::default() },
        }
    }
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
        let crowd = Membership::from_voters((1..=1000).map(NodeId));
        let HeaderCopy::Valid(read) =
            SegmentHeader::decode(&SegmentHeader { members: crowd, ..header() }.encode())
        else {
            panic!("a good header");
        };
        assert_eq!(read.members.voters.len(), IDS_MAX);
    }
}
