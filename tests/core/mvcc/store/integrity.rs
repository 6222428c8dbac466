//! Tests that a check finds damage, and tells damage from the writes of an older version.
//!
//! `model` runs checks during all kinds of writes, and `damaged_files` damages LMDB's pages.

use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use std::{fs, thread};

use fastrand::Rng;
use solder_base::types::{ClusterId, KeyRev, LeaseId, NodeId, Revision};
use solder_mvcc::store::{
    Backend, CheckSource, LmdbOptions, Options, ReadError, SliceLimits, Store, StoreError, Table,
    TransferBase,
};
use solder_replica::snapshot::{SnapshotCursor, SnapshotScope, next_chunk};
use tempfile::TempDir;
use test_support::random;
use test_support::store::{Fault, SimBackend};

use super::commands::{add_user, compact, delete, grant_lease, put_with_lease};
use super::fixture::{
    ALL_SYNCED, LATEST, LIMITS, StoreFixture, finish_hash, open_lmdb, remove_digests,
    run_until_power_loss, sim_with_rows, temp_dir, to_hex,
};
use super::repair::copy;

const SMALL_SLICE: SliceLimits = SliceLimits { rows: 7, bytes: 1 << 20 };

#[test]
fn finds_changed_missing_and_stale_rows_even_after_they_are_overwritten() {
    let earlier = sample();
    let current = earlier.copy();
    write_round(&mut open(&current).unwrap(), 2).flush();

    for seed in random::seeds(0..150) {
        let mut rng = Rng::with_seed(seed);
        let sim = current.copy();
        let table = rng.choice([&Table::ALL[..], &[Table::Root]].concat()).unwrap();
        assert!(match rng.u8(..3) {
            0 => sim.flip_bit(table, &mut rng),
            1 => sim.drop_rows(table, 2, &mut rng),
            _ => sim.revert_table(table, &earlier),
        });

        assert_corrupt(open(&sim).and_then(|mut fixture| {
            fixture.compact_all();
            fixture.try_flush()?;
            fixture.store.check_now()
        }));
    }
}

/// GC and a plain hash read only a part of the store, and cannot tell that a row is missing.
#[test]
fn damage_that_a_compaction_and_a_hash_miss_is_still_found_and_never_copied() {
    let earlier = sample();
    let current = earlier.copy();
    write_round(&mut open(&current).unwrap(), 2).flush();

    let mut missed = 0;
    let seeds = random::seed_range(0..150);
    for seed in seeds.clone() {
        let mut rng = Rng::with_seed(seed);
        let sim = current.copy();
        let table = rng.choice([Table::Keys, Table::Revs, Table::LeaseKeys]).unwrap();
        assert!(match rng.u8(..3) {
            0 => sim.flip_bit(table, &mut rng),
            1 => sim.drop_rows(table, 1, &mut rng),
            _ => sim.revert_table(table, &earlier),
        });

        let Ok(mut fixture) = open(&sim) else { continue };
        fixture.compact_all();
        if fixture.try_flush().is_ok() {
            let store = &fixture.store;
            missed +=
                usize::from(finish_hash(store, store.hash_at(LATEST).unwrap(), LIMITS).is_ok());
        }
        assert_every_check_fails(&sim);
    }

    let seed_count = seeds.count();
    assert!(seed_count < 30 || missed > seed_count / 3, "only {missed} seeds were missed");
}

/// Each check starts from the stored digests, as after a restart.
#[track_caller]
fn assert_every_check_fails(sim: &SimBackend) {
    fn daily_check(store: &mut Store) -> Result<(), ReadError> {
        let ticket = store.begin_check(CheckSource::Disk);
        while !store.continue_check(ticket, SMALL_SLICE)? {}
        Ok(())
    }
    fn backup(store: &mut Store) -> Result<(), ReadError> {
        let mut cursor = SnapshotCursor::begin(store, SnapshotScope::Full)?;
        while next_chunk(store, &mut cursor, 1 << 20)?.is_some() {}
        Ok(())
    }
    fn checked_hash(store: &mut Store) -> Result<(), ReadError> {
        finish_hash(store, store.checked_hash_at(LATEST)?, LIMITS).map(drop)
    }
    fn transfer(store: &mut Store) -> Result<(), ReadError> {
        copy(store, &mut StoreFixture::new().store, 1 << 20, |_| {})?;
        Ok(())
    }

    for check in [daily_check, backup, checked_hash, transfer] {
        let result = check(&mut open(sim).unwrap().store);
        assert!(matches!(result, Err(ReadError::Store(StoreError::Corrupt { .. }))), "{result:?}");
    }
}

