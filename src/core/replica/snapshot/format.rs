//! Encodes and decodes the blocks of a snapshot. `mod.rs` shows the layout of the whole file.
//!
//! ```text
//!   block   | kind | length | crc32 | items ..     |
//!           | 1    | 4      | 4     | length bytes |
//! ```
//!
//! A block holds *items* of one kind, such as leases or records, encoded with postcard. Its CRC
//! continues the previous block's CRC, and covers the kind, the length and the items.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use solder_base::types::{
    AlarmKind, Bytes, ClusterId, EntryId, LeaseId, Membership, NodeId, Revision, limits,
};
use solder_mvcc::store::{Lease, TransferTail};
use solder_wal::crc;

pub(super) const MAGIC: &[u8; 8] = b"SolderSn";

/// The format that is written. It is raised when its bytes change.
pub const VERSION: u32 = 1;

/// A block is closed once its items reach this size.
const BLOCK_BYTES: usize = 32 << 10;

/// The largest size of a block. A larger one is refused without reading it.
pub(super) const BLOCK_BYTES_MAX: u32 = 11 << 20;

// A block that is almost full, and one more item: a record with the longest value that a command
// can have.
const _: () =
    assert!(BLOCK_BYTES + limits::LARGE_COMMAND_BYTES_MAX + 4096 < BLOCK_BYTES_MAX as usize);

/// The size of the header before a block's items.
pub(super) const BLOCK_HEADER_BYTES: usize = 9;

/// The positions of the length and the CRC in the header.
const LEN_OFFSET: usize = 1;
const CRC_OFFSET: usize = 5;

pub(super) const SHA_BYTES: usize = 32;

/// The number of zero bytes after the last block, for a stream that is `bytes` long so far.
pub(super) fn padding_bytes(bytes: u64) -> usize {
    // etcd's tools only look for a SHA-256 after a multiple of this size.
    const PAGE_BYTES: u64 = 512;
    (bytes.next_multiple_of(PAGE_BYTES) - bytes) as usize
}

/// The kinds of blocks, in the order in which they appear in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BlockKind {
    Head = 1,
    Members = 2,
    Leases = 3,
    Records = 4,
    End = 5,
}

impl BlockKind {
    fn from_byte(byte: u8) -> Option<BlockKind> {
        match byte {
            1 => Some(BlockKind::Head),
            2 => Some(BlockKind::Members),
            3 => Some(BlockKind::Leases),
            4 => Some(BlockKind::Records),
            5 => Some(BlockKind::End),
            _ => None,
        }
    }
}

/// The state of the store as a whole.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub cluster: ClusterId,
    /// The last entry in the snapshot.
    pub applied: EntryId,
    pub revision: Revision,
    /// -1: never compacted.
    pub compacted: Revision,
    /// A running checksum of the applied changes. It is equal on all members at this entry.
    pub state_hash: u32,
    pub membership: Membership,
    pub alarms: Vec<(NodeId, AlarmKind)>,
}

pub(super) type MemberItem = (NodeId, Bytes);
pub(super) type LeaseItem = (LeaseId, Lease);

/// The number of items of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Counts {
    pub(super) members: u64,
    pub(super) leases: u64,
    pub(super) records: u64,
}

/// A `TransferTail` is everything in a store except the changes of keys.
impl From<&TransferTail> for Head {
    fn from(tail: &TransferTail) -> Head {
        Head {
            cluster: tail.cluster,
            applied: tail.at,
            revision: tail.revision,
            compacted: tail.compacted,
            state_hash: tail.state_hash,
            membership: tail.membership.clone(),
            alarms: tail.alarms.clone(),
        }
    }
}

/// Encodes items into blocks.
#[derive(Debug)]
pub(super) struct Encoder {
    /// Finished blocks.
    pub(super) out: Vec<u8>,
    /// The current block. Its header is not filled in yet.
    block: Vec<u8>,
    kind: BlockKind,
    crc: u32,
    /// The size of everything that is finished, sent or not.
    bytes: u64,
}

