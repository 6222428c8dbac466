//! Tests the check of an open WAL, and the retirement of the segments in which it finds damage.

use fastrand::Rng;
use solder_base::types::Index;
use solder_wal::{CheckStatus, Slot, WalCheck};
use test_support::sim_disk::DamageKind;
use test_support::wal::{BLOCK, Model, check_fully, entry, hard_state, members, options};

use crate::wal::fixture::WalFixture;

const ENTRIES: u64 = 9;

/// Returns a WAL of three full segments, with one entry in each batch.
fn running_wal() -> WalFixture {
    let mut fixture = WalFixture::new(options(5));
    for index in 1..=ENTRIES {
        fixture.write_and_sync(&[hard_state(index, 2), entry(1, index, 100)]);
    }
    fixture
}

#[test]
fn checking_an_intact_wal_neither_writes_nor_syncs() {
    let mut fixture = running_wal();
    let counts = fixture.disk.counts();

    assert_eq!(check_fully(&mut fixture.wal), Ok(CheckStatus::Intact));
    assert_eq!(fixture.disk.counts(), counts);
}

#[test]
fn a_check_ends_although_segments_are_written_and_reused_between_its_slices() {
    for lag in [0, 4, 100] {
        let mut fixture = running_wal();
        let mut check = WalCheck::default();

        let mut index = ENTRIES;
        let mut status = CheckStatus::Unfinished;
        while status == CheckStatus::Unfinished && index < 3 * ENTRIES {
            index += 1;
            fixture.write_without_sync(&[entry(1, index, 5000)]).unwrap();
            status = fixture.wal.check(&mut check, 1).unwrap();
            fixture.wal.sync().unwrap();
            fixture.wal.release(Index(index.saturating_sub(lag)));
        }

        assert_eq!(status, CheckStatus::Intact);
        assert_eq!(fixture.recover_after(index).last().index, Index(index));
    }
}

#[test]
fn finds_and_covers_any_lost_block() {
    for slot in 0..3 {
        for block in 0..5 {
            let fixture = running_wal();
            fixture.disk.damage(Slot(slot), |file| file[block * BLOCK..][..BLOCK].fill(0));

            check_and_retire(fixture);
        }
    }
}

#[test]
fn finds_damage_that_the_cache_hides() {
    for seed in 0..20 {
        let fixture = running_wal();
        fixture.disk.inject_damage(DamageKind::StaleBlock, &mut Rng::with_seed(seed)).unwrap();

        check_and_retire(fixture);
    }
}

fn check_and_retire(mut fixture: WalFixture) {
    assert!(matches!(check_fully(&mut fixture.wal), Ok(CheckStatus::Damaged(_))));

    let needed = fixture.wal.retire_segments(&members()).unwrap();
    assert_eq!(needed, Index(ENTRIES));
    assert_eq!(check_fully(&mut fixture.wal), Ok(CheckStatus::Intact));
    fixture.wal.ensure_spare().unwrap();
    fixture.wal.release(needed);
    fixture.wal.ensure_spare().unwrap();

    let recovered = fixture.recover_after(ENTRIES);
    assert_eq!(recovered.damage, None);
    assert_eq!(recovered.repaired, []);
    assert_eq!(Model::from(recovered), fixture.model.without_applied(ENTRIES));
}
