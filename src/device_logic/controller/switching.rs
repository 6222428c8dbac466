//! Switches outputs: local commands, drivers and their results, and shutdown.
//!
//! A local command needs no quorum, and `replies` answers it. See also `driver` and `interlock`.
//! `bugs` enables deliberate faults for tests.
//!
//! In a device's outbox, `not_before` delays all reports except immediate ones, and `quiet_until`
//! delays all of them.

use std::time::Duration;

use solder_base::types::Bug;

use super::attempt::Waiter;
use super::cause::{Cause, Delay};
use super::device::{Device, Dimming, Urgency};
use super::observation::Timing;
use super::output::Output;
use super::status::Fault;
use super::timer::Deadlines;
use super::{Controller, Effect};
use crate::{Action, DeviceName, EffectError, Failure, InvalidCommand, Level};

/// A pigpio client may blink an output. The level is published only after this long without a
/// write, unless another board depends on it.
const BLINK_QUIET: Duration = Duration::from_secs(2);

/// A program usually ends within this time. Waiting for it avoids an extra report that only says it
/// is running.
const PROGRAM_QUIET: Duration = Duration::from_secs(1);

impl Device {
    /// Checks that this device can execute a command, and returns what the command means for it.
    pub(super) fn interpret(&self, action: Action) -> Result<Action, InvalidCommand> {
        let Some(output) = &self.output else {
            return Err(InvalidCommand::IsInput);
        };

        let level = action.level();
        let is_dimmed = level != Level::OFF && level != Level::ON;
        if is_dimmed && self.spec.dimming == Dimming::Unsupported {
            return Err(InvalidCommand::NotDimmable(level));
        }
        output.interpret(action)
    }
}

impl Controller {
    /// Returns the action that toggles an output.
    pub fn toggle_action(&self, name: &str) -> Action {
        let is_on = self.output(name).is_some_and(|output| output.wanted().is_on());
        Action::Level(Level::from(!is_on))
    }

    /// Returns an output's `failsafe` level, or else "off".
    pub fn safe_level(&self, name: &str) -> Level {
        self.output(name).map_or(Level::OFF, |output| output.rules.safe_level())
    }

    /// Starts a command that was given on this board. [`Effect::Reply`] answers it, unless it is
    /// rejected here.
    pub fn command(
        &mut self,
        now: Duration,
        name: &str,
        action: Action,
        by: &str,
        id: u64,
    ) -> Result<(), Failure> {
        let action = self.prepare_local(now, name, action, now)?;
        let cause = Cause::Command(by.to_owned(), None);
        self.start_command(now, name, action, cause, Some(Waiter::Local(id)), Timing::Live)
    }

    /// Like `command`, for a pigpio client. The reply does not wait until the level is saved.
    pub fn write_pin(
        &mut self,
        now: Duration,
        name: &str,
        level: Level,
        by: &str,
        id: u64,
    ) -> Result<(), Failure> {
        let is_read_remotely =
            self.keys.consumers.urgency_of(&DeviceName::new(&self.config.board, name))
                == Urgency::Control;
        let quiet_until = if is_read_remotely { now } else { now + BLINK_QUIET };

        let action = self.prepare_local(now, name, Action::Level(level), quiet_until)?;
        let cause = Cause::Command(by.to_owned(), None);
        self.start_command(now, name, action, cause, Some(Waiter::Pin(id)), Timing::Live)
    }

    /// Interprets a local command, and holds back the device's reports until `until`.
    fn prepare_local(
        &mut self,
        now: Duration,
        name: &str,
        action: Action,
        until: Duration,
    ) -> Result<Action, InvalidCommand> {
        let action = self.interpret(now, name, action)?;

        let device = self.devices.get_mut(name).expect("it has accepted the command");
        device.outbox.quiet_until = until;
        if device.status.error.is_some() {
            device.status.error = None;
            device.mark_changed(Urgency::Control);
        }
        Ok(action)
    }

    /// Rejects any command for a retired output, and a command that would switch an output on
    /// against its limit or during its rest.
    pub(super) fn check_allowed(
        &mut self,
        now: Duration,
        name: &str,
        action: Action,
    ) -> Result<(), Failure> {
        if self.retired.names.contains(name) {
            return Err(Failure::Reloading);
        }
        if !action.level().is_on() {
            return Ok(());
        }

        self.read_limit_inputs(name);
        match self.devices.get_mut(name).and_then(|device| device.output.as_mut()) {
            Some(output) => output.check_may_be_on(now, &self.inputs),
            None => Ok(()),
        }
    }

    /// Starts a command that `interpret` has accepted. If late, it may have run before a restart.
    pub(super) fn start_command(
        &mut self,
        now: Duration,
        name: &str,
        action: Action,
        cause: Cause,
        waiter: Option<Waiter>,
        timing: Timing,
    ) -> Result<(), Failure> {
        if self.is_stopping {
            return Err(Failure::ShuttingDown);
        }
        self.check_allowed(now, name, action)?;

        // The command should not have to wait for the next retry of an output that blocks it.
        for other in self.interlocked_with(name) {
            other.driver.retry_now();
        }

        if let Some(output) = self.output_mut(name) {
            if timing == Timing::Live || !action.level().is_on() {
                output.admit_fresh_command(action);
            }
            output.start_command(now, action, cause, waiter);
        }
        Ok(())
    }

    /// Tells whether `when-cut-off` makes this output reject commands from other machines now.
    pub fn is_wires_only(&self, name: &str) -> bool {
        !self.link.has_quorum
            && self.output(name).is_some_and(|output| output.rules.wires_only_when_cut_off)
    }

