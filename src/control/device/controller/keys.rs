//! Follows the keys under `devices/`, and passes their changes on to commands, wires and reports.
//!
//! `synced` takes a complete snapshot, and `keys_changed` takes the changes that follow it. The
//! keys of a device are:
//!
//! - `set`: the latest command. `asked` names its client, and the board acknowledges it by writing
//!   `reason`.
//! - `press`: a simulated press of an input.
//! - `info`: the board's report. `saved`: the state that survives a restart.
//! - `wire/<input>` and `schedule`: automations. A wire key lets that input or sensor switch this
//!   output.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use solder_base::types::{Bytes, Revision};

use super::cause::{ANONYMOUS_CLIENT, StoredCause};
use super::device::{Device, Urgency};
use super::output::Output;
use super::saved::SavedState;
use super::status::{IgnoreReason, IgnoredAutomation};
use super::wire::WireRunner;
use super::{Controller, SyncState};
use crate::device::{
    Action, ActionError, Automation, BoardList, DeviceName, KeyPart, KeyRow, Level, Rule,
    StoredCommand, Wire, parse_level,
};

/// The maximum number of unknown device names whose keys are tracked.
const UNKNOWN_NAMES_MAX: usize = 256;

/// This board's keys, as the cluster has them.
#[derive(Default)]
pub(super) struct KeyCache {
    pub(super) devices: BTreeMap<String, DeviceKeys>,
    pub(super) list: Option<Bytes>,
    /// The wires from this board's inputs, by the input's name and the output.
    consumers: BTreeMap<(String, DeviceName), InputConsumer>,
}

/// A wire that reads an input of this board.
struct InputConsumer {
    is_remote: bool,
    needs_gestures: bool,
}

/// The keys of one device.
#[derive(Default)]
pub(super) struct DeviceKeys {
    pub(super) rows: BTreeMap<KeyPart, KeyRow>,
    /// The parsed value of `saved`.
    pub(super) saved: Option<SavedState>,
    /// The parsed value of `set`.
    pub(super) command: Option<Result<StoredCommand, ActionError>>,
    /// The parsed value of `reason`.
    pub(super) cause: Option<StoredCause>,
}

impl KeyCache {
    pub(super) fn device(&self, name: &str) -> &DeviceKeys {
        static EMPTY: DeviceKeys =
            DeviceKeys { rows: BTreeMap::new(), saved: None, command: None, cause: None };
        self.devices.get(name).unwrap_or(&EMPTY)
    }

    /// How urgent a change of an input or a sensor is. It is urgent if an output of another board
    /// is wired to it.
    pub(super) fn urgency_of(&self, input: &str) -> Urgency {
        let is_awaited = self.consumers_of(input).any(|consumer| consumer.is_remote);
        if is_awaited { Urgency::Control } else { Urgency::Telemetry }
    }

    pub(super) fn needs_gestures(&self, input: &str) -> bool {
        self.consumers_of(input).any(|consumer| consumer.needs_gestures)
    }

    fn consumers_of(&self, input: &str) -> impl Iterator<Item = &InputConsumer> {
        self.consumers
            .iter()
            .filter(move |((name, _), _)| name == input)
            .map(|(_, consumer)| consumer)
    }
}

impl DeviceKeys {
    /// Stores or deletes a key, and parses its value.
    fn apply(&mut self, part: &KeyPart, row: &KeyRow) {
        let value = (!row.tombstone).then_some(&row.value[..]);
        let text = value.map(String::from_utf8_lossy);
        match part {
            KeyPart::Saved => self.saved = value.and_then(|json| serde_json::from_slice(json).ok()),
            KeyPart::Set => self.command = text.as_deref().map(StoredCommand::parse),
            KeyPart::Reason => self.cause = text.as_deref().map(StoredCause::parse),
            _ => {}
        }

        if row.tombstone {
            self.rows.remove(part);
        } else {
            self.rows.insert(part.clone(), row.clone());
        }
    }

    /// The mod revision of a key, or 0 if it does not exist.
    pub(super) fn revision(&self, part: KeyPart) -> Revision {
        self.rows.get(&part).map_or(Revision(0), |row| row.rev.main)
    }

