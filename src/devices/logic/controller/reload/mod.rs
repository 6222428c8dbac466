//! Applies a new config. First, `retirement` makes the changed devices safe. Then this module
//! replaces them, and adds new devices. Other devices are not touched. None of these steps can fail
//! or needs a quorum:
//!
//! 1. Take out the retired devices, and move the keys and guards of those that were renamed. The
//!    comparisons that read a device get its old unit, if that changes.
//! 2. Install each new definition. It continues the state of its *predecessor*: the retired device
//!    that had its name or was renamed to it.
//! 3. Discard the retired devices that have no successor.
//! 4. Load rules and limits, now that all devices that they may read exist.
//!
//! A redefined or renamed sensor loses its value, so a limit that reads it trips until the next
//! read.
//!
//! `bugs` enables deliberate faults for tests.

mod renaming;
mod retirement;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::renaming::renamed_rows;
pub(super) use self::retirement::RetiredDevices;
pub use self::retirement::Retirement;
use crate::controller::Controller;
use crate::controller::common::{Timing, Urgency};
use crate::controller::device::{Device, DeviceSpec};
use crate::controller::saved::SavedState;
use crate::{DeviceBug, DeviceName, KeyPart, KeyRow, OldUnits, is_unit_replaced, remember_units};

/// The devices of a board after a reload.
#[derive(Clone, Debug, Default)]
pub struct Reconfiguration {
    /// All configured devices, including those that have not changed.
    pub devices: BTreeMap<String, DeviceSpec>,
    /// Maps the names of retired devices to their new names.
    pub renamed: BTreeMap<String, String>,
    /// The keys in this board's own store, under their new names. Added devices start with these.
    pub rows: Vec<KeyRow>,
    /// See `BoardList::located`.
    pub located: bool,
    /// See `BoardList::sensors`.
    pub sensors: Vec<String>,
}

impl Controller {
    /// Starts to retire these devices, in addition to any that are retired already. Call `poll` as
    /// usual while [`Controller::retirement`] is pending.
    pub fn retire(&mut self, now: Duration, names: &BTreeSet<String>) {
        self.retired.add(now, names, &mut self.devices);
    }

    pub fn retirement(&self) -> Retirement {
        self.retired.progress()
    }

    /// Returns the retired devices to service with their old definitions.
    pub fn cancel_retirement(&mut self, now: Duration) {
        if self.is_stopping {
            return;
        }

        for name in self.retired.finish() {
            if let Some(output) = self.devices.output_mut(&name) {
                output.end_retirement(now);
            }
        }
    }

    /// Applies a new config. All devices that it removes or redefines must have been retired.
    pub fn reconfigure(&mut self, now: Duration, mut new: Reconfiguration) {
        if self.is_stopping {
            return;
        }
        self.update_in_place(&new);

        let retired = self.retired.finish();
        let mut incoming = new.devices.clone();
        incoming
            .retain(|name, _| retired.contains(name) || !self.config.devices.contains_key(name));
        if retired.is_empty() && incoming.is_empty() {
            return;
        }

        // Nothing is published until the keys have been read again, which follows their move.
        self.link.request_sync();
        self.config.devices = new.devices;
        new.renamed.retain(|old, name| retired.contains(old) && incoming.contains_key(name));

        self.devices.wake_all();
        let interlocks = self.devices.interlocks().releases(&retired);
        let mut predecessors = self.take_devices(&retired, &new.renamed);
        let lost_inputs = lost_inputs(&predecessors, &incoming);
        self.rename_keys(&new.renamed);
        self.remember_units(&predecessors);

        for (name, spec) in incoming {
            let predecessor = predecessors.remove(&name);
            self.install(now, &name, spec, predecessor, &new.rows);
        }
        for device in predecessors.into_values() {
            self.discard(&device);
        }
        self.devices.interlocks().continue_pauses(&interlocks);

        for name in self.devices.names() {
            self.load_automations(now, &name);
        }
        for name in lost_inputs {
            let input = DeviceName::new(&self.config.board, &name);
            self.notify_wires(now, &input, None, Timing::Late);
        }

        self.is_changed = true;
        self.publisher.list_changed();
        self.state_files.save_now(now);
    }

