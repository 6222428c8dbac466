//! The device registry. It combines the keys of all boards into one `DeviceState` per device.
//!
//! This file applies changes and records what they affect. `board` and `device` hold the entries,
//! `queries` reads them, and `problems` finds the rules and limits that cannot work.
//!
//! An entry is dropped with its last key. Only the last report of an offline device outlives its
//! key.

mod board;
mod device;
mod problems;
mod queries;
#[cfg(test)]
mod tests;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use solder_base::types::{AlarmKind, LeaseId, Revision};

use self::board::BoardEntry;
use self::device::DeviceEntry;
pub use self::problems::{BrokenAutomation, ControlProblem};
use super::controller::Changes;
use super::cycles::Cycles;
use super::number::SavedValue;
use super::{BoardList, DeviceName, KeyPart, KeyRow, Report};

/// An in-memory registry of all boards and their devices.
#[derive(Clone, Debug, Default)]
pub struct DeviceRegistry {
    boards: BTreeMap<String, BoardEntry>,
    /// This server's board. Its devices are known even without the cluster.
    local_board: Option<String>,
    /// The names of the cluster's members, by ID in the format of `BoardList::member`. Empty if the
    /// members are unknown.
    members: BTreeMap<String, String>,
    /// The IDs of the members that are offline. Their reports have yet to expire.
    offline: BTreeSet<String>,
    /// This server is cut off, so it receives no updates from other boards.
    is_cut_off: bool,
    /// The most severe alarm of the cluster.
    alarm: Option<AlarmKind>,
    changed: ChangeSet,
    /// Computed on first use, and dropped when a wire changes.
    wire_cycles: OnceLock<Cycles>,
}

/// The devices and boards that have changed. It holds only names, so its size is bounded by the
/// number of devices.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangeSet {
    /// Devices whose state may have changed.
    pub devices: BTreeSet<DeviceName>,
    /// Boards whose list of lines and devices has changed.
    pub boards: BTreeSet<String>,
    /// An automation or a limit has changed, or this board has gained or lost a device.
    pub has_edits: bool,
}

impl ChangeSet {
    pub fn merge(&mut self, later: ChangeSet) {
        self.devices.extend(later.devices);
        self.boards.extend(later.boards);
        self.has_edits |= later.has_edits;
    }

    pub fn is_empty(&self) -> bool {
        self.devices.is_empty() && self.boards.is_empty()
    }
}

impl DeviceRegistry {
    /// `local_board` is this server's board, if its reports are passed in directly through
    /// `set_local_reports`.
    pub fn new(local_board: Option<&str>) -> DeviceRegistry {
        DeviceRegistry { local_board: local_board.map(str::to_owned), ..DeviceRegistry::default() }
    }

    /// Clears everything that came from keys, before all keys are applied again. Keeps the last
    /// seen report of each device.
    pub fn reset(mut self) -> DeviceRegistry {
        // Drop the entries whose keys did not return after the previous reset.
        self.boards.retain(|_, board| {
            board.prune_devices();
            !board.is_empty()
        });

        for board in self.boards.values_mut() {
            board.had_list = board.list.is_some();
            board.list = None;
            for device in board.devices.values_mut() {
                *device = DeviceEntry {
                    last_report: device.last_report.take(),
                    ..DeviceEntry::default()
                };
            }
        }

        self.wire_cycles.take();
        DeviceRegistry { is_cut_off: false, changed: ChangeSet::default(), ..self }
    }

    /// Applies the value of `devices/<board>`. `None`: the key was deleted.
    pub fn apply_list(&mut self, board: &str, list: Option<BoardList>) {
        let entry = self.boards.entry(board.to_owned()).or_default();
        if list.is_none() {
            // The board was renamed, or no longer has devices.
            for device in entry.devices.values_mut() {
                device.last_report = None;
            }
        }

        // The change affects the devices of both the old list and the new list.
        self.changed.devices.extend(entry.device_names(board));
        entry.list = list;
        self.changed.devices.extend(entry.device_names(board));
        self.changed.boards.insert(board.to_owned());

        entry.prune_devices();
        self.prune_board(board);
    }

    /// Applies a changed or deleted key.
    pub fn apply(&mut self, row: &KeyRow) {
        let value = row.live_value();
        if let Some((device, part)) = DeviceName::from_key(&row.key) {
            let is_limit = part == KeyPart::Limit;
            let is_set = part == KeyPart::Set;
            self.apply_key(&device, row.rev.main, part, value);

            if is_set && let Some(entry) = self.entry_mut(&device) {
                entry.is_set_leased = row.lease != LeaseId::NONE;
            }
            if is_limit && let Some(entry) = self.entry_mut(&device) {
                entry.is_limit_leased = row.lease != LeaseId::NONE;
            }
        } else if let Some(board) = BoardList::board_from_key(&row.key) {
            self.apply_list(board, value.and_then(BoardList::parse));
        }
    }

