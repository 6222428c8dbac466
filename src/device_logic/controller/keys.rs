//! Caches the keys under `devices/` that concern this board. `sync` keeps the cache current.
//!
//! The keys of a device are:
//!
//! - `set`: the latest command. `asked` names its client, and the board acknowledges it by writing
//!   `reason`.
//! - `press`: a simulated press of an input.
//! - `info`: the board's report. `saved`: the state that survives a restart.
//! - `rule/<name>`, `wire/<input>` and `schedule`: automations. `combine` says how they are merged.
//! - `limit`: the conditions without which the output stays off.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Bytes, Revision};

use super::Controller;
use super::cause::{ANONYMOUS_CLIENT, StoredCause};
use super::device::{DeviceSpec, Urgency};
use super::saved::SavedState;
use crate::{
    Action, ActionError, Automation, BoardList, Comparison, DeviceName, Form, KeyPart, KeyRow,
    Limit, Number, StoredCommand, inputs_of,
};

/// The maximum number of unknown device names whose keys are tracked.
const UNKNOWN_NAMES_MAX: usize = 256;

/// This board's keys, as the cluster has them.
#[derive(Default)]
pub(super) struct KeyCache {
    pub(super) devices: BTreeMap<String, DeviceKeys>,
    /// The value of `devices/<board>`.
    pub(super) list: Option<Bytes>,
    /// The automations and limits that read this board's devices, by their output and key.
    consumers: BTreeMap<(DeviceName, KeyPart), InputConsumer>,
    /// The devices that each automation and limit in the cluster reads. Only a board with virtual
    /// switches needs this.
    dependencies: BTreeMap<(DeviceName, KeyPart), Vec<DeviceName>>,
    /// No automation or limit has changed since `find_switch_cycles`.
    pub(super) has_known_cycles: bool,
}

/// An automation or a limit that reads devices of this board.
struct InputConsumer {
    inputs: Vec<String>,
    is_remote: bool,
    /// The input whose long and double presses it needs.
    gesture_input: Option<String>,
    /// The values at which its conditions change, each with the name of its sensor. `None` stands
    /// for any value, because a limit compares that sensor with another device.
    bounds: Vec<(String, Option<f64>)>,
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

    /// Drops a device's key `set` from the cache, and returns its revision.
    pub(super) fn forget_command(&mut self, name: &str) -> Revision {
        let revision = self.device(name).revision(KeyPart::Set);
        if let Some(keys) = self.devices.get_mut(name) {
            keys.rows.remove(&KeyPart::Set);
            keys.command = None;
        }
        revision
    }

    /// The list of lines and devices that this board published last.
    pub(super) fn board_list(&self) -> Option<BoardList> {
        BoardList::parse(self.list.as_deref()?)
    }

    /// How urgent a change of an input or a sensor is. It is urgent if an output of another board
    /// depends on it.
    pub(super) fn urgency_of(&self, input: &str) -> Urgency {
        let is_awaited = self.consumers_of(input).any(|consumer| consumer.is_remote);
        if is_awaited { Urgency::Control } else { Urgency::Telemetry }
    }

    pub(super) fn needs_gestures(&self, input: &str) -> bool {
        self.consumers.values().any(|consumer| consumer.gesture_input.as_deref() == Some(input))
    }

    /// Tells whether the difference between two values of a sensor may matter to a limit or a named
    /// rule.
    pub(super) fn crosses_bound(&self, sensor: &str, old: f64, new: f64) -> bool {
        let bounds = self.consumers.values().flat_map(|consumer| &consumer.bounds);
        bounds.filter(|(name, _)| name == sensor).any(|(_, bound)| {
            let bound = bound.unwrap_or(old);
            old.partial_cmp(&bound) != new.partial_cmp(&bound)
        })
    }

    /// The outputs that read this device, directly or through other outputs.
    pub(super) fn dependents_of(&self, device: &DeviceName) -> BTreeSet<DeviceName> {
        let mut found = BTreeSet::new();
        let mut unvisited = vec![device];
        while let Some(input) = unvisited.pop() {
            for ((output, _), inputs) in &self.dependencies {
                if inputs.contains(input) && found.insert(output.clone()) {
                    unvisited.push(output);
                }
            }
        }
        found
    }

    fn apply_dependency(&mut self, output: &DeviceName, part: &KeyPart, row: &KeyRow) {
        self.has_known_cycles = false;

        let key = (output.clone(), part.clone());
        if row.tombstone {
            self.dependencies.remove(&key);
        } else {
            self.dependencies.insert(key, inputs_of(part, &String::from_utf8_lossy(&row.value)));
        }
    }

    fn consumers_of(&self, input: &str) -> impl Iterator<Item = &InputConsumer> {
        self.consumers
            .values()
            .filter(move |consumer| consumer.inputs.iter().any(|name| name == input))
    }

    /// Records which devices of `board` the automation or limit in `row` reads.
    fn apply_consumer(&mut self, board: &str, output: &DeviceName, part: &KeyPart, row: &KeyRow) {
        let key = (output.clone(), part.clone());
        let value = String::from_utf8_lossy(&row.value);
        let local_name = |input: &DeviceName| (input.board == board).then(|| input.name.clone());

        let inputs: Vec<String> = inputs_of(part, &value).iter().filter_map(local_name).collect();
        if row.tombstone || inputs.is_empty() {
            self.consumers.remove(&key);
            return;
        }

        let needs_gestures = match Automation::parse(part, &value) {
            Ok(Automation { form: Form::Wire(wire), is_paused: false, .. }) => {
                wire.gesture.counter_index().is_some()
            }
            _ => false,
        };
        let gesture_input = part.input().filter(|_| needs_gestures).and_then(local_name);
        let is_remote = output.board != board;
        let bounds = parse_bounds(board, part, &value);
        self.consumers.insert(key, InputConsumer { inputs, is_remote, gesture_input, bounds });
    }

