//! Builds the write-ahead log (WAL) that the damage tests corrupt, and records where each of its
//! batches is stored.
//!
//! A *batch* is the group of records that one sync covers. A *slot* is the number of a WAL file. A
//! `Model` is a WAL's term, vote and entries. The records are `entry(term, index, bytes)` and
//! `hard_state(term, vote)`.

use std::cell::RefCell;
use std::io;
use std::ops::Range;

use solder_base::types::{EntryId, Index};
use solder_wal::{Disk, Options, Record, Recovered, Slot, WalError};
use test_support::sim_disk::SimDisk;
use test_support::wal::{
    BATCH_HEADER_BYTES, BLOCK, Model, entry, hard_state, open, open_for_repair,
    open_with_empty_store, options, write_and_sync,
};

/// The store has the entries up to this index, so the WAL has reused their files. Each of these
/// entries is a batch of one block, so together they fill about four files.
pub(super) const APPLIED: u64 = 12;

/// The index of the sample's last entry.
pub(super) const LAST: u64 = 19;

/// Two blocks for headers, and three for batches. A batch is padded to whole blocks of 4096 bytes.
pub(super) const SEGMENT_BLOCKS: u32 = 5;

/// The checksums of segments that recovery creates depend on this seed.
pub(super) const RECOVERY_SEED: u64 = 2;

/// The field of a batch header that holds the size of the payload. See
/// `src/core/wal/batch.rs`.
const PAYLOAD_SIZE_FIELD: Range<usize> = 24..28;

/// An undamaged WAL with entries, votes and truncations, in files that have been reused.
pub(super) struct SampleWal {
    pub(super) options: Options,
    pub(super) files: Vec<(Slot, Vec<u8>)>,
    /// The batches that have not been overwritten, oldest first.
    pub(super) batches: Vec<BatchLocation>,
    /// The files that hold those batches, oldest first. Any other file is a spare.
    pub(super) used_slots: Vec<Slot>,
    /// What recovery would have returned at the start, and after each batch.
    pub(super) history: Vec<Model>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BatchLocation {
    pub(super) slot: Slot,
    /// The header and the payload, without the padding.
    pub(super) bytes: Range<usize>,
}

impl SampleWal {
    pub(super) fn new() -> SampleWal {
        let options = options(SEGMENT_BLOCKS);
        let disk = SimDisk::new();
        let batches = RefCell::new(Vec::new());
        let recording_disk = RecordingDisk { inner: disk.clone(), batches: &batches };
        let (mut wal, _) = open_with_empty_store(recording_disk, &options).unwrap();

        let mut model = Model::default();
        let mut history = vec![model.clone()];
        for records in sample_batches() {
            write_and_sync(&mut wal, &records).unwrap();
            model.append(&records);
            history.push(model.without_applied(APPLIED));

            if model.last().index == Index(APPLIED) {
                wal.release(Index(APPLIED));
            }
            wal.ensure_spare().unwrap();
        }

        let batches = batches.take();
        let mut used_slots: Vec<Slot> = batches.iter().map(|batch| batch.slot).collect();
        // The WAL fills one file at a time, so the batches of a file are adjacent in the list.
        used_slots.dedup();
        SampleWal { options, files: disk.files(), batches, used_slots, history }
    }

    /// Returns the sample as versions before 0.4 wrote it, with only zeros as padding.
    pub(super) fn without_trailers() -> SampleWal {
        let mut sample = SampleWal::new();
        for BatchLocation { slot, bytes } in &sample.batches {
            let (_, file) = sample.files.iter_mut().find(|(other, _)| other == slot).unwrap();
            file[bytes.end..bytes.end.next_multiple_of(BLOCK)].fill(0);
        }
        sample
    }

    /// Returns the content before and after `batches[position]`.
    pub(super) fn content_around(&self, position: usize) -> (&Model, &Model) {
        let after = self.history.len() - self.batches.len() + position;
        (&self.history[after - 1], &self.history[after])
    }

    /// Opens a copy of the WAL even if it has lost data, for a store that has applied `applied`.
    pub(super) fn recover_for_repair(&self, disk: &SimDisk, applied: u64) -> Recovered {
        open_for_repair(disk.clone(), &self.options, Some(applied), RECOVERY_SEED).unwrap().1
    }

    pub(super) fn content(&self) -> &Model {
        self.history.last().unwrap()
    }

