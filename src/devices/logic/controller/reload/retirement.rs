//! The first half of a reload: *retires* the devices that the new config removes or redefines.
//!
//! Only its old definition can switch an output off, so that definition must stay until the output
//! is safe. A retirement has three steps:
//!
//! 1. Each output goes to its safe level and is held there (see `output::retired`). Commands fail,
//!    and sensors start no read. Inputs and counters keep working.
//! 2. That state is saved, so that a power cut cannot restore an old "on" to new hardware.
//! 3. The caller commits the new config and calls `reconfigure`, or it cancels the retirement.
//!
//! Two kinds of broken output do not block a retirement, so that a typo can be corrected: a line
//! that has never been opened, and a program that was never sent or restored to another level.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use crate::controller::common::Deadlines;
use crate::controller::device::{Device, Devices, SAVE_TIMEOUT};
use crate::controller::storage::{GuardFile, StateFiles};

/// How long outputs may take to become safe. With `SAVE_TIMEOUT`, this fits into the 90 s that
/// systemd allows for a reload.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(45);

/// How long a driver that fails is retried.
const RETRY_TIME: Duration = Duration::from_secs(10);

/// The progress of `Controller::retire`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Retirement {
    Pending,
    /// The outputs are safe, and their drivers have finished. That state is saved, unless the disk
    /// has failed.
    Done,
    /// The outputs that may not be safe, each with its error.
    Failed(BTreeMap<String, String>),
}

#[derive(Default)]
pub(crate) struct RetiredDevices {
    names: BTreeSet<String>,
    step: Step,
}

impl RetiredDevices {
    /// Starts to retire these devices.
    pub(crate) fn add(&mut self, now: Duration, names: &BTreeSet<String>, devices: &mut Devices) {
        for name in names {
            let Some(device) = devices.get_mut(name) else { continue };
            self.names.insert(name.clone());
            self.step = Step::Switching { since: now };

            device.retire(now);
        }
    }

    pub(super) fn progress(&self) -> Retirement {
        match &self.step {
            Step::Switching { .. } | Step::Saving { .. } => Retirement::Pending,
            Step::Done => Retirement::Done,
            Step::Failed(errors) => Retirement::Failed(errors.clone()),
        }
    }

    pub(crate) fn names(&self) -> &BTreeSet<String> {
        &self.names
    }

    pub(crate) fn contains(&self, name: &str) -> bool {
        self.names.contains(name)
    }

    /// Ends the retirement, and returns the names of its devices.
    pub(super) fn finish(&mut self) -> BTreeSet<String> {
        mem::take(self).names
    }

    pub(crate) fn poll(
        &mut self,
        devices: &Devices,
        state_files: &mut StateFiles,
        guards: &GuardFile,
        timer: &mut Deadlines,
    ) {
        if let Step::Switching { since } = self.step {
            self.step = self.poll_switching(devices, since, timer);
        }
        if self.has_finished_saving(devices, state_files, guards, timer) {
            self.step = Step::Done;
        }
    }

    /// Returns the next step: saving once all outputs are safe, or failure once one has timed out.
    fn poll_switching(&self, devices: &Devices, since: Duration, timer: &mut Deadlines) -> Step {
        let mut versions = BTreeMap::new();
        let mut errors = BTreeMap::new();
        let mut is_waiting = false;

        for name in &self.names {
            let Some(device) = devices.get(name) else { continue };
            let Some(output) = device.output() else { continue };

            if output.is_safely_retired() {
                versions.insert(name.clone(), device.saved().version);
            } else if output.driver().has_failed(output.wanted())
                && timer.is_due(since + RETRY_TIME)
            {
                errors.insert(name.clone(), device.error_message());
            } else if timer.is_due(since + SWITCH_TIMEOUT) {
                let error = format!("it has not responded in {} s", SWITCH_TIMEOUT.as_secs());
                errors.insert(name.clone(), error);
            } else {
                is_waiting = true;
            }
        }

        if !errors.is_empty() {
            Step::Failed(errors)
        } else if is_waiting {
            Step::Switching { since }
        } else {
            Step::Saving { since: timer.now(), versions }
        }
    }

    /// A disk that fails or hangs does not prevent a reload, because the outputs are safe.
    fn has_finished_saving(
        &self,
        devices: &Devices,
        state_files: &mut StateFiles,
        guards: &GuardFile,
        timer: &mut Deadlines,
    ) -> bool {
        let Step::Saving { since, versions } = &self.step else { return false };
        let has_failed = state_files.has_failed_since(*since);

        let is_saved = versions.iter().all(|(name, &version)| {
            let awaits_guard_file =
                !guards.has_failed() && devices.get(name).is_some_and(Device::has_unsaved_off);
            !awaits_guard_file && (has_failed || state_files.require_durable(name, version))
        });
        is_saved || timer.is_due(*since + SAVE_TIMEOUT)
    }
}

#[derive(Default)]
enum Step {
    Switching {
        since: Duration,
    },
    /// Waits until the durable file has these versions of the outputs' states.
    Saving {
        since: Duration,
        versions: BTreeMap<String, u64>,
    },
    #[default]
    Done,
    Failed(BTreeMap<String, String>),
}
