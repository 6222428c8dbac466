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
use std::mem;

use solder_base::types::{Bytes, Revision};

use super::consumers::Consumers;
use crate::controller::common::{ANONYMOUS_CLIENT, StoredCause};
use crate::controller::saved::SavedState;
use crate::{
    Action, ActionError, BoardList, DeviceName, KeyPart, KeyRow, LineMode, Number, StoredCommand,
    inputs_of,
};

/// The maximum number of unknown device names whose keys are tracked.
const UNKNOWN_NAMES_MAX: usize = 256;

/// This board's keys, as the cluster has them.
#[derive(Default)]
pub(crate) struct KeyCache {
    devices: BTreeMap<String, DeviceKeys>,
    /// The value of `devices/<board>`.
    list: Option<Bytes>,
    consumers: Consumers,
    /// No automation or limit has changed since `take_consumers_changed`.
    has_known_cycles: bool,
}

/// The keys of one device.
#[derive(Default)]
pub(crate) struct DeviceKeys {
    rows: BTreeMap<KeyPart, KeyRow>,
    /// The parsed value of `saved`.
    saved: Option<SavedState>,
    /// The parsed value of `set`.
    command: Option<Result<StoredCommand, ActionError>>,
    /// The parsed value of `reason`.
    cause: Option<StoredCause>,
}

impl KeyCache {
    pub(crate) fn device(&self, name: &str) -> &DeviceKeys {
        static EMPTY: DeviceKeys =
            DeviceKeys { rows: BTreeMap::new(), saved: None, command: None, cause: None };
        self.devices.get(name).unwrap_or(&EMPTY)
    }

    /// The cached row of a key of one of this board's devices.
    pub(crate) fn row(&self, key: &[u8]) -> Option<&KeyRow> {
        let (device, part) = DeviceName::from_key(key)?;
        self.device(&device.name).row(part)
    }

    /// Drops a device's key `set` from the cache, and returns its revision.
    pub(crate) fn forget_command(&mut self, name: &str) -> Revision {
        let revision = self.device(name).revision(KeyPart::Set);
        if let Some(keys) = self.devices.get_mut(name) {
            keys.rows.remove(&KeyPart::Set);
            keys.command = None;
        }
        revision
    }

    /// The list of lines and devices that this board published last.
    pub(crate) fn board_list(&self) -> Option<BoardList> {
        BoardList::parse(self.list.as_deref()?)
    }

    /// Stores or deletes a key of one of this board's devices.
    pub(crate) fn apply_device_key(&mut self, name: &str, part: &KeyPart, row: &KeyRow) {
        let keys = self.devices.entry(name.to_owned()).or_default();
        keys.apply(part, row);
        if keys.rows.is_empty() {
            self.devices.remove(name);
        }
    }

    /// Caches a row. Returns the device and part, unless the row needs no further attention. Of
    /// other boards, only reports are returned, and only the keys that read this board's inputs
    /// are remembered.
    pub(crate) fn apply(
        &mut self,
        row: &KeyRow,
        scope: &CacheScope,
    ) -> Option<(DeviceName, KeyPart)> {
        let board = scope.board;
        let Some((device, part)) = DeviceName::from_key(&row.key) else {
            if is_relevant(board, &row.key) {
                self.list = if row.tombstone { None } else { Some(row.value.clone()) };
            }
            return None;
        };

        if reads_devices(&part) {
            // A virtual switch must find its cycles, even those through other boards.
            let is_tracked = |input: &DeviceName| scope.has_virtual_device || input.board == board;
            self.consumers.apply((device.clone(), part.clone()), row, is_tracked);
            self.has_known_cycles = false;
        }

        if device.board != board {
            return if part == KeyPart::Info { Some((device, part)) } else { None };
        }
        if part == KeyPart::Label || !self.may_cache(&device.name, scope) {
            return None;
        }

        self.apply_device_key(&device.name, &part, row);
        Some((device, part))
    }

    /// Clients can write keys for any device name, so the number of unknown names is limited.
    fn may_cache(&self, name: &str, scope: &CacheScope) -> bool {
        self.devices.contains_key(name)
            || (scope.is_known)(name)
            || self.devices.len() < scope.device_count + UNKNOWN_NAMES_MAX
    }

    pub(crate) fn consumers(&self) -> &Consumers {
        &self.consumers
    }

    pub(crate) fn list(&self) -> Option<&Bytes> {
        self.list.as_ref()
    }