    pub(super) fn file(&self, slot: Slot) -> &[u8] {
        let (_, bytes) = self.files.iter().find(|(other, _)| *other == slot).unwrap();
        bytes
    }

    /// Returns a new disk with a copy of the WAL.
    pub(super) fn copy(&self) -> SimDisk {
        SimDisk::with_files(self.files.iter().cloned())
    }

    /// Returns a new disk with a copy of the WAL, in which `damage` has changed one file.
    pub(super) fn damaged_copy(&self, slot: Slot, damage: impl FnOnce(&mut Vec<u8>)) -> SimDisk {
        let disk = self.copy();
        disk.damage(slot, damage);
        disk
    }

    /// Opens a copy of the WAL. This may repair the copy.
    pub(super) fn recover(&self, disk: &SimDisk) -> Result<Recovered, WalError> {
        let (_, recovered) = open(disk.clone(), &self.options, APPLIED, RECOVERY_SEED)?;
        Ok(recovered)
    }
}

/// Returns the name of a slot's file, as it appears in errors.
pub(super) fn file_name(slot: Slot) -> String {
    format!("wal/{slot}.seg")
}

fn sample_batches() -> Vec<Vec<Record>> {
    let mut batches = vec![vec![hard_state(1, 1)]];
    for index in 1..APPLIED {
        batches.push(vec![entry(1, index, 200)]);
    }
    batches.extend([
        // The log restarts after a snapshot.
        vec![Record::LogStart(EntryId::new(1, APPLIED))],
        // A batch of two blocks.
        vec![entry(1, 13, 100), entry(1, 14, 4500), entry(1, 15, 0)],
        // A new leader replaces entries 14 and 15.
        vec![hard_state(2, 3), entry(2, 14, 300), entry(2, 15, 20)],
        vec![entry(2, 16, 9)],
        vec![entry(2, 17, 30)],
        vec![hard_state(3, 1)],
        // The last batch has two blocks too.
        vec![entry(3, 18, 4200), entry(3, LAST, 50)],
    ]);
    batches
}

/// A disk that records where the WAL writes its batches.
struct RecordingDisk<'a> {
    inner: SimDisk,
    batches: &'a RefCell<Vec<BatchLocation>>,
}

impl RecordingDisk<'_> {
    fn forget_batches_in(&self, slot: Slot) {
        self.batches.borrow_mut().retain(|batch| batch.slot != slot);
    }
}

impl Disk for RecordingDisk<'_> {
    fn write(&mut self, slot: Slot, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if offset == 0 {
            // This is the header of a new segment, so the file is being reused.
            self.forget_batches_in(slot);
        } else {
            // Any other write is one batch. `bytes` includes the padding, which no checksum covers,
            // so take the real length from the batch header.
            let payload_bytes = u32::from_le_bytes(bytes[PAYLOAD_SIZE_FIELD].try_into().unwrap());
            let start = offset as usize;
            let end = start + BATCH_HEADER_BYTES + payload_bytes as usize;
            self.batches.borrow_mut().push(BatchLocation { slot, bytes: start..end });
        }
        self.inner.write(slot, offset, bytes)
    }

    fn remove(&mut self, slot: Slot) -> io::Result<()> {
        self.forget_batches_in(slot);
        self.inner.remove(slot)
    }

    fn list(&mut self) -> io::Result<Vec<(Slot, u64)>> {
        self.inner.list()
    }

    fn allocate(&mut self, slot: Slot, bytes: u64, content: &[u8]) -> io::Result<()> {
        self.inner.allocate(slot, bytes, content)
    }

    fn read(&mut self, slot: Slot, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.inner.read(slot, offset, buffer)
    }

    fn sync(&mut self, slot: Slot) -> io::Result<()> {
        self.inner.sync(slot)
    }

    fn drop_cache(&mut self, slot: Slot) -> io::Result<()> {
        self.inner.drop_cache(slot)
    }

    fn set_aside(&mut self, slot: Slot) -> io::Result<()> {
        self.inner.set_aside(slot)
    }

    fn remove_set_aside(&mut self) -> io::Result<bool> {
        self.inner.remove_set_aside()
    }

    fn file(&self, slot: Slot) -> String {
        self.inner.file(slot)
    }

    fn directory(&self) -> String {
        self.inner.directory()
    }
}