    /// Decides which outputs to drive, in three passes: apply each output's timers and automations,
    /// resolve the interlocks, and emit a `Drive` effect for each output that needs one.
    pub(super) fn poll_outputs(&mut self, timer: &mut Deadlines) {
        if self.config.bugs.has(Bug::ControlWaitsForDisk) && self.persistence.is_busy() {
            return;
        }

        self.find_switch_cycles();
        self.apply_rules(timer);

        // Each round carries a change of trust one step along a chain of virtual switches.
        for _ in 0..self.devices.len() {
            if !self.update_virtual_switches(timer.now) {
                break;
            }
            self.apply_rules(timer);
        }

        self.poll_restarts(timer);
        let cleared = self.resolve_interlocks(timer);
        self.start_drivers(timer, &cleared);
    }

    fn apply_rules(&mut self, timer: &mut Deadlines) {
        self.read_inputs();

        for device in self.devices.values_mut() {
            let Some(output) = &mut device.output else { continue };
            let inputs = self.inputs.seen_by(
                output,
                output.inputs(),
                &self.config.board,
                self.link.has_synced,
            );
            output.poll(&inputs, &self.link, timer);

            let will_switch =
                device.spec.is_virtual() && device.status.level != Some(output.wanted());
            device.input.is_catching_up =
                will_switch && (device.input.is_catching_up || self.inputs.is_late);
        }

        self.inputs.is_late = false;
    }

    /// Applies the limits that read a device between two polls, so that even a short trip cancels a
    /// manual "on". The next poll schedules the wakeups.
    pub(super) fn enforce_limits(&mut self, now: Duration, input: &DeviceName) {
        for name in self.readers.outputs_of(input) {
            self.read_limit_inputs(&name);
            if let Some(output) = self.devices.get_mut(&name).and_then(|it| it.output.as_mut()) {
                output.enforce_limit(&self.inputs, &mut Deadlines::new(now));
            }
        }
    }

    /// `cleared` names the outputs that their interlock allows to be on.
    fn start_drivers(&mut self, timer: &mut Deadlines, cleared: &[String]) {
        for (name, device) in &mut self.devices {
            let Some(output) = &mut device.output else { continue };

            // A free line (a device that the config does not name) is not opened while the board is
            // still claiming its first command in the cluster, so that it starts with the right
            // level.
            let is_unopened =
                device.status.level.is_none() && !self.config.devices.contains_key(name);
            let awaits_claim = is_unopened && device.mailbox.claim.is_some();
            if awaits_claim
                || output.awaits_restart_count()
                || output.awaits_clock(&self.inputs.clock)
            {
                continue;
            }

            let may_switch_on = output.rules.interlock.is_none() || cleared.contains(name);
            let Some(level) = output.next_drive(timer, may_switch_on) else { continue };
            log_safety_switch(&device.name, output, level, self.is_stopping);

            if output.driver.is_program {
                device.outbox.not_before = timer.now + PROGRAM_QUIET;
            }
            self.effects.push(Effect::Drive(name.clone(), level));
        }
    }

    /// The driver has finished [`Effect::Drive`].
    pub fn driven(&mut self, now: Duration, name: &str, result: Result<(), EffectError>) {
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };
        let Some(level) = output.driver.finish(now, result.is_ok()) else { return };

        if output.driver.is_program {
            device.outbox.not_before = now;
            device.outbox.quiet_until = now;
        }

        let mut timing = Timing::Live;
        if std::mem::take(&mut device.input.is_catching_up) {
            timing = Timing::Late;
            device.input.late_reports += 1;
            self.inputs.is_late = true;
        }

        match result {
            Ok(()) => {
                let by = output.cause().name();
                device.set_level(now, level, &by);
            }
            Err(error) => {
                output.driver.has_failed_midway |= error.may_have_acted;
                output.drive_failed(level, &error);
                device.fail(Fault::Driver(error.clone()));
                if !level.is_on() {
                    self.drop_blocked_requests(now, name, error);
                }
            }
        }
        self.observe_local(now, name, timing);
    }

    /// Prepares for the end of the process. Call `poll` as usual until [`Controller::has_stopped`].
    pub fn stop(&mut self) {
        self.is_stopping = true;
        for device in self.devices.values_mut() {
            if let Some(output) = &mut device.output {
                output.shut_down();
            }

            // Reports that other devices or the restart depend on cannot wait any longer.
            if device.outbox.due >= Some(Urgency::Control) {
                device.mark_changed(Urgency::Immediate);
            }
            device.outbox.quiet_until = Duration::ZERO;
        }
    }

    /// Tells whether all outputs that need it are safe or have failed, and whether their state is
    /// saved.
    pub fn has_stopped(&self) -> bool {
        self.is_stopping
            && self.outputs().all(Output::is_ready_to_exit)
            && !self.persistence.is_busy()
            && !self.guards.is_busy()
            && !self.restart_record.is_busy
    }
}

/// Logs a change that a safety rule has caused. Other changes are not logged.
fn log_safety_switch(name: &DeviceName, output: &Output, level: Level, is_stopping: bool) {
    let cause = output.cause();
    let reason = match cause {
        Cause::Failsafe if is_stopping => Cause::Shutdown.description(),
        Cause::Failsafe if output.is_starting() => Delay::StartupFailsafe.to_string(),
        Cause::Limit
        | Cause::LongestOn
        | Cause::Interlock(_)
        | Cause::Failsafe
        | Cause::Reload
        | Cause::Shutdown => cause.description(),
        _ => return,
    };
    log::info!("device {name}: switching {level}: {reason}");
}
