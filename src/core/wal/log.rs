//! The WAL's write path.
//!
//! ```text
//!   write  -- packs records into batches, and starts the next segment when a batch does not fit
//!   sync   -- makes the batches durable; required before the next write
//!   release, ensure_spare -- recycle segments whose entries the store has flushed, and keep a spare one ready
//! ```
//!
//! Invariants:
//! - A batch is only written once the previous batch is durable. A segment's header is durable
//!   before its first batch.
//! - After an error other than `Full`, every call fails: the state of the disk is unknown.
//! - `Full` means that nothing was written.
//!
//! Opening and reading the WAL is in `recovery`.
//!
//! A *slot* is one of the WAL's files, and is reused for one *segment* after another. A segment
//! holds two copies of its header, then numbered *batches* of records. A *spare* is a slot that is
//! ready for the next segment. A *commit mark* is a record of the commit index. `Bug` switches turn
//! on deliberate faults, which show that the tests detect them.

use solder_base::types::{Bug, Bugs, ClusterId, EntryId, HardState, Index, Membership, NodeId};

use super::PendingSegment;
use super::batch::{BATCH_HEADER_BYTES, BatchHeader};
use super::disk::{Disk, Slot};
use super::error::{DiskOperation, WalError};
use super::format::{BATCHES_START, BLOCK, SEGMENT_BLOCKS_MIN, VERSION};
use super::header::SegmentHeader;
use super::layout::read;
use super::record::Record;
use super::recovery::{self, Recovered, StoreCheckpoint};
use super::ring::{LiveSegment, SegmentRing};
use super::scan::batch_alignment;

/// The maximum size of a batch, which bounds the encoded copy in memory. A larger group of records
/// is split into several batches, each synced before the next is written. A single larger record
/// gets its own batch.
const BATCH_BYTES_MAX: u64 = 1 << 20;

/// Most records fit into this, so writing one allocates once.
const TYPICAL_RECORD_BYTES: usize = 256;

/// The settings of a WAL.
#[derive(Clone, Debug)]
pub struct Options {
    /// The size of new segments, a multiple of the block size. Only tests may go below
    /// `SEGMENT_BYTES_MIN`, because large entries would not fit.
    pub segment_bytes: u32,
    pub cluster: ClusterId,
    pub member: NodeId,
    pub bugs: Bugs,
}

impl Options {
    /// The default segment size: large enough that segment switches are rare, and small enough for
    /// a small SD card.
    pub const SEGMENT_BYTES: u32 = 4 << 20;
    /// Holds any entry that a cluster accepts (`limits::COMMAND_BYTES_MAX`).
    pub const SEGMENT_BYTES_MIN: u32 = 2 << 20;
}

/// An open write-ahead log on the disk `D`.
pub struct Wal<D> {
    disk: D,
    options: Options,
    rng: fastrand::Rng,
    ring: SegmentRing,
    /// The header of the current segment.
    header: SegmentHeader,
    /// Where the next batch begins.
    end: u64,
    next_batch: u64,
    last: EntryId,
    hard_state: HardState,
    unsynced: bool,
    failed: Option<WalError>,
}

/// A batch that is ready to be written, and the WAL's state after it.
struct PackedBatch {
    payload: Vec<u8>,
    records: u32,
    last: EntryId,
    hard_state: HardState,
}

/// The end of a WAL that was just created or recovered, where writing continues.
pub(super) struct WalTail {
    pub header: SegmentHeader,
    pub end: u64,
    pub next_batch: u64,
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
    /// Opens the WAL on the disk, or creates one if there is none.
    ///
    /// Everything returned is durable: data that an earlier process left unsynced has now been
    /// synced or is lost. A torn last batch is discarded with a warning. Any other damage is an
    /// error and leaves the files unchanged.
    pub fn open(
        disk: D,
        options: Options,
        checkpoint: StoreCheckpoint<'_>,
        rng: fastrand::Rng,
    ) -> Result<(Wal<D>, Recovered), WalError> {
        let bytes = u64::from(options.segment_bytes);
        assert!(
            bytes.is_multiple_of(BLOCK) && bytes >= SEGMENT_BLOCKS_MIN * BLOCK,
            "segments of {bytes} bytes are not whole blocks, or too small"
        );
        let applied = checkpoint.applied;
        let (mut wal, recovered) = recovery::recover(disk, options, checkpoint, rng)?;
        wal.release(applied);
        match wal.ensure_spare() {
            Ok(()) | Err(WalError::Full { .. }) => Ok((wal, recovered)),
            Err(error) => Err(error),
        }
    }

