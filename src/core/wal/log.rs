//! The log that is being written.
//!
//! ```text
//!   write  -- packs records into batches, goes on in the next segment where one does not fit
//!   sync   -- makes them durable; only then may anything be written again
//!   release, secure_room -- make segments spare that the store has taken over; one spare is always kept ready
//! ```
//!
//! Invariants:
//! - A batch is written only once the one before is durable. The header of a segment is durable before its first batch.
//! - After an error other than `Full`, every call fails: the state of the disk is unknown.
//! - `Full` means that nothing was written.
//!
//! Not here: reading (`recovery`), threads, decisions.

use crate::types::{Bug, Bugs, ClusterId, EntryId, HardState, Index, Membership, NodeId};

use super::{
    NewSlot,
    batch::{BATCH_HEADER_BYTES, BatchHeader},
    disk::{Disk, Slot},
    error::WalError,
    format::{BATCHES_AT, BLOCK, SEGMENT_BLOCKS_MIN, VERSION},
    header::Header,
    record::Record,
    recovery::{self, Known, Recovered},
    ring::{Live, Ring},
    scan::step,
    survey::read,
};

/// A larger group of records is written as several batches, each synced before the next is written. This limits the copy that is
/// held in memory. A single larger record is a batch by itself.
const BATCH_BYTES_MAX: u64 = 1 << 20;

/// Most records fit into this, so writing one allocates once.
const RECORD_BYTES_USUAL: usize = 256;

/// The settings of a log.
#[derive(Clone, Debug)]
pub struct Options {
    /// The size of new segments, in whole blocks. Below `SEGMENT_BYTES_MIN` not every entry fits; that is only for tests.
    pub segment_bytes: u32,
    pub cluster: ClusterId,
    pub member: NodeId,
    pub bugs: Bugs,
}

impl Options {
    /// The default: large enough that changing segments is rare, and small enough for a small card.
    pub const SEGMENT_BYTES: u32 = 4 << 20;
    /// Holds any entry that a cluster accepts (`limits::COMMAND_BYTES_MAX`).
    pub const SEGMENT_BYTES_MIN: u32 = 2 << 20;
}

/// See the module.
pub struct Wal<D> {
    disk: D,
    options: Options,
    rng: fastrand::Rng,
    ring: Ring,
    /// The header of the current segment.
    header: Header,
    /// Where the next batch begins.
    end: u64,
    next_batch: u64,
    last: EntryId,
    hard_state: HardState,
    unsynced: bool,
    failed: Option<WalError>,
}

/// A batch that is ready to be written, and the log's state after it.
struct Packed {
    payload: Vec<u8>,
    records: u32,
    last: EntryId,
    hard_state: HardState,
}

/// The end of a log that was just created or read.
pub(super) struct Position {
    pub header: Header,
    pub end: u64,
    pub next_batch: u64,
    pub last: EntryId,
    pub hard_state: HardState,
}

impl<D: Disk> Wal<D> {
    /// Opens the log on the disk, or creates one if there is none.
    ///
    /// Everything that is returned is durable: what an earlier process wrote and did not sync is synced now, or gone. An
    /// incomplete last batch is cut off, with a warning. Any other damage is an error, and then nothing was changed.
    pub fn open(
        disk: D,
        options: Options,
        known: Known<'_>,
        rng: fastrand::Rng,
    ) -> Result<(Wal<D>, Recovered), WalError> {
        let bytes = u64::from(options.segment_bytes);
        assert!(
            bytes.is_multiple_of(BLOCK) && bytes >= SEGMENT_BLOCKS_MIN * BLOCK,
            "segments of {bytes} bytes are not whole blocks, or too small"
        );
        let applied = known.applied;
        let (mut wal, recovered) = recovery::recover(disk, options, known, rng)?;
        wal.release(applied);
        match wal.secure_room() {
            Ok(()) | Err(WalError::Full { .. }) => Ok((wal, recovered)),
            Err(error) => Err(error),
        }
    }

    pub(super) fn at(
        disk: D,
        options: Options,
        rng: fastrand::Rng,
        ring: Ring,
        position: Position,
    ) -> Wal<D> {
        let Position { header, end, next_batch, last, hard_state } = position;
        let (unsynced, failed) = (false, None);
        Wal { disk, options, rng, ring, header, end, next_batch, last, hard_state, unsynced, failed }
    }

    /// Makes the first segment of a new log.
    pub(super) fn create(
        disk: D,
        options: Options,
        members: &Membership,
        rng: fastrand::Rng,
        ring: Ring,
    ) -> Result<Wal<D>, WalError> {
        let header = Header {
            version: VERSION,
            sequence: 0,
            first_batch: 1,
            cluster: options.cluster,
            member: options.member,
            preceding: EntryId::default(),
            hard_state: HardState::default(),
            crc_seed: 0,
            segment_bytes: 0,
            members: Membership::default(),
        };
        let (last, hard_state) = (header.preceding, header.hard_state);
        let position = Position { header, end: 0, next_batch: 1, last, hard_state };
        let mut wal = Wal::at(disk, options, rng, ring, position);
        if wal.ring.ready(wal.options.segment_bytes) == 0 {
            wal.ring.allocate(&mut wal.disk, wal.options.segment_bytes)?;
        }
        wal.roll(members)?;
        Ok(wal)
    }

