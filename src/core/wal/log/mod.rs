//! The WAL's write path.
//!
//! - `write` packs records into batches, and starts the next segment when a batch does not fit.
//! - `sync` makes the batches durable. It is required before the next write.
//! - `release` recycles the segments whose entries the store has flushed.
//! - `ensure_spare` keeps a slot ready for the next segment.
//!
//! Invariants:
//! - A batch is only written once the previous batch is durable. A segment's header is durable
//!   before its first batch.
//! - After an error other than `Full`, every call fails: the state of the disk is unknown.
//! - `Full` means that there was no space, and that nothing was written.
//!
//! Opening and reading the WAL is in `recovery`. The last `impl` block only deals with damage.

mod migrate;

use std::mem;

use solder_base::types::{Bug, Bugs, ClusterId, EntryId, HardState, Index, Membership, NodeId};

use self::migrate::WriteFormat;
use super::PendingSegment;
use super::batch::BATCH_HEADER_BYTES;
use super::damage::{CheckStatus, Replacement, WalCheck};
use super::disk::{Disk, Slot, read_slot, remove_set_aside, sync_slot};
use super::error::WalError;
use super::format::{BATCHES_START, BLOCK, VERSION, block_start};
use super::header::SegmentHeader;
use super::layout::Segment;
use super::packed_batch::{BATCH_BYTES_MAX, PackedBatch};
use super::record::Record;
use super::ring::{LiveSegment, SegmentRing};
use super::scan::batch_alignment;
use super::survey::Survey;

/// Most records fit into this, so writing one allocates once.
const TYPICAL_RECORD_BYTES: usize = 256;

/// The settings of a WAL.
#[derive(Clone, Debug)]
pub struct Options {
    /// The size of new segments, a multiple of the block size. The WAL raises it when a record
    /// does not fit.
    pub segment_bytes: u32,
    pub cluster: ClusterId,
    pub member: NodeId,
    pub bugs: Bugs,
}

impl Options {
    /// The default segment size: large enough that segment switches are rare, and small enough for
    /// a small SD card.
    pub const SEGMENT_BYTES: u32 = 4 << 20;
    /// Holds any entry within the default limit (`limits::COMMAND_BYTES_MAX`).
    pub const SEGMENT_BYTES_MIN: u32 = 2 << 20;
}

/// An open write-ahead log on the disk `D`.
pub struct Wal<D> {
    disk: D,
    options: Options,
    rng: fastrand::Rng,
    ring: SegmentRing,
    tail: WalTail,
    /// Whether the last batch has yet to be synced.
    unsynced: bool,
    /// The fatal error that every later call returns.
    failed: Option<WalError>,
    /// Set while the files are damaged. The WAL has no segment until they are replaced.
    replacement: Option<Replacement>,
}

/// The end of the WAL, where writing continues.
#[derive(Default)]
pub(super) struct WalTail {
    /// The header of the current segment.
    pub header: SegmentHeader,
    /// Where the next batch begins.
    pub end: u64,
    /// The number of the next batch.
    pub next_batch: u64,
    /// The last entry that was written.
    pub last: EntryId,
    pub hard_state: HardState,
}

/// Whole blocks to write to a segment, at the offset `start`.
struct BlockWrite {
    slot: Slot,
    start: u64,
    bytes: Vec<u8>,
}

impl<D: Disk> Wal<D> {
    /// Closes the WAL, so that it can be opened with another checkpoint.
    pub fn into_disk(self) -> D {
        self.disk
    }

    /// Returns a WAL that continues writing at `tail`.
    pub(super) fn resume(
        disk: D,
        options: Options,
        rng: fastrand::Rng,
        ring: SegmentRing,
        tail: WalTail,
    ) -> Wal<D> {
        Wal { disk, options, rng, ring, tail, unsynced: false, failed: None, replacement: None }
    }

    /// Creates a new WAL with its first segment.
    pub(super) fn create(
        disk: D,
        options: Options,
        members: &Membership,
        rng: fastrand::Rng,
        ring: SegmentRing,
    ) -> Result<Wal<D>, WalError> {
        // The header is a placeholder for the segment before the first. `start_segment` writes the
        // first real header.
        let tail = WalTail { next_batch: 1, ..WalTail::default() };
        let mut wal = Wal::resume(disk, options, rng, ring, tail);

        if wal.usable_spares() == 0 {
            wal.ring.allocate(&mut wal.disk, wal.options.segment_bytes)?;
        }
        wal.start_segment(members)?;
        Ok(wal)
    }

