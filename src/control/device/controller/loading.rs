//! Starts and stops the automations of an output when their keys change.
//!
//! An *automation* is a wire (an input switches the output), a threshold on a sensor, or a
//! schedule. Each is stored in one key of its output, and its *runner* holds its state while it
//! runs. The output's key `set` holds its latest command. The board also writes that key to show
//! the level.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::Revision;

use super::Controller;
use super::cause::{Cause, StoredCause};
use super::device::Urgency;
use super::keys::DeviceKeys;
use super::link::SyncState;
use super::output::Output;
use super::runner::AutomationRunner;
use super::saved::SavedState;
use super::status::{IgnoreReason, IgnoredAutomation};
use super::wire::WireRunner;
use crate::device::{Automation, DeviceName, KeyPart, Rule, Wire};

/// The automations in the keys of one device, except the paused ones.
#[derive(Default)]
struct StoredAutomations<'a> {
    /// By input.
    wires: BTreeMap<&'a DeviceName, StoredWire>,
    /// The thresholds and the schedule.
    others: BTreeMap<KeyPart, Automation>,
    ignored: Vec<IgnoredAutomation>,
}

struct StoredWire {
    wire: Wire,
    revision: Revision,
}

impl<'a> StoredAutomations<'a> {
    fn parse(keys: &'a DeviceKeys, is_output: bool) -> Self {
        let mut stored = StoredAutomations::default();
        for (part, row) in keys.rows.iter().filter(|(part, _)| part.is_automation()) {
            match Automation::parse(part, &String::from_utf8_lossy(&row.value)) {
                Err(error) => stored.ignore(part, IgnoreReason::Invalid(error)),
                Ok(_) if !is_output => stored.ignore(part, IgnoreReason::NotAnOutput),
                Ok(automation) if automation.is_paused => {}
                Ok(automation) => stored.insert(part, automation, row.rev.main),
            }
        }
        stored
    }

    fn ignore(&mut self, part: &KeyPart, reason: IgnoreReason) {
        self.ignored.push(IgnoredAutomation { part: part.clone(), reason });
    }

    fn insert(&mut self, part: &'a KeyPart, automation: Automation, revision: Revision) {
        if let Rule::Wire(wire) = automation.rule
            && let Some(input) = part.input()
        {
            self.wires.insert(input, StoredWire { wire, revision });
        } else {
            self.others.insert(part.clone(), automation);
        }
    }
}

impl Controller {
    /// Loads a device's wires, thresholds and schedule from its keys. Unchanged automations keep
    /// their running state. An invalid automation becomes a note in the device's report.
    pub(super) fn load_automations(&mut self, now: Duration, name: &str) {
        if self.is_stopping {
            return;
        }
        let Some(device) = self.devices.get_mut(name) else { return };

        let keys = self.keys.device(name);
        let stored = StoredAutomations::parse(keys, device.output.is_some());
        if device.status.ignored != stored.ignored {
            device.status.ignored = stored.ignored;
            device.mark_changed(Urgency::Control);
        }
        let Some(output) = &mut device.output else { return };

        // Just after a start, this board's own store may have lacked an automation. So one that
        // seems new may have a saved state.
        let saved = if self.link.has_synced { None } else { Some(&device.saved) };
        let is_requested = self.link.sync == SyncState::Done;
        let mut inputs = output.set_wires(stored.wires, keys, saved);
        let other_inputs = output.set_automations(stored.others, saved, is_requested);

        // Thresholds and schedules read this board's devices in every poll anyway.
        inputs.extend(other_inputs.into_iter().filter(|input| input.board != self.config.board));
        for input in &inputs {
            self.read_new_input(now, input);
        }
    }

    /// Arranges for a new automation to get the current state of its input.
    fn read_new_input(&mut self, now: Duration, input: &DeviceName) {
        if input.board != self.config.board {
            // The report of the input has to be read first.
            if self.link.sync == SyncState::Done {
                self.link.sync = SyncState::Needed;
            }
            return;
        }

        // An input that is about to be opened passes on its state then.
        let is_opening =
            self.devices.get(&input.name).is_some_and(|device| device.input.open_at == Some(now));
        if !is_opening {
            self.catch_up_with_local_input(now, input);
        }
    }
}