    /// Appends records, in order, as one batch, or several if they are many. They are durable after the next `sync`. `members`
    /// are the cluster's current ones; they are kept in the header if a segment begins here.
    ///
    /// `Full`: nothing was written, and the same call may be repeated later. Must not be called while an earlier write is not
    /// synced.
    pub fn write(&mut self, records: &[Record], members: &Membership) -> Result<(), WalError> {
        self.alive()?;
        assert!(!self.unsynced, "batch {} is written before the one before is durable", self.next_batch);
        // A segment that an older build began must not get marks, since that build would not know them. So the next segment
        // begins early. On a full disk, which may have no spare segment, the log goes on without marks.
        let is_old = self.header.version < VERSION;
        let is_renewed = is_old && self.ring.ready(self.options.segment_bytes) > 0;
        let batches = self.pack(records, !is_old || is_renewed);
        if batches.is_empty() {
            return Ok(());
        }
        let secured = self.secure(&batches, if is_renewed { 0 } else { self.left() });
        self.keep(secured)?;
        if is_renewed {
            let rolled = self.roll(members);
            self.keep(rolled)?;
        }
        for (place, batch) in batches.into_iter().enumerate() {
            self.sync()?;
            let written = self.put(batch, members);
            self.keep(written.map_err(|error| if place == 0 { error } else { error.in_the_midst() }))?;
        }
        Ok(())
    }

    /// Writes that this entry is committed into the place of the next batch, and does not sync it. Earlier builds did so, and their logs
    /// must be read.
    #[cfg(feature = "testing")]
    pub fn note(&mut self, committed: EntryId) -> Result<(), WalError> {
        self.alive()?;
        assert!(!self.unsynced, "a mark is written before batch {} is durable", self.next_batch);
        if self.header.version < VERSION || self.left() < BLOCK {
            return Ok(());
        }
        let noted = self.pack(&[Record::Committed(committed)], true).iter().try_for_each(|mark| {
            let (slot, start, bytes) = self.place(mark)?;
            self.disk
                .write(slot, start, &bytes)
                .map_err(|error| WalError::of_write(&self.disk, slot, bytes.len(), &error))
        });
        match noted {
            // The log can do without the mark.
            Err(WalError::Full { .. }) => Ok(()),
            noted => self.keep(noted),
        }
    }

    /// Makes everything durable that was written. Costs nothing if there is nothing new.
    pub fn sync(&mut self) -> Result<(), WalError> {
        self.alive()?;
        if self.unsynced {
            let synced = self.sync_segment();
            self.keep(synced)?;
            self.unsynced = false;
        }
        Ok(())
    }

    /// All entries up to `applied` are durable in the store: segments without later ones become spare.
    ///
    /// Without this call the log grows, up to `SLOTS_MAX` segments. The caller must limit what is not applied.
    pub fn release(&mut self, applied: Index) {
        self.ring.release(applied);
    }

    /// How many bytes can be written without a new segment. A batch needs whole blocks for its header and records.
    pub fn room(&self) -> u64 {
        let spare = u64::from(self.options.segment_bytes) - BATCHES_AT;
        self.left() + self.ring.ready(self.options.segment_bytes) as u64 * spare
    }

    /// Makes sure that there is a spare segment (`Full` if that is impossible now: retry later), and removes surplus ones. Costs
    /// nothing if there is nothing to do. Call it after `sync`, when no request waits.
    pub fn secure_room(&mut self) -> Result<(), WalError> {
        self.alive()?;
        let secured = self.ring.tend(&mut self.disk, self.options.segment_bytes);
        self.keep(secured)
    }

    /// The same without waiting for a new segment: fill what is returned on another thread, then call `made`.
    pub fn secure_room_ahead(&mut self) -> Result<Option<NewSlot>, WalError> {
        self.alive()?;
        let secured = self.ring.tend_ahead(&mut self.disk, self.options.segment_bytes);
        self.keep(secured)
    }

    /// Takes over a segment that another thread was to fill. If it has failed, `secure_room` tells why.
    pub fn made(&mut self, is_there: bool) {
        self.ring.made(is_there, self.options.segment_bytes);
    }

    /// The last entry that was written.
    pub fn last(&self) -> EntryId {
        self.last
    }

    /// The numbers of segments in use, and of spare ones.
    pub fn segments(&self) -> (usize, usize) {
        (self.ring.live(), self.ring.spare())
    }

    fn alive(&self) -> Result<(), WalError> {
        self.failed.clone().map_or(Ok(()), Err)
    }

    /// Remembers a final error.
    fn keep<T>(&mut self, result: Result<T, WalError>) -> Result<T, WalError> {
        result.inspect_err(|error| {
            if !matches!(error, WalError::Full { .. }) {
                self.failed = Some(error.clone());
            }
        })
    }

    fn left(&self) -> u64 {
        u64::from(self.header.segment_bytes) - self.end
    }