    pub(super) fn resume(
        disk: D,
        options: Options,
        rng: fastrand::Rng,
        ring: SegmentRing,
        tail: WalTail,
    ) -> Wal<D> {
        let WalTail { header, end, next_batch, last, hard_state } = tail;
        let (unsynced, failed) = (false, None);
        Wal {
            disk,
            options,
            rng,
            ring,
            header,
            end,
            next_batch,
            last,
            hard_state,
            unsynced,
            failed,
        }
    }

    /// Creates a new WAL with its first segment.
    pub(super) fn create(
        disk: D,
        options: Options,
        members: &Membership,
        rng: fastrand::Rng,
        ring: SegmentRing,
    ) -> Result<Wal<D>, WalError> {
        // A placeholder for the segment before the first. `roll` writes the first real header.
        let header = SegmentHeader::default();
        let (last, hard_state) = (header.preceding, header.hard_state);
        let tail = WalTail { header, end: 0, next_batch: 1, last, hard_state };
        let mut wal = Wal::resume(disk, options, rng, ring, tail);
        if wal.ring.usable_spares(wal.options.segment_bytes) == 0 {
            wal.ring.allocate(&mut wal.disk, wal.options.segment_bytes)?;
        }
        wal.roll(members)?;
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
            self.next_batch
        );
        // A format 1 segment must not get commit marks, because the version that started it cannot
        // read them. Start a new segment early instead. If there is no spare segment, as on a full
        // disk, write without marks.
        let is_old = self.header.version < VERSION;
        let upgrades = is_old && self.ring.usable_spares(self.options.segment_bytes) > 0;
        let with_marks = !is_old || upgrades;
        let batches = self.pack(records, with_marks);
        if batches.is_empty() {
            return Ok(());
        }
        let reserved =
            self.reserve_segments(&batches, if upgrades { 0 } else { self.segment_remaining() });
        self.latch_error(reserved)?;
        if upgrades {
            let rolled = self.roll(members);
            self.latch_error(rolled)?;
        }
        for (index, batch) in batches.into_iter().enumerate() {
            self.sync()?;
            let written = self.write_batch(batch, members);
            // `Full` promises that nothing was written, so any error after the first batch is
            // fatal.
            self.latch_error(
                written.map_err(|error| if index == 0 { error } else { error.into_fatal() }),
            )?;
        }
        Ok(())
    }

    /// Writes an unsynced commit mark where the next batch will go. Version 0.1 did this, and tests
    /// use it to check that its WALs are still readable.
    #[cfg(feature = "testing")]
    pub fn write_unsynced_mark(&mut self, committed: EntryId) -> Result<(), WalError> {
        self.check_not_failed()?;
        assert!(!self.unsynced, "a mark is written before batch {} is durable", self.next_batch);
        if self.header.version < VERSION || self.segment_remaining() < BLOCK {
            return Ok(());
        }
        let written =
            self.pack(&[Record::Committed(committed)], true).iter().try_for_each(|mark| {
                let BlockWrite { slot, start, bytes } = self.encode_batch(mark)?;
                self.disk
                    .write(slot, start, &bytes)
                    .map_err(|error| WalError::from_write(&self.disk, slot, bytes.len(), &error))
            });
        match written {
            // The mark is optional.
            Err(WalError::Full { .. }) => Ok(()),
            written => self.latch_error(written),
        }
    }

    /// Makes all written batches durable. Does nothing if there are no new batches.
    pub fn sync(&mut self) -> Result<(), WalError> {
        self.check_not_failed()?;
        if self.unsynced {
            let synced = self.sync_segment();
            self.latch_error(synced)?;
            self.unsynced = false;
        }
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
        let spare = u64::from(self.options.segment_bytes) - BATCHES_START;
        self.segment_remaining()
            + self.ring.usable_spares(self.options.segment_bytes) as u64 * spare
    }

    /// Ensures that there is a spare segment, and deletes surplus segments. On `Full`, retry later.
    /// This is free if there is nothing to do. Call it after `sync`, when no request is waiting.
    pub fn ensure_spare(&mut self) -> Result<(), WalError> {
        self.check_not_failed()?;
        let reserved = self.ring.ensure_spare(&mut self.disk, self.options.segment_bytes);
        self.latch_error(reserved)
    }

    /// Like `ensure_spare`, but does not wait for a new segment. Create the returned slot on
    /// another thread, then call `on_spare_created`.
    pub fn prepare_spare(&mut self) -> Result<Option<PendingSegment>, WalError> {
        self.check_not_failed()?;
        let reserved = self.ring.prepare_spare(&mut self.disk, self.options.segment_bytes);
        self.latch_error(reserved)
    }

    /// Reports whether another thread has created the slot from `prepare_spare`. If it failed,
    /// `ensure_spare` returns the reason.
    pub fn on_spare_created(&mut self, exists: bool) {
        self.ring.on_spare_created(exists, self.options.segment_bytes);
    }

    /// The numbers of segments in use, and of spare ones.
    pub fn segments(&self) -> (usize, usize) {
        self.ring.counts()
    }

    fn check_not_failed(&self) -> Result<(), WalError> {
        self.failed.clone().map_or(Ok(()), Err)
    }

    /// Remembers a fatal error, so that all later calls fail too.
    fn latch_error<T>(&mut self, result: Result<T, WalError>) -> Result<T, WalError> {
        result.inspect_err(|error| {
            if !matches!(error, WalError::Full { .. }) {
                self.failed = Some(error.clone());
            }
        })
    }

    fn segment_remaining(&self) -> u64 {
        u64::from(self.header.segment_bytes) - self.end
    }

    fn disk_bytes(&self, payload: &[u8]) -> u64 {
        ((BATCH_HEADER_BYTES + payload.len()) as u64)
            .next_multiple_of(batch_alignment(self.options.bugs))
    }

    /// Encodes the records, in order, into batches of up to `BATCH_BYTES_MAX` that each fit into
    /// one segment. Commit marks are left out unless `with_marks` is set.
    fn pack(&self, records: &[Record], with_marks: bool) -> Vec<PackedBatch> {
        let capacity =
            u64::from(self.options.segment_bytes) - BATCHES_START - BATCH_HEADER_BYTES as u64;
        let mut batches: Vec<PackedBatch> = Vec::new();
        let (mut last, mut hard_state) = (self.last, self.hard_state);
        let mut bytes = Vec::new();
        for record in records {
            let is_mark = matches!(record, Record::Committed(_));
            if is_mark && !with_marks {
                continue;
            }
            bytes.clear();
            bytes.reserve(TYPICAL_RECORD_BYTES);
            record.encode(&mut bytes);
            assert!(
                bytes.len() as u64 <= capacity,
                "{} bytes of a record in {capacity}",
                bytes.len()
            );
            match record {
                Record::HardState(state) => hard_state = *state,
                Record::LogStart(id) => last = *id,
                Record::Entry(entry) => {
                    let follows = entry.index() <= last.index.next() && entry.index() > Index(0);
                    assert!(follows, "entry {} follows {last}", entry.id);
                    last = entry.id;
                }
                Record::Committed(_) => {}
            }
            // A few more bytes are no reason for another sync.
            let bytes_max = if is_mark { capacity } else { BATCH_BYTES_MAX.min(capacity) };
            match batches
                .last_mut()
                .filter(|batch| (batch.payload.len() + bytes.len()) as u64 <= bytes_max)
            {
                Some(batch) => batch.add(&bytes, last, hard_state),
                None => {
                    let payload = std::mem::take(&mut bytes);
                    batches.push(PackedBatch { payload, records: 1, last, hard_state });
                }
            }
        }
        batches
    }

    /// Allocates enough spare segments for these batches, given that `remaining` bytes are free in
    /// the current segment.
    fn reserve_segments(
        &mut self,
        batches: &[PackedBatch],
        mut remaining: u64,
    ) -> Result<(), WalError> {
        let mut segments = 0;
        for batch in batches {
            let bytes = self.disk_bytes(&batch.payload);
            if bytes > remaining {
                segments += 1;
                remaining = u64::from(self.options.segment_bytes) - BATCHES_START;
            }
            remaining -= bytes;
        }
        while self.ring.usable_spares(self.options.segment_bytes) < segments {
            self.ring.allocate(&mut self.disk, self.options.segment_bytes)?;
        }
        Ok(())
    }

    /// Writes one batch without syncing it. Starts the next segment first if the batch does not
    /// fit.
    fn write_batch(&mut self, batch: PackedBatch, members: &Membership) -> Result<(), WalError> {
        if self.disk_bytes(&batch.payload) > self.segment_remaining() {
            self.roll(members)?;
        }
        let BlockWrite { slot, start, bytes } = self.encode_batch(&batch)?;
        if let Err(error) = self.disk.write(slot, start, &bytes) {
            if self.ring.usable_spares(self.options.segment_bytes) > 0 {
                // If this segment accepts no more data, the next one may.
                self.end = self.header.segment_bytes.into();
            }
            return Err(WalError::from_write(&self.disk, slot, bytes.len(), &error));
        }
        self.end += self.disk_bytes(&batch.payload);
        self.next_batch += 1;
        (self.last, self.hard_state) = (batch.last, batch.hard_state);
        self.unsynced = true;
        Ok(())
    }

    /// Encodes the next batch as whole blocks.
    fn encode_batch(&mut self, batch: &PackedBatch) -> Result<BlockWrite, WalError> {
        let slot = self.ring.current();
        let start = self.end / BLOCK * BLOCK;
        let mut bytes =
            Vec::with_capacity(BATCH_HEADER_BYTES + batch.payload.len() + BLOCK as usize);
        if self.options.bugs.has(Bug::BatchesShareBlock) {
            bytes = read(&mut self.disk, slot, start, self.end - start)?;
        }
        let seed = self.header.crc_seed;
        BatchHeader::new(
            self.header.sequence,
            self.next_batch,
            batch.records,
            &batch.payload,
            seed,
        )
        .encode(seed, &mut bytes);
        bytes.extend(&batch.payload);
        bytes.resize(bytes.len().next_multiple_of(BLOCK as usize), 0);
        Ok(BlockWrite { slot, start, bytes })
    }

    /// Starts the next segment. All earlier batches must be durable. The new header is durable when
    /// this returns.
    fn roll(&mut self, members: &Membership) -> Result<(), WalError> {
        assert!(!self.unsynced, "segment {} ends before it is durable", self.header.sequence);
        let slot = self.ring.take_spare(&mut self.disk, self.options.segment_bytes)?;
        let header = SegmentHeader {
            version: VERSION,
            sequence: self.header.sequence + 1,
            first_batch: self.next_batch,
            cluster: self.options.cluster,
            member: self.options.member,
            preceding: self.last,
            hard_state: self.hard_state,
            crc_seed: self.rng.u32(..),
            segment_bytes: self.options.segment_bytes,
            members: members.clone(),
        };
        let block = header.encode();
        let copies = [&block[..], &block[..]].concat();
        if let Err(error) = self.disk.write(slot, 0, &copies) {
            // Part of the header may be on disk. It records where the current segment ends, so
            // write no more there.
            self.end = self.header.segment_bytes.into();
            self.ring.return_spare(slot, self.options.segment_bytes);
            return Err(WalError::from_write(&self.disk, slot, copies.len(), &error));
        }
        self.header = header;
        let bytes = u64::from(self.options.segment_bytes);
        self.ring.push_live(LiveSegment { slot, preceding: self.last.index, bytes });
        self.end = BATCHES_START;
        self.sync_segment()
    }

    fn sync_segment(&mut self) -> Result<(), WalError> {
        let slot = self.ring.current();
        self.disk
            .sync(slot)
            .map_err(|error| WalError::io(DiskOperation::Sync, self.disk.file(slot), &error))
    }
}

impl PackedBatch {
    fn add(&mut self, bytes: &[u8], last: EntryId, hard_state: HardState) {
        self.payload.extend(bytes);
        self.records += 1;
        (self.last, self.hard_state) = (last, hard_state);
    }
}

// An entry with the largest command, including ids and lengths, fits into the smallest segment that
// a board may have.
const _: () = assert!(
    solder_base::types::limits::COMMAND_BYTES_MAX + 4096
        < Options::SEGMENT_BYTES_MIN as usize - BATCHES_START as usize
);
