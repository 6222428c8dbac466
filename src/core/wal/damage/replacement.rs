//! Replaces all files of a damaged WAL with one new segment that holds the recovered log.
//!
//! 1. Create the new segment, complete with its hard state and entries, in one atomic step. If the
//!    disk is full, first delete files that hold nothing of use.
//! 2. Set the old files aside, oldest first.
//!
//! A power cut before the new segment exists leaves the damage as it was. Afterwards, the new
//! header covers all damage before it. The segment skips a sequence number, so that all versions
//! report damage until the old segments are gone.

use solder_base::types::{Entry, EntryId, HardState, Membership};

use crate::disk::{Disk, Slot, create_slot, remove_slot};
use crate::error::{DiskOperation, WalError};
use crate::format::{BATCHES_START, BLOCK, VERSION};
use crate::header::SegmentHeader;
use crate::layout::Spare;
use crate::log::{Options, WalTail};
use crate::packed_batch::{BATCH_BYTES_MAX, PackedBatch};
use crate::record::Record;
use crate::survey::Survey;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Replacement {
    /// The damage is not covered.
    pub has_loss: bool,
    start: EntryId,
    entries: Vec<Entry>,
    committed: Option<EntryId>,
    sequence: u64,
    first_batch: u64,
    /// The files to set aside, in that order.
    old: Vec<Slot>,
    /// How many of the first files may be deleted to make space.
    expendable: usize,
}

impl Replacement {
    pub(crate) fn new(survey: &Survey) -> Replacement {
        let Survey { layout, coverage, .. } = survey;
        let newest = layout.chain.last().map_or(0, |segment| segment.header.sequence);

        // A file that shows a loss must remain until the new segment exists.
        let hides_nothing = |slot: &Slot| !survey.lost_end.contains(slot);
        let is_unused = |spare: &&Spare| spare.max_sequence == 0 && hides_nothing(&spare.slot);
        let (unused, headerless): (Vec<_>, Vec<_>) = layout.spares.iter().partition(is_unused);
        let segments = layout.chain.iter().map(|segment| segment.slot);
        let released = segments.clone().take(survey.released_segments).take_while(hides_nothing);
        let expendable = unused.len() + released.count();

        let mut old: Vec<Slot> = unused.iter().map(|spare| spare.slot).collect();
        old.extend(segments);
        old.extend(headerless.iter().map(|spare| spare.slot));

        // Without a store, only a mark shows that the start is committed.
        let start = coverage.replay.start;
        let is_start_marked = start == coverage.committed && start != EntryId::default();

        Replacement {
            has_loss: coverage.loss().is_some(),
            start,
            entries: coverage.replay.entries.clone(),
            committed: coverage.replay.committed().or(is_start_marked.then_some(start)),
            sequence: newest + 2,
            first_batch: survey.end.number,
            old,
            expendable,
        }
    }

    /// Returns the new segment's slot and end. After `Full`, the call may be repeated.
    pub(crate) fn execute<D: Disk>(
        &mut self,
        disk: &mut D,
        options: &Options,
        hard_state: HardState,
        members: &Membership,
        crc_seed: u32,
    ) -> Result<(Slot, WalTail), WalError> {
        let header = SegmentHeader {
            version: VERSION,
            sequence: self.sequence,
            first_batch: self.first_batch,
            cluster: options.cluster,
            member: options.member,
            preceding: self.start,
            hard_state,
            crc_seed,
            segment_bytes: options.segment_bytes,
            members: members.clone(),
        };
        let (content, tail) = self.encode(header);

        let slot = self.create(disk, tail.header.segment_bytes.into(), &content)?;
        for &old in &self.old {
            disk.set_aside(old)
                .map_err(|error| WalError::io(DiskOperation::Rename, disk.file(old), &error))?;
        }
        Ok((slot, tail))
    }

    /// Creates the new file. While the disk is full, it deletes expendable files.
    fn create<D: Disk>(
        &mut self,
        disk: &mut D,
        bytes: u64,
        content: &[u8],
    ) -> Result<Slot, WalError> {
        let Some(slot) = (0..=u16::MAX).map(Slot).find(|slot| !self.old.contains(slot)) else {
            return Err(WalError::full(disk, bytes, "all file names are in use".into()));
        };

        loop {
            match create_slot(disk, slot, bytes, content) {
                Err(WalError::Full { .. }) if self.expendable > 0 => {
                    self.expendable -= 1;
                    remove_slot(disk, self.old.remove(0))?;
                }
                result => return result.map(|()| slot),
            }
        }
    }

    /// Encodes the segment, which grows beyond the usual size if the entries need that.
    fn encode(&self, header: SegmentHeader) -> (Vec<u8>, WalTail) {
        let mut content = vec![0; BATCHES_START as usize];
        let mut next_batch = header.first_batch;
        let mut finish = |batch: &mut PackedBatch| {
            if !batch.payload.is_empty() {
                batch.encode(&header, next_batch, &header.members, BLOCK, &mut content);
                next_batch += 1;
                *batch = batch.successor();
            }
        };

        let hard_state = header.hard_state;
        let mut batch = PackedBatch::new(self.start, hard_state);
        let entries = self.entries.iter().cloned().map(Record::Entry);
        for record in entries.chain(self.committed.map(Record::Committed)) {
            add_record(&mut batch, &record);
            if batch.payload.len() as u64 >= BATCH_BYTES_MAX {
                finish(&mut batch);
            }
        }
        finish(&mut batch);

        // Damage to the last batch can pass as a torn write, so that batch holds nothing new.
        add_record(&mut batch, &Record::HardState(hard_state));
        finish(&mut batch);

        let end = u32::try_from(content.len()).expect("the log in memory is far below 4 GiB");
        let header = SegmentHeader { segment_bytes: header.segment_bytes.max(end), ..header };
        content[..BATCHES_START as usize].copy_from_slice(&header.encode().repeat(2));
        (content, WalTail { header, end: end.into(), next_batch, last: batch.last, hard_state })
    }
}

fn add_record(batch: &mut PackedBatch, record: &Record) {
    let mut encoded = Vec::new();
    record.encode(&mut encoded);
    batch.add(record, &mut encoded);
}
