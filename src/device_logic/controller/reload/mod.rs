//! The second half of a reload: replaces the devices that `retirement` has made safe, and adds new
//! devices. Other devices are not touched. Nothing here can fail or needs a quorum.
//!
//! 1. Take out the retired devices, and move the keys and guards of those that were renamed.
//! 2. Install each new definition. It continues the state of its *predecessor*: the retired device
//!    that had its name or was renamed to it.
//! 3. Discard the retired devices that have no successor.
//! 4. Load rules and limits, now that all devices that they may read exist.
//!
//! A redefined or renamed sensor loses its value, so a limit that reads it trips until the next
//! read.
//!
//! `bugs` enables deliberate faults for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use solder_base::types::Bug;

use super::Controller;
use super::device::{Device, DeviceSpec, Role, Urgency};
use super::link::SyncState;
use super::observation::Timing;
use super::saved::SavedState;
use crate::{DeviceName, KeyPart, KeyRow, Report};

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
    /// Applies a new config. All devices that it removes or redefines must have been retired.
    pub fn reconfigure(&mut self, now: Duration, mut new: Reconfiguration) {
        if self.is_stopping {
            return;
        }
        self.update_in_place(&new);

        let retired = mem::take(&mut self.retired).names;
        let mut incoming = new.devices.clone();
        incoming
            .retain(|name, _| retired.contains(name) || !self.config.devices.contains_key(name));
        if retired.is_empty() && incoming.is_empty() {
            return;
        }

        // Nothing is published until the keys have been read again, which follows their move.
        self.link.sync = SyncState::Needed;
        self.config.devices = new.devices;
        new.renamed.retain(|old, name| retired.contains(old) && incoming.contains_key(name));

        let interlocks = self.interlock_releases(&retired);
        let mut predecessors = self.take_devices(&retired, &new.renamed);
        let lost_inputs = lost_inputs(&predecessors, &incoming);
        self.rename_keys(&new.renamed);

        for (name, spec) in incoming {
            let predecessor = predecessors.remove(&name);
            self.install(now, &name, spec, predecessor, &new.rows);
        }
        for device in predecessors.into_values() {
            self.discard(&device);
        }
        self.continue_interlock_pauses(&interlocks);

        for name in self.device_names() {
            self.load_automations(now, &name);
        }
        for name in lost_inputs {
            let input = DeviceName::new(&self.config.board, &name);
            self.notify_wires(now, &input, None, Timing::Late);
        }

        self.is_changed = true;
        self.publisher.list_changed();
        self.persistence.save_now(now);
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
            if device.spec.class != spec.class || device.spec.alert != spec.alert {
                device.spec.alert = spec.alert;
                device.spec.class.clone_from(&spec.class);
                device.mark_changed(Urgency::Immediate);
                self.publisher.list_changed();
            }

            // The members of an interlock share its pause, so editing one changes it for all.
            if let Role::Output(rules) | Role::Program(rules) = &spec.role
                && let Some(new_interlock) = &rules.interlock
                && let Some(output) = &mut device.output
                && let Some(interlock) = &mut output.rules.interlock
            {
                interlock.pause = new_interlock.pause;
            }

            if self.config.bugs.has(Bug::ReloadDrivesAll)
                && let Some(output) = &mut device.output
            {
                output.driver.must_repeat = true;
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
        let mut device = Device::new(now, full_name, spec, self.link.has_synced, self.config.bugs);

        // A client may have used the name before the device existed.
        let placeholder = self.devices.remove(name);
        match predecessor.or(placeholder) {
            Some(old) if old.output.is_some() && device.output.is_some() => {
                self.redefine_output(now, old, device);
            }
            old => {
                if let Some(old) = old {
                    self.remember_count(name, &old);
                    device.input.is_simulated = old.input.is_simulated;
                    device.saved.value = old.saved.value.filter(|_| device.number.is_some());
                    device.inherit(old);
                }
                self.start_device(now, device, rows);
            }
        }
    }

    /// Gives a retired output the name and the definition of `new`.
    fn redefine_output(&mut self, now: Duration, mut device: Device, new: Device) {
        let name = new.name.name.clone();
        if device.name != new.name {
            // The move gives `set` a new revision, so a rejected command would look new.
            let has_command = self.keys.device(&name).has_new_command();
            device.mailbox.distrusts_snapshot |= has_command || self.link.may_have_missed_changes();
            device.saved.version = device.saved.version.max(self.highest_version(&name));
        }

        if let Some((output, new_output)) = device.output.as_mut().zip(new.output) {
            output.redefine(new_output);
            output.end_retirement(now);
        }
        if device.status.fault.take().is_some() {
            device.status.level = None;
        }
        device.status.error = None;
        device.name = new.name;
        device.spec = new.spec;
        device.mark_changed(Urgency::Immediate);

        self.devices.insert(name.clone(), device);
        self.skip_startup_run(now, &name);
    }

    /// Starts any device other than a redefined output.
    fn start_device(&mut self, now: Duration, mut device: Device, rows: &[KeyRow]) {
        let name = device.name.name.clone();
        device.mark_changed(Urgency::Immediate);
        self.devices.insert(name.clone(), device);
        self.cache_newer_rows(&name, rows);

        let keys = self.keys.device(&name);
        let device = self.devices.get_mut(&name).expect("it was just inserted");

        // Other boards must not compare its presses with those of an earlier device of this name.
        if let Some(report) = keys.rows.get(&KeyPart::Info).and_then(|it| Report::parse(&it.value))
        {
            device.input.late_reports =
                device.input.late_reports.max(report.late.saturating_add(1));
        }

        if let Some(counter) = &mut device.counter {
            counter.restore(self.persistence.absent_counters.remove(&name).as_ref());
            counter.restore(keys.saved.as_ref());
        } else if device.number.is_some() {
            // What its predecessor had outranks what an earlier device has left under this name.
            if device.saved.value.is_some() {
                device.saved.version = device.saved.version.max(keys.saved_version());
                self.persistence.save_set_point(now, &mut device.saved, false);
            }
            device.mailbox.distrusts_snapshot = true;
            device.restore_number(now, None, keys);
        } else if device.output.is_some() {
            self.persistence.absent_counters.remove(&name);
            self.start_added_output(now, &name);
        }
    }

    /// Starts an output at its `initial` level. Of what an earlier device has left under this name,
    /// it takes the rules and whatever holds it off, but neither the level nor the command.
    fn start_added_output(&mut self, now: Duration, name: &str) {
        let stale = self.keys.device(name).saved.clone().unwrap_or_default();
        self.load_limit(name);
        self.restore_guard(name, &stale);

        let version = self.highest_version(name);
        let seen = self.keys.forget_command(name);
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };
        device.mailbox.distrusts_snapshot = self.link.may_have_missed_changes();

        output.driver.join_running_board(now);
        output.manual.prolong_restored_off(now);
        // A reload is no command, so it does not postpone the failsafe.
        output.safety.commanded_at = Duration::ZERO;
        // As a decision, the initial level is saved, and outranks the stale state from now on.
        output.decisions += 1;

        let millionths = output.rules.initial.as_millionths();
        self.restore(
            name,
            SavedState { millionths, seen: seen.0, version, ..SavedState::default() },
        );
        self.skip_startup_run(now, name);
        self.observe_local(now, name, Timing::Late);
    }

    /// The highest version of the states that are stored under this name.
    fn highest_version(&self, name: &str) -> u64 {
        let in_files = self.guards.version(name).max(self.persistence.durable_version(name));
        in_files.max(self.keys.device(name).saved_version())
    }

    /// Keeps the count of a retired counter for the next counter that has this name.
    fn remember_count(&mut self, name: &str, device: &Device) {
        let Some(counter) = &device.counter else { return };
        let saved = counter.to_saved();
        if saved.count > 0 && !self.config.bugs.has(Bug::ReloadLosesCount) {
            self.persistence.absent_counters.insert(name.to_owned(), saved);
        }
    }

    fn discard(&mut self, device: &Device) {
        self.remember_count(&device.name.name, device);
        self.delete_device_keys(&device.name.name, device.counter.is_some());
    }
}

/// The retired devices that wires can no longer follow: they are removed, or of another kind now.
fn lost_inputs(
    retired: &BTreeMap<String, Device>,
    incoming: &BTreeMap<String, DeviceSpec>,
) -> Vec<String> {
    let has_successor = |name: &String, device: &Device| {
        incoming.get(name).is_some_and(|spec| spec.role.is_same_kind(&device.spec.role))
    };
    let lost = retired.iter().filter(|(name, device)| !has_successor(name, device));
    lost.map(|(name, _)| name.clone()).collect()
}
