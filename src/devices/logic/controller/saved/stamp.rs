//! Stamps a saved state with its store and a version, so that its copies can be compared.
//!
//! A store is identified by the random ID of its data directory. After a rewind within the same
//! directory, the number of rewinds follows, as in `5d1c0b7e-2`.

use super::{SavedState, migrate};

/// The upper half of a version is an epoch. See [`Stamp::next_epoch`].
const EPOCH_BITS: u32 = 32;

/// Keeps versions within the signed integers of TOML.
const EPOCH_MAX: u64 = 1 << 30;

/// Identifies this start of the board and its store.
#[derive(Clone, Default)]
pub(crate) struct Stamp {
    start_number: u64,
    incarnation: String,
    /// The stamp that applies to state without one.
    default: String,
}

impl Stamp {
    pub(crate) fn new(
        start_number: u64,
        directory: &str,
        rewinds: u64,
        has_always_stamped: bool,
    ) -> Stamp {
        let incarnation = match rewinds {
            0 => directory.to_owned(),
            _ => format!("{directory}-{rewinds}"),
        };
        let default = migrate::default_stamp(self::directory(&incarnation), has_always_stamped);
        Stamp { start_number, incarnation, default }
    }

    pub(crate) fn incarnation(&self) -> &str {
        &self.incarnation
    }

    /// Returns the first version of a later epoch than that of `version`. The epoch is at least the
    /// number of times that the board has started.
    ///
    /// A decision made before the board has reached the cluster must outrank all versions of
    /// earlier starts, even those that this board's store lacks.
    pub(crate) fn next_epoch(&self, version: u64) -> u64 {
        let epoch = version >> EPOCH_BITS;
        let next = (epoch + 1).max(self.start_number).min(EPOCH_MAX);
        next << EPOCH_BITS
    }

    /// Returns whether state with this stamp was saved since the last rewind.
    pub(crate) fn is_own(&self, incarnation: &str) -> bool {
        self.or_default(incarnation) == self.incarnation
    }

    /// Returns whether state with this stamp was saved from the current data directory. Its version
    /// can then be compared with this board's versions.
    pub(crate) fn is_from_directory(&self, incarnation: &str) -> bool {
        directory(self.or_default(incarnation)) == directory(&self.incarnation)
    }

    fn or_default<'a>(&'a self, incarnation: &'a str) -> &'a str {
        if incarnation.is_empty() { &self.default } else { incarnation }
    }

    /// Stamps a state, and gives it the next version or the first version of a new epoch.
    pub(crate) fn renew(&self, saved: &mut SavedState, starts_epoch: bool) {
        saved.version = if starts_epoch {
            self.next_epoch(saved.version)
        } else {
            saved.version.saturating_add(1)
        };
        saved.incarnation.clone_from(&self.incarnation);
    }
}

fn directory(incarnation: &str) -> &str {
    incarnation.split_once('-').map_or(incarnation, |(directory, _)| directory)
}

impl SavedState {
    /// Tells whether the state descends from a decision that was made before a sync.
    pub fn has_epoch(&self) -> bool {
        self.version >> EPOCH_BITS > 0
    }

    /// Moves the state to a later epoch than its own and that of `version`.
    pub fn outrank(&mut self, version: u64) {
        self.version = Stamp::default().next_epoch(self.version.max(version));
    }
}
