//! Tracks which slots hold live segments, oldest first, and which slots are spare.
//!
//! ```text
//!   spares: [ 03 ]      live: [ 00, 01, 02 ]
//!             ^ next to be written      ^ written now
//!   release moves the oldest live ones to the end of the spares
//! ```
//!
//! Spare slots still hold their old segments. They are reused or deleted oldest first, so that a
//! crash always leaves a chain of segments without gaps.
//!
//! A *slot* is one of the WAL's files, and is reused for one segment after another. A segment is
//! *live* until the store has *flushed* its entries, that is, made them durable in its own file.
//! A *retired* file may be damaged, so it is deleted instead of becoming a spare.

use std::collections::VecDeque;

use solder_base::types::Index;

use super::PendingSegment;
use super::disk::{Disk, Slot, create_slot, remove_slot};
use super::error::WalError;
use super::layout::Segment;

/// The number of spare segments that are never deleted as surplus. One is for the next segment
/// switch. The other keeps a slightly lagging store from forcing an allocation at every second
/// switch.
const SPARES_MIN: usize = 2;

/// The maximum number of spare segments. The ring keeps as many as the last flush released, because
/// it will need about as many before the next flush. Allocating new segments instead would write
/// everything twice.
pub const SPARES_MAX: usize = 8;

/// The maximum number of segments, including spares. Beyond it, the WAL returns `Full`. At the
/// default size this is 1 GiB of unflushed entries, far above the caller's limits on unapplied
/// data.
pub const SLOTS_MAX: u16 = 256;

/// A segment that is in use.
#[derive(Clone, Debug)]
pub(super) struct LiveSegment {
    pub segment: Segment,
    pub bytes: u64,
}

/// A slot that holds no live segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct SpareSlot {
    pub slot: Slot,
    /// The slot's size, which can differ from that of new segments after a settings change or a
    /// large record.
    pub bytes: u64,
}

impl SpareSlot {
    fn has_size(&self, segment_bytes: u32) -> bool {
        self.bytes == u64::from(segment_bytes)
    }
}

/// The live and spare slots of a WAL.
pub(super) struct SegmentRing {
    live: VecDeque<LiveSegment>,
    /// The spare slots, in the order in which they are reused or deleted.
    spares: VecDeque<SpareSlot>,
    /// How many spare segments are kept.
    spares_target: usize,
    /// A slot that another thread is creating.
    creating: Option<SpareSlot>,
    /// The segments before this sequence number are retired.
    first_trusted: u64,
    /// The retired slots that are no longer needed, oldest first.
    retired: VecDeque<Slot>,
    /// The argument of the last `release`.
    applied: Index,
}

impl SegmentRing {
    pub(super) fn new(live: Vec<LiveSegment>, spares: Vec<SpareSlot>) -> SegmentRing {
        SegmentRing {
            live: live.into(),
            spares: spares.into(),
            spares_target: SPARES_MIN,
            creating: None,
            first_trusted: 0,
            retired: VecDeque::new(),
            applied: Index(0),
        }
    }

    /// The slot of the current segment.
    pub(super) fn current(&self) -> Slot {
        self.live.back().expect("a log has a segment").segment.slot
    }

    /// The live segments from `sequence` on that are not retired.
    pub(super) fn trusted_segments(&self, sequence: u64) -> impl Iterator<Item = &Segment> {
        let first = sequence.max(self.first_trusted);
        let segments = self.live.iter().map(|live| &live.segment);
        segments.filter(move |segment| segment.header.sequence >= first)
    }

    /// Retires the segments before `sequence`. That includes the spares, whose old segments must
    /// not outlast later segments.
    pub(super) fn retire_before(&mut self, sequence: u64) {
        self.first_trusted = sequence;
        self.retired.extend(self.spares.drain(..).map(|spare| spare.slot));
        self.release(self.applied);
    }

