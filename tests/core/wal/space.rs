//! Full disks, failing disks, and segments that are reused often.

use solder_base::types::{Bugs, EntryId, Index};
use solder_core::wal::{DiskOperation, Options, Record, SPARES_MAX, Slot, WalError};
use test_support::sim_disk::{Faults, SimDisk};
use test_support::wal::{Model, entry, hard_state, members, open, options};

const SEGMENT: u64 = 5 * 4096;

fn full(capacity_bytes: u64) -> Faults {
    Faults { capacity_bytes: Some(capacity_bytes), ..Faults::default() }
}

fn found(twin: &SimDisk, options: &Options, applied: u64) -> Model {
    open(twin.clone(), options, applied, 9).expect("a good log").1.into()
}

#[test]
fn a_full_disk_at_every_allocation() {
    for segments in 0..8 {
        let (twin, options) = (SimDisk::new(), options(5));
        // This is not a whole number of segments, so the last one does not fit.
        twin.set_faults(full(segments * SEGMENT + SEGMENT / 2));
        let (mut model, mut index) = (Model::default(), 1);
        if segments == 0 {
            let refused = open(twin.clone(), &options, 0, 1).map(|_| ());
            assert!(
                matches!(refused, Err(WalError::Full { needed_bytes: SEGMENT, .. })),
                "{refused:?}"
            );
            twin.set_faults(full(SEGMENT));
        }
        let (mut wal, _) = open(twin.clone(), &options, 0, 1).expect("one segment fits");
        let refused = loop {
            let group = [entry(1, index, 5000), entry(1, index + 1, 10)];
            match wal.write(&group, &members()) {
                Ok(()) => wal.sync().expect("a good disk"),
                Err(error) => break error,
            }
            model = model.with(&group);
            index += 2;
            // A careful caller would stop here.
            let _ = wal.ensure_spare();
        };
        assert!(matches!(refused, WalError::Full { .. }), "{refused:?}");
        assert_eq!(index, 1 + 2 * segments.max(1), "each segment holds one such group");
        assert!(wal.available_bytes() < 3 * 4096, "{}", wal.available_bytes());
        // A small write still fits, and a restart makes no difference.
        let small = [hard_state(7, 1)];
        wal.write(&small, &members()).expect("a block is left");
        wal.sync().expect("a good disk");
        model = model.with(&small);
        drop(wal);
        assert_eq!(found(&twin, &options, 0), model);
        // Once there is space, the same write works.
        let (mut wal, _) = open(twin.clone(), &options, 0, 1).expect("a full disk is no damage");
        assert!(matches!(wal.ensure_spare(), Err(WalError::Full { .. })));
        twin.set_faults(Faults::default());
        let group = [entry(7, index, 5000), entry(7, index + 1, 10)];
        wal.write(&group, &members()).expect("there is space again");
        wal.sync().expect("a good disk");
        wal.ensure_spare().expect("there is space again");
        assert_eq!(found(&twin, &options, 0), model.with(&group));
    }
}

/// Changes the first segment into one that an older build began, which did not know marks.
fn age(twin: &SimDisk) {
    twin.damage(Slot(0), |file| {
        for header in file[..2 * 4096].chunks_exact_mut(4096) {
            header[8..12].copy_from_slice(&1u32.to_le_bytes());
            let sum = crc32fast::hash(&[&header[..12], &header[16..]].concat());
            header[12..16].copy_from_slice(&sum.to_le_bytes());
        }
    });
}

/// There is no space for the new segment that marks need. Entries and votes must still be written.
#[test]
fn an_older_segment_on_a_full_disk_continues_without_marks() {
    let (twin, options) = (SimDisk::new(), options(6));
    twin.set_faults(full(6 * 4096));
    drop(open(twin.clone(), &options, 0, 1).expect("one segment fits"));
    age(&twin);
    let mark = |index| Record::Committed(EntryId::new(1, index));
    let (mut wal, _) = open(twin.clone(), &options, 0, 2).expect("a full disk is no damage");
    wal.write(&[entry(1, 1, 10), entry(1, 2, 10), mark(1)], &members()).expect("room");
    wal.sync().expect("a good disk");
    let before = twin.counts().writes;
    wal.write(&[mark(2)], &members()).expect("nothing is to be written");
    wal.sync().expect("a good disk");
    assert_eq!((twin.counts().writes, wal.segments()), (before, (1, 0)));
    let (_, recovered) = open(twin.clone(), &options, 0, 3).expect("a good log");
    assert_eq!((recovered.last(), recovered.committed), (EntryId::new(1, 2), None));
    // The store, or an operator, frees some space.
    twin.set_faults(Faults::default());
    wal.ensure_spare().expect("there is space");
    wal.write(&[mark(2)], &members()).expect("room");
    wal.sync().expect("a good disk");
    assert_eq!(wal.segments().0, 2);
    let (_, recovered) = open(twin, &options, 0, 4).expect("a good log");
    assert_eq!(recovered.committed, Some(EntryId::new(1, 2)));
}

