//! Decides what outputs do after a *rewind*: the board gets a store that may be older than what the
//! board knew. A restore, a recovery, a salvage and a join are rewinds, and so is the loss of the
//! last writes. The controller does not know which of them has happened.
//!
//! Each rewind changes the [`Stamp`](super::saved::Stamp) that the board puts on the state of its
//! outputs. Keys with another stamp are *inherited*: they have an unknown age, and say nothing
//! about the hardware. An output with inherited keys starts as the first row says that applies:
//!
//! | the output | it starts |
//! |---|---|
//! | was off, according to the board's [`KnownOutputs`](super::KnownOutputs) | off, as after an ordinary restart |
//! | has safety settings | at its safe level |
//! | any other | at the level in the keys |
//!
//! In the first two cases, a pending command is dropped unless it has the same effect. The first
//! report replaces the stamp and the command in one transaction, so a restart at any moment gives
//! the same result.
//!
//! Virtual switches and set points keep the state that the board knew, because an older state could
//! make a rule switch on.
//!
//! The store may also have lost an override, or brought back a rule. The output is then *held*:
//! rules that already want it on are overridden, as by a plain "off".
//!
//! Limits, `off for` and `off keep` are in the guard file, which outlasts a change of the stamp.

use std::collections::BTreeMap;
use std::mem;

use super::Controller;
use super::cluster::DeviceKeys;
use super::common::{Changes, Cursor};
use super::device::Device;
use super::saved::{KnownState, SavedState};
use crate::{Action, KeyPart, Level};

/// What the board has kept of one device, although the store lacked it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// Its level, or the value of a set point.
    pub state: Option<String>,
    pub limit: Option<String>,
}

/// One device's part of [`KnownOutputs`](super::KnownOutputs).
pub struct KnownOutput {
    pub state: Option<KnownState>,
    pub revision: i64,
}

#[derive(Default)]
pub(super) struct RewindState {
    /// By device name.
    kept: BTreeMap<String, Kept>,
    /// The outputs may have changed since `take_known_outputs`.
    pub(super) may_have_changed: bool,
    cursor: Cursor,
}

impl Controller {
    /// Returns the state from which an output starts instead of its inherited keys. `None`: its
    /// keys apply.
    pub(super) fn state_after_rewind(&self, name: &str) -> Option<SavedState> {
        let settings = self.devices.output(name)?.settings();
        if !self.has_inherited_keys(name) {
            return None;
        }

        if let Some(known) = self.config.known.states.get(name) {
            return Some(known.state.clone());
        }
        settings.has_safety_settings().then(|| SavedState {
            millionths: settings.safe_level().as_millionths(),
            timed: self.keys.device(name).saved().is_some_and(|saved| saved.timed),
            ..SavedState::default()
        })
    }

    fn has_inherited_keys(&self, name: &str) -> bool {
        let keys = self.keys.device(name);
        if let Some(saved) = keys.saved() {
            return !self.stamp.is_own(&saved.incarnation);
        }

        // A renamed output has only its command, and so has an output of an older version.
        let list = self.keys.board_list().unwrap_or_default();
        keys.has(KeyPart::Set) && !self.stamp.is_from_directory(&list.incarnation)
    }

    /// Returns the newest state that the board itself has of a device. `file` is from the state
    /// files.
    pub(super) fn own_state(&self, name: &str, file: Option<SavedState>) -> Option<SavedState> {
        let keys = self.keys.device(name);
        let is_comparable = |state: &SavedState| self.stamp.is_from_directory(&state.incarnation);

        // An "on" in the record may be outdated, so it applies only if there are no keys.
        let has_keys = keys.has(KeyPart::Saved) || keys.has(KeyPart::Set);
        let known = self.config.known.states.get(name).map(|known| known.state.clone());
        let known = known.filter(|state| {
            !has_keys || state.value.is_some() || (is_comparable(state) && !state.level().is_on())
        });

        let candidates = [known, file.filter(is_comparable)];
        let mut newest = candidates.into_iter().flatten().max_by_key(|state| state.version)?;
        if !self.stamp.is_own(&newest.incarnation) {
            // The store gives the revisions that it has lost to new commands.
            newest.seen = keys.saved().map_or(0, |saved| saved.seen);
        }
        if newest.value.is_some() && self.has_inherited_keys(name) {
            newest.version = newest.version.max(keys.saved_version());
            let starts_epoch = false;
            self.stamp.renew(&mut newest, starts_epoch);
        }
        Some(newest)
    }

    /// Tells whether a command that was pending in inherited keys must be dropped.
    pub(super) fn is_command_rewound(&self, name: &str) -> bool {
        let Some(state) = self.state_after_rewind(name) else { return false };
        match self.keys.device(name).action() {
            Some(Action::Level(level)) => level != state.level(),
            Some(Action::Keep(Level::OFF)) => state.level().is_on(),
            _ => true,
        }
    }

