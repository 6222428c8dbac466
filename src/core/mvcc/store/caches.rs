//! The caches of a store. Reads fill them, and applied changes keep them up to date.

use std::cell::RefCell;

use solder_base::types::KeyRev;

use super::count_cache::{CountCache, OlderCounts};
use super::empty_ranges::EmptyRanges;
use super::format::Version;
use super::row_cache::RowCache;

/// The store's caches: key counts, recently read rows, ranges of deleted keys, and the auth status.
#[derive(Default)]
pub(super) struct Caches {
    pub(super) counts: CountCache,
    pub(super) older_counts: OlderCounts,
    pub(super) rows: RowCache,
    pub(super) empty_ranges: RefCell<EmptyRanges>,
    /// Whether authentication is enabled, and the auth revision. Every client write is checked
    /// against both.
    pub(super) auth: Option<(bool, u64)>,
}

impl Caches {
    /// Updates the caches after a key has changed to `version` at `rev`. `prefix` is the encoded
    /// key.
    pub(super) fn on_change(&mut self, prefix: &[u8], rev: KeyRev, version: &Version) {
        let is_new_key = version.version == 1;
        if version.tombstone {
            self.counts.deleted(prefix);
        } else if is_new_key {
            self.counts.created(prefix);
            self.empty_ranges.get_mut().on_created(prefix, rev);
        }

        self.rows.invalidate(prefix);
    }
}
