//! Compares a store's cache of hot keys with the reference model, a list of all changes.
//!
//! In a server, the main thread reads this cache while the store's thread applies entries. The main
//! thread may therefore ask for a revision that is no longer the newest. The cache may always
//! report a miss, but whatever it returns must be the key's record at the requested revision.

use solder_base::types::{KeyRange, KeyRev, RangeRequest, Revision};
use solder_mvcc::store::{RangeCursor, RevRecord, Store};

use super::generator::KEYS;
use super::reference::Model;
use crate::mvcc::store::fixture::LIMITS;

/// How many revisions the simulated main thread lags behind the store, at most.
const LAG_MAX: i64 = 3;

/// Checks every key that the workload uses. Then reads the missing keys from the store, as a server
/// would, so that the next call checks whether the cache has followed their changes.
pub(super) fn check(store: &Store, model: &Model) {
    for key in KEYS.into_iter().filter(|key| !key.is_empty()) {
        for lag in 0..=LAG_MAX {
            let revision = Revision(model.revision.0 - lag);
            if let Some(cached) = read_from_cache(store, key, revision) {
                let expected = model.get(key, KeyRev::end_of(revision));
                assert_eq!(cached.as_ref(), expected, "cached key {key:?} at revision {revision}");
            }
        }

        if read_from_cache(store, key, model.revision).is_none() {
            read_from_store(store, key);

            // A store caches nothing while a large entry is applied in parts.
            let is_cached = read_from_cache(store, key, model.revision).is_some();
            assert!(is_cached || store.partly_applied().is_some(), "{key:?} was not cached");
        }
    }
}

/// Returns `None` for a miss, and `Some(None)` if the cache knows that the key does not exist.
fn read_from_cache(store: &Store, key: &[u8], revision: Revision) -> Option<Option<RevRecord>> {
    let slice = store.hot_keys().read(&get_request(key), revision)?;

    let totals = slice.end.expect("a cached read has only one slice");
    assert_eq!(totals.count, slice.rows.len() as u64);
    Some(slice.rows.iter().next().map(RevRecord::from))
}

fn read_from_store(store: &Store, key: &[u8]) {
    let range = store.range_at(&get_request(key)).unwrap();
    store.range(&mut RangeCursor::new(range), LIMITS).unwrap();
}

fn get_request(key: &[u8]) -> RangeRequest {
    RangeRequest { range: KeyRange::single(key), ..RangeRequest::default() }
}