    /// Appends records in order, as one batch or, if they are large, as several. They are durable
    /// after the next `sync`. If a new segment starts, its header stores `members`, the cluster's
    /// current membership.
    ///
    /// The previous write must have been synced. After `Full`, nothing was written and the call may
    /// be retried.
    pub fn write(&mut self, records: &[Record], members: &Membership) -> Result<(), WalError> {
        self.check_not_failed()?;
        assert!(
            !self.unsynced,
            "batch {} is written before the one before is durable",
            self.tail.next_batch
        );

        let result = self.write_records(records, members);
        self.latch_error(result)
    }

    /// Makes all written batches durable. Does nothing if there are no new batches.
    pub fn sync(&mut self) -> Result<(), WalError> {
        self.check_not_failed()?;
        if !self.unsynced {
            return Ok(());
        }

        let result = sync_slot(&mut self.disk, self.ring.current());
        self.latch_error(result)?;
        self.unsynced = false;
        Ok(())
    }

    /// Reports that all entries up to `applied` are durable in the store. Segments with no later
    /// entries become spare.
    ///
    /// Without this call the WAL grows up to `SLOTS_MAX` segments. The caller must limit the
    /// unapplied entries.
    pub fn release(&mut self, applied: Index) {
        self.ring.release(applied);
    }

    /// The bytes that can be written without allocating a segment. Note that each batch is rounded
    /// up to whole blocks.
    pub fn available_bytes(&self) -> u64 {
        let spare_bytes = self.usable_spares() as u64 * self.segment_capacity();
        self.segment_remaining() + spare_bytes
    }

    /// Ensures that there is a spare segment, and deletes surplus segments. On `Full`, retry later.
    /// This is free if there is nothing to do. Call it after `sync`, when no request is waiting.
    pub fn ensure_spare(&mut self) -> Result<(), WalError> {
        self.check_not_failed()?;
        if self.replacement.is_some() {
            return Ok(());
        }

        let reserved = self.ring.ensure_spare(&mut self.disk, self.options.segment_bytes);
        self.latch_error(reserved)
    }

    /// Like `ensure_spare`, but does not wait for a new segment. Create the returned slot on
    /// another thread, then call `on_spare_created`.
    pub fn prepare_spare(&mut self) -> Result<Option<PendingSegment>, WalError> {
        self.check_not_failed()?;
        if self.replacement.is_some() {
            return Ok(None);
        }

        let reserved = self.ring.prepare_spare(&mut self.disk, self.options.segment_bytes);
        self.latch_error(reserved)
    }

    /// Reports whether another thread has created the slot from `prepare_spare`. If it failed,
    /// `ensure_spare` returns the reason.
    pub fn on_spare_created(&mut self, exists: bool) {
        self.ring.on_spare_created(exists);
    }

    /// The numbers of segments in use, and of spare ones.
    pub fn segments(&self) -> (usize, usize) {
        self.ring.counts()
    }

    fn write_records(&mut self, records: &[Record], members: &Membership) -> Result<(), WalError> {
        if !records.is_empty() {
            self.replace_damaged_files(records, members)?;
        }

        let format = self.write_format();
        let batches = self.pack(records, format);
        if batches.is_empty() {
            return Ok(());
        }

        if format == WriteFormat::Upgrade {
            self.reserve_segments(&batches, 0)?;
            self.start_segment(members)?;
        } else {
            self.reserve_segments(&batches, self.segment_remaining())?;
        }

        for (index, batch) in batches.into_iter().enumerate() {
            self.sync()?;
            match self.write_batch(batch, members) {
                Ok(()) => {}
                Err(error) if index == 0 => return Err(error),
                // `Full` promises that nothing was written, which is no longer true.
                Err(error) => return Err(error.into_fatal()),
            }
        }
        Ok(())
    }

    /// Encodes the records, in order, into batches of up to `BATCH_BYTES_MAX` that each fit into
    /// one segment.
    fn pack(&mut self, records: &[Record], format: WriteFormat) -> Vec<PackedBatch> {
        let mut batches: Vec<PackedBatch> = Vec::new();
        let mut batch = PackedBatch::new(self.tail.last, self.tail.hard_state);
        let mut encoded = Vec::new();

        for record in records {
            let is_mark = matches!(record, Record::Committed(_));
            if is_mark && format == WriteFormat::OldWithoutMarks {
                continue;
            }

            encoded.reserve(TYPICAL_RECORD_BYTES);
            record.encode(&mut encoded);
            let record_bytes = encoded.len() as u64;
            self.grow_segments_for(record_bytes);
            let capacity = self.segment_capacity() - BATCH_HEADER_BYTES as u64;

            // A mark may exceed the usual limit, because its few bytes are not worth another sync.
            let bytes_max = if is_mark { capacity } else { BATCH_BYTES_MAX.min(capacity) };
            if !batch.payload.is_empty() && batch.payload.len() as u64 + record_bytes > bytes_max {
                let next = batch.successor();
                batches.push(mem::replace(&mut batch, next));
            }
            batch.add(record, &mut encoded);
        }

        if !batch.payload.is_empty() {
            batches.push(batch);
        }
        batches
    }

