//! Read-only inspection of a whole WAL, for `solder wal`. It works even while another process is
//! writing.
//!
//! Concurrent writes must not be reported as corruption. A batch that looks broken is read again
//! after a pause. A segment whose header has changed is reported as reused, which the writer may do
//! at any time.
//!
//! Memory use is bounded by the largest batch.

mod text;

use solder_base::types::{Bugs, EntryId, HardState, Index, Membership, Payload};

use crate::batch::BatchHeader;
use crate::disk::{Disk, list_slots};
use crate::error::WalError;
use crate::format::BLOCK;
use crate::header::SegmentHeader;
use crate::layout::{Segment, SegmentLayout};
use crate::record::{Record, records};
use crate::recovery::{TornTail, check_header};
use crate::replay::Replay;
use crate::scan::{Batch, NextBatch, SegmentCursor, TornBatch};

/// An item that the inspector reports. Items are reported in WAL order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WalItem<'a> {
    Segment {
        file: String,
        header: &'a SegmentHeader,
    },
    /// One of the two copies of the segment's header is bad. Opening the WAL repairs it.
    HeaderCopy {
        file: String,
        offset: u64,
    },
    Batch {
        offset: u64,
        header: &'a BatchHeader,
    },
    Record(&'a Record),
    /// The writer has started to overwrite this segment.
    Reused {
        file: String,
    },
    Torn(TornTail),
    End {
        file: String,
        offset: u64,
    },
}

/// A summary of a WAL's contents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WalSummary {
    pub segments: u64,
    /// The number of slots outside the chain.
    pub spares: u64,
    pub batches: u64,
    pub records: u64,
    /// The entry that precedes the WAL's first entry.
    pub start: EntryId,
    pub last: EntryId,
    pub hard_state: HardState,
    /// The entry in the last commit mark. The entry itself may only be in the store by now.
    pub committed: EntryId,
    /// The membership, as far as segment headers and entries reveal it.
    pub members: Membership,
    pub torn: Option<TornTail>,
}

/// Reads a WAL and reports its contents through callbacks.
pub struct Inspector<'a> {
    /// Called with each item, in WAL order.
    pub on_item: &'a mut dyn FnMut(WalItem<'_>),
    /// Called before something is read again.
    pub pause: &'a mut dyn FnMut(),
}

/// The number of attempts to read a consistent list of segments.
const LAYOUT_TRIES_MAX: u32 = 3;

