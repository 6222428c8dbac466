//! Decides what outputs do after a *rewind*: the board gets a store that may be older than what the
//! board knew. A restore, a recovery, a salvage and a join are rewinds, and so is the loss of the
//! last writes. The controller does not know which of them has happened.
//!
//! Each rewind changes the [`Stamp`](super::saved::Stamp) that the board puts on the state of its
//! outputs. Keys with another stamp are *inherited*: they have an unknown age, and say nothing
//! about the hardware. If the board's [`KnownOutputs`](super::KnownOutputs) has such an output as
//! off, the output starts from that record, as after an ordinary restart. Otherwise `output::start`
//! treats its state as inherited.
//!
//! A pending command in inherited keys is dropped unless it has the same effect as the start. The
//! first report replaces the stamp and the command in one transaction, so a restart at any moment
//! gives the same result.
//!
//! Virtual switches and set points keep the state that the board knew, because an older state could
//! make a rule switch on.
//!
//! The store may also have an outdated copy of a rule. An output that was off is then *held* (see
//! `output::kept_off`). A board that is one of several voters cannot tell a loss of writes from an
//! ordinary lag, and need not: it holds the output until it has read the cluster's rules.
//!
//! Limits, `off for`, `off keep` and the pause or removal of a rule are in the guard file, which
//! outlasts a change of the stamp.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::Controller;
use super::cluster::DeviceKeys;
use super::common::{Changes, Cursor};
use super::device::Device;
use super::output::{Hold, Output, Provenance};
use super::saved::{KnownState, SavedState};
use crate::{Action, KeyPart, KeyRow, Level};

