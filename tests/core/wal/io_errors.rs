//! Tests the WAL on a disk that returns I/O errors, and after a process left unsynced data behind.
//!
//! After a failed write or sync, the state of the disk is unknown. The WAL must then fail every
//! call. The next process must recover only data that is durable, not data that is merely cached.
//!
//! The write-ahead log (WAL) runs on a simulated disk with a cache, which `disk.crash` loses in
//! part or entirely, as in a power cut. `options(n)` selects WAL files (*segments*) of n blocks of
//! 4096 bytes, of which two are headers. `entry(term, index, bytes)` is a log entry with that much
//! data. The fixture's `write` does not sync. `recover(0)` opens the same disk as a new process
//! with an empty store would. `Model::from` extracts the logical content of the recovered WAL, so
//! that a test can compare two recoveries. `ensure_spare` prepares an unused segment in advance.

use fastrand::Rng;
use solder_base::types::EntryId;
use solder_core::wal::{DiskOperation, WalError};
use test_support::sim_disk::Faults;
use test_support::wal::{Model, entry, open, options};

use super::fixture::WalFixture;

#[test]
fn failed_sync_fails_all_later_calls() {
    let mut fixture = WalFixture::new(options(5));
    fixture.write(&[entry(1, 1, 10)]).unwrap();

    fixture.disk.set_faults(Faults { sync_fails: true, ..Faults::default() });
    let error = fixture.wal.sync().unwrap_err();
    let WalError::Io { operation: DiskOperation::Sync, file, .. } = &error else {
        panic!("{error:?}");
    };
    assert_eq!(file, "wal/00.seg");

    // The disk works again, but the WAL must not retry the sync.
    fixture.clear_faults();
    let syncs_before = fixture.disk.counts().syncs;
    assert_eq!(fixture.wal.sync(), Err(error.clone()));
    assert_eq!(fixture.write(&[entry(1, 2, 10)]), Err(error.clone()));
    assert_eq!(fixture.wal.ensure_spare(), Err(error));
    assert_eq!(fixture.disk.counts().syncs, syncs_before);
}

#[test]
fn failed_write_fails_the_next_sync() {
    let mut fixture = WalFixture::new(options(5));

    fixture.disk.set_faults(Faults { write_fails: true, ..Faults::default() });
    let error = fixture.write(&[entry(1, 1, 10)]).unwrap_err();
    assert!(matches!(error, WalError::Io { operation: DiskOperation::Write, .. }), "{error:?}");

    fixture.clear_faults();
    assert_eq!(fixture.wal.sync(), Err(error));
}

#[test]
fn failed_read_prevents_opening() {
    let fixture = WalFixture::new(options(5));

    fixture.disk.set_faults(Faults { read_fails: true, ..Faults::default() });
    // The store has applied nothing (0), and the random seed is 1.
    let error = open(fixture.disk, &fixture.options, 0, 1).err();

    assert!(
        matches!(error, Some(WalError::Io { operation: DiskOperation::Read, .. })),
        "{error:?}"
    );
}

#[test]
fn recovery_ignores_data_that_a_failed_sync_left_in_the_cache() {
    for seed in 0..100 {
        let mut fixture = WalFixture::new(options(5));
        // This seeds the disk, which decides which blocks the failed sync writes.
        fixture.disk.crash(&mut Rng::with_seed(seed));

        fixture.write(&[entry(1, 1, 6000)]).unwrap();
        fixture.disk.set_faults(Faults { sync_fails: true, ..Faults::default() });
        fixture.wal.sync().unwrap_err();

        // The process restarts, but the machine keeps running and keeps its cache.
        fixture.clear_faults();
        let after_restart = Model::from(fixture.recover(0));

        // Whatever the process recovered must survive a power cut.
        fixture.disk.crash(&mut Rng::with_seed(seed));
        assert_eq!(Model::from(fixture.recover(0)), after_restart, "seed {seed}");
    }
}

#[test]
fn recovery_syncs_the_unsynced_writes_of_a_killed_process() {
    let mut fixture = WalFixture::new(options(5));
    fixture.write(&[entry(1, 1, 10)]).unwrap();

    // The next process finds the entry in the kernel's cache.
    let after_restart = Model::from(fixture.recover(0));
    assert_eq!(after_restart.last(), EntryId::new(1, 1));

    for seed in 0..20 {
        fixture.disk.crash(&mut Rng::with_seed(seed));
        assert_eq!(Model::from(fixture.recover(0)), after_restart, "seed {seed}");
    }
}
