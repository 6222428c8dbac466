//! Tests garbage collection (GC), which deletes the records that a compaction has made unreachable.
//! GC runs in bounded steps, as part of each flush. A reader or a transfer to another board can
//! *pin* a revision, which GC then does not pass.
//!
//! The store keeps applied changes in memory until a *flush* writes them to its database. The
//! fixture's `flush` repeats flush jobs until there is no work left, and `try_flush_once` runs one
//! job. `is_gc_done(revision)` means that everything compacted at that revision is deleted.
//! `is_gc_pending` means that another flush would advance GC.
//! `ALL_SYNCED` lets a flush write every applied entry.

use std::fs;

use fastrand::Rng;
use solder_base::types::{Command, KeyRange, KeyRev, Revision};
use solder_mvcc::store::{LmdbOptions, Options, ReceiveResult, StoreError, Table, TransferId};
use test_support::store::{Fault, SimBackend};

use super::commands::{compact, delete, delete_range, put};
use super::fixture::{
    ALL_SYNCED, StoreFixture, TableRow, open_lmdb, remove_digests, sim_with_rows, temp_dir,
};

/// This is how an operator frees a full store: delete many keys, and compact at that revision.
#[test]
fn collects_the_keys_deleted_at_the_compacted_revision() {
    let dir = temp_dir();
    let lmdb_options =
        LmdbOptions { map_bytes: 1 << 20, map_bytes_max: 1 << 30, headroom_bytes: 256 << 10 };
    let mut fixture = StoreFixture::on_lmdb(dir.path(), &lmdb_options);
    for n in 0..2000 {
        fixture.put(format!("key-{n:04}"), [n as u8; 700]);
        fixture.flush();
    }
    fixture.apply_ok(&delete_range(KeyRange::all()));
    let revision = fixture.store.revision();
    // Nothing is compacted yet, so the delete alone gives GC no work.
    assert!(fixture.store.is_gc_done(fixture.store.compacted()));
    assert!(!fixture.store.is_gc_pending());

    // While an old revision is pinned, GC is unfinished but has nothing to do.
    let pin = fixture.store.pin(Revision(2));
    fixture.apply_ok(&compact(revision));
    assert!(fixture.store.is_gc_pending(), "the compaction has yet to be flushed");
    fixture.flush();
    assert!(!fixture.store.is_gc_done(revision));
    assert!(!fixture.store.is_gc_pending());

    // Without the pin, GC finishes.
    fixture.store.unpin(pin);
    let mut steps = 0;
    while let Some(job) = fixture.store.start_flush(ALL_SYNCED) {
        assert!(!fixture.store.is_gc_done(revision), "after {steps} steps");
        assert!(fixture.store.is_gc_pending(), "after {steps} steps");
        fixture.store.finish_flush(job.run(&*fixture.backend)).unwrap();
        steps += 1;
    }
    assert!(steps > 0);

    // GC's progress survives a restart.
    drop(fixture);
    assert!(StoreFixture::on_lmdb(dir.path(), &lmdb_options).store.is_gc_done(revision));
}

/// A transfer starts by telling the receiver how far GC has got, so GC must not be running.
#[test]
fn transfer_cannot_start_while_gc_is_running() {
    let mut fixture = StoreFixture::new();
    fixture.put("a", "1");
    fixture.put("a", "2");
    fixture.apply_ok(&compact(Revision(3)));

    // The first flush writes the compaction. The second deletes the old version of the key.
    fixture.try_flush_once().unwrap();
    let gc_job = fixture.store.start_flush(ALL_SYNCED).unwrap();
    assert_eq!(fixture.store.pin_transfer(TransferId(1)), None);

    fixture.store.finish_flush(gc_job.run(&*fixture.backend)).unwrap();
    let base = fixture.store.pin_transfer(TransferId(1)).unwrap();
    // `reach` is the position that GC has reached: the first change of the compacted revision.
    assert_eq!(base.reach, KeyRev::new(3, 0));
}

