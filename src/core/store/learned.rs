//! Caches of the current state. Reads fill them, and applied changes keep them up to date.

use super::{format::Version, hot::Hot, tally::Tally};

/// The store's caches: key counts, recently read rows, and the auth status.
#[derive(Default)]
pub(super) struct Learned {
    pub(super) tally: Tally,
    pub(super) hot: Hot,
    /// Whether authentication is enabled, and the auth revision. Every client write is checked against both.
    pub(super) auth: Option<(bool, u64)>,
}

impl Learned {
    /// Updates the caches after a key has changed to `version`.
    pub(super) fn changed(&mut self, prefix: &[u8], version: &Version) {
        match version {
            Version { tombstone: true, .. } => self.tally.deleted(prefix),
            Version { version: 1, .. } => self.tally.created(prefix),
            _ => {}
        }
        self.hot.changed(prefix);
    }
}
