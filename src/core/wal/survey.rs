//! Reads everything that is readable in a WAL, without changing it. Recovery, `peek` and salvage
//! all start from this *survey*.
//!
//! This module finds the batches and the holes between them. `coverage` judges the holes.

use solder_base::types::{Bug, Bugs, EntryId, Index, Membership};

use super::coverage::Coverage;
use super::disk::{Disk, Slot, SlotReader, list_slots};
use super::error::{WalDamage, WalError};
use super::format::{BATCHES_START, BLOCK};
use super::layout::{Segment, SegmentLayout, find_claim, lost_header, missing_segment};
use super::padded_disk::PaddedDisk;
use super::record::{Record, records};
use super::recovery::{StoreCheckpoint, TornTail, check_header};
use super::scan::{Batch, BatchPosition, NextBatch, Remains, SegmentCursor};

pub(super) struct Survey {
    pub layout: SegmentLayout,
    pub coverage: Coverage,
    /// Where the next batch would go in the newest segment.
    pub end: BatchPosition,
    pub torn: Option<TornTail>,
    pub usable: UsablePart,
    /// How many of the oldest segments hold nothing that the store lacks.
    pub released_segments: usize,
    /// The files that show that the WAL went on after the last batch that was found.
    pub lost_end: Vec<Slot>,
    /// The first corrected batch with entries that the store lacks.
    pub correction: Option<WalDamage>,
    applied: Index,
    bugs: Bugs,
}

/// The part of the WAL from which the log was recovered.
#[derive(Clone, Copy, Default)]
pub(super) struct UsablePart {
    pub segments: usize,
    /// Where it ends in the last of those segments.
    pub offset: u64,
    pub batches: u64,
    pub records: u64,
}

impl Survey {
    /// Fails only for reasons other than damage.
    pub(super) fn read<D: Disk>(
        disk: &mut D,
        checkpoint: StoreCheckpoint<'_>,
        bugs: Bugs,
    ) -> Result<Survey, WalError> {
        let directory = disk.directory();
        let slots = list_slots(disk)?;
        let disk = &mut PaddedDisk::new(disk);
        let needed_after = (!checkpoint.catching_up).then_some(checkpoint.applied);
        let mut survey = Survey {
            layout: SegmentLayout::load(disk, &slots, needed_after)?,
            coverage: Coverage::new(checkpoint.applied, checkpoint.members, bugs),
            end: BatchPosition { offset: BATCHES_START, number: 1 },
            torn: None,
            usable: UsablePart::default(),
            released_segments: 0,
            lost_end: Vec::new(),
            correction: None,
            applied: checkpoint.applied,
            bugs,
        };
        survey.coverage.damage.clone_from(&survey.layout.damage);

        let chain = survey.layout.chain.clone();
        for position in 0..chain.len() {
            survey.read_segment(disk, &chain, position)?;
        }
        if let Some(damage) = disk.damage() {
            survey.coverage.add_damage(&damage);
        }

        if survey.coverage.damage.is_some() {
            survey.check_end(disk, &slots)?;
        }
        survey.check_start(directory, checkpoint);
        Ok(survey)
    }

