//! The caches of a store. Reads fill them, and applied changes keep them up to date.

use super::count_cache::{CountCache, OlderCounts};
use super::format::Version;
use super::row_cache::RowCache;

/// The store's caches: key counts, recently read rows, and the auth status.
#[derive(Default)]
pub(super) struct Caches {
    pub(super) counts: CountCache,
    pub(super) older_counts: OlderCounts,
    pub(super) rows: RowCache,
    /// Whether authentication is enabled, and the auth revision. Every client write is checked
    /// against both.
    pub(super) auth: Option<(bool, u64)>,
}

impl Caches {
    /// Updates the caches after a key has changed to `version`. `prefix` is the encoded key.
    pub(super) fn on_change(&mut self, prefix: &[u8], version: &Version) {
        let is_new_key = version.version == 1;
        if version.tombstone {
            self.counts.deleted(prefix);
        } else if is_new_key {
            self.counts.created(prefix);
        }

        self.rows.invalidate(prefix);
    }
}