#[test]
fn a_group_that_does_not_fit_is_not_written_at_all() {
    let (twin, options) = (SimDisk::new(), options(5));
    twin.set_faults(full(2 * SEGMENT));
    let (mut wal, _) = open(twin.clone(), &options, 0, 1).expect("two segments fit");
    let before = twin.counts();
    let group: Vec<Record> = (1..=4).map(|index| entry(1, index, 8000)).collect();
    let refused = wal.write(&group, &members());
    assert!(matches!(refused, Err(WalError::Full { .. })), "{refused:?}");
    assert_eq!(twin.counts().writes, before.writes);
    // The store takes over entries, so segments become free although the disk has no more space.
    wal.write(&group[..2], &members()).expect("two fit");
    wal.sync().expect("a good disk");
    wal.write(&group[2..3], &members()).expect_err("no third segment");
    wal.release(Index(1));
    wal.write(&group[2..3], &members()).expect("the first segment is spare now");
    wal.sync().expect("a good disk");
    let ids: Vec<EntryId> =
        found(&twin, &options, 1).entries.iter().map(|entry| entry.id).collect();
    assert_eq!(ids, [EntryId::new(1, 2), EntryId::new(1, 3)]);
}

/// Such a disk needs space even to change existing data. Nothing may be lost, whatever was partly
/// written and whenever the power fails, and the log must continue once there is space.
#[test]
fn a_full_disk_that_copies_on_write() {
    for seed in 0..60 {
        let (twin, options, mut rng) = (SimDisk::new(), options(5), fastrand::Rng::with_seed(seed));
        let (mut wal, _) = open(twin.clone(), &options, 0, 1).expect("an empty disk");
        let mut model = Model::default();
        for index in 1..=40 {
            let group = [entry(1, index, rng.usize(..9000))];
            if rng.u8(..3) == 0 {
                twin.fill_for_writes(true);
                let refused = wal.write(&group, &members());
                assert!(matches!(refused, Err(WalError::Full { .. })), "seed {seed}: {refused:?}");
                if rng.bool() {
                    drop(wal);
                    if rng.bool() {
                        twin.crash(&mut rng);
                    }
                    let (again, recovered) =
                        open(twin.clone(), &options, 0, index).expect("a full disk is no damage");
                    assert_eq!(Model::from(recovered), model, "seed {seed}, before entry {index}");
                    wal = again;
                    assert!(
                        matches!(wal.write(&group, &members()), Err(WalError::Full { .. })),
                        "seed {seed}"
                    );
                }
                twin.fill_for_writes(false);
            }
            wal.write(&group, &members()).expect("there is room");
            wal.sync().expect("a good disk");
            wal.ensure_spare().expect("there is room");
            model = model.with(&group);
        }
        drop(wal);
        twin.crash(&mut rng);
        assert_eq!(found(&twin, &options, 0), model, "seed {seed}");
    }
}

#[test]
fn a_failed_sync_is_final() {
    let (twin, options) = (SimDisk::new(), options(5));
    let (mut wal, _) = open(twin.clone(), &options, 0, 1).expect("an empty disk");
    wal.write(&[entry(1, 1, 10)], &members()).expect("room");
    twin.set_faults(Faults { sync_fails: true, ..Faults::default() });
    let failed = wal.sync().expect_err("the disk fails");
    assert!(
        matches!(&failed, WalError::Io { operation: DiskOperation::Sync, file, .. } if file == "wal/00.seg"),
        "{failed}"
    );
    // The disk works again, but it is unknown what was lost meanwhile.
    twin.set_faults(Faults::default());
    let syncs = twin.counts().syncs;
    assert_eq!(wal.sync(), Err(failed.clone()));
    assert_eq!(wal.write(&[entry(1, 2, 10)], &members()), Err(failed.clone()));
    assert_eq!(wal.ensure_spare(), Err(failed));
    assert_eq!(twin.counts().syncs, syncs, "a sync is never tried again");
}