    pub(super) fn text(&self, part: KeyPart) -> Option<String> {
        self.rows.get(&part).map(|row| String::from_utf8_lossy(&row.value).into_owned())
    }

    pub(super) fn action(&self) -> Option<Action> {
        match self.command {
            Some(Ok(StoredCommand::Action(action))) => Some(action),
            _ => None,
        }
    }

    pub(super) fn saved_version(&self) -> u64 {
        self.saved.as_ref().map_or(0, |saved| saved.version)
    }

    /// Tells whether `set` holds a command that the board has not acknowledged. The board writes
    /// `reason` with or after `set`.
    pub(super) fn has_new_command(&self) -> bool {
        self.revision(KeyPart::Set) > self.revision(KeyPart::Reason)
    }

    /// Tells whether `set` is on a lease.
    pub(super) fn is_leased(&self) -> bool {
        self.rows.get(&KeyPart::Set).is_some_and(|row| !row.lease.is_none())
    }

    /// The name of the client that wrote `set`.
    pub(super) fn client(&self) -> String {
        let is_current = self.revision(KeyPart::Asked) == self.revision(KeyPart::Set);
        self.text(KeyPart::Asked)
            .filter(|_| is_current)
            .unwrap_or_else(|| ANONYMOUS_CLIENT.to_owned())
    }
}

/// Tells whether the controller of `board` needs this key. It also needs the `info` keys of
/// [`remote_inputs_of`].
pub fn is_relevant(board: &str, key: &[u8]) -> bool {
    match DeviceName::from_key(key) {
        Some((_, KeyPart::Wire(input))) if input.board == board => true,
        Some((device, part)) => device.board == board && part != KeyPart::Label,
        None => BoardList::board_from_key(key) == Some(board),
    }
}

/// The devices of other boards that the automations of `board` read, according to these rows.
pub fn remote_inputs_of(board: &str, rows: &[KeyRow]) -> BTreeSet<DeviceName> {
    let inputs = |row: &KeyRow| {
        let (_, part) = DeviceName::from_key(&row.key)
            .filter(|(output, part)| output.board == board && part.is_automation())?;
        let automation = Automation::parse(&part, &String::from_utf8_lossy(&row.value)).ok()?;
        Some(Vec::from_iter(automation.inputs(&part).filter(|input| input.board != board).cloned()))
    };
    rows.iter().filter_map(inputs).flatten().collect()
}

impl Controller {
    /// Updates `keys`. Returns the device and part, unless the row needs no further attention. Of
    /// other boards, only reports are returned, and only the wires that read this board's inputs
    /// are remembered.
    fn cache_row(&mut self, row: &KeyRow) -> Option<(DeviceName, KeyPart)> {
        let (keys, board) = (&mut self.keys, &self.config.board);
        let Some((device, part)) = DeviceName::from_key(&row.key) else {
            if is_relevant(board, &row.key) {
                keys.list = (!row.tombstone).then(|| row.value.clone());
            }
            return None;
        };
        if let Some(input) = part.input().filter(|input| input.board == *board) {
            let needs_gestures = Wire::parse(&String::from_utf8_lossy(&row.value))
                .is_ok_and(|wire| wire.gesture.counter_index().is_some());
            let ends = (input.name.clone(), device.clone());
            let consumer = InputConsumer { is_remote: device.board != *board, needs_gestures };
            let consumers = &mut keys.consumers;
            _ = if row.tombstone {
                consumers.remove(&ends)
            } else {
                consumers.insert(ends, consumer)
            };
        }
        match &part {
            _ if device.board != *board => {
                return (part == KeyPart::Info).then_some((device, part));
            }
            KeyPart::Label => return None,
            _ => {}
        }
        let is_known = keys.devices.contains_key(&device.name)
            || self.devices.contains_key(&device.name)
            || self.config.list.lines.iter().any(|line| line.name == device.name);
        if !is_known && keys.devices.len() >= self.devices.len() + UNKNOWN_NAMES_MAX {
            return None;
        }
        let device_keys = keys.devices.entry(device.name.clone()).or_default();
        device_keys.apply(&part, row);
        if device_keys.rows.is_empty() {
            keys.devices.remove(&device.name);
        }
        Some((device, part))
    }

