//! A model of what the server does for renamed devices: it moves their keys before it reads a
//! snapshot, and starts the controller as if their keys and files had moved already.

use std::collections::BTreeMap;

use solder_base::types::{Error, KeyRange, LeaseId, ReservePurpose, TxnRequest};
use solder_control::device::txn::{delete, put};
use solder_control::device::{DeviceName, KeyPart, KeyRow};

use crate::world::World;

/// The names of a board's fan and counter. A rename switches between the two sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Names {
    #[default]
    First,
    Second,
}

impl Names {
    pub(super) fn fan(self) -> &'static str {
        if self == Names::First { "fan" } else { "blower" }
    }

    pub(crate) fn counter(self) -> &'static str {
        if self == Names::First { "gas" } else { "water" }
    }

    pub(super) fn other(self) -> Names {
        if self == Names::First { Names::Second } else { Names::First }
    }

    /// Maps the other names to these names.
    pub(super) fn renames(self) -> BTreeMap<String, String> {
        let old = self.other();
        let pairs = [(old.fan(), self.fan()), (old.counter(), self.counter())];
        pairs.map(|(old, new)| (old.to_owned(), new.to_owned())).into()
    }

    fn rename_entries<T>(self, file: &mut BTreeMap<String, T>) {
        for (old, new) in self.renames() {
            if let Some(entry) = file.remove(&old) {
                file.insert(new, entry);
            }
        }
    }

    /// Returns a row of the board `at` under its new key, if a rename moves it.
    fn moved(self, at: usize, row: &KeyRow) -> Option<KeyRow> {
        let (device, part) = DeviceName::from_key(&row.key)?;
        let name = match part {
            KeyPart::Wire(_) | KeyPart::Limit if device.name == self.other().fan() => self.fan(),
            KeyPart::Saved if device.name == self.other().counter() => self.counter(),
            _ => return None,
        };

        let key = DeviceName::new(&device.board, name).key(&part);
        (device.board == format!("b{at}")).then(|| KeyRow { key, ..row.clone() })
    }
}

impl World {
    /// The keys in a board's own store, under the current names.
    pub(crate) fn own_rows(&self, at: usize) -> Vec<KeyRow> {
        let board = &self.boards[at];
        let Some(reloads) = &board.reloads else {
            return self.store.rows_at(board.applied).into_values().collect();
        };

        // The first revision holds the limits, which count as set long ago.
        let rows = self.store.rows_at(board.applied.max(1)).into_values();
        rows.map(|row| reloads.names.moved(at, &row).unwrap_or(row)).collect()
    }

    /// Called before a process starts. A crash may have lost its last pulses.
    pub(crate) fn recover_from_reloads(&mut self, at: usize) {
        let board = &mut self.boards[at];
        let Some(reloads) = &mut board.reloads else { return };

        reloads.count = 0;
        reloads.names.rename_entries(&mut board.live_file);
        reloads.names.rename_entries(&mut board.durable_file);
        reloads.names.rename_entries(&mut board.guard_file);
    }

    pub(crate) fn move_renamed_keys(&mut self, at: usize) -> Result<(), Error> {
        let Some(reloads) = &self.boards[at].reloads else { return Ok(()) };

        let mut request = TxnRequest::default();
        for row in self.store.rows.values() {
            if let Some(moved) = reloads.names.moved(at, row) {
                request.success.push(delete(KeyRange::single(row.key.clone())));
                request.success.push(put(moved.key, moved.value, LeaseId::NONE));
            }
        }

        if !request.success.is_empty() {
            self.commit(&request, Some(ReservePurpose::Report))?;
        }
        Ok(())
    }
}