    fn disk_bytes(&self, payload: &[u8]) -> u64 {
        ((BATCH_HEADER_BYTES + payload.len()) as u64).next_multiple_of(step(self.options.bugs))
    }

    fn pack(&self, records: &[Record], takes_marks: bool) -> Vec<Packed> {
        let capacity = u64::from(self.options.segment_bytes) - BATCHES_AT - BATCH_HEADER_BYTES as u64;
        let mut batches: Vec<Packed> = Vec::new();
        let (mut last, mut hard_state) = (self.last, self.hard_state);
        let mut bytes = Vec::new();
        for record in records {
            let is_mark = matches!(record, Record::Committed(_));
            if is_mark && !takes_marks {
                continue;
            }
            bytes.clear();
            bytes.reserve(RECORD_BYTES_USUAL);
            record.encode(&mut bytes);
            assert!(bytes.len() as u64 <= capacity, "{} bytes of a record in {capacity}", bytes.len());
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
            match batches.last_mut().filter(|batch| (batch.payload.len() + bytes.len()) as u64 <= bytes_max) {
                Some(batch) => batch.add(&bytes, last, hard_state),
                None => {
                    batches.push(Packed { payload: std::mem::take(&mut bytes), records: 1, last, hard_state })
                }
            }
        }
        batches
    }

    /// Makes sure that the segments for these batches are ready. The current one has `left` bytes.
    fn secure(&mut self, batches: &[Packed], mut left: u64) -> Result<(), WalError> {
        let mut segments = 0;
        for batch in batches {
            let bytes = self.disk_bytes(&batch.payload);
            if bytes > left {
                segments += 1;
                left = u64::from(self.options.segment_bytes) - BATCHES_AT;
            }
            left -= bytes;
        }
        while self.ring.ready(self.options.segment_bytes) < segments {
            self.ring.allocate(&mut self.disk, self.options.segment_bytes)?;
        }
        Ok(())
    }

    fn put(&mut self, batch: Packed, members: &Membership) -> Result<(), WalError> {
        if self.disk_bytes(&batch.payload) > self.left() {
            self.roll(members)?;
        }
        let (slot, start, bytes) = self.place(&batch)?;
        if let Err(error) = self.disk.write(slot, start, &bytes) {
            if self.ring.ready(self.options.segment_bytes) > 0 {
                // If this segment accepts no more data, the next one may.
                self.end = self.header.segment_bytes.into();
            }
            return Err(WalError::of_write(&self.disk, slot, bytes.len(), &error));
        }
        self.end += self.disk_bytes(&batch.payload);
        self.next_batch += 1;
        (self.last, self.hard_state) = (batch.last, batch.hard_state);
        self.unsynced = true;
        Ok(())
    }

    /// The next batch as whole blocks, and their place.
    fn place(&mut self, batch: &Packed) -> Result<(Slot, u64, Vec<u8>), WalError> {
        let slot = self.ring.current();
        let start = self.end / BLOCK * BLOCK;
        let mut bytes = Vec::with_capacity(BATCH_HEADER_BYTES + batch.payload.len() + BLOCK as usize);
        if self.options.bugs.has(Bug::BatchesShareBlock) {
            bytes = read(&mut self.disk, slot, start, self.end - start)?;
        }
        let seed = self.header.crc_seed;
        BatchHeader::of(self.header.sequence, self.next_batch, batch.records, &batch.payload, seed)
            .encode(seed, &mut bytes);
        bytes.extend(&batch.payload);
        bytes.resize(bytes.len().next_multiple_of(BLOCK as usize), 0);
        Ok((slot, start, bytes))
    }

    /// Goes on in the next segment. All earlier batches are durable, and so is the new header when this returns.
    fn roll(&mut self, members: &Membership) -> Result<(), WalError> {
        assert!(!self.unsynced, "segment {} ends before it is durable", self.header.sequence);
        let slot = self.ring.take_spare(&mut self.disk, self.options.segment_bytes)?;
        let header = Header {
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
            // A part of the header may be on the disk. It must stay true, so nothing more goes into the segment before.
            self.end = self.header.segment_bytes.into();
            self.ring.give_back(slot, self.options.segment_bytes);
            return Err(WalError::of_write(&self.disk, slot, copies.len(), &error));
        }
        self.header = header;
        self.ring.begin(Live { slot, preceding: self.last.index, bytes: self.options.segment_bytes.into() });
        self.end = BATCHES_AT;
        self.sync_segment()
    }

    fn sync_segment(&mut self) -> Result<(), WalError> {
        let slot = self.ring.current();
        self.disk.sync(slot).map_err(|error| WalError::io("syncing", self.disk.file(slot), &error))
    }
}

impl Packed {
    fn add(&mut self, bytes: &[u8], last: EntryId, hard_state: HardState) {
        self.payload.extend(bytes);
        self.records += 1;
        (self.last, self.hard_state) = (last, hard_state);
    }
}

// An entry with the largest command, including ids and lengths, fits into the smallest segment that a board may have.
const _: () = assert!(
    crate::types::limits::COMMAND_BYTES_MAX + 4096
        < Options::SEGMENT_BYTES_MIN as usize - BATCHES_AT as usize
);
