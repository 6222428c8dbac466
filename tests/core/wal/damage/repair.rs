//! Tests opening a WAL that has lost data, or whose store is unreadable, and replacing its files.
//!
//! The records are `entry(term, index, bytes)`, `hard_state(term, vote)` and
//! `commit_mark(term, index)`. A small batch takes one block, from block 2 of a file on.

use fastrand::Rng;
use solder_base::types::{EntryId, Index, Membership, NodeId, Term};
use solder_wal::{Record, Recovered, Slot, StoreCheckpoint, Wal, WalDamage, peek};
use test_support::sim_disk::{Faults, SimDisk};
use test_support::wal::{
    BLOCK, MEMBER, Model, commit_mark, entry, hard_state, members, open_for_repair, options,
    write_and_sync,
};

use crate::wal::fixture::{WalFixture, set_capacity};

const SEGMENT_BLOCKS: u32 = 10;
const ROLLED_BACK: u64 = u64::MAX;

fn wal_with(batches: &[&[Record]]) -> WalFixture {
    let mut fixture = WalFixture::new(options(SEGMENT_BLOCKS));
    for records in batches {
        fixture.write_and_sync(records);
    }
    fixture
}

/// Batches are numbered from 1.
fn erase_batch(disk: &SimDisk, number: usize) {
    disk.damage(Slot(0), |file| file[(number + 1) * BLOCK..][..BLOCK].fill(0));
}

fn reopen(disk: &SimDisk, applied: Option<u64>) -> (Wal<SimDisk>, Recovered) {
    open_for_repair(disk.clone(), &options(SEGMENT_BLOCKS), applied, 5).unwrap()
}

/// Returns a WAL that has lost the batch that replaced entry 2.
fn disk_with_hole() -> SimDisk {
    let fixture = wal_with(&[
        &[hard_state(1, 1), entry(1, 1, 9), entry(1, 2, 9)],
        &[hard_state(2, 2), entry(2, 2, 9)],
        &[entry(2, 3, 9)],
    ]);
    erase_batch(&fixture.disk, 2);
    fixture.disk
}

#[test]
fn an_entry_replaced_in_a_hole_is_a_loss_although_the_indexes_connect() {
    let disk = disk_with_hole();
    let files = disk.files();

    let (mut wal, recovered) = reopen(&disk, Some(1));
    wal.release(Index(1));
    wal.ensure_spare().unwrap();

    assert!(recovered.loss.is_some());
    assert_eq!(recovered.last(), EntryId::new(1, 2));
    assert_eq!(recovered.hard_state.term, Term(2));
    assert!(disk.files() == files, "the files have changed");
}

#[test]
fn peek_skips_only_covered_damage() {
    let mut disk = disk_with_hole();
    let files = disk.files();
    let members = &members();
    let store = |index| StoreCheckpoint { applied: Index(index), catching_up: false, members };

    assert!(peek(&mut disk, store(1)).is_err());
    let (_, recovered) = peek(&mut disk, store(2)).unwrap().unwrap();

    assert_eq!(recovered.start, EntryId::new(2, 2));
    assert_eq!(recovered.last(), EntryId::new(2, 3));
    assert_eq!(Record::HardState(recovered.hard_state), hard_state(2, 2));
    assert!(disk.files() == files, "the files have changed");
}

#[test]
fn without_trailers_a_hole_may_hide_a_vote() {
    let disk = disk_with_hole();
    disk.damage(Slot(0), |file| {
        let last_batch = &mut file[4 * BLOCK..5 * BLOCK];
        let payload_bytes = usize::from(last_batch[24]);
        last_batch[40 + payload_bytes..].fill(0);
    });

    let (_, recovered) = reopen(&disk, Some(3));

    assert!(recovered.loss.is_some());
    assert_eq!(recovered.hard_state.term, Term(2), "the term of the last entry");
}

#[test]
fn a_power_cut_leaves_the_loss_or_the_rolled_back_vote() {
    let vote = hard_state(2, ROLLED_BACK);

    for (is_full, seed) in [false, true].into_iter().cycle().zip(0..160) {
        let mut rng = Rng::with_seed(seed);
        let disk = disk_with_hole();
        disk.crash(&mut rng);
        let (mut wal, before) = reopen(&disk, Some(0));

        disk.set_faults(Faults {
            capacity_bytes: is_full.then_some(2 * u64::from(SEGMENT_BLOCKS) * BLOCK as u64),
            operations_until_power_cut: Some(1 + seed / 20),
            ..Faults::default()
        });
        let result = write_and_sync(&mut wal, std::slice::from_ref(&vote));
        disk.crash(&mut rng);

        let (_, after) = reopen(&disk, Some(0));
        let has_vote = Record::HardState(after.hard_state) == vote;
        assert!(has_vote || (result.is_err() && after.loss.is_some()), "seed {seed}");
        assert_eq!(after.entries, before.entries, "seed {seed}");
    }
}

#[test]
#[should_panic(expected = "does not begin with a hard state")]
fn a_loss_cannot_be_overwritten_without_a_vote() {
    let (mut wal, _) = reopen(&disk_with_hole(), Some(0));

    let _ = write_and_sync(&mut wal, &[entry(2, 3, 9)]);
}

