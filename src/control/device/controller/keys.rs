//! Caches the keys under `devices/` that concern this board. `sync` keeps the cache current.
//!
//! The keys of a device are:
//!
//! - `set`: the latest command. `asked` names its client, and the board acknowledges it by writing
//!   `reason`.
//! - `press`: a simulated press of an input.
//! - `info`: the board's report. `saved`: the state that survives a restart.
//! - `wire/<input>` and `schedule`: automations. A wire key lets that input or sensor switch this
//!   output.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{Bytes, Revision};

use super::Controller;
use super::cause::{ANONYMOUS_CLIENT, StoredCause};
use super::device::Urgency;
use super::saved::SavedState;
use crate::device::{
    Action, ActionError, Automation, BoardList, DeviceName, KeyPart, KeyRow, StoredCommand, Wire,
};

/// The maximum number of unknown device names whose keys are tracked.
const UNKNOWN_NAMES_MAX: usize = 256;

/// This board's keys, as the cluster has them.
#[derive(Default)]
pub(super) struct KeyCache {
    pub(super) devices: BTreeMap<String, DeviceKeys>,
    /// The value of `devices/<board>`.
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

    /// The list of lines and devices that this board published last.
    pub(super) fn board_list(&self) -> Option<BoardList> {
        BoardList::parse(self.list.as_deref()?)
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

    /// Stores or deletes the wire in `row`, whose input is on this board.
    fn apply_consumer(&mut self, input: &DeviceName, output: &DeviceName, row: &KeyRow) {
        let ends = (input.name.clone(), output.clone());
        if row.tombstone {
            self.consumers.remove(&ends);
            return;
        }

        let wire = Wire::parse(&String::from_utf8_lossy(&row.value));
        let consumer = InputConsumer {
            is_remote: output.board != input.board,
            needs_gestures: wire.is_ok_and(|wire| wire.gesture.counter_index().is_some()),
        };
        self.consumers.insert(ends, consumer);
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
    let mut inputs = BTreeSet::new();
    for row in rows {
        let Some((output, part)) = DeviceName::from_key(&row.key) else { continue };
        if output.board != board || !part.is_automation() {
            continue;
        }

        if let Ok(automation) = Automation::parse(&part, &String::from_utf8_lossy(&row.value)) {
            inputs.extend(automation.inputs(&part).filter(|input| input.board != board).cloned());
        }
    }
    inputs
}

impl Controller {
    /// Updates `keys`. Returns the device and part, unless the row needs no further attention. Of
    /// other boards, only reports are returned, and only the wires that read this board's inputs
    /// are remembered.
    pub(super) fn cache_row(&mut self, row: &KeyRow) -> Option<(DeviceName, KeyPart)> {
        let board = &self.config.board;
        let Some((device, part)) = DeviceName::from_key(&row.key) else {
            if is_relevant(board, &row.key) {
                self.keys.list = if row.tombstone { None } else { Some(row.value.clone()) };
            }
            return None;
        };

        if let Some(input) = part.input()
            && input.board == *board
        {
            self.keys.apply_consumer(input, &device, row);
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

    /// Clients can write keys for any device name, so the number of unknown names is limited.
    fn may_cache(&self, name: &str) -> bool {
        let is_known = self.keys.devices.contains_key(name)
            || self.devices.contains_key(name)
            || self.config.list.lines.iter().any(|line| line.name == name);
        is_known || self.keys.devices.len() < self.devices.len() + UNKNOWN_NAMES_MAX
    }
}
