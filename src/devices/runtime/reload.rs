//! Changes this board's devices while the agent (the task that runs them) keeps running.
//!
//! Only an output's old definition can switch it off, so a reload has two steps:
//!
//! 1. [`AgentHandle::retire`] drives the removed and redefined outputs to their safe level, and
//!    holds them there. [`AgentHandle::cancel_retirement`] releases them again.
//! 2. [`AgentHandle::reconfigure`] closes their lines, and starts the new definitions.
//!
//! Neither step touches an unchanged device. A free line that a command has turned into a device is
//! retired only if a new device takes its line or its name.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use smol::channel::Sender;
use solder_base::blocking::unblock;
use solder_device_logic::KeyRow;
use solder_device_logic::controller::{Reconfiguration, Retirement};

use super::agent::DeviceAgent;
use super::guard_file::GuardFile;
use super::handle::AgentHandle;
use super::hardware::sensor_names;
use super::key_migration::{self, KeyMigration};
use super::rename::renames_between;
use super::settings::{DeviceConfig, DeviceSettings};

type Devices = BTreeMap<String, DeviceConfig>;

/// The names of the devices that differ between two configurations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeviceChanges {
    pub added: Vec<String>,
    pub changed: Vec<String>,
    pub removed: Vec<String>,
}

impl DeviceChanges {
    pub fn between(old: &Devices, new: &Devices) -> DeviceChanges {
        let mut changes = DeviceChanges::default();
        for (name, device) in new {
            match old.get(name) {
                None => changes.added.push(name.clone()),
                Some(old) if !behaves_alike(old, device) => changes.changed.push(name.clone()),
                Some(_) => {}
            }
        }

        changes.removed.extend(old.keys().filter(|name| !new.contains_key(*name)).cloned());
        changes
    }
}

/// Ignores the settings that the controller updates in place: `class`, `alert`, and the pause of an
/// interlock, which an edit of another output in the group can change.
fn behaves_alike(old: &DeviceConfig, new: &DeviceConfig) -> bool {
    let without_updatable = |device: &DeviceConfig| {
        let mut device = DeviceConfig { class: String::new(), alert: false, ..device.clone() };
        if let Some(interlock) = &mut device.rules.interlock {
            interlock.pause = Duration::ZERO;
        }
        device
    };
    without_updatable(old) == without_updatable(new)
}

#[derive(Debug, thiserror::Error)]
pub enum RetireError {
    /// Has the error of each output that may still be on.
    #[error("{}", describe_unsafe_outputs(.0))]
    NotSafe(BTreeMap<String, String>),
    #[error("this board is stopping")]
    Stopping,
}

fn describe_unsafe_outputs(errors: &BTreeMap<String, String>) -> String {
    let mut messages = Vec::new();
    for (name, error) in errors {
        messages.push(format!("cannot drive {name} to its safe level: {error}"));
    }
    messages.join("; ")
}

type RetireSender = Sender<Result<DeviceChanges, RetireError>>;

/// The agent's state between the two steps.
#[derive(Default)]
pub(super) struct Retiring {
    pub(super) names: BTreeSet<String>,
    /// The caller of `retire`, and its response once the outputs are safe.
    caller: Option<(RetireSender, DeviceChanges)>,
}

/// What the second step reads from the store and the disk before it changes anything.
#[derive(Default)]
struct Preparation {
    /// The device keys, as if those of renamed devices had already been moved.
    rows: Vec<KeyRow>,
    /// `None`: no device has changed.
    migration: Option<KeyMigration>,
    sensors: Vec<String>,
}

impl AgentHandle {
    /// Returns once the outputs that `new` removes or redefines are safe. The caller must then call
    /// `reconfigure` or `cancel_retirement`. After an error, the retirement is already cancelled.
    pub async fn retire(&self, new: &DeviceSettings) -> Result<DeviceChanges, RetireError> {
        let devices = new.devices.clone();
        let start = move |agent: &mut DeviceAgent, now, caller| agent.retire(now, &devices, caller);

        let response = self.call_with_channel(1, start).await;
        response.recv().await.unwrap_or(Err(RetireError::Stopping))
    }

    /// Lets the retired devices continue with their old definitions.
    pub async fn cancel_retirement(&self) {
        self.call(DeviceAgent::cancel_retirement).await;
    }

    /// Replaces the retired devices, and adds the new devices. Returns once `reports` has them,
    /// the history has the new names, and a board with a quorum has paused the rules of deleted
    /// outputs.
    pub async fn reconfigure(&self, new: DeviceSettings) {
        let devices = new.devices.clone();
        let Some(preparing) = self.call(|agent, _| agent.prepare(devices)).await else { return };
        let preparation = preparing.await;

        let reconfigured = self.call(|agent, _| agent.reconfigure(new, preparation)).await;
        if let Some(moving_history) = reconfigured.flatten() {
            moving_history.await;
        }

        let pausing = |agent: &mut DeviceAgent, _| {
            let keys = &agent.keys;
            (!keys.deleted.is_empty()).then(|| (keys.migration.clone(), agent.cluster.clone()))
        };
        if let Some((migration, cluster)) = self.call(pausing).await.flatten() {
            // The move follows the pause.
            migration.settle(&cluster).await;
        }
    }
}

impl DeviceAgent {
    fn retire(&mut self, now: Duration, new: &Devices, caller: RetireSender) {
        let changes = DeviceChanges::between(&self.configured_devices(), new);

        let mut names = self.free_lines_taken_by(new);
        names.extend(changes.changed.iter().chain(&changes.removed).cloned());

        // The history is recorded in batches, and the next batch would miss these devices' levels.
        self.history.observe(self, now);
        self.controller.retire(now, &names);
        self.retiring = Retiring { names, caller: Some((caller, changes)) };
    }

