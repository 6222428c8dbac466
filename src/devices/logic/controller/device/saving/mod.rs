//! Keeps a device's [`SavedState`] current, and continues from it after a restart.
//!
//! A *decision* is a change of what an output should do, such as a command. Each gives the state a
//! new version.

mod candidate;
mod off_record;
mod polarity;

use std::time::Duration;

use solder_base::types::Revision;

pub(super) use self::off_record::OffRecord;
pub(crate) use self::off_record::OffUpdate;
use super::Device;
use crate::controller::cluster::DeviceKeys;
use crate::controller::common::Urgency;
use crate::controller::output::Provenance;
use crate::controller::saved::{SavedState, Stamp};
use crate::{KeyPart, Level};

/// How long a local command or a reload waits for a file to be synced.
pub(crate) const SAVE_TIMEOUT: Duration = Duration::from_secs(30);

impl Device {
    pub(crate) fn saved(&self) -> &SavedState {
        &self.saved
    }

    /// Tells whether a start continues the output's last command. It always continues a plain "off"
    /// against the rules.
    pub(crate) fn resumes_command(&self) -> bool {
        let is_plain_off = self.saved.is_overridden() && !self.saved.level().is_on();
        self.output.as_ref().is_some_and(|it| is_plain_off || it.settings().resumes_level())
    }

    /// Makes the version of its state at least this high.
    pub(crate) fn raise_version(&mut self, version: u64) {
        self.saved.version = self.saved.version.max(version);
    }

    /// Gives the state of an output a new version if it has changed. `has_synced`: the board has
    /// read its keys from the cluster since it started. Returns whether the state has changed.
    pub(crate) fn update_saved(&mut self, now: Duration, stamp: &Stamp, has_synced: bool) -> bool {
        let Some(output) = &self.output else { return false };
        let is_first_decision = self.saved_decisions == 0 && output.decisions() > 0;
        let is_decision = self.saved_decisions != output.decisions();
        self.saved_decisions = output.decisions();

        let mut saved = SavedState {
            seen: self.mailbox.completed().0,
            active_low: Some(self.spec.active_low),
            version: self.saved.version,
            incarnation: stamp.incarnation().to_owned(),
            ..output.to_saved(now)
        };
        if !has_synced {
            // A reload is no command, so it does not overrule what the rules wanted.
            let is_only_reloaded = output.is_only_reloaded() && saved.level() == self.saved.level();
            saved.keep_unloaded_rules(&self.saved, output.decisions() == 0 || is_only_reloaded);
        }
        if !is_decision && saved.is_same_as(&self.saved) {
            return false;
        }

        // Without a decision, the state only follows from what was restored. A newer version in the
        // cluster should then win.
        if has_synced || is_decision {
            saved.version = saved.version.saturating_add(1);
        }
        if is_first_decision && !has_synced {
            saved.version = stamp.next_epoch(saved.version);
        }

        self.saved = saved;
        self.mark_changed(Urgency::Control);
        true
    }

    /// Applies `saved` to an output, and marks all commands up to `saved.seen` as processed.
    pub(crate) fn restore(&mut self, saved: SavedState, keys: &DeviceKeys, stamp: &Stamp) {
        self.restore_from(saved, Provenance::Own, keys, stamp);
    }

    fn restore_from(
        &mut self,
        mut saved: SavedState,
        provenance: Provenance,
        keys: &DeviceKeys,
        stamp: &Stamp,
    ) {
        let Some(output) = &mut self.output else { return };

        let by = switched_by(keys, saved.level());
        output.restore(&saved, provenance, by);
        if provenance != Provenance::Own {
            // With this board's stamp, the level must be one that the board can vouch for.
            saved.millionths = output.level_at_start(&saved, provenance).as_millionths();
        }
        if stamp.is_own(&saved.incarnation) {
            output.restore_next_window(saved.next_window_s);
        }

        self.mailbox.resume_from(Revision(saved.seen));
        let active_low = Some(self.spec.active_low);
        self.saved =
            SavedState { active_low, incarnation: stamp.incarnation().to_owned(), ..saved };
    }

    /// Starts an output from `state` instead of the `inherited` state in its keys. See `rewind`.
    pub(crate) fn restore_after_rewind(
        &mut self,
        (state, provenance): (SavedState, Provenance),
        inherited: &SavedState,
        keys: &DeviceKeys,
        stamp: &Stamp,
        has_synced: bool,
    ) {
        let version = inherited.version.max(state.version);
        let state = SavedState { seen: inherited.seen, version, ..state };
        self.restore_from(state, provenance, keys, stamp);

        // `run-at-startup = false` assumes a level that is not known here. A momentary output is
        // the exception, because it rests at "off" and an extra run could trigger it.
        let Some(output) = &mut self.output else { return };
        if output.settings().pulse.is_none() {
            output.end_idle();
        } else if !has_synced {
            self.skip_startup_run(Duration::ZERO);
        }
    }

    /// Replaces a restored level with the safe level, because a later command may have been lost.
    /// This is a decision, so it outranks the state in the cluster.
    pub(crate) fn discard_level(&mut self, keys: &DeviceKeys, stamp: &Stamp) {
        let Some(output) = &mut self.output else { return };
        let safe = output.settings().safe_level();
        output.count_decision();

        let millionths = safe.as_millionths();
        let mut saved = SavedState { millionths, limited_millionths: None, ..self.saved.clone() };
        if let Some(rules) = &mut saved.rules {
            rules.overridden = !safe.is_on();
        }
        self.restore(saved, keys, stamp);
        self.distrust_snapshot();
    }

    /// Applies `run-at-startup = false`: hardware that is assumed to have its level is not driven.
    pub(crate) fn skip_startup_run(&mut self, now: Duration) {
        let Some(output) = &mut self.output else { return };
        let Some(level) = output.assume_level(now, &self.saved) else { return };

        let by = output.cause().name();
        self.set_level(now, level, &by);
    }

    /// The board has reached the cluster. From now on, its state outranks `highest_version`, the
    /// highest in the files and in the cluster.
    pub(crate) fn end_startup(&mut self, highest_version: u64) {
        self.saved.version = highest_version.saturating_add(1);
        if let Some(output) = &mut self.output {
            output.end_startup();
        }
    }
}

/// Names what switched the output to `level`. The keys show that only if `set` holds this level.
fn switched_by(keys: &DeviceKeys, level: Level) -> Option<String> {
    if keys.text(KeyPart::Set) != Some(level.to_string()) {
        None
    } else if keys.has_new_command() {
        Some(keys.client())
    } else {
        keys.text(KeyPart::Reason)
    }
}