#[test]
fn a_damaged_store_gives_no_checked_hash_and_founds_no_cluster() {
    let sim = sample();
    sim.drop_rows(Table::LeaseKeys, 1, &mut Rng::with_seed(1));

    let store = open(&sim).unwrap().store;
    assert!(store.hash(&mut store.checked_hash_at(LATEST).unwrap(), LIMITS).is_err());
    assert_corrupt(open(&sim).unwrap().store.force_new_cluster(ClusterId(2), NodeId(1), 0));
}

#[test]
fn no_write_of_an_older_version_looks_like_damage() {
    let steps: [fn(&mut StoreFixture); 5] = [
        // Opening the store removes orphans.
        |_| {},
        |fixture| write_round(fixture, 3).flush(),
        interrupt_flush,
        |fixture| assert!(fixture.try_flush_once().unwrap(), "GC has work"),
        |fixture| _ = fixture.store.receive_begin(TransferBase::default()).unwrap(),
    ];
    let sim = sample();
    let mut fixture = open(&sim).unwrap();
    fixture.compact_all();
    fixture.try_flush_once().unwrap();
    let without_orphans = sim.copy();
    interrupt_flush(&mut fixture);

    for before in [without_orphans, sim] {
        for step in steps {
            let upgraded = as_older_version(&before, step);
            upgraded.set_fault(Some(Fault::Full));
            let mut fixture = open(&upgraded).unwrap();
            fixture.store.check_now().unwrap();

            upgraded.set_fault(None);
            fixture.flush();
            check(&upgraded).unwrap();
        }
    }
}

#[test]
fn a_meta_table_from_before_the_upgrade_is_damage() {
    let old = sample();
    remove_digests(&old);
    let sim = old.copy();
    write_round(&mut open(&sim).unwrap(), 2).flush();

    sim.revert_table(Table::Meta, &old);

    assert_corrupt(open(&sim));
}

#[test]
fn the_first_check_compares_the_tables() {
    let old = sample();
    remove_digests(&old);

    for seed in random::seeds(0..150) {
        let mut rng = Rng::with_seed(seed);
        let sim = old.copy();
        let table = rng.choice([Table::Keys, Table::Revs, Table::LeaseKeys]).unwrap();
        assert!(if rng.bool() {
            sim.flip_bit(table, &mut rng)
        } else {
            sim.drop_rows(table, 1, &mut rng)
        });

        assert_corrupt(check(&sim));
    }
}

#[test]
fn the_first_digests_are_stored_once() {
    let sim = sample();
    remove_digests(&sim);
    let mut fixture = open(&sim).unwrap();
    assert!(!fixture.store.flush_due());

    fixture.store.check_now().unwrap();
    assert!(fixture.store.flush_due());
    fixture.flush();
    fixture.store.check_now().unwrap();
    assert!(!fixture.store.flush_due());

    // Only a digest can reveal this.
    sim.drop_rows(Table::Members, 1, &mut Rng::with_seed(1));
    assert_corrupt(open(&sim));
}

/// Another hash function would make every stored database look damaged.
#[test]
fn stored_digests_keep_their_encoding() {
    let sim = SimBackend::new();
    let mut fixture = StoreFixture::on_sim(&sim, Options::default());
    fixture.put("a key", "and its value");
    fixture.flush();

    // After the checksum come the sequence number, and the digests of `keys` and `revs`.
    let snapshot = sim.read().unwrap();
    let seal = snapshot.get(Table::Root, b"seal").unwrap().unwrap();
    assert_eq!(to_hex(&seal[4..29]), "020101e78a96b0bfafb2fafe010101dec1d884baabfff81401");
}