    /// Stores or deletes a key of one of this board's devices.
    fn apply_device_key(&mut self, name: &str, part: &KeyPart, row: &KeyRow) {
        let keys = self.devices.entry(name.to_owned()).or_default();
        keys.apply(part, row);
        if keys.rows.is_empty() {
            self.devices.remove(name);
        }
    }
}

/// Returns the values with which a limit or a named rule compares the sensors of `board`.
fn parse_bounds(board: &str, part: &KeyPart, value: &str) -> Vec<(String, Option<f64>)> {
    let gates = match part {
        KeyPart::Limit => Limit::parse(value).map(|limit| limit.gates),
        KeyPart::Rule(_) => Automation::parse(part, value).map(|rule| rule.gates),
        _ => return Vec::new(),
    };

    let mut bounds = Vec::new();
    for gate in gates.unwrap_or_default() {
        let values = match gate.comparison().map(Comparison::fixed_bounds) {
            Some(Some((start, end))) => vec![Some(start), Some(end)],
            Some(None) if *part == KeyPart::Limit => vec![None],
            _ => continue,
        };
        for device in gate.devices().filter(|device| device.board == board) {
            bounds.extend(values.iter().map(|&value| (device.name.clone(), value)));
        }
    }
    bounds
}

impl DeviceKeys {
    /// Stores or deletes a key, and parses its value.
    fn apply(&mut self, part: &KeyPart, row: &KeyRow) {
        let value = row.live_value();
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

    pub(super) fn has_value(&self, part: KeyPart, value: &[u8]) -> bool {
        self.rows.get(&part).is_some_and(|row| row.value[..] == *value)
    }

    pub(super) fn action(&self) -> Option<Action> {
        match self.command {
            Some(Ok(StoredCommand::Action(action))) => Some(action),
            _ => None,
        }
    }

    /// The value of `set`, as a virtual number reads it.
    pub(super) fn number(&self) -> Option<Number> {
        Number::parse(&self.text(KeyPart::Set)?).ok()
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
        match self.text(KeyPart::Asked) {
            Some(client) if is_current => client,
            _ => ANONYMOUS_CLIENT.to_owned(),
        }
    }
}

/// Tells whether this key holds an automation or a limit.
pub(super) fn reads_devices(part: &KeyPart) -> bool {
    part.is_automation() || *part == KeyPart::Limit
}

/// Tells whether the controller of `board` needs this key. It also needs the `info` keys of
/// [`remote_inputs_of`].
pub fn is_relevant(board: &str, key: &[u8]) -> bool {
    match DeviceName::from_key(key) {
        // Only the value shows whether a condition reads a device of this board.
        Some((_, part)) if reads_devices(&part) => true,
        Some((device, part)) => device.board == board && part != KeyPart::Label,
        None => BoardList::board_from_key(key) == Some(board),
    }
}

/// The devices of other boards that the automations of `board` read, according to these rows.
pub fn remote_inputs_of(board: &str, rows: &[KeyRow]) -> BTreeSet<DeviceName> {
    let mut inputs = BTreeSet::new();
    for row in rows {
        let Some((output, part)) = DeviceName::from_key(&row.key) else { continue };
        if output.board != board || !reads_devices(&part) {
            continue;
        }

        let devices = inputs_of(&part, &String::from_utf8_lossy(&row.value));
        inputs.extend(devices.into_iter().filter(|input| input.board != board));
    }
    inputs
}

impl Controller {
    /// Updates `keys`. Returns the device and part, unless the row needs no further attention. Of
    /// other boards, only reports are returned, and only the keys that read this board's inputs
    /// are remembered.
    pub(super) fn cache_row(&mut self, row: &KeyRow) -> Option<(DeviceName, KeyPart)> {
        let board = &self.config.board;
        let Some((device, part)) = DeviceName::from_key(&row.key) else {
            if is_relevant(board, &row.key) {
                self.keys.list = if row.tombstone { None } else { Some(row.value.clone()) };
            }
            return None;
        };

        if reads_devices(&part) {
            self.keys.apply_consumer(board, &device, &part, row);
            if self.config.devices.values().any(DeviceSpec::is_virtual) {
                self.keys.apply_dependency(&device, &part, row);
            }
        }

        if device.board != *board {
            return if part == KeyPart::Info { Some((device, part)) } else { None };
        }
        if part == KeyPart::Label || !self.may_cache(&device.name) {
            return None;
        }

        self.keys.apply_device_key(&device.name, &part, row);
        Some((device, part))
    }

    /// Caches the rows of one device that are missing or out of date.
    pub(super) fn cache_newer_rows(&mut self, name: &str, rows: &[KeyRow]) {
        for row in rows {
            let Some((device, part)) = DeviceName::from_key(&row.key) else { continue };
            let is_own = device.board == self.config.board && device.name == name;
            if is_own && row.rev.main > self.keys.device(name).revision(part) {
                self.cache_row(row);
            }
        }
    }

    /// Clients can write keys for any device name, so the number of unknown names is limited.
    fn may_cache(&self, name: &str) -> bool {
        let is_known = self.keys.devices.contains_key(name)
            || self.devices.contains_key(name)
            || self.config.devices.contains_key(name)
            || self.config.list.lines.iter().any(|line| line.name == name);
        is_known || self.keys.devices.len() < self.devices.len() + UNKNOWN_NAMES_MAX
    }
}
