//! The history of a single key, as a watch of that key reads it.

use solder_base::types::{KeyRange, KeyRev};
use solder_mvcc::store::{LmdbOptions, SliceLimits};
use tempfile::TempDir;

use super::fixture::StoreFixture;

const LIMITS: SliceLimits = SliceLimits { rows: 16, bytes: 1 << 20 };
const FIRST_CHANGE: KeyRev = KeyRev::new(2, 0);

#[test]
fn changes_of_other_keys_cost_no_slices() {
    let mut fixture = StoreFixture::new();
    for number in 0..1000 {
        fixture.put(if number % 100 == 0 { "quiet" } else { "busy" }, "");
        if number == 500 {
            fixture.flush();
        }
    }

    let slice = fixture.store.history(FIRST_CHANGE, &KeyRange::single("quiet"), LIMITS).unwrap();

    assert_eq!((slice.events.len(), slice.done), (10, true));
}

#[test]
fn slices_of_a_busy_key_continue_from_row_to_row() {
    let mut fixture = StoreFixture::new();
    for number in 0..2000 {
        fixture.put("busy", "");
        if number % 700 == 0 {
            fixture.flush();
        }
    }

    let mut versions = Vec::new();
    let mut from = FIRST_CHANGE;
    for _ in 0..2000 / LIMITS.rows {
        let slice = fixture.store.history(from, &KeyRange::single("busy"), LIMITS).unwrap();
        versions.extend(slice.events.iter().map(|event| event.version));
        from = slice.next;
    }

    assert_eq!(versions, Vec::from_iter(1..=2000));
}

#[test]
fn a_key_that_is_too_long_to_exist_has_no_history() {
    let dir = TempDir::new().unwrap();
    let mut fixture = StoreFixture::on_lmdb(dir.path(), &LmdbOptions::default());
    fixture.put("k", "");
    fixture.flush();

    let key = KeyRange::single(vec![b'k'; 100_000]);
    let slice = fixture.store.history(FIRST_CHANGE, &key, LIMITS).unwrap();

    assert_eq!((slice.events.len(), slice.done), (0, true));
}
