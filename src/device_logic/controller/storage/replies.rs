//! Delivers the results of commands, and records what keeps an output from its requested level.
//!
//! A *remote* command has arrived in the key `set`, and the device's next report carries its
//! result. A *local* command was given on this board. Its success is reported only once the new
//! state would survive a power cut: in the cluster, or else in this board's *durable file*.
//! `timer.is_due` also schedules a wakeup if its time is still ahead.

use std::mem;
use std::time::Duration;

use super::attempt::Waiter;
use super::cause::Delay;
use super::device::{Device, Urgency};
use super::output::Output;
use super::readings::WallClock;
use super::status::Pending;
use super::timer::Deadlines;
use super::{Controller, Effect};
use crate::{Control, Failure, Number, Outcome};

/// How long a local command waits for the cluster before it is saved in a file instead.
const REPLICATION_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a local command or a reload waits for that file.
pub(super) const SAVE_TIMEOUT: Duration = Duration::from_secs(30);

/// A local command that the hardware has confirmed. It is answered once it would survive a power
/// cut.
pub(super) struct PendingReply {
    id: u64,
    name: String,
    state: String,
    control: Option<Control>,
    /// The version of the output's saved state that includes the command.
    version: u64,
    since: Duration,
}

/// Where the state after a local command is stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Durability {
    Replicated,
    /// The durable file has it, or the output would not resume its level anyway.
    Local,
    /// The durable file could not be written in time.
    NotSaved,
}

impl PendingReply {
    fn into_effect(self, durability: Durability) -> Effect {
        let outcome = match durability {
            Durability::Replicated | Durability::Local => Outcome::Done,
            Durability::NotSaved => {
                Outcome::Unknown(Failure::NotSaved { state: self.state.clone() })
            }
        };
        let is_replicated = durability == Durability::Replicated;
        Effect::Reply {
            id: self.id,
            outcome,
            state: self.state,
            control: self.control,
            is_replicated,
        }
    }
}

impl Controller {
    /// Sets a virtual number for a client of this board. [`Effect::Reply`] answers the command,
    /// unless it is rejected here.
    pub fn set_number(
        &mut self,
        now: Duration,
        name: &str,
        value: Number,
        by: &str,
        id: u64,
    ) -> Result<(), Failure> {
        self.apply_number(now, name, value, by, None)?;

        let device = &self.devices[name];
        let version = device.saved.version;
        let reply = PendingReply {
            id,
            name: name.to_owned(),
            state: device.state(),
            control: None,
            version,
            since: now,
        };
        if device.is_set_point() {
            self.pending_replies.push(reply);
        } else {
            // A reading is published within the budget, as a sensor's value is. Nobody waits for that.
            let durability =
                if self.link.has_quorum { Durability::Replicated } else { Durability::Local };
            self.effects.push(reply.into_effect(durability));
        }
        Ok(())
    }

    /// Brings the reports of outputs up to date, and delivers the results of commands.
    pub(super) fn poll_replies(&mut self, timer: &mut Deadlines) {
        self.collect_results(timer);

        let replies = mem::take(&mut self.pending_replies);
        for reply in replies {
            match self.poll_durability(timer, &reply) {
                Some(durability) => self.effects.push(reply.into_effect(durability)),
                None => self.pending_replies.push(reply),
            }
        }
    }

    /// Takes the results of all outputs. A local command that has not succeeded is answered
    /// immediately.
    fn collect_results(&mut self, timer: &mut Deadlines) {
        let now = timer.now;
        for (name, device) in &mut self.devices {
            device.update_output_status(now);
            device.update_control(&self.inputs.clock, self.guards.durable_limit(name));
            self.persistence.update(now, device, self.link.has_synced);
            self.guards.record_off(device, timer);

            let results = device.take_results(self.guards.has_failed(), timer);
            if results.is_empty() {
                continue;
            }

            // The saved state includes the remote results, and the local results need its version.
            let mut local_results = Vec::new();
            for (waiter, outcome) in results {
                match waiter {
                    Waiter::Local(id) => local_results.push((id, outcome)),
                    Waiter::Pin(id) => self.effects.push(device.unsaved_reply(id, outcome)),
                    Waiter::Remote(revision) => device.record_outcome(revision, outcome),
                }
            }
            self.persistence.update(now, device, self.link.has_synced);

            for (id, outcome) in local_results {
                device.set_error(&outcome);
                device.mark_changed(Urgency::Immediate);

                if outcome == Outcome::Done {
                    self.pending_replies.push(PendingReply {
                        id,
                        name: name.clone(),
                        state: device.level_text(),
                        control: device.status.control.clone(),
                        version: device.saved.version,
                        since: now,
                    });
                } else {
                    self.effects.push(device.unsaved_reply(id, outcome));
                }
            }
        }
    }

