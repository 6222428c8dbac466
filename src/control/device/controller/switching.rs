//! Switches outputs: local commands, interlocks, the results of drivers, and shutdown.
//!
//! A *local* command is given on this board and needs no quorum. It is answered when the hardware
//! has confirmed it and the new state is stored. An *interlock* is a group of outputs of which only
//! one may be on. `timer.is_due` also schedules a wakeup if its time is still ahead. `bugs` enables
//! deliberate faults for tests.
//!
//! An output's `requested` level is what commands and automations ask for. Its `wanted` level is
//! the same, except that the safe level replaces it while the failsafe is active. Interlocks and
//! rate limits then decide when the hardware gets that level. An output that `is_idle` is assumed
//! to have its level, and is not driven.
//!
//! In a device's outbox, `not_before` delays all reports except immediate ones, and `quiet_until`
//! delays all of them.

use std::time::Duration;

use solder_base::types::Bug;

use super::attempt::Waiter;
use super::cause::Cause;
use super::device::{Device, Dimming, Urgency};
use super::output::Output;
use super::status::{Delay, Fault, Pending};
use super::timer::Deadlines;
use super::{Controller, Effect};
use crate::device::{Action, EffectError, Failure, InvalidCommand, Level, Outcome};

/// How long a local command waits for the cluster before it is saved in a file instead.
const REPLICATION_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a local command waits for that file.
const SAVE_TIMEOUT: Duration = Duration::from_secs(30);

/// A pigpio client may blink an output. The level is published only after this long without a
/// write.
const BLINK_QUIET: Duration = Duration::from_secs(2);

/// A program usually ends within this time. Waiting for it avoids an extra report that only says it
/// is running.
const PROGRAM_QUIET: Duration = Duration::from_secs(1);

/// A local command that the hardware has confirmed. It is answered once it would survive a power
/// cut.
pub(super) struct PendingReply {
    id: u64,
    name: String,
    state: String,
    version: u64,
    since: Duration,
}

