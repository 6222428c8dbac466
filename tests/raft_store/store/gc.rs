//! Tests garbage collection (GC), which deletes the records that a compaction has made unreachable.
//! GC runs in bounded steps, as part of each flush. A reader or a transfer to another board can
//! *pin* a revision, which GC then does not pass.
//!
//! The store keeps applied changes in memory until a *flush* writes them to its database. The
//! fixture's `flush` repeats flush jobs until there is no work left, and `try_flush_once` runs one
//! job. `is_gc_done(revision)` means that everything compacted at that revision is deleted.
//! `is_gc_pending` means that another flush would advance GC.
//! `ALL_SYNCED` lets a flush write every applied entry.

use solder_base::types::{KeyRange, KeyRev, Revision};
use solder_raft_store::store::{LmdbOptions, TransferId};

use super::commands::{compact, delete_range};
use super::fixture::{ALL_SYNCED, StoreFixture, temp_dir};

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

    // Without the pin, GC finishes in several steps.
    fixture.store.unpin(pin);
    let mut steps = 0;
    while let Some(job) = fixture.store.start_flush(ALL_SYNCED) {
        assert!(!fixture.store.is_gc_done(revision), "after {steps} steps");
        assert!(fixture.store.is_gc_pending(), "after {steps} steps");
        fixture.store.finish_flush(job.run(&*fixture.backend)).unwrap();
        steps += 1;
    }
    assert!(steps > 1);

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
