//! Tests the write-ahead log (WAL) on a simulated disk that returns I/O errors.
//!
//! After a failed write or sync, the state of the disk is unknown. The WAL must then fail every
//! call. The next process must recover only data that is durable, not data that is merely cached.
//!
//! `disk.crash` is a power cut, which loses random parts of the cache. `entry(term, index, bytes)`
//! is a log entry with that much data. A `Model` is a WAL's term, vote and entries.

use fastrand::Rng;
use solder_base::types::EntryId;
use solder_wal::{DiskOperation, WalError};
use test_support::sim_disk::Faults;
use test_support::wal::{Model, entry, open_with_empty_store, options};

use super::fixture::WalFixture;

/// The size of each WAL file, in blocks of 4096 bytes.
const SEGMENT_BLOCKS: u32 = 5;

#[test]
fn failed_sync_fails_all_later_calls() {
    let mut fixture = WalFixture::new(options(SEGMENT_BLOCKS));
    fixture.write_without_sync(&[entry(1, 1, 10)]).unwrap();

    fixture.disk.set_faults(Faults { sync_fails: true, ..Faults::default() });
    let error = fixture.wal.sync().unwrap_err();
    let WalError::Io { operation: DiskOperation::Sync, file, .. } = &error else {
        panic!("{error:?}");
    };
    assert_eq!(file, "wal/00.seg");

    // The disk works again, but the WAL must not retry the sync.
    fixture.clear_faults_and_size_limit();
    let syncs_before = fixture.disk.counts().syncs;
    assert_eq!(fixture.wal.sync(), Err(error.clone()));
    assert_eq!(fixture.write_without_sync(&[entry(1, 2, 10)]), Err(error.clone()));
    assert_eq!(fixture.wal.ensure_spare(), Err(error));
    assert_eq!(fixture.disk.counts().syncs, syncs_before);
}

#[test]
fn failed_write_fails_the_next_sync() {
    let mut fixture = WalFixture::new(options(SEGMENT_BLOCKS));

    fixture.disk.set_faults(Faults { write_fails: true, ..Faults::default() });
    let error = fixture.write_without_sync(&[entry(1, 1, 10)]).unwrap_err();
    assert!(matches!(error, WalError::Io { operation: DiskOperation::Write, .. }), "{error:?}");

    fixture.clear_faults_and_size_limit();
    assert_eq!(fixture.wal.sync(), Err(error));
}

#[test]
fn failed_read_prevents_opening() {
    let fixture = WalFixture::new(options(SEGMENT_BLOCKS));

    fixture.disk.set_faults(Faults { read_fails: true, ..Faults::default() });
    let error = open_with_empty_store(fixture.disk, &fixture.options).err();

    assert!(
        matches!(error, Some(WalError::Io { operation: DiskOperation::Read, .. })),
        "{error:?}"
    );
}

#[test]
fn recovery_ignores_data_that_a_failed_sync_left_in_the_cache() {
    for seed in 0..100 {
        let mut fixture = WalFixture::new(options(SEGMENT_BLOCKS));
        // This seeds the disk, which decides which blocks the failed sync writes.
        fixture.disk.crash(&mut Rng::with_seed(seed));

        fixture.write_without_sync(&[entry(1, 1, 6000)]).unwrap();
        fixture.disk.set_faults(Faults { sync_fails: true, ..Faults::default() });
        fixture.wal.sync().unwrap_err();

        // The process restarts, but the machine keeps running and keeps its cache.
        fixture.clear_faults_and_size_limit();
        let after_restart = Model::from(fixture.recover_all());

        // Whatever the process recovered must survive a power cut.
        fixture.disk.crash(&mut Rng::with_seed(seed));
        assert_eq!(Model::from(fixture.recover_all()), after_restart, "seed {seed}");
    }
}

#[test]
fn recovery_syncs_the_unsynced_writes_of_a_killed_process() {
    let mut fixture = WalFixture::new(options(SEGMENT_BLOCKS));
    fixture.write_without_sync(&[entry(1, 1, 10)]).unwrap();

    // The next process finds the entry in the kernel's cache.
    let after_restart = Model::from(fixture.recover_all());
    assert_eq!(after_restart.last(), EntryId::new(1, 1));

    for seed in 0..20 {
        fixture.disk.crash(&mut Rng::with_seed(seed));
        assert_eq!(Model::from(fixture.recover_all()), after_restart, "seed {seed}");
    }
}
