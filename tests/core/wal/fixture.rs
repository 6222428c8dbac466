//! A write-ahead log (WAL) on a simulated disk, together with a model of what it should contain.
//!
//! The WAL is a series of files (*segments*), each of which starts with two copies of a header.
//! Clones of a `SimDisk` share their files. A `Model` is the logical content of a WAL: its term,
//! vote and entries. The last two arguments of `open` are the last index that the store has
//! applied, and a random seed.

use solder_core::wal::{Options, Record, Recovered, Wal, WalError};
use test_support::sim_disk::{Faults, SimDisk};
use test_support::wal::{BLOCK, Model, members, open, write_and_sync};

/// The offsets of fields in a segment header. See `src/core/wal/header.rs`.
const VERSION_OFFSET: usize = 8;
const CRC_OFFSET: usize = 12;
const CRC_END: usize = 16;

pub(super) struct WalFixture {
    pub(super) disk: SimDisk,
    pub(super) options: Options,
    pub(super) wal: Wal<SimDisk>,
    /// The effect of all records that were passed to [`WalFixture::append`].
    pub(super) model: Model,
}

impl WalFixture {
    /// Creates an empty WAL on a disk with unlimited space.
    pub(super) fn new(options: Options) -> WalFixture {
        WalFixture::on_disk(SimDisk::new(), options)
    }

    /// Creates an empty WAL on a disk of this size.
    pub(super) fn with_capacity(options: Options, capacity_bytes: usize) -> WalFixture {
        WalFixture::on_disk(small_disk(capacity_bytes), options)
    }

    pub(super) fn on_disk(disk: SimDisk, options: Options) -> WalFixture {
        let (wal, _) = open(disk.clone(), &options, 0, 1).unwrap();
        WalFixture { disk, options, wal, model: Model::default() }
    }

    /// Writes the records, but does not sync them or add them to the model.
    pub(super) fn write(&mut self, records: &[Record]) -> Result<(), WalError> {
        self.wal.write(records, &members())
    }

    /// Writes and syncs the records, and adds them to the model.
    #[track_caller]
    pub(super) fn append(&mut self, records: &[Record]) {
        write_and_sync(&mut self.wal, records).unwrap();
        self.model.append(records);
    }

    /// Opens the WAL again, as a new process would. Its store has the entries up to `applied`.
    /// The checksums of new segments depend on `seed`.
    #[track_caller]
    pub(super) fn reopen(&mut self, applied: u64, seed: u64) -> Recovered {
        let (wal, recovered) = open(self.disk.clone(), &self.options, applied, seed).unwrap();
        self.wal = wal;
        recovered
    }

    /// Returns what a new process would recover if its store had the entries up to `applied`.
    #[track_caller]
    pub(super) fn recover(&self, applied: u64) -> Recovered {
        let (_, recovered) = open(self.disk.clone(), &self.options, applied, 9).unwrap();
        recovered
    }

    /// Asserts that a new process would recover exactly the appended entries after `applied`.
    #[track_caller]
    pub(super) fn assert_recovers_model(&self, applied: u64) {
        assert_eq!(Model::from(self.recover(applied)), self.model.without_applied(applied));
    }

    /// Makes the disk work again, with unlimited space.
    pub(super) fn clear_faults(&self) {
        self.disk.set_faults(Faults::default());
    }
}

pub(super) fn small_disk(capacity_bytes: usize) -> SimDisk {
    let disk = SimDisk::new();
    set_capacity(&disk, capacity_bytes);
    disk
}

pub(super) fn set_capacity(disk: &SimDisk, bytes: usize) {
    disk.set_faults(Faults { capacity_bytes: Some(bytes as u64), ..Faults::default() });
}

#[track_caller]
pub(super) fn assert_disk_full(result: Result<(), WalError>) {
    assert!(matches!(result, Err(WalError::Full { .. })), "{result:?}");
}

/// Changes the format version in one copy of a segment header, and corrects its checksum.
pub(super) fn set_format_version(header: &mut [u8], version: u32) {
    assert_eq!(header.len(), BLOCK);
    header[VERSION_OFFSET..CRC_OFFSET].copy_from_slice(&version.to_le_bytes());

    let crc = crc32fast::hash(&[&header[..CRC_OFFSET], &header[CRC_END..]].concat());
    header[CRC_OFFSET..CRC_END].copy_from_slice(&crc.to_le_bytes());
}