    pub(super) fn load_keys(&mut self, now: Duration, rows: &[KeyRow]) {
        self.keys = KeyCache::default();
        rows.iter().for_each(|row| drop(self.cache_row(row)));
        self.device_names().iter().for_each(|name| self.load_automations(now, name));
    }

    /// Loads a device's wires, thresholds and schedule from its keys. Unchanged automations keep
    /// their running state. An invalid automation becomes a note in the device's report.
    pub(super) fn load_automations(&mut self, now: Duration, name: &str) {
        let Some(device) = self.devices.get_mut(name).filter(|_| !self.is_stopping) else { return };
        let (keys, mut wires, mut runners, mut ignored) =
            (self.keys.device(name), BTreeMap::new(), BTreeMap::new(), Vec::new());
        for (part, row) in keys.rows.iter().filter(|(part, _)| part.is_automation()) {
            let mut ignore =
                |reason| ignored.push(IgnoredAutomation { part: part.clone(), reason });
            match (Automation::parse(part, &String::from_utf8_lossy(&row.value)), part.input()) {
                (Err(error), _) => ignore(IgnoreReason::Invalid(error)),
                _ if device.output.is_none() => ignore(IgnoreReason::NotAnOutput),
                (Ok(Automation { is_paused: true, .. }), _) => {}
                (Ok(Automation { rule: Rule::Wire(wire), .. }), Some(input)) => {
                    _ = wires.insert(input, (wire, row.rev.main))
                }
                (Ok(automation), _) => drop(runners.insert(part.clone(), automation)),
            }
        }
        if device.status.ignored != ignored {
            device.status.ignored = ignored;
            device.mark_changed(Urgency::Control);
        }
        let Some(output) = &mut device.output else { return };
        // Drop the running wires that were deleted or edited. Afterwards `wires` holds only those
        // that must be started.
        output
            .wires
            .retain(|input, source| wires.get(input).is_some_and(|(wire, _)| *wire == source.wire));
        wires.retain(|input, _| !output.wires.contains_key(*input));
        let mut inputs_to_read: Vec<DeviceName> = wires.keys().copied().cloned().collect();
        // Just after a start, this board's own store may have lacked a threshold.
        let saved = Some(&device.saved).filter(|_| !self.link.has_synced);
        let new_inputs = output.set_automations(runners, saved, self.link.sync == SyncState::Done);
        inputs_to_read
            .extend(new_inputs.into_iter().filter(|input| input.board != self.config.board));
        for (input, (wire, revision)) in wires {
            // Just after a start, this board's own store may have lacked the wire.
            let value = device
                .saved
                .wires
                .get(&input.to_string())
                .copied()
                .filter(|_| !self.link.has_synced);
            // A new wire must not undo a command that is newer than the wire. `set` counts as a
            // command unless the board wrote it only to show the level from its startup or from
            // this wire.
            let only_shows_level = match &keys.cause {
                Some(StoredCause::Startup) => true,
                Some(StoredCause::Wire(id)) => *id == input.to_string(),
                Some(StoredCause::Other) | None => false,
            };
            let is_command = keys.has_new_command() || !only_shows_level;
            let is_overridden = is_command && revision < keys.revision(KeyPart::Set);
            output.wires.insert(input.clone(), WireRunner::new(wire, value, is_overridden));
        }
        for input in inputs_to_read {
            // An input that is about to be opened passes on its state then.
            let is_opening =
                self.devices.get(&input.name).is_some_and(|other| other.input.open_at == Some(now));
            if input.board == self.config.board && !is_opening {
                self.observe_local_input(now, &input);
            } else if input.board != self.config.board && self.link.sync == SyncState::Done {
                // The report of the input has to be read first.
                self.link.sync = SyncState::Needed;
            }
        }
    }

