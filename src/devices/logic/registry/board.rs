//! What the registry knows about one board, and which of its devices exist.
//!
//! A [`BoardList`] has no lease, but a device's [`Report`](crate::Report) expires when the board
//! goes offline. Together they decide how a device appears:
//!
//! - A listed device with a report is healthy, or failed with a reason.
//! - A listed device without a report is offline, with its last seen state.
//! - A device that is not listed, or whose board is not a member, was removed.
//! - A board may have no complete list. If all reports of such a board are missing, the devices
//!   that were seen before are offline. If only some are missing, those devices were removed.

use std::collections::{BTreeMap, BTreeSet};

use super::device::DeviceEntry;
use crate::number::SavedValue;
use crate::{BoardList, DeviceName, DeviceState, ListedDevice, UNKNOWN};

#[derive(Clone, Debug, Default)]
pub(super) struct BoardEntry {
    pub list: Option<BoardList>,
    /// The board had a list before `DeviceRegistry::reset`.
    pub had_list: bool,
    pub devices: BTreeMap<String, DeviceEntry>,
}

impl BoardEntry {
    pub(super) fn listed(&self, name: &str) -> Option<&ListedDevice> {
        self.list.as_ref()?.devices.get(name)
    }

    fn has_complete_list(&self) -> bool {
        self.list.as_ref().is_some_and(|list| !list.is_inferred)
    }

    /// Returns all devices that may exist on this board. `board` is the board's name.
    pub(super) fn device_names(&self, board: &str) -> Vec<DeviceName> {
        let mut names: BTreeSet<&str> = self.devices.keys().map(String::as_str).collect();
        if let Some(list) = &self.list {
            names.extend(list.devices.keys().map(String::as_str));
        }

        names.into_iter().map(|name| DeviceName::new(board, name)).collect()
    }

    /// Tells whether any device has a current report. A board without devices sends no reports.
    pub(super) fn has_reports(&self) -> bool {
        self.devices.values().any(|device| device.current_report().is_some())
    }

    /// Tells whether a device of another board exists, even if that board is offline.
    pub(super) fn has_device(&self, name: &str, device: &DeviceEntry) -> bool {
        let is_listed = self.listed(name).is_some();
        if self.has_complete_list() {
            return is_listed;
        }
        if is_listed || device.current_report().is_some() {
            return true;
        }

        // If the list was deleted, a report that was seen earlier proves nothing.
        if self.had_list && self.list.is_none() {
            return false;
        }

        // If all reports of the board are missing, it is offline. If only this one is, the device
        // was removed.
        device.last_seen_report().is_some() && !self.has_reports()
    }

    /// Drops the entry of a device that has no keys left, unless the device may only be offline.
    pub(super) fn prune_device(&mut self, name: &str) {
        let Some(device) = self.devices.get(name) else { return };
        let may_exist = if self.has_complete_list() {
            self.listed(name).is_some()
        } else {
            self.list.is_some() || !self.had_list
        };

        let shows_last_state = may_exist && device.last_seen_report().is_some();
        if !device.has_keys() && !shows_last_state {
            self.devices.remove(name);
        }
    }

    pub(super) fn prune_devices(&mut self) {
        let names: Vec<String> = self.devices.keys().cloned().collect();
        for name in names {
            self.prune_device(&name);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.list.is_none() && self.devices.is_empty()
    }

    /// Returns a device's state according to its newest report, or else to the board's list.
    pub(super) fn last_known_state(&self, name: &str, device: &DeviceEntry) -> DeviceState {
        if let Some(report) = device.current_report() {
            return DeviceState::from_report(report);
        }

        // Rules go on using the stored value of a set point.
        let listed = self.listed(name);
        if let Some(listed) = listed.filter(|it| it.number.is_some_and(|it| it.is_set_point())) {
            let value = SavedValue::restore(device.saved_value.as_ref(), listed);
            let state = value.map_or(UNKNOWN.to_owned(), |value| value.to_string());
            return DeviceState { state, ..DeviceState::from_listed(listed) };
        }

        if let Some(report) = device.last_seen_report() {
            return DeviceState::from_report(report);
        }
        DeviceState::from_listed(listed.unwrap_or(&ListedDevice::default()))
    }
}