    /// Reads the WAL of a member whose store is unreadable. The store's copy will bring all
    /// committed entries, so the newest entry known to be committed serves as the checkpoint.
    pub(super) fn read_without_store<D: Disk>(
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

    fn read_segment(
        &mut self,
        disk: &mut impl SlotReader,
        chain: &[Segment],
        position: usize,
    ) -> Result<(), WalError> {
        let segment = &chain[position];
        let next = chain.get(position + 1);
        let missing = next.and_then(|next| missing_segment(disk, segment, next));
        let mut cursor = SegmentCursor::new(segment, self.bugs);
        self.add_header(disk, &cursor, position);

        let mut has_more = true;
        while has_more {
            if self.coverage.knows_log() {
                self.usable.segments = position + 1;
                self.usable.offset = cursor.offset;
            }
            has_more = self.read_batch(disk, &mut cursor, next.filter(|_| missing.is_none()))?;
        }

        self.end = cursor.position();
        if let Some(damage) = missing {
            self.coverage.add_missing_segment(&damage);
        }
        Ok(())
    }

    fn add_header(&mut self, disk: &impl SlotReader, cursor: &SegmentCursor<'_>, position: usize) {
        let Segment { slot, header, has_header, .. } = cursor.segment;
        // Only the last segment can have a torn tail. In other segments, such bytes are stale data.
        self.torn = None;

        if !has_header {
            // A header only repeats what the segments before it say.
            if position == 0 {
                self.coverage.add_hole(&lost_header(disk, *slot, header.sequence));
            }
            return;
        }

        if self.coverage.is_complete()
            && let Err(damage) = check_header(disk, cursor, &self.coverage.replay)
        {
            self.coverage.add_contradiction(&damage);
        }
        self.coverage.add_header(header);
        if self.coverage.is_complete() && header.preceding.index <= self.applied {
            self.released_segments = position;
        }
    }

    /// Reads a batch or skips a hole. Returns false at the end of the segment.
    fn read_batch(
        &mut self,
        disk: &mut impl SlotReader,
        cursor: &mut SegmentCursor<'_>,
        next: Option<&Segment>,
    ) -> Result<bool, WalError> {
        let torn = match cursor.next(disk)? {
            NextBatch::Batch(batch) => {
                self.add_batch(disk, cursor, &batch);
                return Ok(true);
            }
            NextBatch::Torn(torn) => Some(TornTail::new(disk, cursor, &torn)),
            NextBatch::Absent => None,
        };

        match cursor.check_end(disk, next) {
            Ok(()) => {
                self.torn = torn;
                Ok(false)
            }
            Err(WalError::Damaged(damage)) => self.skip_damage(disk, cursor, &damage),
            Err(error) => Err(error),
        }
    }

    /// Moves the cursor past a damaged batch. Returns false if the segment has no later batch.
    fn skip_damage(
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

    fn add_batch(&mut self, disk: &impl SlotReader, cursor: &SegmentCursor<'_>, batch: &Batch) {
        if let Some(trailer) = &batch.trailer {
            self.coverage.add_trailer(trailer);
        }
        if let Err(damage) = self.add_records(disk, cursor, batch)
            // Tests turn on this deliberate fault to show that they detect it.
            && !self.bugs.has(Bug::TornBatchAccepted)
        {
            self.coverage.add_contradiction(&damage);
        }

        if self.coverage.knows_log() {
            self.usable.batches += 1;
            self.usable.records += u64::from(batch.header.records);
        }
    }

    fn add_records(
        &mut self,
        disk: &impl SlotReader,
        cursor: &SegmentCursor<'_>,
        batch: &Batch,
    ) -> Result<(), WalDamage> {
        for record in records(&batch.payload) {
            let record = record.map_err(|offset| batch.invalid_record(disk, cursor, offset))?;
            let added = self.coverage.add_record(record);
            added.map_err(|gap| batch.corruption(disk, cursor, &gap.to_string()))?;
        }
        Ok(())
    }

    /// Looks for signs that a damaged WAL went on after the last batch that was found.
    fn check_end<D: Disk>(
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
            return Ok(spare.may_follow(disk, sequence).or(unreadable_start));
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

    /// Checks that there is no gap between the store and the WAL.
    fn check_start(&mut self, directory: String, checkpoint: StoreCheckpoint<'_>) {
        let applied = checkpoint.applied;
        let begins_after = self.coverage.replay.start.index;

        if self.layout.chain.is_empty() && applied > Index(0) {
            self.coverage.add_hole(&WalDamage::Missing { directory });
        } else if begins_after > applied && !checkpoint.catching_up {
            self.coverage.doubt_log(&WalDamage::Gap { directory, begins_after, applied });
            self.coverage.replay.restart(EntryId::default());
            self.usable = UsablePart::default();
            self.released_segments = 0;
        }
    }
}
