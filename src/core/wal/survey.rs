//! Reads a WAL from its oldest batch to its end, without changing it. Recovery, `peek` and `DiscardedEntries`
//! all start from this *survey*.
//!
//! The records pass through a `Coverage` on their way to `replay`. If the WAL is intact, or only
//! its last batch is torn, that changes nothing. Otherwise the survey continues in `damage::holes`.

use solder_base::types::{Bug, Bugs, EntryId, Index};

use super::damage::lost_segments::{lost_header, missing_segment};
use super::damage::{Coverage, PaddedDisk};
use super::disk::{Disk, Slot, SlotReader, list_slots};
use super::error::{WalDamage, WalError};
use super::format::BATCHES_START;
use super::layout::{Segment, SegmentLayout};
use super::record::records;
use super::recovery::{StoreCheckpoint, TornTail, check_header};
use super::scan::{Batch, BatchPosition, NextBatch, SegmentCursor};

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
    /// The last entry that the store has.
    pub applied: Index,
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

    pub(super) fn add_batch(
        &mut self,
        disk: &impl SlotReader,
        cursor: &SegmentCursor<'_>,
        batch: &Batch,
    ) {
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
