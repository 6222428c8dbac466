//! A write-ahead log (WAL) on a simulated disk, together with a model of what it should contain.
//!
//! The WAL is a series of files (*segments*), each of which starts with two copies of a header.
//! Clones of a `SimDisk` share their files. A `Model` is a WAL's term, vote and entries.

use solder_wal::{Options, Record, Recovered, Wal, WalError};
use test_support::sim_disk::{Faults, SimDisk};
use test_support::wal::{BLOCK, Model, members, open, open_with_empty_store, write_and_sync};

/// The offsets of fields in a segment header. See `src/core/wal/header.rs`.
const VERSION_OFFSET: usize = 8;
const CRC_OFFSET: usize = 12;
const CRC_END: usize = 16;

/// The circumstances in which a new process opens the WAL.
pub(super) struct Restart {
    /// The store has the entries up to this index, so recovery returns only later entries.
    pub(super) applied: u64,
    /// The checksums of new segments depend on this seed.
    pub(super) seed: u64,
}

pub(super) struct WalFixture {
    pub(super) disk: SimDisk,
    pub(super) options: Options,
    pub(super) wal: Wal<SimDisk>,
    /// The effect of all records that were passed to [`WalFixture::write_and_sync`].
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
        let (wal, _) = open_with_empty_store(disk.clone(), &options).unwrap();
        WalFixture { disk, options, wal, model: Model::default() }
    }

    /// Writes the records, but does not sync them or add them to the model.
    pub(super) fn write_without_sync(&mut self, records: &[Record]) -> Result<(), WalError> {
        self.wal.write(records, &members())
    }

    /// Writes and syncs the records, and adds them to the model.
    #[track_caller]
    pub(super) fn write_and_sync(&mut self, records: &[Record]) {
        write_and_sync(&mut self.wal, records).unwrap();
        self.model.append(records);
    }

    /// Opens the WAL again, as a new process would, and continues with that WAL.
    #[track_caller]
    pub(super) fn reopen(&mut self, Restart { applied, seed }: Restart) -> Recovered {
        let (wal, recovered) = open(self.disk.clone(), &self.options, applied, seed).unwrap();
        self.wal = wal;
        recovered
    }

    /// Returns what a new process would recover if its store were empty.
    #[track_caller]
    pub(super) fn recover_all(&self) -> Recovered {
        self.recover_after(0)
    }

    /// Returns what a new process would recover if its store had the entries up to `applied`.
    #[track_caller]
    pub(super) fn recover_after(&self, applied: u64) -> Recovered {
        let seed = 9;
        let (_, recovered) = open(self.disk.clone(), &self.options, applied, seed).unwrap();
        recovered
    }

    /// Asserts that a new process would recover exactly the synced records.
    #[track_caller]
    pub(super) fn assert_recovers_all(&self) {
        self.assert_recovers_after(0);
    }

    /// Like `assert_recovers_all`, if the store had the entries up to `applied`.
    #[track_caller]
    pub(super) fn assert_recovers_after(&self, applied: u64) {
        assert_eq!(Model::from(self.recover_after(applied)), self.model.without_applied(applied));
    }

    /// Makes the disk work again, with unlimited space.
    pub(super) fn clear_faults_and_size_limit(&self) {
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