    /// Responds to the caller of `retire` once the controller has a result.
    pub(super) fn finish_retiring(&mut self) {
        let Some((caller, changes)) = self.retiring.caller.take() else { return };

        match self.controller.retirement() {
            Retirement::Pending => self.retiring.caller = Some((caller, changes)),
            Retirement::Done => {
                let _ = caller.try_send(Ok(changes));
            }
            Retirement::Failed(errors) => {
                self.cancel_retirement(self.now());
                self.run_controller();
                let _ = caller.try_send(Err(RetireError::NotSafe(errors)));
            }
        }
    }

    fn cancel_retirement(&mut self, now: Duration) {
        self.retiring = Retiring::default();
        self.controller.cancel_retirement(now);
    }

    /// Returns the slow part of the second step, which runs outside the agent's loop.
    fn prepare(&self, new: Devices) -> impl Future<Output = Preparation> + use<> {
        let changes = DeviceChanges::between(&self.configured_devices(), &new);
        let cluster = self.cluster.clone();
        let files = self.files.clone();
        let earlier_migration = self.keys.migration.clone();
        let deleted = self.keys.deleted.clone();

        async move {
            let sensors = unblock(sensor_names).await;
            if changes == DeviceChanges::default() {
                return Preparation { sensors, ..Preparation::default() };
            }

            let data_dir = files.data_dir().to_owned();
            if new.values().any(DeviceConfig::is_output) {
                unblock(move || files.create_live()).await;
            }

            earlier_migration.settle(&cluster).await;
            let (mut plan, migration) = key_migration::begin(&cluster, &new, &data_dir).await;
            deleted.update(&new, &plan.all_names).await;
            deleted.pause_in(&mut plan.rows);
            Preparation { rows: plan.rows, migration: Some(migration), sensors }
        }
    }

    /// Returns the work that moves the saved history of renamed devices.
    fn reconfigure(
        &mut self,
        new: DeviceSettings,
        preparation: Preparation,
    ) -> Option<impl Future<Output = ()> + use<>> {
        if self.is_stopping() {
            return None;
        }

        // The store may not have the names of an earlier reload yet, so it cannot tell what the
        // running devices are called.
        let lines = self.lines.hardware.lines().unwrap_or_default();
        let noted = preparation.migration.as_ref().map(KeyMigration::noted).unwrap_or_default();
        let renamed = renames_between(&self.configured_devices(), &new.devices, lines, &noted);
        self.history.observe(self, self.now());
        let moving_history = self.history.rename(&renamed);

        self.close_retired_devices(&new.devices);
        self.clock.reconfigure(&new);
        self.guard_file = GuardFile::new(self.files.data_dir(), &new);
        if let Some(migration) = preparation.migration {
            self.keys.migration = migration;
        }

        let specs = new.devices.iter().map(|(name, device)| (name.clone(), device.spec()));
        let reconfiguration = Reconfiguration {
            devices: specs.collect(),
            renamed,
            rows: preparation.rows,
            located: new.location.is_some(),
            sensors: preparation.sensors,
        };
        self.configured = new.devices.keys().cloned().collect();
        self.devices.extend(new.devices);

        self.controller.edit_rules(self.now(), |row| self.keys.deleted.paused(row));
        self.controller.reconfigure(self.now(), reconfiguration);

        // Listing the lines is slow, and a redefined counter misses pulses until it is open again.
        self.run_controller();
        self.refresh_line_list();
        self.check_capacity();
        Some(moving_history)
    }

    /// All old lines close before any new line opens, because devices may swap their lines.
    fn close_retired_devices(&mut self, new: &Devices) {
        let retired = mem::take(&mut self.retiring).names;

        // A client may have opened another free line since the first step.
        for name in self.free_lines_taken_by(new).difference(&retired) {
            self.controller.remove(name);
            self.close_device(name);
        }

        // A redefined counter must not lose the pulses that its old line has queued.
        self.drain_edges();
        for name in &retired {
            self.close_device(name);
        }
    }

    /// Releases a device's line, and forgets everything that belongs to its definition.
    fn close_device(&mut self, name: &str) {
        self.lines.release(name);
        self.sensor_memories.remove(name);

        let Some(device) = self.devices.remove(name) else { return };
        if let Some(line) = self.pins.numbers.get(&device.line) {
            self.pins.pulse_configs.remove(&line);
        }
    }

    fn configured_devices(&self) -> Devices {
        let mut devices = self.devices.clone();
        devices.retain(|name, _| self.configured.contains(name));
        devices
    }

    /// Returns the free lines whose line or name a device in `new` has.
    fn free_lines_taken_by(&self, new: &Devices) -> BTreeSet<String> {
        let mut free_lines = self.devices.clone();
        free_lines.retain(|name, _| !self.configured.contains(name));
        if free_lines.is_empty() {
            return BTreeSet::new();
        }

        // One line can have two names, such as `GPIO17` and `pinctrl-bcm2711:17`.
        let mut taken = BTreeSet::new();
        for device in new.values() {
            taken.insert(device.line.clone());
            taken.extend(self.lines.address(device));
        }

        free_lines.retain(|name, device| {
            new.contains_key(name)
                || taken.contains(&device.line)
                || self.lines.address(device).is_some_and(|address| taken.contains(&address))
        });
        free_lines.into_keys().collect()
    }
}
