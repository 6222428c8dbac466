//! Passes events to a device's [`Output`], and records the results for its report.

use std::time::Duration;

use super::Device;
use super::spec::Dimming;
use super::status::Fault;
use crate::controller::cluster::{ClusterLink, DeviceKeys};
use crate::controller::common::{Cause, Deadlines, Delay, Observation, Timing, Urgency};
use crate::controller::conditions::{Readings, WallClock};
use crate::controller::output::{LoadedRules, Output, Waiter};
use crate::controller::rules::StoredAutomations;
use crate::{Action, Control, DeviceName, EffectError, InvalidCommand, KeyPart, Level};

/// A program usually ends within this time. Waiting for it avoids an extra report that only says it
/// is running.
const PROGRAM_QUIET: Duration = Duration::from_secs(1);

impl Device {
    pub(crate) fn load_rules(&mut self, keys: &DeviceKeys, link: &ClusterLink) -> LoadedRules {
        let may_dim = self.spec.dimming != Dimming::Unsupported;
        let stored = StoredAutomations::new(keys, self.output.is_some(), may_dim);

        // Just after a start, this board's own store may have lacked an automation. So one that
        // seems new may have a saved state.
        let saved = if link.has_synced() { None } else { Some(&self.saved) };
        let loaded = match &mut self.output {
            Some(output) => {
                output.set_alert(self.spec.alert);
                output.load_rules(&stored, keys, saved, link.is_watching())
            }
            None => LoadedRules::default(),
        };

        let ignored = stored.into_ignored();
        if self.status.ignored != ignored {
            self.status.ignored = ignored;
            self.mark_changed(Urgency::Control);
        }
        loaded
    }

    /// Checks that this device can execute a command, and returns what the command means for it.
    pub(crate) fn interpret(&self, action: Action) -> Result<Action, InvalidCommand> {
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

    /// Passes the state of an input to the wire in this key. Only a dimmer sees percentages.
    pub(crate) fn observe(
        &mut self,
        now: Duration,
        part: &KeyPart,
        mut observation: Option<Observation>,
        timing: Timing,
        inputs: &Readings,
    ) {
        let age = observation.and_then(|seen| now.checked_sub(seen.changed_at?));
        let is_overtaken = age.is_some_and(|age| self.has_overtaken_delayed(now, age));

        let Some(output) = &mut self.output else { return };
        if let Some(seen) = &mut observation
            && self.spec.dimming != Dimming::Supported
        {
            seen.level = seen.level.is_on().into();
        }
        if output.observe(now, part, observation, timing, is_overtaken, inputs) {
            self.record_command(now);
        }
    }

    /// Brings the sources of an output's level up to date.
    pub(crate) fn poll_output(
        &mut self,
        inputs: &Readings,
        link: &ClusterLink,
        timer: &mut Deadlines,
    ) {
        let Some(output) = &mut self.output else { return };
        let seen = inputs.seen_by(output.inputs(), &self.name.board, output.starts_alone(link));
        output.poll(&seen, link, timer);

        let will_switch = self.spec.is_virtual() && self.status.level != Some(output.wanted());
        self.input.expect_switch(will_switch, inputs.is_late());
    }

    /// Returns the level to drive now, if any. `is_cleared`: its interlock allows it to be on.
    pub(crate) fn start_drive(
        &mut self,
        is_cleared: bool,
        clock: &WallClock,
        is_stopping: bool,
        timer: &mut Deadlines,
    ) -> Option<Level> {
        let output = self.output.as_mut()?;
        if output.awaits_restart_count() || output.awaits_clock(clock) {
            return None;
        }

        let may_switch_on = output.settings().interlock.is_none() || is_cleared;
        let level = output.next_drive(timer, may_switch_on)?;
        log_safety_switch(&self.name, output, level, is_stopping);

        if output.driver().is_program() {
            self.outbox.defer_until(timer.now() + PROGRAM_QUIET);
        }
        Some(level)
    }

    /// Takes the result of the driver. Returns the level that it was setting, and how recent the
    /// cause of that level is.
    pub(crate) fn finish_drive(
        &mut self,
        now: Duration,
        result: &Result<(), EffectError>,
    ) -> Option<(Level, Timing)> {
        let output = self.output.as_mut()?;
        let level = output.finish_drive(now, result)?;
        if output.driver().is_program() {
            self.outbox.defer_until(now);
            self.outbox.hold_until(now);
        }

        match result {
            Ok(()) => {
                let by = output.switched_by().name();
                self.set_level(now, level, &by);
            }
            Err(error) => self.fail(Fault::Driver(error.clone())),
        }
        Some((level, self.input.finish_switch()))
    }

    /// Records the priority table for the next report.
    pub(crate) fn update_control(&mut self, clock: &WallClock, durable_limit: Option<&str>) {
        let control = self.output.as_ref().and_then(|output| output.control(clock, durable_limit));
        if control == self.status.control {
            return;
        }

        // A client that has changed the limit waits for its confirmation.
        let limit_of = |control: &Option<Control>| {
            control.as_ref().map(|control| control.limit.clone()).unwrap_or_default()
        };
        let is_awaited = limit_of(&control) != limit_of(&self.status.control);
        self.status.control = control;
        self.mark_changed(if is_awaited { Urgency::Immediate } else { Urgency::Control });
    }

    /// Records for the next report what the output and its automations are doing.
    pub(crate) fn update_output_status(&mut self, now: Duration) {
        let Some(output) = &self.output else { return };

        // A client that does not read `outcomes` considers a command done if a report with its
        // revision shows its level. So a pulse is reported while it runs.
        if let Some(Waiter::Remote(revision)) = output.pulse_waiter()
            && self.mailbox.complete_early(revision)
        {
            self.status.error = None;
            self.outbox.schedule(Urgency::Immediate);
        }

        let is_throttled = output.is_throttled(now);
        let pending = output.pending(is_throttled);
        let progress = output.progress();
        if self.status.pending != pending || *self.status.progress != progress {
            self.status.pending = pending;
            self.status.progress = progress.into();
            self.mark_changed(Urgency::Control);
        }

        if is_throttled {
            self.mark_throttled(now);
        }
    }
}

/// Logs a change that a safety measure has caused. Other changes are not logged.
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
