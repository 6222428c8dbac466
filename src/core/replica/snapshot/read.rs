//! Reads and verifies a snapshot file, one block at a time.
//!
//! A file consists of a magic number and a version, the blocks, zero padding, and a SHA-256 of
//! everything before it. The blocks are the head, members, leases and records, and an end block
//! with the number of items. Each block's CRC continues the previous one.

use std::fs::File;
use std::io::{BufRead as _, BufReader, ErrorKind, Read};
use std::path::{Path, PathBuf};

use ring::digest::{Context, SHA256};
use serde::de::DeserializeOwned;
use solder_base::types::{Bytes, ClusterId, EntryId, NodeId, Revision};
use solder_mvcc::store::RevRecord;
use solder_wal::crc;

use super::format::{
    BLOCK_HEADER_BYTES, BlockHeader, BlockKind, Counts, Head, LeaseItem, MAGIC, MemberItem,
    SHA_BYTES, VERSION, decode_items, padding_bytes,
};
use super::{BlockSource, FileKind, SnapshotError, envelope};

/// The size of one read from the file: about two blocks.
const BUFFER_BYTES: usize = 64 << 10;

/// A part of the snapshot, in order. The head comes first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Block {
    Head(Box<Head>),
    Members(Vec<MemberItem>),
    Leases(Vec<LeaseItem>),
    Records(Vec<RevRecord>),
}

/// A summary of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotSummary {
    /// The CRC of the last block, which covers all blocks before it. It is not the file's SHA-256.
    pub hash: u32,
    pub cluster: ClusterId,
    pub applied: EntryId,
    pub revision: Revision,
    pub compacted: Revision,
    /// The number of records: changes of keys.
    pub total_keys: u64,
    pub leases: u64,
    /// The size of the file.
    pub total_size: u64,
    pub version: u32,
}

/// A snapshot file that is being read.
pub struct BlockReader {
    path: PathBuf,
    file: BufReader<File>,
    skip_hash_check: bool,
    /// The hash of everything that was read.
    sha: Context,
    offset: u64,
    /// The offset of the snapshot in the file. It is 0 unless the file has an envelope.
    start: u64,
    /// The CRC of the last block, which the next block continues.
    crc: u32,
    /// The kind of the last block.
    last: Option<BlockKind>,
    counts: Counts,
}

impl BlockReader {
    /// With `skip_hash_check`, the sha256 at the end may be wrong or missing. All other checks are
    /// made.
    pub fn open(path: &Path, skip_hash_check: bool) -> Result<BlockReader, SnapshotError> {
        let file =
            File::open(path).map_err(|error| SnapshotError::io(path, "cannot be opened", error))?;
        let mut reader = BlockReader {
            path: path.to_path_buf(),
            file: BufReader::with_capacity(BUFFER_BYTES, file),
            skip_hash_check,
            sha: Context::new(&SHA256),
            offset: 0,
            start: 0,
            crc: 0,
            last: None,
            counts: Counts::default(),
        };

        reader.check_kind()?;
        reader.read_preamble()?;
        Ok(reader)
    }

    /// Reads and checks the magic number and the version.
    fn read_preamble(&mut self) -> Result<(), SnapshotError> {
        let mut magic = [0; MAGIC.len()];
        self.read_exact(&mut magic)?;
        if magic == *envelope::MAGIC {
            self.start = envelope::read(&mut self.file, &self.path, |_| {})?;
            self.offset = self.start;
            self.sha = Context::new(&SHA256);
            self.read_exact(&mut magic)?;
        }
        if magic != *MAGIC {
            return Err(self.corrupt_at(0, "the snapshot header is missing"));
        }

        let mut version = [0; size_of::<u32>()];
        self.read_exact(&mut version)?;
        self.crc = crc(0, &[&magic, &version]);
        match u32::from_le_bytes(version) {
            VERSION => Ok(()),
            version => Err(SnapshotError::Version { path: self.path.clone(), version }),
        }
    }