impl Output {
    /// Replaces the wires, and returns the inputs of those that are new or edited.
    fn set_wires(
        &mut self,
        wires: BTreeMap<&DeviceName, StoredWire>,
        keys: &DeviceKeys,
        saved: Option<&SavedState>,
    ) -> Vec<DeviceName> {
        self.wires.retain(|input, runner| {
            wires.get(input).is_some_and(|stored| stored.wire == runner.wire)
        });

        let mut new_inputs = Vec::new();
        for (input, StoredWire { wire, revision }) in wires {
            if self.wires.contains_key(input) {
                continue;
            }

            let last_level = saved.and_then(|saved| saved.wire_level(input));
            let is_overridden = has_newer_command(keys, input, revision);
            self.wires.insert(input.clone(), WireRunner::new(wire, last_level, is_overridden));
            new_inputs.push(input.clone());
        }
        new_inputs
    }

    /// Replaces the thresholds and the schedule. Returns the devices that must be read for them. An
    /// unchanged automation keeps its runner.
    ///
    /// `saved` supplies the hysteresis just after a restart. `is_requested`: a client has just made
    /// this change.
    fn set_automations(
        &mut self,
        automations: BTreeMap<KeyPart, Automation>,
        saved: Option<&SavedState>,
        is_requested: bool,
    ) -> Vec<DeviceName> {
        let mut previous = std::mem::take(&mut self.runners);
        let mut new_inputs = Vec::new();

        for (part, automation) in &automations {
            let unchanged = take_unchanged_runner(&mut previous, part, &automations);
            let runner = match unchanged {
                Some((old_part, runner)) if old_part == *part => runner,
                // The sensor was renamed.
                Some((old_part, runner)) => {
                    new_inputs.extend(automation.inputs(part).cloned());
                    if self.intent.cause == Cause::Automation(old_part) {
                        self.intent.cause = Cause::Automation(part.clone());
                    }
                    runner
                }
                None => {
                    new_inputs.extend(automation.inputs(part).cloned());
                    let stays_on =
                        previous.get(part).is_some_and(|old| old.stays_on_after_edit(automation));
                    let was_on =
                        saved.is_some_and(|saved| saved.automation_level(part) == Some(true));
                    AutomationRunner::new(automation.clone(), stays_on || was_on, is_requested)
                }
            };
            self.runners.insert(part.clone(), runner);
        }
        new_inputs
    }
}

/// Removes the runner that already runs `automations[part]`, and returns it with its old key. If an
/// equal automation's key was deleted, its sensor was renamed, so its runner counts too.
fn take_unchanged_runner(
    runners: &mut BTreeMap<KeyPart, AutomationRunner>,
    part: &KeyPart,
    automations: &BTreeMap<KeyPart, Automation>,
) -> Option<(KeyPart, AutomationRunner)> {
    let (old_part, _) = runners.iter().find(|&(old_part, runner)| {
        let was_deleted = !automations.contains_key(old_part);
        runner.automation == automations[part] && (old_part == part || was_deleted)
    })?;

    let old_part = old_part.clone();
    runners.remove_entry(&old_part)
}

/// Tells whether a command is newer than the wire from `input`, which must then not undo it.
fn has_newer_command(keys: &DeviceKeys, input: &DeviceName, wire_revision: Revision) -> bool {
    // `set` counts as a command unless the board wrote it only to show the level from its startup
    // or from this wire.
    let only_shows_level = match &keys.cause {
        Some(StoredCause::Startup) => true,
        Some(StoredCause::Wire(id)) => *id == input.to_string(),
        Some(StoredCause::Other) | None => false,
    };

    let is_command = keys.has_new_command() || !only_shows_level;
    is_command && wire_revision < keys.revision(KeyPart::Set)
}
