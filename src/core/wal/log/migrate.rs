//! Continues a WAL that version 0.1 has written. No segment is rewritten: each one stays readable
//! until the store has flushed its entries.
//!
//! - The first release wrote segments of format 1. The next write starts a new segment.
//! - The second release wrote an *unsynced commit mark* where the next batch would go, and that
//!   batch then overwrote it. `scan` and `inspect` accept such a mark.

use solder_base::types::{EntryId, Membership};

use super::Wal;
use crate::disk::Disk;
use crate::error::WalError;
use crate::format::{BLOCK, VERSION};
use crate::record::Record;

/// How a write treats the format of the current segment. A format 1 segment must not get commit
/// marks, because the version that started it cannot read them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteFormat {
    /// The segment has the current format.
    Current,
    /// The segment is old, so the write starts the next segment early.
    Upgrade,
    /// The segment is old and there is no spare, as on a full disk. The write omits its marks.
    OldWithoutMarks,
}

impl<D: Disk> Wal<D> {
    pub(super) fn write_format(&self) -> WriteFormat {
        if self.tail.header.version >= VERSION {
            WriteFormat::Current
        } else if self.usable_spares() > 0 {
            WriteFormat::Upgrade
        } else {
            WriteFormat::OldWithoutMarks
        }
    }

    /// Writes a commit mark as version 0.1 did, so that tests can check that its WALs are readable.
    pub fn write_unsynced_mark(&mut self, committed: EntryId) -> Result<(), WalError> {
        self.check_not_failed()?;
        assert!(
            !self.unsynced,
            "a mark is written before batch {} is durable",
            self.tail.next_batch
        );
        if self.tail.header.version < VERSION || self.segment_remaining() < BLOCK {
            return Ok(());
        }

        let batches = self.pack(&[Record::Committed(committed)], WriteFormat::Current);
        let mark = batches.first().expect("one record makes one batch");
        let blocks = self.encode_batch(mark, &Membership::default());
        let result = blocks.and_then(|blocks| self.write_blocks(&blocks));

        match result {
            // The mark is optional.
            Err(WalError::Full { .. }) => Ok(()),
            result => self.latch_error(result),
        }
    }
}
