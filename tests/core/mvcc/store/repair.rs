//! Tests transfers from and to damaged stores, through the jobs that a replica runs.

use std::path::Path;
use std::sync::Arc;
use std::{env, fs};

use fastrand::Rng;
use solder_base::types::{Error, NodeId, Payload};
use solder_mvcc::store::{
    Lmdb, LmdbOptions, Options, Remains, Store, StoreError, Table, TransferBase,
};
use solder_replica::snapshot::{SnapshotCursor, SnapshotScope, next_chunk};
use solder_replica::{
    PeerMessage, TransferChunk, TransferDone, TransferJob, TransferMessage, TransferSession, jobs,
};
use test_support::store::Fault;
use test_support::{program, random};

use super::fixture::{ALL_SYNCED, LATEST, StoreFixture, temp_dir};
use super::integrity::{assert_corrupt, open, sample, write_round};
use crate::replica::snapshot::fixture::{LMDB_OPTIONS, snapshot_bytes};

/// Checks need several slices of this size.
const CHUNK_BYTES: u64 = 2000;

#[test]
fn a_damaged_store_serves_nothing_and_is_repaired_at_the_same_entry() {
    let sim = sample();
    let mut sender = open(&sim.copy()).unwrap();
    let mut damaged = open(&sim).unwrap();
    write_round(&mut sender, 2);
    write_round(&mut damaged, 2);
    let mut backup = SnapshotCursor::begin(&damaged.store, SnapshotScope::Full).unwrap();
    let flush = damaged.store.start_flush(ALL_SYNCED).unwrap();

    sim.make_unreadable();
    damaged.store.mark_damaged();
    damaged.store.finish_flush(flush.run(&sim)).unwrap();

    assert_eq!(damaged.store.outline(), sender.store.outline());
    assert_eq!(damaged.store.hash_at(LATEST).err(), Some(Error::Corrupt));
    assert_corrupt(damaged.try_apply_payload(Payload::Empty));
    assert!(!damaged.store.has_pending() && !damaged.store.flush_due());
    assert!(damaged.store.start_defragment().is_none());

    sim.set_fault(Some(Fault::Full));
    assert!(damaged.store.receive_begin(TransferBase::default()).is_err());
    assert!(damaged.store.is_damaged() && !damaged.store.has_set_aside());
    sim.set_fault(None);

    assert_copies(&mut sender.store, &mut damaged.store);
    assert!(damaged.store.has_set_aside());
    assert!(next_chunk(&damaged.store, &mut backup, 1 << 20).is_err());
}

#[test]
fn a_damaged_sender_fails_before_the_receiver_changes() {
    let sim = sample();
    let mut sender = open(&sim).unwrap().store;
    sender.check_now().unwrap();
    sim.drop_rows(Table::Keys, 1, &mut Rng::with_seed(1));
    let mut receiver = StoreFixture::new().store;

    assert_corrupt(copy(&mut sender, &mut receiver, CHUNK_BYTES, |_| {}));

    assert_eq!(receiver.receive_mark(), None);
}

#[test]
fn a_copy_resumes_without_a_gap_after_its_sender_is_damaged() {
    let intact = sample();
    for seed in random::seeds(0..30) {
        let mut rng = Rng::with_seed(seed);
        let sim = intact.copy();
        let mut receiver = StoreFixture::new();

        let damage = |_: &mut _| assert!(sim.drop_rows(Table::Revs, 1, &mut rng));
        assert_corrupt(copy(
            &mut open(&sim).unwrap().store,
            &mut receiver.store,
            CHUNK_BYTES,
            damage,
        ));

        receiver.crash();
        assert_copies(&mut open(&intact).unwrap().store, &mut receiver.store);
    }
}

#[test]
fn a_receiver_finds_damage_in_the_records_that_it_has_kept() {
    let sim = sample();
    let mut sender = open(&sim.copy()).unwrap();
    sender.put("later", "1");
    sim.drop_rows(Table::Revs, 1, &mut Rng::with_seed(1));
    let mut receiver = open(&sim).unwrap().store;

    assert_corrupt(copy(&mut sender.store, &mut receiver, CHUNK_BYTES, |_| {}));
    assert!(receiver.receive_mark().is_some());

    receiver.mark_damaged();
    assert_copies(&mut sender.store, &mut receiver);
}

#[test]
fn verifying_is_sent_as_a_want_that_older_versions_ignore() {
    let message = TransferMessage::Verifying;
    let session = TransferSession(9);
    let sent = PeerMessage::Transfer { from: NodeId(1), to: NodeId(2), session, message };

    // Transfer, from, to, session, Want, the cursor -1.0, entry 0 of term 0.
    let bytes = postcard::to_vec(&sent).unwrap();
    assert_eq!(bytes, [1, 1, 2, 9, 1, 1, 0, 0, 0]);
    let received = postcard::from_bytes(&bytes).unwrap();
    assert!(matches!(received, PeerMessage::Transfer { message: TransferMessage::Verifying, .. }));
}

