//! Tests how the WAL reuses its files.
//!
//! Each file holds one *segment*. A segment is *live* until the caller *releases* its entries,
//! which means that the store has them. Then the file is a *spare*, which the WAL can overwrite.
//! `Wal::segments` returns the number of live segments and the number of spares.
//!
//! `ensure_spare` allocates or deletes spares. The WAL keeps as many as the last release freed, but
//! at least 2 and at most `SPARES_MAX`. The segment that is being written is always live.
//!
//! `entry(term, index, bytes)` is a log entry with that much data. `fixture.model` is the content
//! that the WAL should have.

use fastrand::Rng;
use solder_base::types::{EntryId, Index};
use solder_wal::SPARES_MAX;
use test_support::wal::{BLOCK, Model, entry, options};

use super::fixture::{Restart, WalFixture};

/// Two header blocks, and two blocks for records.
const SEGMENT_BLOCKS: u32 = 4;

/// An entry of this size takes two blocks, so it fills a segment.
const FILLS_A_SEGMENT: usize = 5000;

#[test]
fn reused_segments_never_return_stale_entries() {
    let mut fixture = WalFixture::new(options(SEGMENT_BLOCKS));
    let mut rng = Rng::with_seed(7);

    for index in 1..=5000_u64 {
        fixture.write_and_sync(&[entry(1, index, rng.usize(..6000))]);

        // The store stays three entries behind the WAL.
        let applied = index.saturating_sub(3);
        fixture.wal.release(Index(applied));
        fixture.wal.ensure_spare().unwrap();
        fixture.model = fixture.model.without_applied(applied);

        if index % 50 == 0 {
            fixture.disk.crash(&mut rng);
            let recovered = fixture.reopen(Restart { applied, seed: index });
            assert_eq!(recovered.warning, None);
            assert_eq!(Model::from(recovered), fixture.model);
        }
    }

    // A few files were enough for thousands of segments.
    let (live, spare) = fixture.wal.segments();
    assert!(live <= 5 && spare <= SPARES_MAX, "{live} live, {spare} spare");
    let allocations = fixture.disk.counts().allocations;
    assert!(allocations < 20, "{allocations} allocations");
}

#[test]
fn wal_grows_while_the_store_lags_and_shrinks_afterwards() {
    let mut fixture = WalFixture::new(options(SEGMENT_BLOCKS));

    // The store applies nothing, so all segments stay live.
    for index in 1..=40 {
        fixture.write_and_sync(&[entry(1, index, FILLS_A_SEGMENT)]);
    }
    let (live, _) = fixture.wal.segments();
    assert_eq!(live, 40);

    // The store catches up, and the WAL deletes the surplus files.
    fixture.wal.release(Index(40));
    assert_eq!(fixture.wal.segments(), (1, 39));
    fixture.wal.ensure_spare().unwrap();
    assert_eq!(fixture.wal.segments(), (1, SPARES_MAX));
    assert_eq!(fixture.disk.files().len(), 1 + SPARES_MAX);

    // While the store keeps up, the WAL needs even fewer spares.
    for index in 41..=44 {
        fixture.write_and_sync(&[entry(1, index, FILLS_A_SEGMENT)]);
        fixture.wal.release(Index(index));
        fixture.wal.ensure_spare().unwrap();
    }
    assert_eq!(fixture.wal.segments(), (1, 2));
    assert_eq!(fixture.recover_after(44).last(), EntryId::new(1, 44));
}

#[test]
fn new_segment_size_applies_as_old_segments_are_released() {
    let mut fixture = WalFixture::new(options(SEGMENT_BLOCKS));
    for index in 1..=10 {
        fixture.write_and_sync(&[entry(1, index, FILLS_A_SEGMENT)]);
    }

    let new_segment_blocks = 2 * SEGMENT_BLOCKS;
    fixture.options = options(new_segment_blocks);
    let recovered = fixture.reopen(Restart { applied: 5, seed: 1 });
    assert_eq!(Model::from(recovered), fixture.model.without_applied(5));

    // These entries are too large for a segment of the old size.
    for index in 11..=20 {
        fixture.write_and_sync(&[entry(1, index, 20_000)]);
        fixture.wal.release(Index(index - 2));
        fixture.wal.ensure_spare().unwrap();
    }

    for (slot, file) in fixture.disk.files() {
        assert_eq!(file.len(), new_segment_blocks as usize * BLOCK, "file {slot}");
    }
    fixture.assert_recovers_after(18);
}