#[test]
fn data_that_only_a_failed_sync_left_in_memory_is_not_trusted() {
    for seed in 0..100 {
        let (twin, options) = (SimDisk::new(), options(5));
        let (mut wal, _) = open(twin.clone(), &options, 0, 1).expect("an empty disk");
        twin.crash(&mut fastrand::Rng::with_seed(seed));
        wal.write(&[entry(1, 1, 6000)], &members()).expect("room");
        twin.set_faults(Faults { sync_fails: true, ..Faults::default() });
        wal.sync().expect_err("the disk fails");
        // The process restarts, but the machine keeps running.
        twin.set_faults(Faults::default());
        let before = found(&twin, &options, 0);
        twin.crash(&mut fastrand::Rng::with_seed(seed));
        assert_eq!(found(&twin, &options, 0), before, "seed {seed}");
    }
}

#[test]
fn writes_of_a_killed_process_are_synced_before_they_count() {
    let (twin, options) = (SimDisk::new(), options(5));
    let (mut wal, _) = open(twin.clone(), &options, 0, 1).expect("an empty disk");
    wal.write(&[entry(1, 1, 10)], &members()).expect("room");
    drop(wal);
    let before = found(&twin, &options, 0);
    assert_eq!(before.last(), EntryId::new(1, 1), "the kernel had it");
    for seed in 0..20 {
        twin.crash(&mut fastrand::Rng::with_seed(seed));
        assert_eq!(found(&twin, &options, 0), before);
    }
}

#[test]
fn failing_writes_and_reads_are_final() {
    let (twin, options) = (SimDisk::new(), options(5));
    let (mut wal, _) = open(twin.clone(), &options, 0, 1).expect("an empty disk");
    twin.set_faults(Faults { write_fails: true, ..Faults::default() });
    let failed = wal.write(&[entry(1, 1, 10)], &members()).expect_err("the disk fails");
    assert!(matches!(failed, WalError::Io { operation: DiskOperation::Write, .. }), "{failed}");
    twin.set_faults(Faults::default());
    assert_eq!(wal.sync(), Err(failed));
    drop(wal);
    twin.set_faults(Faults { read_fails: true, ..Faults::default() });
    let unread = open(twin, &options, 0, 1).map(|_| ());
    assert!(
        matches!(unread, Err(WalError::Io { operation: DiskOperation::Read, .. })),
        "{unread:?}"
    );
}

#[test]
#[should_panic(expected = "batch 2 is written before the one before is durable")]
fn a_second_write_before_the_sync_is_our_fault() {
    let (mut wal, _) = open(SimDisk::new(), &options(5), 0, 1).expect("an empty disk");
    wal.write(&[entry(1, 1, 10)], &members()).expect("room");
    let _ = wal.write(&[entry(1, 2, 10)], &members());
}

/// Segments are reused five thousand times. Remains of earlier lives never reappear, and there are
/// always few files.
#[test]
fn segments_can_be_reused_any_number_of_times() {
    let (twin, options) = (SimDisk::new(), options(4));
    let (mut wal, _) = open(twin.clone(), &options, 0, 1).expect("an empty disk");
    let (mut model, mut rng) = (Model::default(), fastrand::Rng::with_seed(7));
    for index in 1..=5000 {
        let group = [entry(1, index, rng.usize(..6000))];
        wal.write(&group, &members()).expect("room");
        wal.sync().expect("a good disk");
        model = model.beyond(index.saturating_sub(3)).with(&group);
        wal.release(Index(index.saturating_sub(3)));
        wal.ensure_spare().expect("space");
        if index % 50 == 0 {
            drop(wal);
            twin.crash(&mut rng);
            let (again, recovered) =
                open(twin.clone(), &options, index - 3, index).expect("a good log");
            assert_eq!(recovered.warning, None);
            assert_eq!(Model::from(recovered), model.beyond(index - 3));
            wal = again;
        }
    }
    let (live, spare) = wal.segments();
    assert!(live <= 5 && spare <= SPARES_MAX, "{live} live, {spare} spare");
    assert!(twin.counts().allocations < 20, "{:?}", twin.counts());
}