    /// Passes the state of an input of this board to its wires. If the input does not exist, its
    /// state is unknown.
    pub(super) fn observe_local_input(&mut self, now: Duration, input: &DeviceName) {
        match self.devices.get(&input.name).is_some_and(Device::is_input) {
            true => self.observe_local(now, &input.name, false),
            false if self.link.has_synced => self.observe(now, input, None, false),
            false => {}
        }
    }

    /// The result of [`Effect::Sync`](super::Effect::Sync): a snapshot of all relevant keys, which
    /// replaces the cache.
    ///
    /// The snapshot is *late* after a restart or a gap in the watch. Its changes then have an
    /// unknown age, so presses in it are not acted on.
    pub fn synced(&mut self, now: Duration, rows: &[KeyRow]) {
        self.detect_stall(now);
        if self.link.sync != SyncState::Running || self.is_stopping {
            return;
        }
        let is_late = std::mem::take(&mut self.link.is_late);
        let before = std::mem::take(&mut self.keys);
        self.load_keys(now, rows);
        if !self.link.has_synced {
            self.finish_startup(now);
        }
        // Changes apply in the order in which they were made, so that the latest one wins.
        let mut changes: Vec<&KeyRow> = rows.iter().collect();
        changes.sort_by_key(|row| row.rev);
        let mut unreported_inputs = self.remote_inputs();
        for row in changes {
            let Some((device, part)) = DeviceName::from_key(&row.key) else { continue };
            let is_new_press =
                !is_late && before.device(&device.name).revision(KeyPart::Press) != row.rev.main;
            match part {
                KeyPart::Info if unreported_inputs.remove(&device) => {
                    self.observe_remote(now, &device, Some(row), !is_late)
                }
                _ if device.board != self.config.board => {}
                KeyPart::Set => self.handle_set_key(now, &device.name, is_late),
                KeyPart::Press if is_new_press => self.handle_press_key(now, &device.name),
                _ => {}
            }
        }
        unreported_inputs.iter().for_each(|input| self.observe_remote(now, input, None, false));
        self.link.sync = SyncState::Done;
        self.retry_writes();
        for name in self.device_names() {
            self.handle_set_key(now, &name, is_late);
            // A snapshot does not show deletions, so end a simulated press whose key is missing or
            // "off".
            let press = self.keys.device(&name).text(KeyPart::Press);
            if press.is_none_or(|text| parse_level(&text) == Ok(Level::OFF)) {
                self.release_press(&name);
            }
            self.check_report(now, &name);
        }
    }

    /// Changes that the watch has delivered, in order. Rows that are not relevant are ignored.
    pub fn keys_changed(&mut self, now: Duration, rows: &[KeyRow]) {
        self.detect_stall(now);
        // The watch delivers changes as they happen.
        let is_late = false;
        for (index, row) in rows.iter().enumerate() {
            if self.link.sync != SyncState::Done {
                return;
            }
            let Some((device, part)) = self.cache_row(row) else { continue };
            // A later row of this batch deletes the same key.
            let is_withdrawn =
                || rows[index..].iter().any(|later| later.tombstone && later.key == row.key);
            // `later` changes an automation of the same output in the same transaction.
            let is_same_change = |later: &KeyRow| {
                let is_sibling = |(output, part): (DeviceName, KeyPart)| {
                    output == device && part.is_automation()
                };
                later.rev.main == row.rev.main
                    && DeviceName::from_key(&later.key).is_some_and(is_sibling)
            };
            let name = &device.name;
            match part {
                _ if device.board != self.config.board => {
                    if self.outputs().flat_map(Output::inputs).any(|input| *input == device) {
                        self.observe_remote(now, &device, Some(row), !is_late);
                    }
                    continue;
                }
                KeyPart::Set => self.handle_set_key(now, name, is_late),
                KeyPart::Press if row.tombstone => self.release_press(name),
                KeyPart::Press if !is_withdrawn() => self.handle_press_key(now, name),
                // A rename deletes a key and puts another, and both must apply together.
                KeyPart::Wire(_) | KeyPart::Schedule
                    if !rows[index + 1..].iter().any(is_same_change) =>
                {
                    self.load_automations(now, name)
                }
                KeyPart::Info => self.report_arrived(name),
                _ => {}
            }
            self.check_report(now, name);
        }
    }
}