/// The limits are about a sixth of a board's, so that a short history needs several batches.
#[test]
fn compaction_writes_less_than_storing_the_history() {
    fn key(n: u32) -> String {
        format!("boards/kitchen/sensors/{n:06}")
    }
    type Change = fn(u32, &mut Rng) -> Command;
    let histories: [(&str, u32, Change); 7] = [
        ("one key", 8000, |_, _| put("hot", [0; 128])),
        ("few keys", 8000, |_, rng| put(key(rng.u32(..200)), [0; 128])),
        ("random keys", 12_000, |_, rng| put(key(rng.u32(..6000)), [0; 128])),
        ("sequential keys", 12_000, |n, _| put(key(n % 6000), [0; 128])),
        ("large values", 200, |_, rng| put(key(rng.u32(..50)), [0; 20_000])),
        ("a queue", 8000, |n, _| match n % 2 {
            0 => put(key(n), [0; 128]),
            _ => delete(key(n - 1)),
        }),
        ("random deletes", 12_000, |n, rng| match n % 2 {
            0 => put(key(rng.u32(..3000)), [0; 128]),
            _ => delete(key(rng.u32(..3000))),
        }),
    ];
    let options =
        Options { pending_bytes_max: 700 << 10, flush_pages_max: 32, ..Options::default() };

    for (name, changes, change) in histories {
        let dir = temp_dir();
        let mut fixture =
            StoreFixture::open(open_lmdb(dir.path(), &LmdbOptions::default()), options);
        let mut rng = Rng::with_seed(1);
        let start = bytes_written();
        for n in 0..changes {
            fixture.apply_ok(&change(n, &mut rng));
            if fixture.store.flush_due() {
                fixture.flush();
            }
        }
        fixture.put("last", "");
        fixture.compact_all();
        fixture.try_flush_once().unwrap();
        let stored = bytes_written() - start;

        let slice_bytes_max =
            u64::from(3 * options.flush_pages_max * fixture.store.usage().page_bytes);
        let mut collected = 0;
        while fixture.try_flush_once().unwrap() {
            let slice_bytes = bytes_written() - start - stored - collected;
            assert!(slice_bytes <= slice_bytes_max, "{name}: a slice wrote {slice_bytes} bytes");
            collected += slice_bytes;
        }

        assert!(collected < stored, "{name}: GC wrote {collected} bytes, and storing {stored}");
        assert_eq!(fixture.count_rows(Table::Revs) as u64, fixture.count_keys(), "{name}");
        fixture.store.check_now().unwrap();
    }
}

/// The bytes that this thread has passed to the kernel.
fn bytes_written() -> u64 {
    let counters = fs::read_to_string("/proc/thread-self/io").unwrap();
    counters.lines().find_map(|line| line.strip_prefix("wchar: ")).unwrap().parse().unwrap()
}

#[test]
fn finishes_after_a_crash_at_any_step() {
    at_every_step(|fixture, _| fixture.crash());
}

#[test]
fn finishes_after_a_full_disk_at_any_step() {
    at_every_step(|fixture, sim| {
        sim.set_fault(Some(Fault::Full));
        assert!(matches!(fixture.try_flush(), Ok(()) | Err(StoreError::Full { .. })));
        sim.set_fault(None);
    });
}

#[test]
fn a_second_compaction_may_arrive_at_any_step() {
    for crashes in [false, true] {
        at_every_step(|fixture, _| {
            change_random_keys(fixture, 2);
            fixture.compact_all();
            while fixture.store.has_pending() {
                fixture.try_flush_once().unwrap();
            }
            if crashes {
                fixture.crash();
            }
        });
    }
}

/// The first check after an upgrade compares the tables, and GC does not wait for it.
#[test]
fn no_step_looks_like_damage_without_digests() {
    at_every_step(|fixture, sim| {
        remove_digests(sim);
        fixture.crash();
    });
}

#[test]
fn a_transfer_may_start_at_any_step() {
    at_every_step(|sender, _| {
        let id = TransferId(1);
        let mut receiver = StoreFixture::new();
        let base = sender.store.pin_transfer(id).unwrap();
        let mut cursor = receiver.store.receive_begin(base).unwrap();
        loop {
            sender.store.move_transfer(id, cursor);
            sender.flush();
            let slice = sender.store.transfer_slice(cursor, 4000).unwrap();
            cursor = receiver.store.receive_slice(&slice).unwrap();
            if slice.done {
                break;
            }
        }

        let result = receiver.store.receive_finish(&sender.store.transfer_tail().unwrap());
        assert_eq!(result.unwrap(), ReceiveResult::Done);
        assert_eq!(receiver.hash(), sender.hash());
        sender.store.unpin_transfer(id);
    });
}

/// Interrupts a compaction after each of its steps in turn. The result must be the same as if the
/// interruption had come after the last step.
fn at_every_step(interrupt: impl Fn(&mut StoreFixture, &SimBackend)) {
    let compacted = SimBackend::new();
    let mut fixture = StoreFixture::on_sim(&compacted, Options::default());
    change_random_keys(&mut fixture, 0);
    fixture.compact_all();
    fixture.flush();
    change_random_keys(&mut fixture, 1);
    fixture.apply_ok(&delete_range(KeyRange::prefix(b"key-1")));
    fixture.compact_all();
    fixture.try_flush_once().unwrap();
    let hash = fixture.hash();

    let run = |steps_max: usize| {
        let sim = compacted.copy();
        let options =
            Options { pending_bytes_max: 12 << 10, flush_pages_max: 1, ..Options::default() };
        let mut fixture = StoreFixture::on_sim(&sim, options);
        let mut steps = 0;
        while steps < steps_max && fixture.try_flush_once().unwrap() {
            steps += 1;
        }
        assert_eq!(fixture.hash(), hash, "after {steps} steps");

        interrupt(&mut fixture, &sim);
        fixture.store.check_now().unwrap();
        fixture.flush();
        assert!(fixture.store.is_gc_done(fixture.store.compacted()), "after {steps} steps");

        // Without digests, a check fails unless `keys` lists exactly the records.
        fixture.store.check_now().unwrap();
        remove_digests(&sim);
        fixture.crash();
        fixture.store.check_now().unwrap();
        (steps, rows_of(&fixture, Table::Revs))
    };

    let (steps, expected) = run(usize::MAX);
    assert!(steps > 12, "only {steps} steps");
    for step in 0..steps {
        assert_eq!(run(step).1, expected, "after {step} steps");
    }
}