    /// Applies the settings that need no retirement.
    fn update_in_place(&mut self, new: &Reconfiguration) {
        let list = &mut self.config.list;
        if list.located != new.located || list.sensors != new.sensors {
            list.located = new.located;
            list.sensors.clone_from(&new.sensors);
            self.publisher.list_changed();
        }

        for (name, spec) in &new.devices {
            let Some(device) = self.devices.get_mut(name) else { continue };
            if device.update_in_place(spec) {
                self.publisher.list_changed();
            }
        }
    }

    /// Removes these devices, and returns them under their new names.
    fn take_devices(
        &mut self,
        names: &BTreeSet<String>,
        renamed: &BTreeMap<String, String>,
    ) -> BTreeMap<String, Device> {
        let mut taken = BTreeMap::new();
        for name in names {
            let Some(device) = self.devices.remove(name) else { continue };
            self.readers.remove(name);
            if let Some(new_name) = renamed.get(name) {
                taken.insert(new_name.clone(), device);
            } else {
                taken.entry(name.clone()).or_insert(device);
            }
        }
        taken
    }

    fn install(
        &mut self,
        now: Duration,
        name: &str,
        spec: DeviceSpec,
        predecessor: Option<Device>,
        rows: &[KeyRow],
    ) {
        let full_name = DeviceName::new(&self.config.board, name);
        let mut device =
            Device::new(now, full_name, spec, self.link.has_synced(), self.config.bugs);

        // A client may have used the name before the device existed.
        let placeholder = self.devices.remove(name);
        match predecessor.or(placeholder) {
            Some(old) if old.output().is_some() && device.output().is_some() => {
                self.redefine_output(now, old, device);
            }
            old => {
                if let Some(old) = old {
                    self.remember_count(name, &old);
                    device.take_over_from(old);
                }
                self.start_device(now, device, rows);
            }
        }
    }

    /// Returns a retired output to service as `new`, which may have another name.
    fn redefine_output(&mut self, now: Duration, mut device: Device, new: Device) {
        let name = new.name().name.clone();
        if device.name() != new.name() {
            // The move gives `set` a new revision, so a rejected command would look new.
            let has_command = self.keys.device(&name).has_new_command();
            if has_command || self.link.may_have_missed_changes() {
                device.distrust_snapshot();
            }
            device.raise_version(self.highest_version(&name));
        }

        device.redefine_output(now, new);
        self.devices.insert(device);
    }

    /// Starts any device other than a redefined output.
    fn start_device(&mut self, now: Duration, mut device: Device, rows: &[KeyRow]) {
        let name = device.name().name.clone();
        device.mark_changed(Urgency::Immediate);
        self.devices.insert(device);
        self.cache_newer_rows(&name, rows);

        let keys = self.keys.device(&name);
        let device = &mut self.devices[&name];

        device.start_report_series(keys);

        if device.is_counter() {
            device.restore_count(self.state_files.take_count(&name).as_ref(), keys);
        } else if device.number().is_some() {
            if device.start_added_number(now, keys, &self.stamp) {
                self.state_files.save_now(now);
            }
        } else if device.output().is_some() {
            self.state_files.take_count(&name);
            self.start_added_output(now, &name);
        }
    }

    /// Starts an output at its `initial` level. Of what an earlier device has left under this name,
    /// it takes the rules and whatever holds it off, but neither the level nor the command.
    fn start_added_output(&mut self, now: Duration, name: &str) {
        let stale = self.keys.device(name).saved().cloned().unwrap_or_default();
        self.load_limit(name);
        self.restore_guard(name, &stale);

        let version = self.highest_version(name);
        let seen = self.keys.forget_command(name);
        let Some(device) = self.devices.get_mut(name) else { return };
        if self.link.may_have_missed_changes() {
            device.distrust_snapshot();
        } else {
            device.trust_commands();
        }

        let Some(output) = device.output_mut() else { return };

        output.join_running_board(now);

        let millionths = output.settings().initial.as_millionths();
        let initial = SavedState { millionths, seen: seen.0, version, ..SavedState::default() };
        device.restore(initial, self.keys.device(name), &self.stamp);
        device.skip_startup_run(now);
        self.observe_local(now, name, Timing::Late);
    }

