//! A store for the model test, with random limits and with background jobs that fail at random.
//!
//! The *model test* (see `mod.rs`) applies the same random log entries to real stores and to a
//! simple in-memory reference model, and compares the results. The jobs must not affect those
//! results. A *flush* writes the changes in memory to the database, but only for entries that the
//! write-ahead log (WAL) has synced. A *defragmentation* replaces the database with a compact copy.
//! `bugs` enables deliberate bugs, to show that the test finds them.

use std::sync::Arc;

use solder_base::types::{Bugs, Index};
use solder_mvcc::store::{Backend, LmdbOptions, Options, SliceLimits, Store, StoreError};
use tempfile::TempDir;
use test_support::store::{Fault, SimBackend};

use super::generator::Generator;
use crate::mvcc::store::fixture::{
    ALL_SYNCED, StoreFixture, open_lmdb, remove_digests, run_until_power_loss, temp_dir,
};

#[derive(Clone, Copy)]
pub(super) enum BackendKind {
    Sim,
    Lmdb,
}

impl BackendKind {
    /// Only some seeds use LMDB. It is slower, and the code above the backend is the same.
    pub(super) fn for_seed(seed: u64) -> BackendKind {
        if seed.is_multiple_of(16) { BackendKind::Lmdb } else { BackendKind::Sim }
    }
}

/// Whether the power failed during a job. If so, the caller must call [`FaultyStore::crash`].
#[derive(Clone, Copy, PartialEq)]
#[must_use]
pub(super) enum Power {
    On,
    Lost,
}

/// The data that survives a crash.
enum Disk {
    Sim(SimBackend),
    Lmdb(TempDir),
}

impl Disk {
    fn open(&self) -> Arc<dyn Backend> {
        match self {
            Disk::Sim(sim) => Arc::new(sim.clone()),
            Disk::Lmdb(dir) => {
                // The map is so small that it has to grow.
                let options = LmdbOptions {
                    map_bytes: 1 << 16,
                    headroom_bytes: 1 << 16,
                    ..Default::default()
                };
                open_lmdb(dir.path(), &options)
            }
        }
    }

    /// Has no effect on LMDB.
    fn set_fault(&self, fault: Option<Fault>) {
        if let Disk::Sim(sim) = self {
            sim.set_fault(fault);
        }
    }
}

pub(super) struct FaultyStore {
    pub(super) fixture: StoreFixture,
    /// The number of crashes so far.
    pub(super) crashes: u64,
    disk: Disk,
}

impl FaultyStore {
    pub(super) fn new(generator: &mut Generator, kind: BackendKind, bugs: Bugs) -> FaultyStore {
        let options = Options {
            // The store may hold 256 bytes to 128 KiB of unflushed changes. An entry that exceeds
            // this is applied in parts, so with the smaller limits even a delete of a few keys is.
            pending_bytes_max: 1 << generator.rng.u32(8..18),
            // A flush modifies about 1 to 128 pages per transaction. Smaller transactions give the
            // power more chances to fail in the middle of a flush.
            flush_pages_max: 1 << generator.rng.u32(..8),
            bugs,
        };
        let disk = match kind {
            BackendKind::Sim => Disk::Sim(SimBackend::new()),
            BackendKind::Lmdb => Disk::Lmdb(temp_dir()),
        };
        FaultyStore { fixture: StoreFixture::open(disk.open(), options), crashes: 0, disk }
    }

    pub(super) fn store(&self) -> &Store {
        &self.fixture.store
    }

    pub(super) fn store_mut(&mut self) -> &mut Store {
        &mut self.fixture.store
    }

    /// Runs one flush job. The disk may be full, and the power may fail before the job, between any
    /// two of its transactions, or after it.
    ///
    /// A power loss is only an early return. It leaves the job unfinished and the disk fault set,
    /// until `crash` clears the fault and opens a new store on what the disk has.
    pub(super) fn flush(&mut self, generator: &mut Generator) -> Power {
        let synced = self.random_synced_index(generator);
        let StoreFixture { store, backend, .. } = &mut self.fixture;
        let flushed_before = store.flushed();
        let Some(job) = store.start_flush(synced) else { return Power::On };
        assert!(store.start_flush(synced).is_none(), "only one job may run at a time");

        let fault = generator.one_in(8).then_some(Fault::Full);
        self.disk.set_fault(fault);
        let mut power_fails = || {
            // A check that spans any writes must never report damage.
            store.continue_check(store.join_check(), SliceLimits { rows: 3, bytes: 500 }).unwrap();
            generator.one_in(24)
        };
        if power_fails() {
            return Power::Lost;
        }
        let Some(result) = run_until_power_loss(&job, &**backend, &mut power_fails) else {
            return Power::Lost;
        };
        self.disk.set_fault(None);
        if power_fails() {
            return Power::Lost;
        }

        match store.finish_flush(result) {
            Ok(()) => {
                let flushed = store.flushed();
                // A flush must not get ahead of the WAL. An earlier flush may already be beyond
                // `synced`, because each call draws a new lag.
                let is_behind_wal = flushed == flushed_before || flushed.index <= synced;
                assert!(is_behind_wal, "flushed {flushed}, but the WAL only synced {synced}");
            }
            Err(StoreError::Full { .. }) if fault.is_some() => {}
            Err(error) => panic!("{error}"),
        }
        Power::On
    }

    /// Returns the last index that the WAL has synced. It sometimes lags behind the store.
    fn random_synced_index(&self, generator: &mut Generator) -> Index {
        // `applied` does not include a partly applied entry, but its parts can be flushed only once
        // the WAL has that entry.
        let newest = match self.store().partly_applied() {
            Some((entry, _)) => entry,
            None => self.store().applied(),
        };
        let lag = if generator.one_in(3) { generator.rng.u64(..20) } else { 0 };
        Index(newest.index.0.saturating_sub(lag))
    }

    /// Runs a defragmentation. The disk may be full, and the power may fail before or after the
    /// copy replaces the database.
    pub(super) fn defragment(&mut self, generator: &mut Generator) -> Power {
        let StoreFixture { store, backend, .. } = &mut self.fixture;
        let Some(job) = store.start_defragment() else { return Power::On };
        assert!(store.start_flush(ALL_SYNCED).is_none(), "only one job may run at a time");

        self.disk.set_fault(generator.one_in(4).then_some(Fault::Full));
        let result = job.run(&**backend);
        self.disk.set_fault(None);
        if generator.one_in(4) {
            return Power::Lost;
        }

        match store.finish_defragment(result) {
            Ok(_) | Err(StoreError::Full { .. }) => {}
            Err(error) => panic!("{error}"),
        }
        if generator.one_in(4) { Power::Lost } else { Power::On }
    }

    /// Reopens the database, which loses all changes that were not flushed.
    pub(super) fn crash(&mut self) {
        self.crashes += 1;
        self.disk.set_fault(None);
        // Some restarts are upgrades, after which the first check computes the digests.
        if self.crashes % 4 == 3 {
            remove_digests(&*self.fixture.backend);
        }

        // LMDB cannot be open twice, so first replace the old store with a placeholder.
        let options = self.fixture.options;
        self.fixture = StoreFixture::new();
        self.fixture = StoreFixture::try_open(self.disk.open(), options).unwrap();
    }
}