fn change_random_keys(fixture: &mut StoreFixture, seed: u64) {
    let mut rng = Rng::with_seed(seed);
    for _ in 0..200 {
        let key = format!("key-{:02}", rng.u32(..80));
        fixture.apply_ok(&if rng.u8(..3) == 0 { delete(key) } else { put(key, [0; 100]) });
    }
}

fn rows_of(fixture: &StoreFixture, table: Table) -> Vec<TableRow> {
    fixture.rows().into_iter().filter(|row| row.table == table).collect()
}

#[test]
fn a_wrong_index_does_not_get_a_live_record_deleted() {
    let store_with = |keys: [&str; 4]| {
        let mut fixture = StoreFixture::new();
        for (n, key) in keys.into_iter().enumerate() {
            fixture.put(key, "");
            if n == 2 {
                fixture.compact_all();
                fixture.flush();
            }
        }
        fixture.compact_all();
        fixture.try_flush_once().unwrap();
        remove_digests(&*fixture.backend);
        fixture
    };

    // This index claims that the last put has replaced the only record of "b".
    let mut rows = store_with(["a", "b", "c", "a"]).rows();
    rows.retain(|row| row.table != Table::Keys);
    rows.extend(rows_of(&store_with(["b", "a", "c", "a"]), Table::Keys));
    let mut fixture = StoreFixture::on_sim(&sim_with_rows(&rows), Options::default());

    assert!(matches!(fixture.try_flush(), Err(StoreError::Corrupt { .. })));
    assert_eq!(fixture.count_rows(Table::Revs), 4);
}

#[test]
fn a_damaged_record_is_reported_instead_of_deleted() {
    let mut fixture = StoreFixture::new();
    fixture.put("a", "old");
    fixture.put("b", "");
    fixture.compact_all();
    fixture.flush();
    fixture.put("a", "new");
    fixture.compact_all();
    fixture.try_flush_once().unwrap();
    remove_digests(&*fixture.backend);

    // The first walk has passed this record, so the second finds it only through the index.
    let mut rows = fixture.rows();
    let old = rows.iter_mut().find(|row| row.value.ends_with(b"old")).unwrap();
    *old.value.last_mut().unwrap() ^= 1;
    let sim = sim_with_rows(&rows);
    let mut fixture = StoreFixture::on_sim(&sim, Options::default());

    assert!(matches!(fixture.try_flush(), Err(StoreError::Corrupt { .. })));
    assert_eq!(fixture.count_rows(Table::Revs), 3);
}

/// A salvage trusts `revs` if it matches its digest, so a put must not outlive its tombstone.
#[test]
fn a_wrong_index_does_not_revive_a_deleted_key() {
    const TOMBSTONE_REVISION: i64 = 6;
    let store_with = |keys: [&str; 3]| {
        let sim = SimBackend::new();
        let mut fixture = StoreFixture::on_sim(&sim, Options::default());
        for key in keys {
            fixture.put(key, "");
        }
        fixture.put("first walk", "");
        fixture.compact_all();
        fixture.flush();

        fixture.apply_ok(&delete("a"));
        assert_eq!(fixture.store.revision().0, TOMBSTONE_REVISION);
        fixture.put("second walk", "");
        fixture.compact_all();
        fixture.try_flush_once().unwrap();
        sim
    };

    // One index lacks the put of "a". The other has it at a revision that the first walk removed.
    for wrong in [SimBackend::new(), store_with(["a", "b", "c"])] {
        let sim = store_with(["b", "a", "b"]);
        assert!(sim.revert_table(Table::Keys, &wrong));

        // A restart must not get GC any further.
        for _ in 0..2 {
            let mut fixture = StoreFixture::on_sim(&sim, Options::default());
            assert!(matches!(fixture.try_flush(), Err(StoreError::Corrupt { .. })));

            let is_tombstone =
                |row: &TableRow| row.key.starts_with(&TOMBSTONE_REVISION.to_be_bytes());
            assert!(rows_of(&fixture, Table::Revs).iter().any(is_tombstone));
        }
    }
}
