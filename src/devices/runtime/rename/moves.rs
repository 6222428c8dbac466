//! Decides for each key below `devices/` whether a rename keeps it, moves it or deletes it, and
//! renames the devices in its value.
//!
//! The [parent module](super) describes the keys of commands and wires.
//!
//! `identity.revision` is the newest revision that this board had when it started.

use std::collections::BTreeMap;

use solder_base::types::{Bytes, Revision};
use solder_device_logic::{
    BoardList, DeviceName, KeyPart, KeyRow, remember_units, rename_in_conditions,
};

use super::{NameMapping, has_number, is_limit};

/// The rows that remain, indexed by their keys after the move. Each row still has its old key.
pub(super) type MovedRows<'a> = BTreeMap<Bytes, &'a KeyRow>;

/// Maps a device's current name to the name under which its newest command is stored.
type NewestCommands = BTreeMap<DeviceName, DeviceName>;

enum KeyAction {
    Keep,
    MoveTo(Bytes),
    Delete,
}

/// Returns the rows under their new keys. If several rows get the same key, the newest wins.
/// But the limit of a renamed output beats a limit that a removed output has left behind.
pub(super) fn move_rows<'a>(mapping: &NameMapping<'_>, rows: &'a [KeyRow]) -> MovedRows<'a> {
    let rows: Vec<&KeyRow> = rows.iter().filter(|row| !mapping.is_superseded(row)).collect();
    let commands = mapping.newest_commands(&rows);

    let mut moved = MovedRows::new();
    for row in rows {
        let key = match mapping.action_for(row, &commands) {
            KeyAction::Keep => row.key.clone(),
            KeyAction::MoveTo(key) => key,
            KeyAction::Delete => continue,
        };

        let rank = |row: &KeyRow| {
            let is_left_behind =
                is_limit(row) && row.key == key && row.rev.main <= mapping.identity.revision;
            (!is_left_behind, row.rev)
        };
        if moved.get(&key).is_none_or(|other| rank(other) < rank(row)) {
            moved.insert(key, row);
        }
    }
    moved
}

impl NameMapping<'_> {
    /// Returns the rows that get a new key or a new value, each with its key after the move.
    pub(super) fn changed_rows<'a>(
        &self,
        moved: &'a MovedRows<'a>,
    ) -> impl Iterator<Item = (&'a Bytes, &'a KeyRow)> {
        let rows = moved.iter().map(|(key, &row)| (key, row));
        rows.filter(|(key, row)| **key != row.key || self.new_value(row) != row.value)
    }

    /// Returns a row's value with the current device names and the old units in its conditions.
    pub(super) fn new_value(&self, row: &KeyRow) -> Bytes {
        let rename = |device: &DeviceName| {
            let current = self.current_name(device, row.rev.main);
            (current != *device).then_some(current)
        };

        let (Some((_, part)), Ok(text)) =
            (DeviceName::from_key(&row.key), str::from_utf8(&row.value))
        else {
            return row.value.clone();
        };
        let part = part.input().and_then(rename).map_or(part, KeyPart::Wire);

        let renamed = rename_in_conditions(&part, text, &rename);
        let with_units = remember_units(&part, renamed.as_deref().unwrap_or(text), &self.old_units);
        with_units.or(renamed).map_or_else(|| row.value.clone(), |text| text.into_bytes().into())
    }

    /// Tells whether a removed device has left this command, label or state under a name that
    /// `gpio rename` has given to another device. That command checks for rules and limits itself.
    fn is_superseded(&self, row: &KeyRow) -> bool {
        let Some((device, part)) = DeviceName::from_key(&row.key) else { return false };
        let Some(stored) = self.lists.get(&*device.board) else { return false };
        if stored.list.is_inferred {
            return false;
        }
        let listed = &stored.list.devices;

        // After the move, the list lacks the old name.
        let mut unmoved = self.identity.noted.iter().filter(|(old, _)| listed.contains_key(*old));
        matches!(
            part,
            KeyPart::Set | KeyPart::Asked | KeyPart::Reason | KeyPart::Saved | KeyPart::Label
        ) && row.rev.main <= self.identity.revision
            && unmoved.any(|(_, new)| *new == device.name)
    }

    fn newest_commands(&self, rows: &[&KeyRow]) -> NewestCommands {
        let mut commands = Vec::new();
        for row in rows {
            if let Some((device, KeyPart::Set)) = DeviceName::from_key(&row.key) {
                commands.push((row.rev.main, device));
            }
        }

        // A device may have commands under several of its names. The newest is inserted last.
        commands.sort();
        let mut newest = NewestCommands::new();
        for (revision, device) in commands {
            newest.insert(self.current_name(&device, revision), device);
        }
        newest
    }

    fn action_for(&self, row: &KeyRow, commands: &NewestCommands) -> KeyAction {
        let Some((device, part)) = DeviceName::from_key(&row.key) else {
            return if self.is_former_list(&row.key) { KeyAction::Delete } else { KeyAction::Keep };
        };
        let current = self.current_name(&device, row.rev.main);
        let delete_if_renamed = if current == device { KeyAction::Keep } else { KeyAction::Delete };

        match part {
            KeyPart::Wire(input) => {
                let input = self.current_name(&input, row.rev.main);
                KeyAction::MoveTo(current.key(&KeyPart::Wire(input)))
            }
            KeyPart::Label
            | KeyPart::Rule(_)
            | KeyPart::Schedule
            | KeyPart::Limit
            | KeyPart::Combine => KeyAction::MoveTo(current.key(&part)),
            // `saved` is what the board restores after a restart: here, a count or a set point.
            KeyPart::Saved if has_number(row) => KeyAction::MoveTo(current.key(&part)),
            // The board restores a renamed output from `set`, or from its own files.
            KeyPart::Saved => delete_if_renamed,
            // `reason`, `asked` and `info` describe `set`, so they follow it.
            KeyPart::Set | KeyPart::Reason | KeyPart::Asked | KeyPart::Info => {
                match commands.get(&current) {
                    Some(newest) if *newest == device => KeyAction::MoveTo(current.key(&part)),
                    Some(_) => KeyAction::Delete,
                    None => delete_if_renamed,
                }
            }
            KeyPart::State | KeyPart::Press if self.is_configured(&device) => KeyAction::Keep,
            KeyPart::State | KeyPart::Press => delete_if_renamed,
        }
    }

    /// Returns the current name of a device that appears in a key written in `revision`.
    fn current_name(&self, device: &DeviceName, revision: Revision) -> DeviceName {
        // The devices of other boards keep their names.
        let Some(renames) = self.names.get(&*device.board) else { return device.clone() };

        // A key that was written after this board started already uses the current names.
        if revision > self.identity.revision && self.is_configured(device) {
            return device.clone();
        }

        let name = renames.get(&device.name).unwrap_or(&device.name);
        DeviceName::new(self.identity.board, name)
    }

    fn is_configured(&self, device: &DeviceName) -> bool {
        device.board == self.identity.board && self.identity.devices.contains_key(&device.name)
    }

    /// Returns whether `key` is `devices/<board>` for an earlier name of this board.
    fn is_former_list(&self, key: &[u8]) -> bool {
        let Some(board) = BoardList::board_from_key(key) else { return false };
        self.former_boards().any(|former| former == board)
    }
}
