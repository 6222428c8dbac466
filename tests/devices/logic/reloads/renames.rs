//! Renamed devices in the fault simulator (`World`), where a config reload may rename each board's
//! fan and pulse counter.
//!
//! A device's keys in the store, and its entries in the board's state files, contain its name. This
//! file does what the real server does after a rename: it moves the keys once it reaches the
//! cluster, and until then it presents both to the device controller as if they already had the new
//! name.

use std::collections::BTreeMap;

use solder_base::types::txn::{delete, put};
use solder_base::types::{Error, KeyRange, LeaseId};
use solder_device_logic::{DeviceName, KeyPart, KeyRow, reserves};

use crate::sim::{BoardId, World};
use crate::store::unconditional;

/// The first write of a run stores the fans' safety conditions. They count as set long ago, so no
/// local store lacks them.
const FAN_LIMITS_REVISION: usize = 1;

/// The names of a board's fan and counter. A rename switches between the two sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DeviceNames {
    #[default]
    Original,
    Renamed,
}

impl DeviceNames {
    pub(crate) fn fan(self) -> &'static str {
        if self == DeviceNames::Original { "fan" } else { "blower" }
    }

    pub(crate) fn counter(self) -> &'static str {
        if self == DeviceNames::Original { "gas" } else { "water" }
    }

    pub(crate) fn other(self) -> DeviceNames {
        if self == DeviceNames::Original { DeviceNames::Renamed } else { DeviceNames::Original }
    }

    /// Returns the renames that lead to these names.
    pub(crate) fn old_to_new(self) -> BTreeMap<String, String> {
        BTreeMap::from([
            (self.other().fan().to_owned(), self.fan().to_owned()),
            (self.other().counter().to_owned(), self.counter().to_owned()),
        ])
    }

    /// Gives these names to the entries of a state file, which is a map from device names.
    fn rename_entries<T>(self, file: &mut BTreeMap<String, T>) {
        for (old, new) in self.old_to_new() {
            if let Some(entry) = file.remove(&old) {
                file.insert(new, entry);
            }
        }
    }

    /// Returns the row (a key with its value) under its new key, or `None` if it does not move.
    /// Only this board's keys move: the fan's two stored rules, and the counter's saved count.
    fn renamed_row(self, board_id: BoardId, row: &KeyRow) -> Option<KeyRow> {
        let (device, part) = DeviceName::from_key(&row.key)?;
        if device.board != format!("b{board_id}") {
            return None;
        }

        let new_name = match part {
            KeyPart::Wire(_) | KeyPart::Limit if device.name == self.other().fan() => self.fan(),
            KeyPart::Saved if device.name == self.other().counter() => self.counter(),
            _ => return None,
        };
        Some(KeyRow { key: DeviceName::new(&device.board, new_name).key(&part), ..row.clone() })
    }
}

impl World {
    /// Returns the keys in a board's local store, under the current names.
    pub(crate) fn local_rows(&self, board_id: BoardId) -> Vec<KeyRow> {
        let board = &self.boards[board_id];
        let Some(reloads) = &board.reloads else {
            return self.store.rows_at(board.applied_revision).into_values().collect();
        };

        let revision = board.applied_revision.max(FAN_LIMITS_REVISION);
        let rows = self.store.rows_at(revision).into_values();
        rows.map(|row| reloads.names.renamed_row(board_id, &row).unwrap_or(row)).collect()
    }

    /// Prepares a board for a start, in case a reload was interrupted.
    pub(crate) fn recover_from_reloads(&mut self, board_id: BoardId) {
        let board = &mut self.boards[board_id];
        let Some(reloads) = &mut board.reloads else { return };

        // A crash may lose the counter's last pulses, so the next save may have any count.
        reloads.saved_pulses_min = 0;

        // The board's state files may still have the names from before the last reload.
        reloads.names.rename_entries(&mut board.volatile_file);
        reloads.names.rename_entries(&mut board.durable_file);
        reloads.names.rename_entries(&mut board.guard_file);
        reloads.names.rename_entries(&mut board.record.known.states);
    }

    /// Moves the keys that still have an old name, in one transaction.
    pub(crate) fn move_renamed_keys(&mut self, board_id: BoardId) -> Result<(), Error> {
        let Some(reloads) = &self.boards[board_id].reloads else { return Ok(()) };

        let mut ops = Vec::new();
        for row in self.store.rows.values() {
            if let Some(renamed) = reloads.names.renamed_row(board_id, row) {
                ops.push(delete(KeyRange::single(row.key.clone())));
                ops.push(put(renamed.key, renamed.value, LeaseId::NONE));
            }
        }

        if !ops.is_empty() {
            // The reserve lets this write succeed even if the store is over its quota.
            self.commit(&unconditional(ops), Some(reserves::REPORT))?;
        }
        Ok(())
    }
}