    /// The highest version of the states that are stored under this name.
    fn highest_version(&self, name: &str) -> u64 {
        let in_files = self.guards.version(name).max(self.state_files.durable_version(name));
        in_files.max(self.keys.device(name).saved_version())
    }

    /// Keeps the count of a retired counter for the next counter that has this name.
    fn remember_count(&mut self, name: &str, device: &Device) {
        if let Some(saved) = device.current_count()
            && !self.config.bugs.has(DeviceBug::ReloadLosesCount)
        {
            self.state_files.keep_count(name, &saved);
        }
    }

    fn discard(&mut self, device: &Device) {
        self.remember_count(&device.name().name, device);
        self.publisher
            .delete_device_keys(self.keys.device(&device.name().name), device.is_counter());
    }

    /// Caches the rows of one device that are missing or out of date.
    fn cache_newer_rows(&mut self, name: &str, rows: &[KeyRow]) {
        for row in rows {
            let Some((device, part)) = DeviceName::from_key(&row.key) else { continue };
            let is_own = device.board == self.config.board && device.name == name;
            if is_own && row.rev.main > self.keys.device(name).revision(part) {
                self.cache_row(row);
            }
        }
    }

    /// `renamed` maps old names to new names. Devices may swap their names.
    fn rename_keys(&mut self, renamed: &BTreeMap<String, String>) {
        if renamed.is_empty() {
            return;
        }

        let board = self.config.board.clone();
        let rename = |device: &DeviceName| {
            let new_name = renamed.get(&device.name).filter(|_| device.board == board)?;
            Some(DeviceName::new(&board, new_name))
        };

        for row in renamed_rows(&self.keys.take_rows(), &rename) {
            self.cache_row(&row);
        }
        self.guards.rename(&rename);
    }

    /// Keeps the cached rules and limits in the units of these devices, until the caller has done
    /// the same in the cluster.
    fn remember_units(&mut self, predecessors: &BTreeMap<String, Device>) {
        let mut old_units = OldUnits::new();
        for (name, old) in predecessors {
            let old_unit = old.spec().unit();
            if is_unit_replaced(old_unit, self.config.devices.get(name).map(DeviceSpec::unit)) {
                old_units.insert(DeviceName::new(&self.config.board, name), old_unit.to_owned());
            }
        }
        if old_units.is_empty() {
            return;
        }

        for mut row in self.keys.take_rows() {
            if let Some((_, part)) = DeviceName::from_key(&row.key)
                && let Some(text) =
                    remember_units(&part, &String::from_utf8_lossy(&row.value), &old_units)
            {
                row.value = text.into_bytes().into();
            }
            self.cache_row(&row);
        }
        for name in self.config.devices.keys() {
            if let Some(limit) = self.guards.limit(name)
                && let Some(with_units) = remember_units(&KeyPart::Limit, limit, &old_units)
            {
                self.guards.entry(name).limit = Some(with_units);
            }
        }
    }
}

/// The retired devices that wires can no longer follow: they are removed, of another kind now, or
/// must wait for a message on their topic.
fn lost_inputs(
    retired: &BTreeMap<String, Device>,
    incoming: &BTreeMap<String, DeviceSpec>,
) -> Vec<String> {
    let has_successor = |name: &String, device: &Device| {
        let successor = incoming.get(name).filter(|spec| spec.topic.is_none());
        successor.is_some_and(|spec| spec.role.is_same_kind(&device.spec().role))
    };
    let lost = retired.iter().filter(|(name, device)| !has_successor(name, device));
    lost.map(|(name, _)| name.clone()).collect()
}