    /// Fails if the file is recognizably something else. Consumes nothing.
    fn check_kind(&mut self) -> Result<(), SnapshotError> {
        let path = self.path.clone();
        let start = self
            .file
            .fill_buf()
            .map_err(|error| SnapshotError::io(&path, "cannot be read", error))?;

        match FileKind::of(start) {
            Some(FileKind::Backup) | None => Ok(()),
            Some(FileKind::Etcd) => Err(SnapshotError::Etcd { path }),
            Some(kind) => Err(SnapshotError::WrongFile { path, kind }),
        }
    }

    /// Returns the next block, or `None` once the whole file has been read and verified.
    pub fn next_block(&mut self) -> Result<Option<Block>, SnapshotError> {
        let at = self.offset;
        let (kind, bytes) = self.read_block()?;
        self.check_order(at, kind)?;

        let block = match kind {
            BlockKind::Head => Block::Head(Box::new(self.single_item(at, &bytes)?)),
            BlockKind::Members => Block::Members(self.items(at, &bytes)?),
            BlockKind::Leases => Block::Leases(self.items(at, &bytes)?),
            BlockKind::Records => Block::Records(self.items(at, &bytes)?),
            BlockKind::End => {
                self.check_counts(at, &bytes)?;
                self.read_trailer()?;
                return Ok(None);
            }
        };

        self.count_items(&block);
        Ok(Some(block))
    }

    /// Reads a block and verifies its CRC. Returns its kind and its encoded items.
    fn read_block(&mut self) -> Result<(BlockKind, Vec<u8>), SnapshotError> {
        let at = self.offset;
        let mut header = [0; BLOCK_HEADER_BYTES];
        self.read_exact(&mut header)?;
        let Some(header) = BlockHeader::decode(&header) else {
            return Err(self.corrupt_at(at, "a block header is invalid"));
        };

        let mut items = vec![0; header.len as usize];
        self.read_exact(&mut items)?;
        let Some(crc) = header.check(self.crc, &items) else {
            return Err(self.corrupt_at(at, "the checksum is wrong"));
        };

        self.crc = crc;
        Ok((header.kind, items))
    }

    /// Checks the order: the head comes first, and only once. The other kinds follow in the order
    /// of `BlockKind`.
    fn check_order(&mut self, at: u64, kind: BlockKind) -> Result<(), SnapshotError> {
        let follows = match self.last {
            None => kind == BlockKind::Head,
            Some(last) => kind != BlockKind::Head && kind >= last,
        };

        self.last = Some(kind);
        if follows { Ok(()) } else { Err(self.corrupt_at(at, "a block is in the wrong place")) }
    }

    /// Decodes the items of the block at offset `at`.
    fn items<T: DeserializeOwned>(&self, at: u64, bytes: &[u8]) -> Result<Vec<T>, SnapshotError> {
        decode_items(bytes).ok_or_else(|| self.corrupt_at(at, "a block has invalid contents"))
    }

    /// Like `items`, for a block that must have exactly one item.
    fn single_item<T: DeserializeOwned>(&self, at: u64, bytes: &[u8]) -> Result<T, SnapshotError> {
        let mut items = self.items(at, bytes)?;
        if items.len() != 1 {
            return Err(self.corrupt_at(at, "a block has invalid contents"));
        }
        Ok(items.remove(0))
    }

    fn count_items(&mut self, block: &Block) {
        match block {
            Block::Head(_) => {}
            Block::Members(members) => self.counts.members += members.len() as u64,
            Block::Leases(leases) => self.counts.leases += leases.len() as u64,
            Block::Records(records) => self.counts.records += records.len() as u64,
        }
    }

    /// Checks the counts in the end block against the items that were read.
    fn check_counts(&self, at: u64, items: &[u8]) -> Result<(), SnapshotError> {
        let counts: Counts = self.single_item(at, items)?;
        if counts != self.counts {
            let what = format!("expected {counts:?}, found {:?}", self.counts);
            return Err(self.corrupt_at(at, &what));
        }
        Ok(())
    }