    /// Waits for the cluster, and then for the durable file. `None`: keep waiting.
    fn poll_durability(
        &mut self,
        timer: &mut Deadlines,
        reply: &PendingReply,
    ) -> Option<Durability> {
        let replicated_version = self.keys.device(&reply.name).saved_version();
        if self.link.has_synced && replicated_version >= reply.version {
            return Some(Durability::Replicated);
        }

        let may_replicate = self.link.has_quorum && !self.is_stopping;
        if may_replicate && !timer.is_due(reply.since + REPLICATION_TIMEOUT) {
            return None;
        }

        let is_set_point = self.devices.get(&reply.name).is_some_and(Device::is_set_point);
        if !is_set_point && !self.resumes_level(&reply.name) {
            return Some(Durability::Local);
        }
        let is_in_file = self.persistence.require_durable(&reply.name, reply.version);
        if is_in_file {
            return Some(Durability::Local);
        }

        let has_failed = self.persistence.failed_at.is_some_and(|at| at >= reply.since);
        if has_failed || timer.is_due(reply.since + SAVE_TIMEOUT) {
            return Some(Durability::NotSaved);
        }
        None
    }
}

impl Device {
    fn level_text(&self) -> String {
        self.status.level.map(|level| level.to_string()).unwrap_or_default()
    }

    /// Answers a local command without waiting for the cluster or the durable file.
    fn unsaved_reply(&self, id: u64, outcome: Outcome) -> Effect {
        let control = self.status.control.clone();
        Effect::Reply { id, outcome, state: self.level_text(), control, is_replicated: false }
    }

    /// Takes the results of commands. They wait until the guard file has the start or the end of
    /// `off for` and `off keep`. If that write fails, a success becomes an unknown outcome.
    fn take_results(
        &mut self,
        has_write_failed: bool,
        timer: &mut Deadlines,
    ) -> Vec<(Waiter, Outcome)> {
        let Some(output) = &mut self.output else { return Vec::new() };
        let results = &mut output.replies.results;
        let Some(since) = self.off_record.unsaved_since else { return mem::take(results) };

        if !has_write_failed && !timer.is_due(since + SAVE_TIMEOUT) {
            return Vec::new();
        }

        let state = self.status.level.map(|level| level.to_string()).unwrap_or_default();
        for (_, outcome) in results.iter_mut().filter(|(_, outcome)| *outcome == Outcome::Done) {
            *outcome = Outcome::Unknown(Failure::NotSaved { state: state.clone() });
        }
        mem::take(results)
    }

    /// Records the priority table for the next report.
    fn update_control(&mut self, clock: &WallClock, durable_limit: Option<&str>) {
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
    fn update_output_status(&mut self, now: Duration) {
        let Some(output) = &self.output else { return };

        // Early 0.2.0 and older consider a command done if a report with its revision shows its
        // level. So a pulse is reported while it runs.
        if let Some(Waiter::Remote(revision)) = output.replies.pulse_waiters.first()
            && *revision > self.mailbox.completed
        {
            self.mailbox.completed = *revision;
            self.status.error = None;
            self.outbox.due = Some(Urgency::Immediate);
        }

        let is_throttled = output.is_throttled(now);
        let pending = pending(output, is_throttled);
        let progress = output.progress();
        if self.status.pending != pending || self.status.progress != progress {
            self.status.pending = pending;
            self.status.progress = progress;
            self.mark_changed(Urgency::Control);
        }

        if is_throttled {
            self.mark_throttled(now);
        }
    }
}

/// The level that an output does not have yet, and why.
fn pending(output: &Output, is_throttled: bool) -> Option<Pending> {
    let level = output.requested().level;
    let is_confirmed = output.driver.confirmed == Some(level) && !output.driver.has_failed(level);
    if output.is_idle || is_confirmed {
        return None;
    }

    let delay = if output.sources().restart_hold.is_some() {
        Some(Delay::RestartLoop)
    } else if output.is_starting() {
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