    /// The numbers of live segments and of spares.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.live.len(), self.spares.len())
    }

    /// The number of spares that have the right size.
    pub(super) fn usable_spares(&self, segment_bytes: u32) -> usize {
        self.spares.iter().filter(|spare| spare.has_size(segment_bytes)).count()
    }

    pub(super) fn push_live(&mut self, live: LiveSegment) {
        self.live.push_back(live);
    }

    /// Turns the segments that are no longer needed into spares. The store has flushed all entries
    /// up to `applied`. The newest segment whose preceding entry is flushed stays live, and so do
    /// later segments: together they hold every later entry that is still in the log.
    ///
    /// For example, three segments begin after entries 0, 100 and 200. With `applied` at 150, only
    /// the first is released.
    pub(super) fn release(&mut self, applied: Index) {
        self.applied = applied;
        let follows_store = |live: &LiveSegment| live.segment.header.preceding.index <= applied;
        let released = self.live.iter().rposition(follows_store).unwrap_or(0);
        if released == 0 {
            return;
        }

        self.spares_target = released.clamp(SPARES_MIN, SPARES_MAX);
        for LiveSegment { segment, bytes } in self.live.drain(..released) {
            if segment.header.sequence < self.first_trusted {
                self.retired.push_back(segment.slot);
            } else {
                self.spares.push_back(SpareSlot { slot: segment.slot, bytes });
            }
        }
    }

    /// Takes the slot for the next segment, and deletes older spares of the wrong size. There must
    /// be a spare of the right size.
    pub(super) fn take_spare<D: Disk>(
        &mut self,
        disk: &mut D,
        segment_bytes: u32,
    ) -> Result<Slot, WalError> {
        self.remove_retired(disk)?;
        loop {
            let spare = self.spares.pop_front().expect("a spare segment was secured");
            if spare.has_size(segment_bytes) {
                return Ok(spare.slot);
            }
            remove_slot(disk, spare.slot)?;
        }
    }

    /// Returns a slot whose segment could not be started, so that it is tried first next time.
    pub(super) fn return_spare(&mut self, slot: Slot, segment_bytes: u32) {
        self.spares.push_front(SpareSlot { slot, bytes: segment_bytes.into() });
    }

    /// Keeps at least one spare segment, and no more than are likely to be needed, all of the right
    /// size.
    pub(super) fn ensure_spare<D: Disk>(
        &mut self,
        disk: &mut D,
        segment_bytes: u32,
    ) -> Result<(), WalError> {
        self.remove_surplus(disk, segment_bytes)?;
        if self.usable_spares(segment_bytes) == 0 {
            self.allocate(disk, segment_bytes)?;
        }
        Ok(())
    }

    /// Like `ensure_spare`, but leaves creating the spare segment to another thread if the disk
    /// supports that.
    pub(super) fn prepare_spare<D: Disk>(
        &mut self,
        disk: &mut D,
        segment_bytes: u32,
    ) -> Result<Option<PendingSegment>, WalError> {
        self.remove_surplus(disk, segment_bytes)?;
        if self.creating.is_some() || self.usable_spares(segment_bytes) > 0 {
            return Ok(None);
        }

        if let Some(slot) = self.free_slot()
            && let Some(pending) = disk.allocate_later(slot, segment_bytes.into())
        {
            self.creating = Some(SpareSlot { slot, bytes: segment_bytes.into() });
            return Ok(Some(pending));
        }

        self.allocate(disk, segment_bytes)?;
        Ok(None)
    }

    /// Records whether the other thread has created the slot.
    pub(super) fn on_spare_created(&mut self, exists: bool) {
        let Some(spare) = self.creating.take() else { return };
        if exists {
            self.spares.push_front(spare);
        }
    }

    /// Deletes the oldest spare for as long as there are too many, or it has the wrong size.
    fn remove_surplus<D: Disk>(
        &mut self,
        disk: &mut D,
        segment_bytes: u32,
    ) -> Result<(), WalError> {
        self.remove_retired(disk)?;
        while let Some(&oldest) = self.spares.front() {
            if self.spares.len() <= self.spares_target && oldest.has_size(segment_bytes) {
                break;
            }

            self.spares.pop_front();
            remove_slot(disk, oldest.slot)?;
        }
        Ok(())
    }

    fn remove_retired<D: Disk>(&mut self, disk: &mut D) -> Result<(), WalError> {
        while let Some(slot) = self.retired.pop_front() {
            remove_slot(disk, slot)?;
        }
        Ok(())
    }

    /// Allocates a new spare segment.
    pub(super) fn allocate<D: Disk>(
        &mut self,
        disk: &mut D,
        segment_bytes: u32,
    ) -> Result<(), WalError> {
        self.remove_retired(disk)?;
        let bytes = u64::from(segment_bytes);
        let Some(slot) = self.free_slot() else {
            return Err(WalError::full(disk, bytes, format!("{SLOTS_MAX} segments are in use")));
        };

        create_slot(disk, slot, bytes, &[])?;
        // A new slot holds no old segment, so it is used first.
        self.spares.push_front(SpareSlot { slot, bytes });
        Ok(())
    }

    fn free_slot(&self) -> Option<Slot> {
        (0..SLOTS_MAX).map(Slot).find(|&slot| !self.contains(slot))
    }

    fn contains(&self, slot: Slot) -> bool {
        self.live.iter().any(|live| live.segment.slot == slot)
            || self.spares.iter().any(|spare| spare.slot == slot)
            || self.creating.is_some_and(|spare| spare.slot == slot)
    }
}