#[test]
fn damaged_files_are_kept_until_they_are_discarded_or_their_space_is_needed() {
    for needs_space in [false, true] {
        let disk = disk_with_hole();
        let files = disk.files();
        let (mut wal, _) = reopen(&disk, Some(0));

        write_and_sync(&mut wal, &[hard_state(2, ROLLED_BACK)]).unwrap();
        assert!(disk.set_aside_files() == files);

        if needs_space {
            set_capacity(&disk, 3 * SEGMENT_BLOCKS as usize * BLOCK);
            wal.ensure_spare().unwrap();
        } else {
            wal.discard_damaged_files().unwrap();
        }
        assert!(disk.set_aside_files().is_empty());
    }
}

#[test]
fn covered_damage_is_repaired_on_a_full_disk() {
    let disk = disk_with_hole();
    set_capacity(&disk, 2 * SEGMENT_BLOCKS as usize * BLOCK);

    assert!(reopen(&disk, Some(2)).1.damage.is_some());
    assert_eq!(reopen(&disk, Some(2)).1.damage, None);
}

#[test]
fn a_missing_wal_is_created_by_the_first_write() {
    for applied in [Some(7), None] {
        let disk = SimDisk::new();
        let (mut wal, recovered) = reopen(&disk, applied);
        assert!(matches!(recovered.loss, Some(WalDamage::Missing { .. })));
        assert!(disk.files().is_empty());

        let start = EntryId::new(3, 7);
        write_and_sync(&mut wal, &[hard_state(3, ROLLED_BACK), Record::LogStart(start)]).unwrap();

        let (_, recovered) = reopen(&disk, applied);
        assert_eq!((recovered.start, recovered.loss), (start, None));
    }
}

#[test]
fn stale_first_blocks_do_not_hide_the_newest_segment() {
    let mut fixture = wal_with(&[]);
    let mut old_file = Vec::new();
    // Eight batches fill a segment, so the last three entries reuse the first file.
    for index in 1..=19 {
        fixture.write_and_sync(&[entry(1, index, 9)]);
        fixture.wal.release(Index(index));
        if index == 8 {
            old_file = fixture.disk.files().remove(0).1;
        }
    }

    for blocks in 1..=4 {
        let disk = SimDisk::with_files(fixture.disk.files());
        let stale = ..blocks * BLOCK;
        disk.damage(Slot(0), |file| file[stale].copy_from_slice(&old_file[stale]));

        let (_, recovered) = reopen(&disk, Some(16));
        assert_eq!(recovered.loss.is_some(), blocks > 2);
        assert_eq!(recovered.last().index, Index(if blocks > 2 { 16 } else { 19 }));
    }
}

/// A torn write is off by exactly one bit if the unwritten sector was to hold only that bit.
#[test]
fn an_unwritten_sector_is_not_a_flipped_bit() {
    for bytes in (440..470).chain(950..980) {
        let fixture = wal_with(&[&[entry(1, 1, bytes), commit_mark(1, 1)]]);
        let unwritten = 2 * BLOCK + bytes.next_multiple_of(512);
        fixture.disk.damage(Slot(0), |file| file[unwritten..].fill(0));

        assert_eq!(fixture.recover_all().damage, None, "{bytes} bytes");
    }
}

#[test]
fn voters_that_were_added_in_a_hole_are_known() {
    let mut fixture = wal_with(&[&[entry(1, 1, 9)], &[entry(1, 2, 9)]]);
    let voters = Membership::from_voters([MEMBER, NodeId(2)]);
    fixture.wal.write(&[entry(1, 3, 9)], &voters).unwrap();
    fixture.wal.sync().unwrap();
    erase_batch(&fixture.disk, 2);

    for applied in [Some(1), None] {
        let (_, recovered) = reopen(&fixture.disk, applied);
        assert_eq!(recovered.start_members, members());
        assert_eq!(recovered.members, voters);
    }
}

#[test]
fn without_a_store_the_log_starts_at_the_last_committed_entry() {
    let mut fixture = wal_with(&[&[hard_state(1, 2), entry(1, 1, 9), entry(1, 2, 9)]]);
    for index in 3..=30 {
        fixture.write_and_sync(&[entry(1, index, 9), commit_mark(1, index - 2)]);
    }
    erase_batch(&fixture.disk, 1);
    let files = fixture.disk.files();

    let (mut wal, recovered) = reopen(&fixture.disk, None);

    assert!(recovered.damage.is_some());
    assert_eq!(Model::from(recovered), fixture.model.without_applied(28));
    assert!(fixture.disk.files() == files, "the files have changed");

    write_and_sync(&mut wal, &[entry(1, 31, 9)]).unwrap();
    fixture.model.append(&[entry(1, 31, 9)]);
    assert_eq!(Model::from(reopen(&fixture.disk, None).1), fixture.model.without_applied(28));
}

#[test]
fn without_a_store_a_replaced_entry_is_not_taken_as_committed() {
    let fixture = wal_with(&[
        &[entry(1, 1, 9), entry(1, 2, 9)],
        &[entry(2, 1, 9), entry(2, 2, 9)],
        &[entry(2, 3, 9), commit_mark(2, 1)],
    ]);
    erase_batch(&fixture.disk, 2);

    let (_, recovered) = reopen(&fixture.disk, None);

    assert!(recovered.loss.is_some());
    assert_eq!(recovered.last(), EntryId::new(2, 1));
}
