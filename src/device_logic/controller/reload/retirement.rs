//! The first half of a reload: *retires* the devices that the new config removes or redefines.
//!
//! Only its old definition can switch an output off, so that definition must stay until the output
//! is safe. A retirement has three steps:
//!
//! 1. Each output goes to its safe level and is held there (see `retired_output`). Commands fail,
//!    and sensors start no read. Inputs and counters keep working.
//! 2. That state is saved, so that a power cut cannot restore an old "on" to new hardware.
//! 3. The caller commits the new config and calls `reconfigure`, or it cancels the retirement.
//!
//! Two kinds of broken output do not block a retirement, so that a typo can be corrected: a line
//! that has never been opened, and a program that was never sent or restored to another level.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Duration;

use super::Controller;
use super::device::Device;
use super::replies::SAVE_TIMEOUT;
use super::timer::Deadlines;
use crate::{Failure, Outcome};

/// How long outputs may take to become safe. With `SAVE_TIMEOUT`, this fits into the 90 s that
/// systemd allows for a reload.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(45);

/// How long a driver that fails is retried.
const RETRY_TIME: Duration = Duration::from_secs(10);

/// The progress of [`Controller::retire`].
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
pub(super) struct RetiredDevices {
    pub(super) names: BTreeSet<String>,
    step: Step,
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

impl Controller {
    /// Starts to retire these devices, in addition to any that are retired already. Call `poll` as
    /// usual while [`Controller::retirement`] is pending.
    pub fn retire(&mut self, now: Duration, names: &BTreeSet<String>) {
        for name in names {
            let Some(device) = self.devices.get_mut(name) else { continue };
            self.retired.names.insert(name.clone());
            self.retired.step = Step::Switching { since: now };

            device.fail_pending_claim();
            if let Some(output) = &mut device.output {
                output.retire(now);
            }
        }
    }

    pub fn retirement(&self) -> Retirement {
        match &self.retired.step {
            Step::Switching { .. } | Step::Saving { .. } => Retirement::Pending,
            Step::Done => Retirement::Done,
            Step::Failed(errors) => Retirement::Failed(errors.clone()),
        }
    }

    /// Returns the retired devices to service with their old definitions.
    pub fn cancel_retirement(&mut self, now: Duration) {
        if self.is_stopping {
            return;
        }

        for name in mem::take(&mut self.retired).names {
            if let Some(output) = self.output_mut(&name) {
                output.end_retirement(now);
            }
        }
    }

    pub(super) fn poll_retirement(&mut self, timer: &mut Deadlines) {
        if let Step::Switching { since } = self.retired.step {
            self.retired.step = self.poll_switching(timer, since);
        }
        if self.has_finished_saving(timer) {
            self.retired.step = Step::Done;
        }
    }

    /// Returns the next step: saving once all outputs are safe, or failure once one has timed out.
    fn poll_switching(&self, timer: &mut Deadlines, since: Duration) -> Step {
        let mut versions = BTreeMap::new();
        let mut errors = BTreeMap::new();
        let mut is_waiting = false;

        for name in &self.retired.names {
            let Some(device) = self.devices.get(name) else { continue };
            let Some(output) = &device.output else { continue };

            if output.is_safely_retired() {
                versions.insert(name.clone(), device.saved.version);
            } else if output.driver.has_failed(output.wanted()) && timer.is_due(since + RETRY_TIME)
            {
                errors.insert(name.clone(), device.status.error_message());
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
            Step::Saving { since: timer.now, versions }
        }
    }

    /// A disk that fails or hangs does not prevent a reload, because the outputs are safe.
    fn has_finished_saving(&mut self, timer: &mut Deadlines) -> bool {
        let Step::Saving { since, versions } = &self.retired.step else { return false };
        let has_failed = self.persistence.failed_at.is_some_and(|at| at >= *since);

        let is_saved = versions.iter().all(|(name, &version)| {
            let awaits_guard_file = !self.guards.has_failed()
                && self.devices.get(name).is_some_and(|it| it.off_record.unsaved_since.is_some());
            !awaits_guard_file && (has_failed || self.persistence.require_durable(name, version))
        });
        is_saved || timer.is_due(*since + SAVE_TIMEOUT)
    }
}

impl Device {
    /// Fails a remote command that has not started yet, so that it cannot start after the reload.
    fn fail_pending_claim(&mut self) {
        let Some(claim) = self.mailbox.claim.take() else { return };
        for revision in claim.duplicates.into_iter().chain([claim.revision]) {
            self.record_outcome(revision, Outcome::Failed(Failure::Reloading));
        }
    }
}