impl Inspector<'_> {
    /// Reads the whole WAL. Fails if it is corrupt or the disk is unreadable.
    pub fn inspect<D: Disk>(&mut self, disk: &mut D) -> Result<WalSummary, WalError> {
        let layout = self.load_layout(disk)?;
        let mut summary =
            WalSummary { spares: layout.spares.len() as u64, ..WalSummary::default() };
        self.read_chain(disk, &layout.chain, &mut summary)?;
        Ok(summary)
    }

    /// Lists the segments. A failure is retried, because the writer may be replacing a segment.
    fn load_layout<D: Disk>(&mut self, disk: &mut D) -> Result<SegmentLayout, WalError> {
        for _ in 1..LAYOUT_TRIES_MAX {
            match load_intact_layout(disk) {
                Err(WalError::Damaged(_) | WalError::Io { .. }) => (self.pause)(),
                result => return result,
            }
        }
        load_intact_layout(disk)
    }

    fn read_chain<D: Disk>(
        &mut self,
        disk: &mut D,
        chain: &[Segment],
        summary: &mut WalSummary,
    ) -> Result<(), WalError> {
        // The state at the end of the previous segment, unless that segment was reused.
        let mut previous = None;
        for (index, segment) in chain.iter().enumerate() {
            let header = &segment.header;
            summary.add_segment(header, previous.is_none());
            self.report_header(disk, segment);

            let mut replay = previous.take().unwrap_or_else(|| {
                // Every entry counts as applied, so none is kept in memory.
                Replay::new(header.preceding, header.hard_state, Index(u64::MAX), Bugs::default())
            });
            let next = chain.get(index + 1);
            let result = self.read_segment(disk, segment, next, &mut replay, summary);
            summary.last = replay.last;
            summary.hard_state = replay.hard_state;

            match result {
                Ok(()) => previous = Some(replay),
                Err(WalError::Damaged(_)) if self.is_reused(disk, segment) => {
                    (self.on_item)(WalItem::Reused { file: disk.file(segment.slot) });
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn report_header<D: Disk>(&mut self, disk: &D, segment: &Segment) {
        let file = disk.file(segment.slot);
        (self.on_item)(WalItem::Segment { file: file.clone(), header: &segment.header });

        if let Some(copy) = segment.stale_copy {
            (self.on_item)(WalItem::HeaderCopy { file, offset: copy * BLOCK });
        }
    }

    /// Returns whether the slot has been reused since it was listed.
    fn is_reused<D: Disk>(&mut self, disk: &mut D, segment: &Segment) -> bool {
        let Ok(layout) = self.load_layout(disk) else { return false };

        let is_unchanged = layout
            .chain
            .iter()
            .any(|current| current.slot == segment.slot && current.header == segment.header);
        !is_unchanged
    }

    /// Reports one segment's batches, and how the WAL ends if there is no `next` segment. A batch
    /// that holds only a commit mark is reported one step late, once it is known not to have been
    /// overwritten.
    fn read_segment<D: Disk>(
        &mut self,
        disk: &mut D,
        segment: &Segment,
        next: Option<&Segment>,
        replay: &mut Replay,
        summary: &mut WalSummary,
    ) -> Result<(), WalError> {
        let mut cursor = SegmentCursor::new(segment, Bugs::default());
        check_header(disk, &cursor, replay)?;

        let mut pending_mark: Option<Batch> = None;
        let torn = loop {
            let found = self.next_batch(disk, &mut cursor, next);

            // An unsynced commit mark lies where the next batch would go (see `log::migrate`). If
            // the real batch has since overwritten the mark, discard what was read after it and
            // read again from there.
            if let Some(mark) = pending_mark.take() {
                if is_overwritten(disk, segment, &mark)? {
                    cursor.seek(mark.offset, mark.header.number);
                    continue;
                }
                self.report_batch(disk, &cursor, &mark, replay, summary)?;
            }

            match found? {
                NextBatch::Batch(batch) if batch.is_mark() => pending_mark = Some(batch),
                NextBatch::Batch(batch) => {
                    self.report_batch(disk, &cursor, &batch, replay, summary)?
                }
                NextBatch::Torn(torn) => break Some(torn),
                NextBatch::Absent => break None,
            }
        };

        if next.is_none() {
            self.report_end(disk, &cursor, torn, summary);
        }
        Ok(())
    }

    /// Reports that the WAL ends at the cursor, either cleanly or with a torn batch.
    fn report_end<D: Disk>(
        &mut self,
        disk: &D,
        cursor: &SegmentCursor<'_>,
        torn: Option<TornBatch>,
        summary: &mut WalSummary,
    ) {
        summary.torn = torn.map(|torn| TornTail::new(disk, cursor, &torn));

        let item = match &summary.torn {
            Some(tail) => WalItem::Torn(tail.clone()),
            None => WalItem::End { file: disk.file(cursor.segment.slot), offset: cursor.offset },
        };
        (self.on_item)(item);
    }

    /// Reads the next batch. Anything that looks torn or corrupt is read a second time before it is
    /// reported.
    fn next_batch<D: Disk>(
        &mut self,
        disk: &mut D,
        cursor: &mut SegmentCursor<'_>,
        next: Option<&Segment>,
    ) -> Result<NextBatch, WalError> {
        let first = cursor.next(disk)?;
        // `check_end` fails if a later batch exists, so that this one appears to be lost. But the
        // writer may have written both since the first read. Likewise, a torn batch in the last
        // segment may be a write in progress.
        let needs_second_read = match first {
            NextBatch::Batch(_) => return Ok(first),
            NextBatch::Torn(_) => next.is_none() || cursor.check_end(disk, next).is_err(),
            NextBatch::Absent => cursor.check_end(disk, next).is_err(),
        };

        if !needs_second_read {
            return Ok(first);
        }

        (self.pause)();
        let second = cursor.next(disk)?;
        if !matches!(second, NextBatch::Batch(_)) {
            cursor.check_end(disk, next)?;
        }
        Ok(second)
    }

    /// Reports a batch and its records, and checks that its entries continue the log.
    fn report_batch<D: Disk>(
        &mut self,
        disk: &D,
        cursor: &SegmentCursor<'_>,
        batch: &Batch,
        replay: &mut Replay,
        summary: &mut WalSummary,
    ) -> Result<(), WalError> {
        summary.batches += 1;
        (self.on_item)(WalItem::Batch { offset: batch.offset, header: &batch.header });

        for record in records(&batch.payload) {
            let record = record.map_err(|offset| batch.invalid_record(disk, cursor, offset))?;
            summary.add_record(&record);
            (self.on_item)(WalItem::Record(&record));
            replay.push(record).map_err(|gap| batch.corruption(disk, cursor, &gap.to_string()))?;
        }
        Ok(())
    }
}

fn load_intact_layout<D: Disk>(disk: &mut D) -> Result<SegmentLayout, WalError> {
    let slots = list_slots(disk)?;
    let layout = SegmentLayout::load(disk, &slots, None)?;
    match layout.damage {
        Some(damage) => Err(damage.into()),
        None => Ok(layout),
    }
}

/// Reads `batch` again, and returns whether it has changed on disk.
fn is_overwritten<D: Disk>(
    disk: &mut D,
    segment: &Segment,
    batch: &Batch,
) -> Result<bool, WalError> {
    let mut cursor = SegmentCursor::new(segment, Bugs::default());
    cursor.seek(batch.offset, batch.header.number);

    match cursor.next(disk)? {
        NextBatch::Batch(current) => Ok(current != *batch),
        NextBatch::Torn(_) | NextBatch::Absent => Ok(true),
    }
}

impl WalSummary {
    fn add_segment(&mut self, header: &SegmentHeader, is_first: bool) {
        self.segments += 1;
        if is_first {
            self.start = header.preceding;
        }
        if !header.members.is_unknown() {
            self.members = header.members.clone();
        }
    }

    fn add_record(&mut self, record: &Record) {
        self.records += 1;
        match record {
            Record::LogStart(id) => self.start = *id,
            Record::Entry(entry) => self.apply_membership(&entry.payload),
            Record::Committed(id) => self.committed = *id,
            Record::HardState(_) => {}
        }
    }

    /// Applies an entry's membership change, even if the entry was later replaced. This
    /// approximation is good enough to distinguish one voter from several.
    fn apply_membership(&mut self, payload: &Payload) {
        if let Payload::Membership { change, .. } = payload
            && let Some(members) = self.members.with_change(*change)
        {
            self.members = members;
        }
    }
}