    /// Decides whether an output is held. This must precede the loading of its rules.
    pub(super) fn update_hold(&mut self, name: &str) {
        let Some(known) = self.config.known.states.get(name) else { return };
        let keys = self.keys.device(name);
        let is_overridden = known.state.rules.as_ref().is_some_and(|rules| rules.overridden);
        let is_held = if self.has_inherited_keys(name) {
            is_overridden || known.rules_crc != rules_crc(keys)
        } else {
            // The board runs without its store.
            is_overridden && !keys.has(KeyPart::Saved)
        };

        // An alarm must never be suppressed.
        let Some(device) = self.devices.get_mut(name).filter(|it| !it.spec().alert) else { return };
        if let Some(output) = device.output_mut() {
            output.set_held(is_held && !known.state.level().is_on());
        }
    }

    /// Records how a device differs from its keys, once it has been restored.
    pub(super) fn record_kept(&mut self, name: &str) {
        let device = &self.devices[name];
        let keys = self.keys.device(name);
        let stored = device.stored_state(&self.keys).into_state();

        let differs = match device.output() {
            Some(output) => {
                let has_pending_on =
                    keys.has_new_command() && keys.action().is_some_and(|it| it.level().is_on());
                let is_held = output.is_held() && output.rules().has_rules();
                self.state_after_rewind(name).is_some_and(|state| {
                    state.level() != stored.level() || has_pending_on || is_held
                })
            }
            None => self.has_inherited_keys(name) && device.saved().value != stored.value,
        };
        let state = describe_state(device).filter(|_| differs);
        let mut limit = self.guards.carried_limit(name).map(str::to_owned);
        limit.take_if(|limit| keys.text(KeyPart::Limit).as_ref() == Some(limit));
        self.rewind.kept.insert(name.to_owned(), Kept { state, limit });
    }

    /// Returns what the board has kept after a rewind, and what has not changed since.
    pub fn kept_after_rewind(&mut self) -> &BTreeMap<String, Kept> {
        self.rewind.kept.retain(|name, kept| {
            if kept.state != self.devices.get(name).and_then(describe_state) {
                kept.state = None;
            }
            kept.limit.take_if(|limit| self.guards.limit(name) != Some(limit));
            *kept != Kept::default()
        });
        &self.rewind.kept
    }

    /// Returns the changes to what the next start should get in `Config::known`, if there may be
    /// any.
    pub fn take_known_outputs(&mut self) -> Option<Changes<KnownOutput>> {
        if !mem::take(&mut self.rewind.may_have_changed) {
            return None;
        }

        let mut cursor = self.rewind.cursor;
        let changes = self.devices.changes(&mut cursor, |device| self.known_output(device));
        self.rewind.cursor = cursor;
        Some(changes)
    }

    fn known_output(&self, device: &Device) -> Option<KnownOutput> {
        if device.output().is_none() && !device.is_set_point() {
            return None;
        }

        let rows = self.keys.device(&device.name().name).rows().iter();
        let revisions = rows.filter(|(part, _)| is_recorded(part)).map(|(_, row)| row.rev.main.0);
        Some(KnownOutput {
            state: self.known_state(device),
            revision: revisions.max().unwrap_or(0),
        })
    }

    fn known_state(&self, device: &Device) -> Option<KnownState> {
        let name = &device.name().name;
        let state = device.saved();
        let current =
            || KnownState { state: state.clone(), rules_crc: rules_crc(self.keys.device(name)) };
        let Some(output) = device.output() else { return state.value.map(|_| current()) };

        let is_virtual = device.spec().is_virtual();
        if state.level().is_on() && (!is_virtual || output.settings().has_safety_settings()) {
            return None;
        }
        if self.link.has_synced() || output.is_commanded() {
            return Some(current());
        }

        // Until the first sync, the board may lack the rules, and the level of a virtual switch.
        self.config.known.states.get(name).cloned().or_else(|| (!is_virtual).then(current))
    }
}

/// `None` for an output that has had a command since the start.
fn describe_state(device: &Device) -> Option<String> {
    match device.output() {
        Some(output) => (!output.is_commanded()).then(|| output.wanted().to_string()),
        None => device.saved().value.map(|value| format!("at {value}")),
    }
}

/// Tells whether `KnownOutputs` depends on this key.
pub(super) fn is_recorded(part: &KeyPart) -> bool {
    part.is_automation() || matches!(part, KeyPart::Saved | KeyPart::Limit | KeyPart::Combine)
}

fn rules_crc(keys: &DeviceKeys) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    for (part, row) in keys.rows() {
        if part.is_automation() || *part == KeyPart::Combine {
            crc.update(&row.key);
            crc.update(&row.value);
        }
    }
    crc.finalize()
}
