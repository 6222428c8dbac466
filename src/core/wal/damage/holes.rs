//! The steps of a survey that only a damaged WAL or an unreadable store needs. They find the
//! *holes* between the readable batches, and `coverage` judges them.

use solder_base::types::{Bugs, Index, Membership};

use super::broken_batch::Remains;
use super::lost_segments::{find_claim, lost_header, may_follow};
use super::padded_disk::PaddedDisk;
use crate::disk::{Disk, Slot, SlotReader};
use crate::error::{WalDamage, WalError};
use crate::format::{BATCHES_START, BLOCK};
use crate::record::{Record, records};
use crate::recovery::StoreCheckpoint;
use crate::scan::{Batch, SegmentCursor};
use crate::survey::Survey;

/// Returns the flipped bit that opening the WAL would correct to get entries that the store lacks.
pub fn peek_correction<D: Disk>(
    disk: &mut D,
    checkpoint: StoreCheckpoint<'_>,
) -> Result<Option<WalDamage>, WalError> {
    Ok(Survey::read(disk, checkpoint, Bugs::default())?.correction)
}

impl Survey {
    /// Reads the WAL of a member whose store is unreadable. The store's copy will bring all
    /// committed entries, so the newest entry known to be committed serves as the checkpoint.
    pub(crate) fn read_without_store<D: Disk>(
        disk: &mut D,
        bugs: Bugs,
    ) -> Result<Survey, WalError> {
        let members = &Membership::default();
        let checkpoint = |applied| StoreCheckpoint { applied, catching_up: true, members };

        // In the first pass, every entry counts as applied, so none is kept in memory.
        let committed = Survey::read(disk, checkpoint(Index(u64::MAX)), bugs)?.coverage.committed;
        let mut survey = Survey::read(disk, checkpoint(committed.index), bugs)?;

        let coverage = &mut survey.coverage;
        if survey.layout.chain.is_empty() {
            coverage.add_hole(&WalDamage::Missing { directory: disk.directory() });
        }
        // After a hole or the loss of old segments, any other start may be uncommitted.
        let start = coverage.replay.start;
        if start != committed {
            let directory = disk.directory();
            coverage.doubt_log(&WalDamage::Gap {
                directory,
                begins_after: start.index,
                applied: committed.index,
            });
            coverage.replay.restart(committed);
        }
        Ok(survey)
    }

    /// Moves the cursor past a damaged batch. Returns false if the segment has no later batch.
    pub(crate) fn skip_damage(
        &mut self,
        disk: &mut impl SlotReader,
        cursor: &mut SegmentCursor<'_>,
        damage: &WalDamage,
    ) -> Result<bool, WalError> {
        match cursor.next_remains(disk)? {
            Some(Remains::IntactPayload(batch)) => {
                self.coverage.add_damage(damage);
                self.add_batch(disk, cursor, &batch);
            }
            Some(Remains::Corrected(batch)) => self.add_corrected(disk, cursor, &batch),
            Some(Remains::BrokenPayload(broken)) => self.coverage.add_broken(&broken, damage),
            None => {
                self.coverage.add_hole(damage);
                let Some(later) = cursor.find_later_batch(disk)? else { return Ok(false) };
                cursor.seek(later.offset, later.number);
            }
        }
        Ok(true)
    }

    fn add_corrected(&mut self, disk: &impl SlotReader, cursor: &SegmentCursor<'_>, batch: &Batch) {
        let what = format!("one bit of batch {} has flipped", batch.header.number);
        let damage = WalDamage::at(disk, cursor.segment.slot, batch.offset, what);
        self.coverage.add_damage(&damage);
        self.add_batch(disk, cursor, batch);

        let is_needed = records(&batch.payload).any(
            |record| matches!(record, Ok(Record::Entry(entry)) if entry.index() > self.applied),
        );
        if is_needed {
            self.correction.get_or_insert(damage);
        }
    }

    /// Looks for signs that a damaged WAL went on after the last batch that was found.
    pub(crate) fn check_end<D: Disk>(
        &mut self,
        disk: &mut PaddedDisk<'_, D>,
        slots: &[(Slot, u64)],
    ) -> Result<(), WalError> {
        for &(slot, bytes) in slots {
            if let Some(damage) = self.find_lost_end(disk, slot, bytes)? {
                self.coverage.add_hole(&damage);
                self.lost_end.push(slot);
            }
        }
        Ok(())
    }

    fn find_lost_end<D: Disk>(
        &self,
        disk: &mut PaddedDisk<'_, D>,
        slot: Slot,
        bytes: u64,
    ) -> Result<Option<WalDamage>, WalError> {
        let newest = self.layout.chain.last();
        let sequence = newest.map_or(0, |segment| segment.header.sequence);

        if let Some(spare) = self.layout.spares.iter().find(|spare| spare.slot == slot) {
            let first_batch = disk.damage_in(slot, BATCHES_START..=BATCHES_START);
            let unreadable_start = first_batch.and(disk.damage_in(slot, 0..=BLOCK));
            return Ok(may_follow(spare, disk, sequence).or(unreadable_start));
        }

        // A batch may look absent or torn only because it cannot be read.
        let reach = if self.torn.is_some() { u64::MAX } else { self.end.offset };
        if newest.is_some_and(|segment| segment.slot == slot)
            && let Some(damage) = disk.damage_in(slot, self.end.offset..=reach)
        {
            return Ok(Some(damage));
        }

        // If the first blocks of a file are stale, a new segment looks like a damaged old segment.
        let claimed = find_claim(disk, slot, bytes, self.end.number)?;
        Ok((claimed > sequence).then(|| lost_header(disk, slot, claimed)))
    }
}
