//! Gives the saved state of every release the facts that the current format has.
//!
//! The state files, the guard file and the key `saved` have only ever gained fields, so they all
//! parse. Most missing fields mean what their defaults say:
//!
//! - Before 0.3.0, a state has no `rules`.
//! - Before 0.4.0, a guard has no `board`.
//! - In 0.4.0, an `off for` has no level to return to. The guard has lists of rules, which are
//!   ignored.
//!
//! The functions below supply the stamp, the version and the polarity. They need the board's keys
//! or its identity, so the controller calls them when it starts. `solder fail-safe` and a restore
//! compare no file with a key, and so need none of them.

use super::{SavedState, Stamp};
use crate::Level;

/// Returns the stamp of state that has none. If an older version has used this data directory, such
/// state is from the time before the directory's first rewind. Otherwise it is inherited.
pub(super) fn default_stamp(directory: &str, has_always_stamped: bool) -> String {
    if has_always_stamped { String::new() } else { directory.to_owned() }
}

/// A file of early 0.2.0 (the first of the two 0.2.0 releases) has no version to compare. It gets a
/// version above that of the keys, unless `set` holds a new command that the file has not seen.
pub(crate) fn add_version(
    file: &mut SavedState,
    version_in_keys: u64,
    has_unseen_command: bool,
    stamp: &Stamp,
) {
    // A stamped file has version 0 only before the output's first decision.
    let is_unversioned = file.version == 0 && file.incarnation.is_empty();
    if is_unversioned && !has_unseen_command {
        file.version = stamp.next_epoch(version_in_keys);
    }
}

/// Tells whether the level of an output that is `active-low` was saved as a voltage.
///
/// Versions before 0.6 record no polarity, and take `initial = "high"` for "on" even with
/// `active-low`. An output that has no command has never had any level but its initial one.
pub(crate) fn is_uninverted_initial(state: &SavedState, initial: Level, has_command: bool) -> bool {
    state.active_low.is_none() && state.level() > initial && !has_command
}

#[cfg(test)]
mod tests {
    use super::super::Guard;

    #[test]
    fn reads_a_guard_with_the_rule_lists_of_version_0_4() {
        let text = r#"{
            "line": "GPIO17", "limit": "while hall/window off", "limit_revision": 12,
            "newer_rules": ["its rule day"], "v0_4_rules": ["its rule day"]
        }"#;

        let guard: Guard = serde_json::from_str(text).unwrap();
        assert_eq!(guard.limit.as_deref(), Some("while hall/window off"));
    }
}