#[test]
fn the_log_grows_with_a_lagging_store_and_shrinks_again() {
    let (twin, options) = (SimDisk::new(), options(4));
    let (mut wal, _) = open(twin.clone(), &options, 0, 1).expect("an empty disk");
    for index in 1..=40 {
        wal.write(&[entry(1, index, 5000)], &members()).expect("room");
        wal.sync().expect("a good disk");
    }
    assert_eq!(wal.segments().0, 40);
    wal.release(Index(40));
    assert_eq!(wal.segments(), (1, 39));
    wal.ensure_spare().expect("a good disk");
    assert_eq!(wal.segments(), (1, SPARES_MAX));
    assert_eq!(twin.files().len(), 1 + SPARES_MAX);

    // Then the store keeps up again: less is needed.
    for index in 41..=44 {
        wal.write(&[entry(1, index, 5000)], &members()).expect("room");
        wal.sync().expect("a good disk");
        wal.release(Index(index));
        wal.ensure_spare().expect("a good disk");
    }
    assert_eq!(wal.segments(), (1, 2));
    assert_eq!(found(&twin, &options, 44).last(), EntryId::new(1, 44));
}

#[test]
fn one_small_record_is_one_block_and_one_sync() {
    let options = Options { segment_bytes: Options::SEGMENT_BYTES, ..options(4) };
    let twin = SimDisk::new();
    let (mut wal, _) = open(twin.clone(), &options, 0, 1).expect("an empty disk");
    let before = twin.counts();
    wal.write(&[entry(1, 1, 200)], &members()).expect("room");
    wal.sync().expect("a good disk");
    wal.ensure_spare().expect("space");
    let after = twin.counts();
    assert_eq!(after.bytes_written - before.bytes_written, 4096);
    assert_eq!(after.syncs - before.syncs, 1);
    // Without new records, nothing is written.
    wal.write(&[], &members()).expect("nothing to write");
    wal.sync().expect("a good disk");
    assert_eq!(twin.counts(), after);
    // Sixty-four waiting records are one write and one sync.
    let group: Vec<Record> = (2..66).map(|index| entry(1, index, 200)).collect();
    wal.write(&group, &members()).expect("room");
    wal.sync().expect("a good disk");
    assert_eq!((twin.counts().writes - after.writes, twin.counts().syncs - after.syncs), (1, 1));
}

#[test]
fn a_large_group_is_several_batches() {
    let options =
        Options { segment_bytes: Options::SEGMENT_BYTES_MIN, bugs: Bugs::default(), ..options(4) };
    let twin = SimDisk::new();
    let (mut wal, _) = open(twin.clone(), &options, 0, 1).expect("an empty disk");
    let before = twin.counts();
    let largest = solder_base::types::limits::COMMAND_BYTES_MAX;
    let group = [entry(1, 1, 700_000), entry(1, 2, 700_000), entry(1, 3, largest), entry(1, 4, 1)];
    wal.write(&group, &members()).expect("room");
    wal.sync().expect("a good disk");
    let after = twin.counts();
    // No two of them fit into one batch, and before the largest there is the header of a new
    // segment.
    assert_eq!((after.writes - before.writes, after.syncs - before.syncs), (5, 5));
    assert_eq!(found(&twin, &options, 0), Model::default().with(&group));
}

#[test]
fn segments_of_another_size_are_replaced_as_they_are_released() {
    let (twin, small, large) = (SimDisk::new(), options(4), options(8));
    let (mut wal, _) = open(twin.clone(), &small, 0, 1).expect("an empty disk");
    let mut model = Model::default();
    for index in 1..=10 {
        let group = [entry(1, index, 5000)];
        wal.write(&group, &members()).expect("room");
        wal.sync().expect("a good disk");
        model = model.with(&group);
    }
    drop(wal);
    let (mut wal, recovered) = open(twin.clone(), &large, 5, 1).expect("a good log");
    assert_eq!(Model::from(recovered), model.beyond(5));
    for index in 11..=20 {
        let group = [entry(1, index, 20_000)];
        wal.write(&group, &members()).expect("room for what is larger than a small segment");
        wal.sync().expect("a good disk");
        model = model.with(&group);
        wal.release(Index(index - 2));
        wal.ensure_spare().expect("space");
    }
    assert!(twin.files().iter().all(|(_, bytes)| bytes.len() == 8 * 4096));
    assert_eq!(found(&twin, &large, 18), model.beyond(18));
}
