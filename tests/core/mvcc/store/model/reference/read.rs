//! The reference model's reads. Each scans the list of all changes, and ignores compaction.
//!
//! The reference model is a simple in-memory implementation of the store, with which random tests
//! compare the real one. A *position* (`KeyRev`) identifies one change: its revision (`main`), and
//! its number within that revision (`sub`). A *tombstone* is the change that deletes a key.

use std::collections::BTreeMap;

use solder_base::types::{
    Bytes, KeyRange, KeyRev, LeaseId, RangeAt, RangeRequest, Revision, SortOrder, SortTarget,
};
use solder_mvcc::store::{RangeTotals, RevRecord};

use super::Model;

impl Model {
    /// Returns the change at exactly this position in history.
    pub(crate) fn record(&self, rev: KeyRev) -> Option<&RevRecord> {
        self.changes.iter().find(|change| change.rev == rev)
    }

    /// Returns the version of a key as of `at`, or `None` if the key did not exist then.
    pub(crate) fn get(&self, key: &[u8], at: KeyRev) -> Option<&RevRecord> {
        let newest = self.changes.iter().rfind(|change| change.rev <= at && change.key[..] == *key);
        newest.filter(|change| !change.tombstone)
    }

    /// Returns all keys in a range that existed as of `at`, in key order.
    pub(super) fn live_keys(&self, range: &KeyRange, at: KeyRev) -> Vec<RevRecord> {
        let mut newest = BTreeMap::new();
        for change in &self.changes {
            if change.rev <= at && range.contains(&change.key) {
                newest.insert(&change.key, change);
            }
        }
        newest.into_values().filter(|change| !change.tombstone).cloned().collect()
    }

    /// Executes a range request in the same steps as etcd's `server/etcdserver/txn/range.go`.
    pub(crate) fn range(&self, RangeAt { request, at }: &RangeAt) -> (Vec<RevRecord>, RangeTotals) {
        let mut rows = self.live_keys(&request.range, *at);
        let count = rows.len() as u64;
        if request.count_only {
            return (Vec::new(), RangeTotals { count, more: false });
        }

        // Without a sort order or a filter, etcd fetches only one row more than the limit. It does
        // so even if a sort target makes it sort those rows afterwards.
        let limit = if request.limit > 0 { request.limit as usize } else { usize::MAX };
        if request.sort_order == SortOrder::None && !has_filters(request) {
            rows.truncate(limit.saturating_add(1));
        }
        rows.retain(|row| passes_filters(row, request));
        sort(&mut rows, request);

        let more = rows.len() > limit;
        rows.truncate(limit);
        if request.keys_only {
            for row in &mut rows {
                row.value = Bytes::new();
            }
        }
        (rows, RangeTotals { count, more })
    }

    /// Returns the changes to the keys in a range, starting at `from`.
    pub(crate) fn history(&self, from: KeyRev, range: &KeyRange) -> Vec<RevRecord> {
        let is_selected = |change: &&RevRecord| change.rev >= from && range.contains(&change.key);
        self.changes.iter().filter(is_selected).cloned().collect()
    }

    pub(crate) fn lease_keys(&self, id: LeaseId) -> Vec<Bytes> {
        let rows = self.live_keys(&KeyRange::all(), self.position());
        rows.into_iter().filter(|row| row.lease == id).map(|row| row.key).collect()
    }
}

/// The value of a revision filter that is not set.
const UNSET: Revision = Revision(0);

fn has_filters(request: &RangeRequest) -> bool {
    request.min_mod_revision != UNSET
        || request.max_mod_revision != UNSET
        || request.min_create_revision != UNSET
        || request.max_create_revision != UNSET
}

fn passes_filters(row: &RevRecord, request: &RangeRequest) -> bool {
    is_within(row.rev.main, request.min_mod_revision, request.max_mod_revision)
        && is_within(row.create, request.min_create_revision, request.max_create_revision)
}

fn is_within(revision: Revision, min: Revision, max: Revision) -> bool {
    (min == UNSET || revision >= min) && (max == UNSET || revision <= max)
}

/// The sort is stable, so rows that compare equal stay in key order.
fn sort(rows: &mut [RevRecord], request: &RangeRequest) {
    rows.sort_by(|a, b| {
        let order = match request.sort_target {
            SortTarget::Key => a.key.cmp(&b.key),
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create.cmp(&b.create),
            SortTarget::Mod => a.rev.main.cmp(&b.rev.main),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        if request.sort_order == SortOrder::Descend { order.reverse() } else { order }
    });
}