impl Device {
    /// Checks that this device can execute a command, and returns what the command means for it.
    pub(super) fn interpret(&self, action: Action) -> Result<Action, InvalidCommand> {
        let Some(output) = &self.output else {
            return Err(InvalidCommand::IsInput);
        };
        let level = action.level();
        if self.spec.dimming == Dimming::Unsupported && level != level.is_on().into() {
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
        self.start_command(
            now,
            name,
            action,
            Cause::Command(by.to_owned(), None),
            Some(Waiter::Local(id)),
        )
    }

    /// Sets a level for a pigpio client, which does not wait for the result.
    pub fn write_pin(&mut self, now: Duration, name: &str, level: Level) -> Result<(), Failure> {
        let action = self.prepare_local(now, name, Action::Level(level), now + BLINK_QUIET)?;
        let cause = Cause::Command("a program, by pigpio's protocol".into(), None);
        self.start_command(now, name, action, cause, None)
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
        if device.status.error.take().is_some() {
            device.mark_changed(Urgency::Control);
        }
        Ok(action)
    }

    /// Starts a command that `interpret` has accepted.
    pub(super) fn start_command(
        &mut self,
        now: Duration,
        name: &str,
        action: Action,
        cause: Cause,
        waiter: Option<Waiter>,
    ) -> Result<(), Failure> {
        if self.is_stopping {
            return Err(Failure::ShuttingDown);
        }
        // The command should not have to wait for the next retry of an output that blocks it.
        self.for_interlocked(name, |other| other.driver.retry_now());
        if let Some(output) = self.devices.get_mut(name).and_then(|device| device.output.as_mut()) {
            output.start_command(now, action, cause, waiter);
        }
        Ok(())
    }

    /// Tells whether `when-cut-off` makes this output reject commands from other machines now.
    pub fn is_wires_only(&self, name: &str) -> bool {
        !self.link.has_quorum
            && self.output(name).is_some_and(|output| output.rules.wires_only_when_cut_off)
    }

    pub(super) fn output(&self, name: &str) -> Option<&Output> {
        self.devices.get(name)?.output.as_ref()
    }

    pub(super) fn resumes_level(&self, name: &str) -> bool {
        self.output(name).is_some_and(|output| output.rules.resumes_level())
    }

    /// Visits the other outputs in the interlock group of this one.
    fn for_interlocked(&mut self, name: &str, visit: impl FnMut(&mut Output)) {
        let group = |output: &Output| Some(output.rules.interlock.as_ref()?.group.clone());
        let Some(own_group) = self.output(name).and_then(group) else { return };
        let others = self.devices.values_mut().filter(|device| device.name.name != name);
        let others = others.filter_map(|device| device.output.as_mut());
        others.filter(|other| group(other).as_ref() == Some(&own_group)).for_each(visit);
    }

    /// Decides which outputs to drive, in three passes: apply each output's timers and automations,
    /// resolve the interlocks, and emit a `Drive` effect for each output that needs one.
    pub(super) fn poll_outputs(&mut self, timer: &mut Deadlines) {
        if self.config.bugs.has(Bug::ControlWaitsForDisk) && self.persistence.is_busy() {
            return;
        }
        let mut interlocked = Vec::new();
        self.read_inputs();
        for (name, device) in &mut self.devices {
            let Some(output) = &mut device.output else { continue };
            output.poll(timer, self.link.has_quorum && !self.is_stopping, self.link.since);
            if !self.is_stopping {
                output.poll_automations(&self.inputs, timer);
            }
            if output.rules.interlock.is_some() && output.wanted().is_on() {
                interlocked.push((output.activity.switched_at, name.clone()));
            }
        }
        self.inputs.is_late = false;
        // In each group, the output that was commanded last wins.
        interlocked.sort_by(|a, b| b.cmp(a));
        interlocked.retain(|(_, name)| self.acquire_interlock(timer, name));
        for (name, device) in &mut self.devices {
            // A free line (a device that the config does not name) is not opened while the board is
            // still claiming its first command in the cluster, so that it starts with the right
            // level.
            let is_unopened =
                device.status.level.is_none() && !self.config.devices.contains_key(name);
            let is_waiting = is_unopened && device.mailbox.claim.is_some();
            let is_ready = |output: &&mut Output| !is_waiting && !output.awaits_clock(&self.inputs);
            let Some(output) = device.output.as_mut().filter(is_ready) else { continue };
            let is_clear = output.rules.interlock.is_none()
                || interlocked.iter().any(|(_, winner)| winner == name);
            let Some(level) = output.next_drive(timer, is_clear) else { continue };
            if let Cause::LongestOn | Cause::Interlock(_) | Cause::Failsafe | Cause::Shutdown =
                output.cause()
            {
                let why = match output.cause() {
                    Cause::Failsafe if self.is_stopping => Cause::Shutdown.description(),
                    Cause::Failsafe if output.is_starting() => Delay::StartupFailsafe.to_string(),
                    cause => cause.description(),
                };
                log::info!("device {}: switching {level}: {why}", device.name);
            }
            if output.driver.is_program {
                device.outbox.not_before = timer.now + PROGRAM_QUIET;
            }
            self.effects.push(Effect::Drive(name.clone(), level));
        }
    }

    /// Switches off the other outputs of the group. Returns whether all are confirmed off, and the
    /// pause has passed.
    fn acquire_interlock(&mut self, timer: &mut Deadlines, name: &str) -> bool {
        let output = self.output(name).filter(|output| output.wanted().is_on());
        let Some(interlock) = output.and_then(|output| output.rules.interlock.as_ref()) else {
            return false;
        };
        let (pause, mut is_clear) = (interlock.pause, true);
        self.for_interlocked(name, |other| {
            if other.requested().is_on() {
                other.decide(Action::Level(Level::OFF), Cause::Interlock(name.to_owned()));
            }
            other.is_idle = false;
            is_clear &= other.driver.is_settled_at(Level::OFF)
                && timer.is_due(other.driver.off_since + pause);
        });
        is_clear || self.config.bugs.has(Bug::InterlockTrustsIntent)
    }

    /// The driver has finished [`Effect::Drive`].
    pub fn driven(&mut self, now: Duration, name: &str, result: Result<(), EffectError>) {
        let Some(device) = self.devices.get_mut(name) else { return };
        let Some(output) = &mut device.output else { return };
        let Some(level) = output.driver.finish(now, result.is_ok()) else { return };
        if output.driver.is_program {
            (device.outbox.not_before, device.outbox.quiet_until) = (now, now);
        }
        let Err(error) = result else {
            let by = output.cause().name();
            return device.set_level(now, level, &by);
        };
        output.drive_failed(level, &error);
        let reason = Failure::Interlocked { other: name.to_owned(), error: error.clone() };
        device.fail(Fault::Driver(error));
        if !level.is_on() {
            // Drop the blocked requests. Otherwise those outputs would switch on unexpectedly when
            // this one recovers.
            self.for_interlocked(name, |other| {
                if other.requested().is_on() && other.driver.on_since.is_none() {
                    other.abort_attempt(reason.clone());
                    other.decide(Action::Level(Level::OFF), Cause::Interlock(name.to_owned()));
                }
            });
        }
    }

    /// Brings the reports of outputs up to date, and delivers the results of commands.
    pub(super) fn poll_replies(&mut self, timer: &mut Deadlines) {
        for (name, device) in &mut self.devices {
            let Some(output) = &mut device.output else { continue };
            let results = std::mem::take(&mut output.replies.results);
            // Early 0.2.0 and older consider a command done if a report with its revision shows its
            // level.
            if let Some(Waiter::Remote(revision)) = output.replies.pulse_waiters.first()
                && *revision > device.mailbox.completed
            {
                (device.mailbox.completed, device.status.error) = (*revision, None);
                device.outbox.due = Some(Urgency::Immediate);
            }
            let is_throttled = output.is_throttled(timer.now);
            let pending = pending(output, is_throttled);
            let progress = output.progress();
            if device.status.pending != pending || device.status.progress != progress {
                (device.status.pending, device.status.progress) = (pending, progress);
                device.mark_changed(Urgency::Control);
            }
            if is_throttled {
                device.mark_throttled(timer.now);
            }
            let mut local = Vec::new();
            for (waiter, outcome) in results {
                match waiter {
                    Waiter::Local(id) => local.push((id, outcome)),
                    Waiter::Remote(revision) => device.record_outcome(revision, outcome),
                }
            }
            self.persistence.update(timer.now, device, self.link.has_synced);
            for (id, outcome) in local {
                let state = device.status.level.map(|level| level.to_string()).unwrap_or_default();
                device.set_error(&outcome);
                device.mark_changed(Urgency::Immediate);
                if outcome == Outcome::Done {
                    let (name, version) = (name.clone(), device.saved.version);
                    self.pending_replies.push(PendingReply {
                        id,
                        name,
                        state,
                        version,
                        since: timer.now,
                    });
                } else {
                    self.effects.push(Effect::Reply { id, outcome, state, is_replicated: false });
                }
            }
        }
        for reply in std::mem::take(&mut self.pending_replies) {
            let (id, state) = (reply.id, reply.state.clone());
            match self.durable_outcome(timer, &reply) {
                Some((outcome, is_replicated)) => {
                    self.effects.push(Effect::Reply { id, outcome, state, is_replicated })
                }
                None => self.pending_replies.push(reply),
            }
        }
    }

    /// Returns the outcome, and whether the cluster has the command. `None`: keep waiting. In
    /// order:
    ///
    /// 1. The command is done once the cluster has its state. With a quorum, wait
    ///    `REPLICATION_TIMEOUT` for that.
    /// 2. It is done once the durable file has its state, or if the output would not resume its
    ///    level anyway.
    /// 3. The outcome is unknown if that file cannot be written in time.
    fn durable_outcome(
        &mut self,
        timer: &mut Deadlines,
        reply: &PendingReply,
    ) -> Option<(Outcome, bool)> {
        if self.keys.device(&reply.name).saved_version() >= reply.version && self.link.has_synced {
            return Some((Outcome::Done, true));
        }
        if self.link.has_quorum
            && !self.is_stopping
            && !timer.is_due(reply.since + REPLICATION_TIMEOUT)
        {
            return None;
        }
        if !self.resumes_level(&reply.name)
            || self.persistence.require_durable(&reply.name, reply.version)
        {
            return Some((Outcome::Done, false));
        }
        let error = Failure::NotSaved { state: reply.state.clone() };
        let has_failed = self.persistence.failed_at >= Some(reply.since);
        (has_failed || timer.is_due(reply.since + SAVE_TIMEOUT))
            .then_some((Outcome::Unknown(error), false))
    }

    /// Prepares for the end of the process. Call `poll` as usual until [`Controller::has_stopped`].
    pub fn stop(&mut self) {
        self.is_stopping = true;
        for device in self.devices.values_mut() {
            device.output.iter_mut().for_each(Output::shut_down);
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
    }
}

/// The level that an output does not have yet, and why.
fn pending(output: &Output, is_throttled: bool) -> Option<Pending> {
    let level = output.requested();
    let is_confirmed = output.driver.confirmed == Some(level) && !output.driver.has_failed(level);
    if output.is_idle || is_confirmed {
        return None;
    }

    let delay = if output.is_starting() {
        Some(Delay::StartupFailsafe)
    } else if output.is_in_failsafe() {
        Some(Delay::Failsafe)
    } else if output.driver.running.is_some() {
        Some(Delay::Program)
    } else if is_throttled {
        Some(Delay::RateLimit)
    } else if output.rules.interlock.is_some() && level.is_on() {
        Some(Delay::Interlock)
    } else {
        None
    };
    Some(Pending { level, delay })
}
