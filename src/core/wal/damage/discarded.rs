//! Finds the entries that a damaged WAL has lost, for an operator who must decide whether to
//! continue without them.
//!
//! ```text
//!   | batch 17 | batch 18 | (damage) | batch 20 | batch 21 |     segment 4 ..
//!   usable                ^ discarded from here
//! ```
//!
//! Damage that is covered or corrected discards nothing.

use std::collections::BTreeMap;

use solder_base::types::{Bugs, Entry, Index};

use super::broken_batch::Remains;
use super::padded_disk::PaddedDisk;
use crate::disk::{Disk, SlotReader};
use crate::error::WalError;
use crate::format::{BATCHES_START, BLOCK};
use crate::layout::Segment;
use crate::record::{Record, records};
use crate::recovery::StoreCheckpoint;
use crate::scan::{BatchPosition, SegmentCursor};
use crate::survey::Survey;

/// Batch numbers start at 1, so a search for a later batch than this accepts every batch.
const ANY_BATCH: u64 = 0;

/// The entries that neither the store nor the usable part of the WAL has. If the end of the WAL is
/// destroyed, there may have been more.
#[derive(Debug, Default)]
pub struct DiscardedEntries {
    pub readable: BTreeMap<Index, Entry>,
    /// How many others the damage has destroyed.
    pub unreadable: u64,
}

impl DiscardedEntries {
    /// Changes no file.
    pub fn find<D: Disk>(
        disk: &mut D,
        checkpoint: StoreCheckpoint<'_>,
    ) -> Result<DiscardedEntries, WalError> {
        let survey = Survey::read(disk, checkpoint, Bugs::default())?;
        let coverage = &survey.coverage;
        let mut discarded = DiscardedEntries::default();
        if coverage.loss().is_none() {
            return Ok(discarded);
        }

        let disk = &mut PaddedDisk::new(disk);
        let (usable, later) = survey.layout.chain.split_at(survey.usable.segments);
        if let Some(segment) = usable.last() {
            discarded.add_batches(disk, segment, survey.usable.offset)?;
        }
        for segment in later {
            discarded.add_batches(disk, segment, BATCHES_START)?;
        }

        let last_kept = coverage.replay.last.index.max(checkpoint.applied);
        let indexes = last_kept.next()..=coverage.last_seen;
        discarded.readable.retain(|index, _| indexes.contains(index));
        let count = coverage.last_seen.0.saturating_sub(last_kept.0);
        discarded.unreadable = count - discarded.readable.len() as u64;
        Ok(discarded)
    }

    /// Adds the entries of every readable batch from `offset` on.
    fn add_batches(
        &mut self,
        disk: &mut impl SlotReader,
        segment: &Segment,
        offset: u64,
    ) -> Result<(), WalError> {
        let mut cursor = SegmentCursor::new(segment, Bugs::default());
        cursor.seek(offset, ANY_BATCH);

        while let Some(BatchPosition { offset, number }) = cursor.find_later_batch(disk)? {
            cursor.seek(offset, number);
            let Some(Remains::IntactPayload(batch) | Remains::Corrected(batch)) =
                cursor.next_remains(disk)?
            else {
                // Only the batch's header is intact. Continue the search after it.
                cursor.seek(offset + BLOCK, ANY_BATCH);
                continue;
            };

            for record in records(&batch.payload) {
                if let Ok(Record::Entry(entry)) = record {
                    self.readable.insert(entry.index(), entry);
                }
            }
            cursor.seek(cursor.offset, ANY_BATCH);
        }
        Ok(())
    }
}
