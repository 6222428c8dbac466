//! What a restore reads: one of Solder's snapshots, or another format that is converted on the fly.

use std::path::Path;

use solder_base::types::Revision;

use super::{Block, Head, SnapshotError};

/// A snapshot as a sequence of blocks. A restore calls `head` once, then `next_block` repeatedly.
pub trait BlockSource {
    fn path(&self) -> &Path;

    fn head(&mut self) -> Result<Box<Head>, SnapshotError>;

    /// Returns the next block after the head, or `None` once the whole file has been verified.
    fn next_block(&mut self) -> Result<Option<Block>, SnapshotError>;

    /// The newest compaction whose obsolete records are all absent from the blocks. If it is older
    /// than `head.compacted`, the restored store deletes the remaining records itself.
    fn finished_compaction(&self, head: &Head) -> Revision {
        head.compacted
    }

    /// An error about the blocks that were read last.
    fn corrupt(&self, what: &'static str) -> SnapshotError;
}
