//! Keeps a backup from switching on an output that has safety settings.
//!
//! A board stamps the state that it saves with the incarnation of its data directory. A restore, a
//! new SD card and `join --fresh` each create a new data directory. Keys with another stamp are
//! *inherited*: they have an unknown age, and say nothing about the hardware. A recovery keeps the
//! data directory, so it changes the stamps in the keys instead.
//!
//! An output with safety settings takes neither its level nor a pending command from inherited
//! keys. Its first report replaces the stamp and the command in one transaction, so a restart at
//! any moment gives the same result.

use std::time::Duration;

use crate::controller::cluster::{DeviceKeys, KeyCache};
use crate::controller::device::Device;
use crate::controller::saved::{SavedState, Stamp};
use crate::{KeyPart, Level};

impl Device {
    /// Returns the safe level of an output that has safety settings and inherited keys.
    pub(crate) fn safe_level_if_inherited(&self, cache: &KeyCache, stamp: &Stamp) -> Option<Level> {
        let settings = self.output()?.settings();
        if !settings.has_safety_settings() {
            return None;
        }

        let keys = cache.device(&self.name.name);
        let incarnation = match keys.saved() {
            Some(saved) => saved.incarnation.clone(),
            // A renamed output has only its command, and so has an output of an older version.
            None if keys.has(KeyPart::Set) => cache.board_list().unwrap_or_default().incarnation,
            None => return None,
        };

        if stamp.is_own(&incarnation) { None } else { Some(settings.safe_level()) }
    }

    /// Starts an output at its `safe` level instead of the `inherited` state. Its automations
    /// discard their saved state, and act on their current inputs.
    pub(crate) fn restore_safe_level(
        &mut self,
        safe: Level,
        inherited: &SavedState,
        keys: &DeviceKeys,
        stamp: &Stamp,
        has_synced: bool,
    ) {
        if has_synced && inherited.level() != safe {
            let name = &self.name.name;
            log::warn!(
                "device {name} starts {safe} instead of {}, because it has safety settings and its \
                 saved level comes from a backup, a recovery or an earlier installation",
                inherited.level()
            );
        }

        let saved = SavedState {
            millionths: safe.as_millionths(),
            timed: inherited.timed,
            seen: inherited.seen,
            version: inherited.version,
            ..SavedState::default()
        };
        self.restore(saved, keys, stamp);

        // `run-at-startup = false` assumes a level that is not known here. A momentary output is
        // the exception, because it rests at "off" and an extra run could trigger it.
        let Some(output) = &mut self.output else { return };
        if output.settings().pulse.is_some() {
            if !has_synced {
                self.skip_startup_run(Duration::ZERO);
            }
        } else {
            output.end_idle();
        }
    }
}