#[test]
fn checks_pass_while_another_thread_flushes() {
    // Unlike `temp_dir`, this is usually on a disk that supports direct reads.
    let dir = TempDir::new().unwrap();
    let options = LmdbOptions { map_bytes: 1 << 16, headroom_bytes: 0, ..LmdbOptions::default() };
    let mut fixture = StoreFixture::open(open_lmdb(dir.path(), &options), small_flushes());

    for round in 1..=random::rounds(2, 4) as i64 {
        write_round(&mut fixture, round);
        let source = if round % 2 == 0 { CheckSource::Disk } else { CheckSource::Cache };
        while let Some(job) = fixture.store.start_flush(ALL_SYNCED) {
            let backend = fixture.backend.clone();
            let flush = thread::spawn(move || job.run(&*backend));
            while !flush.is_finished() {
                let ticket = fixture.store.begin_check(source);
                fixture.store.continue_check(ticket, SMALL_SLICE).unwrap();
            }
            fixture.store.finish_flush(flush.join().unwrap()).unwrap();
        }
    }
    fixture.store.check_now().unwrap();
}

/// The page that lists the tables is read when the file is opened, but can change later.
#[test]
fn finds_a_changed_root_of_an_open_table() {
    const ROOT_OFFSET: usize = b"revs".len() + 8 + 4 * size_of::<usize>();
    let dir = temp_dir();
    let mut fixture = StoreFixture::on_lmdb(dir.path(), &LmdbOptions::default());
    write_round(&mut fixture, 1).flush();
    fixture.store.check_now().unwrap();

    let path = dir.path().join("data.mdb");
    let bytes = fs::read(&path).unwrap();
    let file = fs::File::options().write(true).open(path).unwrap();
    for at in (0..bytes.len()).filter(|&at| bytes[at..].starts_with(b"revs")) {
        // This root means that the table is empty.
        file.write_all_at(&usize::MAX.to_ne_bytes(), (at + ROOT_OFFSET) as u64).unwrap();
    }

    assert_corrupt(fixture.store.transfer_slice(KeyRev::default(), 1 << 20));
}

/// Returns the database after an older version has run `step`. Such a version leaves the seal
/// alone, and writes no stamps.
fn as_older_version(before: &SimBackend, step: fn(&mut StoreFixture)) -> SimBackend {
    let mut fixture = open(&before.copy()).unwrap();
    let old_rows = fixture.rows();
    step(&mut fixture);

    let mut rows = fixture.rows();
    for row in rows.iter_mut().filter(|row| !old_rows.contains(row)) {
        row.remove_stamp();
    }
    let after = sim_with_rows(&rows);
    after.revert_table(Table::Root, before);
    after
}

/// Leaves orphans in `revs` and `keys`, also in rows that existed before.
fn interrupt_flush(fixture: &mut StoreFixture) {
    let key_rows = fixture.count_rows(Table::Keys);
    for number in (0..1800).rev() {
        fixture.put(format!("key-{number}"), "orphan");
    }

    let job = fixture.store.start_flush(ALL_SYNCED).unwrap();
    let has_written_keys = || fixture.count_rows(Table::Keys) > key_rows + 1300;
    assert!(run_until_power_loss(&job, &*fixture.backend, has_written_keys).is_none());
}

/// Changes every table.
pub(super) fn write_round(fixture: &mut StoreFixture, round: i64) -> &mut StoreFixture {
    fixture.apply_ok(&grant_lease(LeaseId(round), 60));
    fixture.apply_ok(&add_user(&format!("user{round}")));
    for number in 0..60 {
        fixture.apply_ok(&put_with_lease(format!("key-{}", number % 20), [1; 200], LeaseId(round)));
    }
    fixture.apply_ok(&delete("key-3"));
    fixture.apply_ok(&compact(Revision(fixture.store.revision().0 - 50)));
    fixture
}

pub(super) fn sample() -> SimBackend {
    let sim = SimBackend::new();
    write_round(&mut StoreFixture::on_sim(&sim, Options::default()), 1).flush();
    sim
}

fn small_flushes() -> Options {
    Options { flush_pages_max: 6, ..Options::default() }
}

pub(super) fn open(sim: &SimBackend) -> Result<StoreFixture, StoreError> {
    StoreFixture::try_open(Arc::new(sim.clone()), small_flushes())
}

fn check(sim: &SimBackend) -> Result<(), StoreError> {
    open(sim)?.store.check_now()
}

#[track_caller]
pub(super) fn assert_corrupt<T>(result: Result<T, StoreError>) {
    let error = result.err();
    assert!(matches!(error, Some(StoreError::Corrupt { .. })), "{error:?}");
}