    /// Applies the value of one key of a device. `None`: the key was deleted.
    pub fn apply_key(
        &mut self,
        device: &DeviceName,
        revision: Revision,
        part: KeyPart,
        value: Option<&[u8]>,
    ) {
        // `info` includes the state. For this server's own board, `set_local_reports` is more
        // current than the keys.
        let is_local_report = part == KeyPart::Info && self.is_local(&device.board);
        if is_local_report || matches!(part, KeyPart::State | KeyPart::Press) {
            return;
        }

        // Of the saved state, only a set point is shown.
        let has_saved_value = || self.entry(device).is_some_and(|it| it.saved_value.is_some());
        if part == KeyPart::Saved
            && value.and_then(SavedValue::parse).is_none()
            && !has_saved_value()
        {
            return;
        }

        self.changed.has_edits |= part.is_automation() || part == KeyPart::Limit;
        if part.input().is_some() {
            self.wire_cycles.take();
        }

        let board = self.boards.entry(device.board.clone()).or_default();
        let had_reports = (part == KeyPart::Info).then(|| board.has_reports());
        let entry = board.devices.entry(device.name.clone()).or_default();
        entry.apply(revision, part, value);

        self.changed.devices.insert(device.clone());
        // A board that goes offline or comes back changes the state of all its devices.
        if had_reports.is_some_and(|had_reports| had_reports != board.has_reports()) {
            self.changed.devices.extend(board.device_names(&device.board));
        }

        board.prune_device(&device.name);
        self.prune_board(&device.board);
    }

    /// Updates the reports of the devices of this server's board.
    pub fn set_local_reports(&mut self, reports: Changes<Report>) {
        let Some(board_name) = &self.local_board else { return };
        let board = self.boards.entry(board_name.clone()).or_default();

        let mut removed = Vec::new();
        if reports.is_complete {
            let names = board.devices.keys().filter(|name| !reports.entries.contains_key(*name));
            removed.extend(names.map(|name| (name.clone(), None)));
        }

        // With its time, a report would count as changed whenever it is read.
        let current = reports.entries.into_iter();
        let current = current.map(|(name, it)| (name, Some(Report { time: String::new(), ..it })));

        for (name, report) in current.chain(removed) {
            let device = board.devices.entry(name.clone()).or_default();
            if device.report != report {
                self.changed.has_edits |= device.report.is_none() || report.is_none();
                device.set_report(report);
                self.changed.devices.insert(DeviceName::new(board_name, &name));
            }

            // This board is never offline, so it needs no last seen states.
            if !device.has_keys() {
                board.devices.remove(&name);
            }
        }
    }

    pub fn set_cut_off(&mut self, is_cut_off: bool) {
        if self.is_cut_off != is_cut_off {
            self.is_cut_off = is_cut_off;
            self.changed.devices.extend(self.device_names());
        }
    }

    pub fn set_offline(&mut self, offline: BTreeSet<String>) {
        if self.offline != offline {
            self.offline = offline;
            self.changed.devices.extend(self.device_names());
        }
    }

    pub fn set_alarm(&mut self, alarm: Option<AlarmKind>) {
        if self.alarm != alarm {
            self.alarm = alarm;
            self.changed.devices.extend(self.device_names());
        }
    }

    /// Sets the cluster's members. Other boards are hidden, because a removed board leaves its keys
    /// behind.
    pub fn set_members(&mut self, members: BTreeMap<String, String>) {
        if self.members != members {
            self.members = members;
            self.changed.devices.extend(self.device_names());
            self.changed.boards.extend(self.boards.keys().cloned());
        }
    }

    /// Drops the entry of another board that has no keys left.
    fn prune_board(&mut self, board: &str) {
        if !self.is_local(board) && self.boards.get(board).is_some_and(BoardEntry::is_empty) {
            self.boards.remove(board);
        }
    }

    fn entry_mut(&mut self, device: &DeviceName) -> Option<&mut DeviceEntry> {
        self.boards.get_mut(&device.board)?.devices.get_mut(&device.name)
    }

    /// Returns all devices that may exist.
    fn device_names(&self) -> Vec<DeviceName> {
        self.boards.iter().flat_map(|(board, entry)| entry.device_names(board)).collect()
    }

    /// What has changed since the last call.
    pub fn take_changed(&mut self) -> ChangeSet {
        std::mem::take(&mut self.changed)
    }
}