    /// The names that have keys, whether a device exists for them or not.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &DeviceKeys)> {
        self.devices.iter()
    }

    pub(crate) fn mark_consumers_changed(&mut self) {
        self.has_known_cycles = false;
    }

    /// Tells whether an automation or a limit has changed since the last call.
    pub(crate) fn take_consumers_changed(&mut self) -> bool {
        !mem::replace(&mut self.has_known_cycles, true)
    }

    /// Keeps only the keys `set` and `press`, so that a new snapshot can reuse the other memory.
    pub(crate) fn into_commands(self) -> KeyCache {
        let mut devices = self.devices;
        for keys in devices.values_mut() {
            keys.rows.retain(|part, _| matches!(part, KeyPart::Set | KeyPart::Press));
            keys.saved = None;
            keys.cause = None;
        }
        KeyCache { devices, ..KeyCache::default() }
    }

    /// Removes the keys of all devices from the cache, and returns them.
    pub(crate) fn take_rows(&mut self) -> Vec<KeyRow> {
        mem::take(&mut self.devices)
            .into_values()
            .flat_map(|keys| keys.rows.into_values())
            .collect()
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
    pub(crate) fn revision(&self, part: KeyPart) -> Revision {
        self.rows.get(&part).map_or(Revision(0), |row| row.rev.main)
    }

    pub(crate) fn text(&self, part: KeyPart) -> Option<String> {
        self.rows.get(&part).map(|row| String::from_utf8_lossy(&row.value).into_owned())
    }

    pub(crate) fn has_value(&self, part: KeyPart, value: &[u8]) -> bool {
        self.rows.get(&part).is_some_and(|row| row.value[..] == *value)
    }

    pub(crate) fn action(&self) -> Option<Action> {
        match self.command {
            Some(Ok(StoredCommand::Action(action))) => Some(action),
            _ => None,
        }
    }

    /// The value of `set`, as a virtual number reads it.
    pub(crate) fn number(&self) -> Option<Number> {
        Number::parse(&self.text(KeyPart::Set)?).ok()
    }

    pub(crate) fn saved_version(&self) -> u64 {
        self.saved.as_ref().map_or(0, |saved| saved.version)
    }

    /// Tells whether `set` holds a command that the board has not acknowledged. The board writes
    /// `reason` with or after `set`.
    pub(crate) fn has_new_command(&self) -> bool {
        self.revision(KeyPart::Set) > self.revision(KeyPart::Reason)
    }

    /// Tells whether `set` has other content than before, in the same revision. That happens if
    /// this board's revisions were wrong, and its store has been repaired.
    pub(crate) fn contradicts_command_in(&self, before: &DeviceKeys) -> bool {
        self.revision(KeyPart::Set) == before.revision(KeyPart::Set)
            && (self.is_leased() != before.is_leased()
                || self.text(KeyPart::Set) != before.text(KeyPart::Set))
    }

    /// Tells whether `set` is on a lease.
    pub(crate) fn is_leased(&self) -> bool {
        self.rows.get(&KeyPart::Set).is_some_and(|row| !row.lease.is_none())
    }

    /// The name of the client that wrote `set`.
    pub(crate) fn client(&self) -> String {
        let is_current = self.revision(KeyPart::Asked) == self.revision(KeyPart::Set);
        match self.text(KeyPart::Asked) {
            Some(client) if is_current => client,
            _ => ANONYMOUS_CLIENT.to_owned(),
        }
    }

    pub(crate) fn rows(&self) -> &BTreeMap<KeyPart, KeyRow> {
        &self.rows
    }

    pub(crate) fn saved(&self) -> Option<&SavedState> {
        self.saved.as_ref()
    }

    pub(crate) fn command(&self) -> Option<&Result<StoredCommand, ActionError>> {
        self.command.as_ref()
    }

    pub(crate) fn row(&self, part: KeyPart) -> Option<&KeyRow> {
        self.rows.get(&part)
    }

    pub(crate) fn has(&self, part: KeyPart) -> bool {
        self.rows.contains_key(&part)
    }

    pub(crate) fn is_toggle(&self) -> bool {
        self.command == Some(Ok(StoredCommand::Toggle))
    }

    pub(crate) fn cause(&self) -> Option<&StoredCause> {
        self.cause.as_ref()
    }

    /// What commands have made of a free line. `None`: it has not become a device.
    pub(crate) fn line_mode(&self) -> Option<LineMode> {
        // A toggle or a command on a lease may never have run, so then only `saved` proves that
        // the line was an output.
        let was_output = if self.is_toggle() || self.is_leased() {
            self.saved.is_some()
        } else {
            self.action().is_some()
        };
        let was_guarded =
            self.saved.as_ref().is_some_and(|saved| saved.limited || saved.off.is_some());
        match self.command {
            _ if was_guarded && self.has_new_command() => Some(LineMode::Output),
            Some(Ok(StoredCommand::Input(bias))) => Some(LineMode::Input(bias)),
            _ if was_output => Some(LineMode::Output),
            _ => None,
        }
    }
}

/// Tells whether this key holds an automation or a limit.
pub(crate) fn reads_devices(part: &KeyPart) -> bool {
    part.is_automation() || *part == KeyPart::Limit
}

/// Tells whether the controller of `board` needs this key. For each of [`remote_inputs_of`], it
/// also needs the keys `info` and `saved`, and the list of that input's board.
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

/// What the cache must know about this board in order to select its keys.
pub(crate) struct CacheScope<'a> {
    pub(crate) board: &'a str,
    pub(crate) has_virtual_device: bool,
    pub(crate) device_count: usize,
    /// Tells whether a device or a line has this name.
    pub(crate) is_known: &'a dyn Fn(&str) -> bool,
}