    /// Raises the size of new segments if a record would not fit. The size stays until the WAL is
    /// opened again, so that further large records can reuse the files.
    fn grow_segments_for(&mut self, record_bytes: u64) {
        let needed_bytes = BATCHES_START + BATCH_HEADER_BYTES as u64 + record_bytes;
        if needed_bytes > self.options.segment_bytes.into() {
            self.options.segment_bytes = u32::try_from(needed_bytes.next_power_of_two())
                .expect("a record is far below 2 GiB");
        }
    }

    /// Allocates enough spare segments for these batches, given that `remaining` bytes are free in
    /// the current segment.
    fn reserve_segments(
        &mut self,
        batches: &[PackedBatch],
        mut remaining: u64,
    ) -> Result<(), WalError> {
        let mut segments_needed = 0;
        for batch in batches {
            let bytes = batch.disk_bytes(batch_alignment(self.options.bugs));
            if bytes > remaining {
                segments_needed += 1;
                remaining = self.segment_capacity();
            }
            remaining -= bytes;
        }

        while self.usable_spares() < segments_needed {
            self.ring.allocate(&mut self.disk, self.options.segment_bytes)?;
        }
        Ok(())
    }

    /// Writes one batch without syncing it. Starts the next segment first if the batch does not
    /// fit.
    fn write_batch(&mut self, batch: PackedBatch, members: &Membership) -> Result<(), WalError> {
        let batch_bytes = batch.disk_bytes(batch_alignment(self.options.bugs));
        if batch_bytes > self.segment_remaining() {
            self.start_segment(members)?;
        }

        let blocks = self.encode_batch(&batch, members)?;
        if let Err(error) = self.write_blocks(&blocks) {
            if self.usable_spares() > 0 {
                // If this segment accepts no more data, the next one may.
                self.close_segment();
            }
            return Err(error);
        }

        self.tail.end += batch_bytes;
        self.tail.next_batch += 1;
        self.tail.last = batch.last;
        self.tail.hard_state = batch.hard_state;
        self.unsynced = true;
        Ok(())
    }

    /// Encodes the next batch as whole blocks.
    fn encode_batch(
        &mut self,
        batch: &PackedBatch,
        members: &Membership,
    ) -> Result<BlockWrite, WalError> {
        let slot = self.ring.current();
        let start = block_start(self.tail.end);
        let mut bytes = Vec::new();
        if self.options.bugs.has(Bug::BatchesShareBlock) {
            bytes = read_slot(&mut self.disk, slot, start, self.tail.end - start)?;
        }

        let alignment = batch_alignment(self.options.bugs);
        batch.encode(&self.tail.header, self.tail.next_batch, members, alignment, &mut bytes);
        bytes.resize(bytes.len().next_multiple_of(BLOCK as usize), 0);
        Ok(BlockWrite { slot, start, bytes })
    }

    /// Starts the next segment. All earlier batches must be durable. The new header is durable when
    /// this returns.
    fn start_segment(&mut self, members: &Membership) -> Result<(), WalError> {
        assert!(!self.unsynced, "segment {} ends before it is durable", self.tail.header.sequence);

        let slot = self.ring.take_spare(&mut self.disk, self.options.segment_bytes)?;
        let header = SegmentHeader {
            version: VERSION,
            sequence: self.tail.header.sequence + 1,
            first_batch: self.tail.next_batch,
            cluster: self.options.cluster,
            member: self.options.member,
            preceding: self.tail.last,
            hard_state: self.tail.hard_state,
            crc_seed: self.rng.u32(..),
            segment_bytes: self.options.segment_bytes,
            members: members.clone(),
        };

        let both_copies = BlockWrite { slot, start: 0, bytes: header.encode().repeat(2) };
        if let Err(error) = self.write_blocks(&both_copies) {
            // Part of the header may be on disk. It records where the current segment ends, so
            // write no more there.
            self.close_segment();
            self.ring.return_spare(slot, self.options.segment_bytes);
            return Err(error);
        }

        self.enter_segment(slot, header);
        sync_slot(&mut self.disk, slot)
    }