/// How a device has started differently from what its keys said.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// Its level, or the value of a set point.
    pub state: Option<String>,
    pub limit: Option<String>,
    /// The revived rules that the board has paused again.
    pub paused: BTreeSet<KeyPart>,
    /// A command had the output on, and the start has not resumed it.
    pub is_cut_short: bool,
    /// See `SavedState::from_backup`.
    pub is_from_backup: bool,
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
    pub(super) fn state_after_rewind(&self, name: &str) -> Option<(SavedState, Provenance)> {
        let device = self.devices.get(name)?;
        let has_safety_settings = device.output()?.settings().has_safety_settings();
        let is_virtual = device.spec().is_virtual();
        if !self.has_inherited_keys(name) {
            return None;
        }

        // An "on" in the record may be outdated, so it can only confirm the level in the keys.
        let known = self.config.known.states.get(name).map(|known| &known.state);
        if let Some(known) = known.filter(|known| is_virtual || !known.level().is_on()) {
            return Some((known.clone(), Provenance::Own));
        }

        // No backup has the board, so a command has been waiting for its first start.
        let keys = self.keys.device(name);
        let is_first_start = self.keys.list().is_none() && !keys.has(KeyPart::Saved);
        if is_first_start && keys.has_new_command() && !has_safety_settings {
            return None;
        }

        let recorded = known.map_or(Level::OFF, SavedState::level);
        let mut stored = device.stored_state(&self.keys);
        device.discard_if_inverted(&mut stored, &self.keys);
        let mut state = stored.into_state();
        state.cut_short |= recorded.is_on();
        if has_safety_settings || (!is_virtual && !recorded.is_on()) {
            state.forget_rules();
        }
        Some((state, Provenance::Inherited { recorded }))
    }

    fn has_inherited_keys(&self, name: &str) -> bool {
        let keys = self.keys.device(name);
        if let Some(saved) = keys.saved() {
            return !self.stamp.is_own(&saved.incarnation);
        }

        // An output may have only its command: after a rename, for example, or in a store that has
        // gone back to before the output's first report.
        let list = self.keys.board_list().unwrap_or_default();
        let has_lost_state =
            self.config.rewinds > 0 && keys.revision(KeyPart::Set).0 <= self.config.known.revision;
        keys.has(KeyPart::Set)
            && (has_lost_state || !self.stamp.is_from_directory(&list.incarnation))
    }

    /// Returns the newest state that the board itself has of a device. `file` is from the state
    /// files.
    pub(super) fn own_state(&self, name: &str, file: Option<SavedState>) -> Option<SavedState> {
        let keys = self.keys.device(name);
        let is_comparable = |state: &SavedState| self.stamp.is_from_directory(&state.incarnation);

        // An "on" in the record may be outdated. But a virtual switch has no safe level, so its
        // newest state is best.
        let is_virtual = self.devices[name].spec().is_virtual();
        let has_keys = keys.has(KeyPart::Saved) || keys.has(KeyPart::Set);
        let known = self.config.known.states.get(name).map(|known| known.state.clone());
        let known = known.filter(|state| {
            let applies = !has_keys || state.value.is_some() || is_comparable(state);
            applies && (is_virtual || !state.level().is_on())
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
        let Some((state, provenance)) = self.state_after_rewind(name) else { return false };
        let Some(output) = self.devices.output(name) else { return false };

        let start_level = output.level_at_start(&state, provenance);
        match self.keys.device(name).action() {
            Some(Action::Level(level)) => level > start_level,
            Some(Action::Keep(Level::OFF)) => false,
            // Its end would also end a plain "off" or a block.
            Some(Action::Timed(Level::OFF, _)) => {
                provenance == Provenance::Own || output.settings().has_safety_settings()
            }
            _ => true,
        }
    }

    /// Decides whether an output is held. This must precede the loading of its rules.
    pub(super) fn update_hold(&mut self, name: &str) {
        let Some(known) = self.config.known.states.get(name) else { return };
        let keys = self.keys.device(name);

        // An edit that is newer than the record has merely come too late for it.
        let is_in_record = |row: &KeyRow| row.rev.main.0 <= self.config.known.revision;
        let hold = if known.state.level().is_on() || known.rules_crc == rules_crc(keys) {
            Hold::None
        } else if self.has_inherited_keys(name) {
            Hold::Lasting
        } else if active_rules(keys).all(is_in_record) {
            Hold::UntilSync
        } else {
            Hold::None
        };

        // An alarm must never be suppressed.
        let Some(device) = self.devices.get_mut(name).filter(|it| !it.spec().alert) else { return };
        if let Some(output) = device.output_mut() {
            output.set_hold(hold);
        }
    }

    /// The board has read the cluster's rules.
    pub(super) fn end_hold_until_sync(&mut self, name: &str) {
        if let Some(output) = self.devices.output_mut(name) {
            output.set_hold(Hold::None);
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
                self.state_after_rewind(name).is_some_and(|(state, provenance)| {
                    let level = output.level_at_start(&state, provenance);
                    level != stored.level() || has_pending_on || is_held
                })
            }
            None => self.has_inherited_keys(name) && device.saved().value != stored.value,
        };
        let state = describe_state(device).filter(|_| differs);
        let mut limit = self.guards.carried_limit(name).map(str::to_owned);
        limit.take_if(|limit| keys.text(KeyPart::Limit).as_ref() == Some(limit));

        let kept = Kept {
            state,
            limit,
            paused: self.guards.revived_rules(keys).cloned().collect(),
            is_cut_short: device.output().is_some_and(Output::is_cut_short),
            is_from_backup: device.output().is_some_and(Output::is_from_backup),
        };
        self.rewind.kept.insert(name.to_owned(), kept);
    }

    /// Returns how devices have started differently from their keys, as far as that still holds.
    pub fn kept_at_start(&mut self) -> &BTreeMap<String, Kept> {
        self.rewind.kept.retain(|name, kept| {
            if kept.state != self.devices.get(name).and_then(describe_state) {
                kept.state = None;
            }
            kept.limit.take_if(|limit| self.guards.limit(name) != Some(limit));

            let keys = self.keys.device(name);
            let is_paused = |part: &KeyPart| {
                keys.row(part.clone()).is_some_and(|row| !is_active_rule(part, row))
            };
            kept.paused.retain(is_paused);

            let output = self.devices.output(name);
            kept.is_cut_short &= output.is_some_and(Output::is_cut_short);
            kept.is_from_backup &= output.is_some_and(Output::is_from_backup);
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
        if state.level().is_on() && output.settings().has_safety_settings() {
            return None;
        }
        if self.link.has_synced() || output.is_commanded() {
            return Some(current());
        }

        // Until the first sync, the board may lack the rules, and the level of a virtual switch.
        let known = self.config.known.states.get(name);
        let known = known.filter(|known| is_virtual || !known.state.level().is_on());
        known.cloned().or_else(|| (!is_virtual).then(current))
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

/// Tells whether this row holds a combine mode, or an automation that is not paused.
pub(super) fn is_active_rule(part: &KeyPart, row: &KeyRow) -> bool {
    let is_rule = part.is_automation() || *part == KeyPart::Combine;
    is_rule && !row.tombstone && !row.value.starts_with(b"paused")
}

fn active_rules(keys: &DeviceKeys) -> impl Iterator<Item = &KeyRow> {
    keys.rows().iter().filter(|(part, row)| is_active_rule(part, row)).map(|(_, row)| row)
}

fn rules_crc(keys: &DeviceKeys) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    for row in active_rules(keys) {
        crc.update(&row.key);
        crc.update(&row.value);
    }
    crc.finalize()
}