impl Encoder {
    pub(super) fn new() -> Encoder {
        let out = [&MAGIC[..], &VERSION.to_le_bytes()].concat();
        let crc = crc(0, &[&out]);
        let bytes = out.len() as u64;
        Encoder { out, block: Vec::new(), kind: BlockKind::Head, crc, bytes }
    }

    /// Ends the last block, and the stream.
    pub(super) fn finish(&mut self) {
        self.close_block();
        self.out.resize(self.out.len() + padding_bytes(self.bytes), 0);
    }

    /// Adds an item. A new block starts when the kind changes or the current block is full.
    pub(super) fn push<T: Serialize>(&mut self, kind: BlockKind, item: &T) {
        if kind != self.kind {
            self.close_block();
        }
        if self.block.is_empty() {
            self.kind = kind;
            self.block.resize(BLOCK_HEADER_BYTES, 0);
        }

        postcard::serialize_with_flavor(item, &mut self.block)
            .expect("writing to a Vec cannot fail");
        if self.block.len() >= BLOCK_HEADER_BYTES + BLOCK_BYTES {
            self.close_block();
        }
    }

    /// Ends the current block.
    fn close_block(&mut self) {
        let len = self.block.len().saturating_sub(BLOCK_HEADER_BYTES);
        if len == 0 {
            return;
        }
        assert!(len <= BLOCK_BYTES_MAX as usize, "a block of {len} bytes of {:?}", self.kind);

        let (header, items) = self.block.split_at_mut(BLOCK_HEADER_BYTES);
        header[0] = self.kind as u8;
        header[LEN_OFFSET..CRC_OFFSET].copy_from_slice(&(len as u32).to_le_bytes());
        self.crc = crc(self.crc, &[&header[..CRC_OFFSET], items]);
        header[CRC_OFFSET..].copy_from_slice(&self.crc.to_le_bytes());

        self.bytes += self.block.len() as u64;
        self.out.append(&mut self.block);
    }
}

/// The header of a block.
#[derive(Clone, Copy, Debug)]
pub(super) struct BlockHeader {
    pub(super) kind: BlockKind,
    pub(super) len: u32,
    crc: u32,
}

impl BlockHeader {
    /// Decodes a header. Returns `None` if its kind or length is invalid.
    pub(super) fn decode(bytes: &[u8; BLOCK_HEADER_BYTES]) -> Option<BlockHeader> {
        let kind = BlockKind::from_byte(bytes[0])?;
        let len = u32::from_le_bytes(*bytes[LEN_OFFSET..].first_chunk()?);
        let crc = u32::from_le_bytes(*bytes[CRC_OFFSET..].first_chunk()?);
        if len == 0 || len > BLOCK_BYTES_MAX {
            return None;
        }

        Some(BlockHeader { kind, len, crc })
    }

    /// Verifies this block's CRC, continuing from the previous block's CRC `previous`. Returns the
    /// CRC if it matches.
    pub(super) fn check(&self, previous: u32, items: &[u8]) -> Option<u32> {
        let crc = crc(previous, &[&[self.kind as u8], &self.len.to_le_bytes(), items]);
        (crc == self.crc).then_some(crc)
    }
}

/// All items of a block. `None`: the bytes are invalid, or more than a block may have.
pub(super) fn decode_items<T: DeserializeOwned>(bytes: &[u8]) -> Option<Vec<T>> {
    let mut items = Vec::new();
    let mut remaining = bytes;
    while !remaining.is_empty() {
        // The encoder closes a block at `BLOCK_BYTES`, so no item starts there or later.
        let offset = bytes.len() - remaining.len();
        if offset >= BLOCK_BYTES {
            return None;
        }

        let (item, rest) = postcard::take_from_bytes(remaining).ok()?;
        items.push(item);
        remaining = rest;
    }
    Some(items)
}