    fn enter_segment(&mut self, slot: Slot, header: SegmentHeader) {
        let bytes = u64::from(header.segment_bytes);
        self.ring.push_live(LiveSegment { segment: Segment::new(slot, header.clone()), bytes });
        self.tail.header = header;
        self.tail.end = BATCHES_START;
    }

    fn write_blocks(&mut self, blocks: &BlockWrite) -> Result<(), WalError> {
        let BlockWrite { slot, start, bytes } = blocks;
        self.disk
            .write(*slot, *start, bytes)
            .map_err(|error| WalError::from_write(&self.disk, *slot, bytes.len(), &error))
    }

    fn check_not_failed(&self) -> Result<(), WalError> {
        match &self.failed {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// Remembers a fatal error, so that all later calls fail too.
    fn latch_error<T>(&mut self, result: Result<T, WalError>) -> Result<T, WalError> {
        if let Err(error) = &result
            && !matches!(error, WalError::Full { .. })
        {
            self.failed = Some(error.clone());
        }
        result
    }

    fn usable_spares(&self) -> usize {
        self.ring.usable_spares(self.options.segment_bytes)
    }

    /// The bytes that a new segment has for batches.
    fn segment_capacity(&self) -> u64 {
        u64::from(self.options.segment_bytes) - BATCHES_START
    }

    /// The bytes that the current segment has left for batches.
    fn segment_remaining(&self) -> u64 {
        u64::from(self.tail.header.segment_bytes) - self.tail.end
    }

    /// Treats the current segment as full, so that the next batch starts a new segment.
    fn close_segment(&mut self) {
        self.tail.end = self.tail.header.segment_bytes.into();
    }
}

/// The calls into `damage`. They are here because they need the private state of the writer.
impl<D: Disk> Wal<D> {
    /// Returns a WAL that replaces its damaged files before it writes.
    pub(super) fn damaged(
        disk: D,
        options: Options,
        rng: fastrand::Rng,
        survey: &Survey,
    ) -> Wal<D> {
        let ring = SegmentRing::new(Vec::new(), Vec::new());
        let tail = WalTail { hard_state: survey.coverage.hard_state(), ..WalTail::default() };
        let replacement = Some(Replacement::new(survey));
        Wal { replacement, ..Wal::resume(disk, options, rng, ring, tail) }
    }

    /// Reads the next slice of the live segments from the disk, bypassing the page cache. A slice
    /// ends with the batch that reaches `bytes_max`. The WAL may be used between slices.
    pub fn check(&mut self, check: &mut WalCheck, bytes_max: u64) -> Result<CheckStatus, WalError> {
        self.check_not_failed()?;
        let first_unsynced = self.tail.next_batch - u64::from(self.unsynced);
        check.read_slice(&mut self.disk, &self.ring, first_unsynced, bytes_max, self.options.bugs)
    }

    /// Continues in a new segment, after `check` has found damage. The damage is covered once the
    /// store has flushed the returned index. The older files are deleted when they are released,
    /// and `check` skips them until then.
    ///
    /// The previous write must have been synced. After `Full`, the call may be retried.
    pub fn retire_segments(&mut self, members: &Membership) -> Result<Index, WalError> {
        assert!(self.replacement.is_none(), "a WAL without segments has none to retire");

        // On a full disk, the rest of the current segment must stay usable.
        self.ensure_spare()?;

        // Without a batch, the new segment would pass as a spare if it lost its header.
        self.close_segment();
        self.write(&[Record::HardState(self.tail.hard_state)], members)?;
        self.sync()?;

        self.ring.retire_before(self.tail.header.sequence);
        Ok(self.tail.last.index)
    }

    /// Deletes the damaged files that this or an earlier process has replaced. It writes nothing if
    /// there are none.
    pub fn discard_damaged_files(&mut self) -> Result<(), WalError> {
        remove_set_aside(&mut self.disk)?;
        Ok(())
    }

    /// Carries out the pending replacement, if any, before `records` are written.
    pub(super) fn replace_damaged_files(
        &mut self,
        records: &[Record],
        members: &Membership,
    ) -> Result<(), WalError> {
        let Some(replacement) = &mut self.replacement else { return Ok(()) };
        let hard_state = match records.first() {
            _ if !replacement.has_loss => self.tail.hard_state,
            Some(Record::HardState(state)) => *state,
            _ => panic!("the first write after a loss does not begin with a hard state"),
        };

        let seed = self.rng.u32(..);
        let (slot, tail) =
            replacement.execute(&mut self.disk, &self.options, hard_state, members, seed)?;
        self.replacement = None;

        self.enter_segment(slot, tail.header.clone());
        self.tail = tail;
        Ok(())
    }
}
