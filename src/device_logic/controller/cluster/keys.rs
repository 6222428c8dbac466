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
use super::consumers::Consumers;
use super::device::DeviceSpec;
use super::saved::SavedState;
use crate::{
    Action, ActionError, BoardList, DeviceName, KeyPart, KeyRow, Number, StoredCommand, inputs_of,
};

/// The maximum number of unknown device names whose keys are tracked.
const UNKNOWN_NAMES_MAX: usize = 256;

/// This board's keys, as the cluster has them.
#[derive(Default)]
pub(super) struct KeyCache {
    pub(super) devices: BTreeMap<String, DeviceKeys>,
    /// The value of `devices/<board>`.
    pub(super) list: Option<Bytes>,
    pub(super) consumers: Consumers,
    /// No automation or limit has changed since `find_switch_cycles`.
    pub(super) has_known_cycles: bool,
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
            // A virtual switch must find its cycles, even those through other boards.
            let has_switch = self.config.devices.values().any(DeviceSpec::is_virtual);
            let is_tracked = |input: &DeviceName| has_switch || input.board == *board;
            self.keys.consumers.apply((device.clone(), part.clone()), row, is_tracked);
            self.keys.has_known_cycles = false;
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
