//! Keeps a backup from switching on an output that has safety settings.
//!
//! A board stamps the state that it saves with the incarnation of its data directory. A restore, a
//! new SD card and `join --fresh` each create a new data directory. Keys with another stamp are
//! *inherited*: they have an unknown age, and say nothing about the hardware.
//!
//! An output with safety settings takes neither its level nor a pending command from inherited
//! keys. Its first report replaces the stamp and the command in one transaction, so a restart at
//! any moment gives the same result.

use std::time::Duration;

use super::Controller;
use super::saved::SavedState;
use crate::{KeyPart, Level};

impl Controller {
    /// Returns whether state with this stamp was saved from this board's current data directory.
    pub(super) fn is_own_stamp(&self, incarnation: &str) -> bool {
        incarnation == self.config.list.incarnation
            || (incarnation.is_empty() && !self.config.has_always_stamped)
    }

    /// Returns the safe level of an output that has safety settings and inherited keys.
    pub(super) fn safe_level_if_inherited(&self, name: &str) -> Option<Level> {
        let rules = &self.output(name)?.rules;
        if !rules.has_safety_settings() {
            return None;
        }

        let keys = self.keys.device(name);
        let stamp = match &keys.saved {
            Some(saved) => saved.incarnation.clone(),
            // A renamed output has only its command, and so has an output of an older version.
            None if keys.rows.contains_key(&KeyPart::Set) => {
                self.keys.board_list().unwrap_or_default().incarnation
            }
            None => return None,
        };

        if self.is_own_stamp(&stamp) { None } else { Some(rules.safe_level()) }
    }

    /// Starts an output at its `safe` level instead of the `inherited` state. Its wires and
    /// automations discard their saved state, and act on their current inputs.
    pub(super) fn restore_safe_level(&mut self, name: &str, safe: Level, inherited: &SavedState) {
        if self.link.has_synced && inherited.level() != safe {
            log::warn!(
                "device {name} starts {safe} instead of {}, because it has safety settings and its \
                 saved level comes from a backup or an earlier installation",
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
        self.restore(name, saved);

        // `run-at-startup = false` assumes a level that is not known here. A momentary output is
        // the exception, because it rests at "off" and an extra run could trigger it.
        let Some(output) = self.output_mut(name) else { return };
        if output.rules.pulse.is_some() {
            if !self.link.has_synced {
                self.skip_startup_run(Duration::ZERO, name);
            }
        } else if output.is_idle {
            output.is_idle = false;
            output.driver.confirmed = None;
        }
    }
}