    /// Checks the padding and the SHA-256 after the end block, and that nothing follows.
    fn read_trailer(&mut self) -> Result<(), SnapshotError> {
        let padding = padding_bytes(self.offset - self.start);
        // Read one byte more than expected, to detect trailing data.
        let mut trailer = self.file.by_ref().take((padding + SHA_BYTES) as u64 + 1);
        let mut rest = Vec::new();
        trailer
            .read_to_end(&mut rest)
            .map_err(|error| SnapshotError::io(&self.path, "cannot be read", error))?;

        // The padding is optional. If the rest is exactly as long as a sha256, there is none to
        // skip.
        let has_padding = rest.len() != SHA_BYTES
            && rest.len() >= padding
            && rest[..padding].iter().all(|&byte| byte == 0);
        if has_padding {
            self.sha.update(&rest[..padding]);
            self.offset += padding as u64;
            rest.drain(..padding);
        }

        self.check_sha(&rest)
    }

    /// Checks that the rest of the file is the SHA-256 of everything before it.
    fn check_sha(&mut self, rest: &[u8]) -> Result<(), SnapshotError> {
        let at = self.offset;
        let sha = self.sha.clone().finish();
        self.offset += rest.len() as u64;

        match rest.len() {
            SHA_BYTES if self.skip_hash_check || rest == sha.as_ref() => Ok(()),
            0 if self.skip_hash_check => Ok(()),
            SHA_BYTES => Err(self.corrupt_at(at, "the sha256 is wrong")),
            0..SHA_BYTES => Err(self.corrupt_at(at, "the sha256 is missing or incomplete")),
            _ => Err(self.corrupt_at(at, "the file has trailing data")),
        }
    }

    /// Fills `buffer` from the file, and adds it to the hash.
    fn read_exact(&mut self, buffer: &mut [u8]) -> Result<(), SnapshotError> {
        match self.file.read_exact(buffer) {
            Ok(()) => {
                self.sha.update(&*buffer);
                self.offset += buffer.len() as u64;
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                Err(self.corrupt("the file is truncated"))
            }
            Err(error) => Err(SnapshotError::io(&self.path, "cannot be read", error)),
        }
    }

    fn corrupt_at(&self, offset: u64, what: &str) -> SnapshotError {
        SnapshotError::Corrupt { path: self.path.clone(), offset, what: what.to_string() }
    }

    /// A summary of everything that was read so far. `head` is the first block.
    fn summary(&self, head: &Head) -> SnapshotSummary {
        SnapshotSummary {
            hash: self.crc,
            cluster: head.cluster,
            applied: head.applied,
            revision: head.revision,
            compacted: head.compacted,
            total_keys: self.counts.records,
            leases: self.counts.leases,
            total_size: self.offset,
            version: VERSION,
        }
    }
}

impl BlockSource for BlockReader {
    fn path(&self) -> &Path {
        &self.path
    }

    fn next_block(&mut self) -> Result<Option<Block>, SnapshotError> {
        BlockReader::next_block(self)
    }

    fn corrupt(&self, what: &'static str) -> SnapshotError {
        self.corrupt_at(self.offset, what)
    }

    fn head(&mut self) -> Result<Box<Head>, SnapshotError> {
        match self.next_block()? {
            Some(Block::Head(head)) => Ok(head),
            other => unreachable!("`check_order` lets nothing come first but the head: {other:?}"),
        }
    }
}

/// Returns the encoded row of each member by ID. ID 0 holds the cluster's settings. Stops after the
/// members, so the rest of the file is not verified.
pub fn members(path: &Path) -> Result<Vec<(NodeId, Bytes)>, SnapshotError> {
    let skip_hash_check = false;
    let mut reader = BlockReader::open(path, skip_hash_check)?;
    reader.head()?;

    let mut all = Vec::new();
    while let Some(Block::Members(members)) = reader.next_block()? {
        all.extend(members);
    }
    Ok(all)
}

/// Reads the whole snapshot. Needs the memory of one block.
pub fn verify(path: &Path, skip_hash_check: bool) -> Result<SnapshotSummary, SnapshotError> {
    let mut reader = BlockReader::open(path, skip_hash_check)?;
    let head = reader.head()?;

    // Reading a block verifies it.
    while reader.next_block()?.is_some() {}
    Ok(reader.summary(&head))
}