#[test]
fn a_damaged_file_is_kept_through_crashes_and_further_damage() {
    const DIR_VARIABLE: &str = "REPAIR_DIR";
    if let Some(dir) = env::var_os(DIR_VARIABLE) {
        return begin_repair(Path::new(&dir));
    }

    let dir = temp_dir();
    let dir = dir.path();
    write_round(&mut StoreFixture::on_lmdb(dir, &LMDB_OPTIONS), 1).flush();
    let damaged = destroy_first_header(dir);

    for point in ["database created", "database set aside"] {
        let mut child = program::current_test();
        child.current_dir(dir).env(DIR_VARIABLE, dir).env("SOLDER_TEST_DIE_AT", point);
        assert_eq!(child.output().unwrap().status.code(), None, "{point}");
        assert_corrupt(Lmdb::open(dir, &LMDB_OPTIONS));
    }
    begin_repair(dir);
    destroy_first_header(dir);
    begin_repair(dir);

    let mut sender = open(&sample()).unwrap().store;
    let mut store = StoreFixture::on_lmdb(dir, &LMDB_OPTIONS).store;
    assert_eq!(store.outline(), sender.outline());
    assert_copies(&mut sender, &mut store);
    assert!(fs::read(dir.join("data.mdb.damaged")).unwrap() == damaged);

    store.discard_set_aside().unwrap();
    assert!(!store.has_set_aside());
}

#[test]
fn a_truncated_or_erased_file_is_damaged() {
    let dir = temp_dir();
    let file = dir.path().join("data.mdb");
    let mut fixture = StoreFixture::on_lmdb(dir.path(), &LMDB_OPTIONS);
    write_round(&mut fixture, 1).flush();
    let bytes = fs::read(&file).unwrap();

    fixture.store.mark_damaged();
    fixture.store.erase_damaged().unwrap();
    drop(fixture);

    assert_corrupt(Lmdb::open(dir.path(), &LmdbOptions::default()));
    for len in (100..bytes.len()).step_by(4000) {
        fs::write(&file, &bytes[..len]).unwrap();
        assert_corrupt(Lmdb::open(dir.path(), &LmdbOptions::default()));
    }
}

/// Returns the file's new content.
fn destroy_first_header(dir: &Path) -> Vec<u8> {
    let mut bytes = fs::read(dir.join("data.mdb")).unwrap();
    bytes[..512].fill(0);
    fs::write(dir.join("data.mdb"), &bytes).unwrap();
    bytes
}

fn begin_repair(dir: &Path) {
    let (outline, _) = Remains::open(dir).unwrap().outline();
    let lmdb = Arc::new(Lmdb::lock_only(dir, &LMDB_OPTIONS).unwrap());
    let mut store = Store::damaged(lmdb, Options::default(), outline);
    store.receive_begin(TransferBase::default()).unwrap();
}

#[track_caller]
fn assert_copies(sender: &mut Store, receiver: &mut Store) {
    let done = copy(sender, receiver, CHUNK_BYTES, |_| {}).unwrap();
    assert!(matches!(done, TransferDone::Finished { .. }), "{done:?}");
    assert!(snapshot_bytes(receiver) == snapshot_bytes(sender));
}

/// Runs the jobs of one transfer, and returns the last result.
pub(super) fn copy(
    sender: &mut Store,
    receiver: &mut Store,
    chunk_bytes: u64,
    mut on_chunk: impl FnMut(&mut TransferChunk),
) -> Result<TransferDone, StoreError> {
    let peer = NodeId(2);
    let session = TransferSession(1);
    let run = |store: &mut Store, job| jobs::transfer(store, job, chunk_bytes).map(Option::unwrap);

    let mut done = run(sender, TransferJob::Open { peer, session, was_checked_recently: false })?;
    // The cursor of the last `Read`.
    let mut cursor = None;
    let mut was_checked_recently = false;
    for _ in 0..1000 {
        done = match done {
            TransferDone::Checking { ticket, .. } => {
                run(sender, TransferJob::Check { peer, session, ticket })?
            }
            TransferDone::Opened { base, .. } => match cursor {
                None => run(receiver, TransferJob::Begin { session, base })?,
                Some(after) => {
                    was_checked_recently = true;
                    run(sender, TransferJob::Read { peer, session, after, was_checked_recently })?
                }
            },
            TransferDone::Begun { after, .. } | TransferDone::Stored { after, .. } => {
                cursor = Some(after);
                run(sender, TransferJob::Read { peer, session, after, was_checked_recently })?
            }
            TransferDone::Read { piece: Some(mut piece), .. } => {
                on_chunk(&mut piece);
                run(receiver, TransferJob::Store { session, piece })?
            }
            TransferDone::Verifying { .. } => run(receiver, TransferJob::Verify { session })?,
            last => return Ok(last),
        };
    }
    panic!("the transfer is stuck at {done:?}");
}
