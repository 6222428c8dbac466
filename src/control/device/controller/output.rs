//! One output: what its sources want, and the limits that apply to it.
//!
//! The *intent* is the latest change among commands, wires and rules. It is saved, and the driver
//! retries it until it succeeds. A command first becomes an *attempt*, which takes precedence over
//! the intent. It replaces the intent only when the hardware has confirmed it. So a command that
//! fails leaves nothing behind that could take effect later. The exception is a command for the
//! safe level, which replaces the intent immediately.
//!
//! The level passes through these stages:
//!
//! 1. `requested`: the level of the attempt, or else of the intent.
//! 2. `wanted`: the same, unless the *failsafe* holds the output at its safe level because the
//!    board has no quorum.
//! 3. `next_drive`: what the driver sets, after interlocks, `longest-on` and the rate limit.
//!
//! A *wire* lets an input switch the output: it toggles it, follows the input, or *holds* it on for
//! a time after a press. *Runners* evaluate thresholds and schedules. An output *resumes its level*
//! after a restart unless its config forbids that or sets `longest-on`, an interlock or `pulse`.
//! `bugs` enables deliberate faults for tests.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::{Bug, Bugs};

use super::attempt::{Attempt, Replies};
use super::automation::Takeover;
use super::cause::Cause;
use super::driver::DriverState;
use super::runner::AutomationRunner;
use super::saved::SavedState;
use super::timer::Deadlines;
use super::wire::{Origin, WireRequest, WireRunner};
use crate::device::{Action, DeviceName, Failure, KeyPart, Level, OutputRules, Trigger};

/// Wires may switch an output away from its safe level this often in a row. After that, they are
/// limited to one such change per interval. This protects relays from a loop or a chattering
/// contact.
const WIRE_BURST: u32 = 20;
const WIRE_INTERVAL: Duration = Duration::from_millis(750);

/// The end of a rate limit that `Bug::ThrottleLatches` has latched.
const NEVER: Duration = Duration::from_secs(u32::MAX as u64);

/// The level that the output should keep. See the module comment for how an attempt becomes the
/// intent.
#[derive(Clone, Debug)]
pub(super) struct Intent {
    /// A level, or a timed level. Pulses and hold wires are timed levels.
    pub(super) action: Action,
    /// `None` for a timed level: hold wires decide when it ends.
    pub(super) deadline: Option<Duration>,
    pub(super) cause: Cause,
}

impl Intent {
    pub(super) fn level(level: Level, cause: Cause) -> Intent {
        Intent { action: Action::Level(level), deadline: None, cause }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FailsafeState {
    Inactive,
    /// The board has not reached the cluster since it started. The failsafe may have been active
    /// before.
    Starting,
    Active,
}

/// When an output was last asked to switch. The failsafe and interlocks depend on this.
#[derive(Clone, Debug)]
pub(super) struct Activity {
    /// The time of the last command or live change of a wire.
    pub(super) commanded_at: Duration,
    /// Like `commanded_at`, but thresholds and schedules count too.
    pub(super) switched_at: Duration,
}

#[derive(Clone, Debug)]
pub(super) struct Output {
    pub(super) rules: OutputRules,
    pub(super) driver: DriverState,
    pub(super) wires: BTreeMap<DeviceName, WireRunner>,
    pub(super) runners: BTreeMap<KeyPart, AutomationRunner>,
    pub(super) takeover: Takeover,
    pub(super) intent: Intent,
    pub(super) attempt: Option<Attempt>,
    pub(super) replies: Replies,
    pub(super) failsafe: FailsafeState,
    pub(super) activity: Activity,
    /// The intent has changed since the start.
    pub(super) is_decided: bool,
    /// The hardware is assumed to have its level. It is not driven until a command arrives or
    /// another level is wanted.
    pub(super) is_idle: bool,
    /// `longest-on` has expired, and the hardware has not confirmed "off" yet.
    pub(super) is_overdue: bool,
    /// When the rate limit for wires will allow a full burst again.
    burst_refilled_at: Duration,
    /// Counts the decisions that must be saved.
    pub(super) decisions: u64,
    pub(super) bugs: Bugs,
}

impl Output {
    pub(super) fn new(
        now: Duration,
        rules: OutputRules,
        is_program: bool,
        has_synced: bool,
        bugs: Bugs,
    ) -> Self {
        let starts_safe =
            rules.failsafe.is_some() && !has_synced && !bugs.has(Bug::RestartEndsFailsafe);

        Output {
            driver: DriverState::new(is_program),
            wires: BTreeMap::new(),
            runners: BTreeMap::new(),
            takeover: Takeover::default(),
            intent: Intent::level(rules.initial, Cause::Start(None)),
            attempt: None,
            replies: Replies::default(),
            failsafe: if starts_safe { FailsafeState::Starting } else { FailsafeState::Inactive },
            activity: Activity { commanded_at: now, switched_at: now },
            is_decided: false,
            is_idle: false,
            is_overdue: false,
            burst_refilled_at: Duration::ZERO,
            decisions: 0,
            rules,
            bugs,
        }
    }

    /// Continues from the state before a restart. Its deadlines have expired, because the board
    /// cannot tell how long it was off.
    pub(super) fn restore(&mut self, saved: &SavedState, by: Option<String>) {
        let restores = self.rules.resumes_level();
        if restores {
            let by = if saved.timed { None } else { by };
            self.intent = Intent::level(saved.level(), Cause::Start(by));
        }

        for (part, runner) in &mut self.runners {
            runner.restore(part, saved, restores);
        }

        for (input, runner) in &mut self.wires {
            // A wire acts when its level differs from `last_level`, so this value decides what it
            // does when it first sees its input after the restart ("catching up").
            runner.last_level = match runner.wire.trigger {
                Trigger::Toggle => None,
                // Only "off" is then a change, so catching up cannot switch this output on.
                Trigger::Follow if !restores => Some(true),
                // The hold time did not survive the restart.
                Trigger::Hold(_) if !restores || saved.timed => Some(false),
                _ => saved.wire_level(input),
            };

            if self.bugs.has(Bug::WireForgets) {
                runner.is_overridden = true;
                runner.last_level = None;
            }
        }
    }

    /// The intent and the values of the wires. `seen` and `version` are left for the caller.
    pub(super) fn to_saved(&self) -> SavedState {
        let timed = self.has_deadline() && !self.bugs.has(Bug::TimedSavedAsOn);
        let level = if timed { Level::OFF } else { self.intent.action.level() };
        let mut saved =
            SavedState { millionths: level.as_millionths(), timed, ..SavedState::default() };

        for (input, runner) in &self.wires {
            if let Some(is_on) = runner.last_level {
                saved.wires.insert(input.to_string(), is_on);
            }
        }
        for (part, runner) in &self.runners {
            runner.save(part, &mut saved);
        }
        saved
    }

    /// The devices that its automations read.
    pub(super) fn inputs(&self) -> impl Iterator<Item = &DeviceName> {
        self.wires.keys().chain(self.runner_inputs())
    }

    /// The devices that its thresholds and its schedule read.
    pub(super) fn runner_inputs(&self) -> impl Iterator<Item = &DeviceName> {
        self.runners.iter().flat_map(|(part, runner)| runner.automation.inputs(part))
    }

    /// Tells whether the output relies on this process to switch it off: by a timer, a hold wire or
    /// an automation.
    pub(super) fn has_deadline(&self) -> bool {
        let is_timed = |action| !matches!(action, Action::Level(_));
        self.depends_on_automation()
            || is_timed(self.intent.action)
            || self.attempt.as_ref().is_some_and(|attempt| is_timed(attempt.action))
    }

    /// Tells whether the intent is only the "off" at the end of a timer, a hold time or an
    /// automation.
    pub(super) fn has_timer_ended(&self) -> bool {
        match &self.intent.cause {
            Cause::Deadline | Cause::AutomationEnded => true,
            Cause::Wire(input) => {
                let is_hold = self.wires.get(input).is_some_and(WireRunner::is_hold_wire);
                is_hold && !self.intent.action.level().is_on()
            }
            _ => false,
        }
    }

    pub(super) fn has_attempt(&self) -> bool {
        self.attempt.is_some()
    }

    pub(super) fn is_in_failsafe(&self) -> bool {
        self.failsafe != FailsafeState::Inactive && self.attempt.is_none()
    }

    pub(super) fn is_starting(&self) -> bool {
        self.is_in_failsafe() && self.failsafe == FailsafeState::Starting
    }

    /// The level that the sources request, before the failsafe applies.
    pub(super) fn requested(&self) -> Level {
        match &self.attempt {
            Some(attempt) => attempt.action.level(),
            None => self.intent.action.level(),
        }
    }

    /// The level that the hardware should have, before interlocks and rate limits apply.
    pub(super) fn wanted(&self) -> Level {
        if self.is_in_failsafe() { self.rules.safe_level() } else { self.requested() }
    }

    pub(super) fn cause(&self) -> &Cause {
        match &self.attempt {
            Some(attempt) => &attempt.cause,
            None if self.is_in_failsafe() && self.wanted() != self.requested() => &Cause::Failsafe,
            None => &self.intent.cause,
        }
    }

    /// Replaces the intent, and ends an attempt.
    pub(super) fn decide(&mut self, action: Action, cause: Cause) {
        self.abort_attempt(Failure::Overridden { by: cause.name() });

        self.intent = Intent { action, deadline: None, cause };
        self.is_decided = true;
        self.decisions += 1;
        self.end_idle_unless_at(action.level());
    }

    /// An idle output must be driven as soon as it should have another level.
    fn end_idle_unless_at(&mut self, level: Level) {
        if self.driver.confirmed != Some(level) {
            self.is_idle = false;
        }
    }

    pub(super) fn apply_wire_change(
        &mut self,
        now: Duration,
        input: &DeviceName,
        change: WireRequest,
    ) {
        let (is_on, origin) = match change {
            WireRequest::Toggle => (!self.wanted().is_on(), Origin::Live),
            WireRequest::Level(is_on, origin) => (is_on, origin),
        };

        let action = match self.wires[input].wire.trigger {
            Trigger::Hold(time) if is_on => Action::Timed(Level::ON, time),
            // The output stays on until the last hold wire lets go.
            Trigger::Hold(_) if self.wires.values().any(WireRunner::is_holding) => return,
            _ => Action::Level(is_on.into()),
        };
        self.apply_change(now, action, Cause::Wire(input.clone()), origin);
    }

    /// Acts on a change of a wire, a threshold or a schedule.
    ///
    /// A change is *fresh* if an input has just changed (`Live`). It is never fresh if it happened
    /// at an unknown time (`CatchUp`). Other changes are fresh unless the failsafe is active.
    ///
    /// - A momentary output pulses on a fresh "on", unless that is only a fallback or the rate
    ///   limit is reached.
    /// - An output that does not resume its level ignores an "on" that is not fresh.
    /// - Every other change becomes the intent. A `Live` change also ends the failsafe, as a
    ///   command does.
    pub(super) fn apply_change(
        &mut self,
        now: Duration,
        action: Action,
        cause: Cause,
        origin: Origin,
    ) {
        let is_on = action.level().is_on();
        let is_fresh = match origin {
            Origin::Live => true,
            Origin::CatchUp => false,
            Origin::Timely | Origin::Fallback => !self.is_in_failsafe(),
        };

        if self.rules.pulse.is_some() {
            let is_triggered = is_on && is_fresh && origin != Origin::Fallback;
            if is_triggered && self.wire_ready_at() <= now {
                self.start_command(now, Action::Pulse, cause, None);
            }
            return;
        }

        if is_on && !is_fresh && !self.rules.resumes_level() {
            return;
        }

        if origin == Origin::Live || matches!(cause, Cause::Automation(_)) {
            self.activity.switched_at = now;
        }
        self.decide(action, cause);
        if origin == Origin::Live {
            self.activity.commanded_at = now;
            self.failsafe = FailsafeState::Inactive;
        }
    }

    /// Applies the rules that depend on time. The quorum was gained or lost at `since`.
    pub(super) fn poll(&mut self, timer: &mut Deadlines, has_quorum: bool, since: Duration) {
        while let Some((input, request)) = self.next_wire_request(timer) {
            self.apply_wire_change(timer.now, &input, request);
        }

        self.poll_attempt(timer);
        self.poll_deadline(timer);
        self.poll_longest_on(timer);
        self.poll_failsafe(timer, has_quorum, since);
    }

    /// Polls the wires until one has a request, and returns that with the wire's input.
    fn next_wire_request(&mut self, timer: &mut Deadlines) -> Option<(DeviceName, WireRequest)> {
        for (input, runner) in &mut self.wires {
            if let Some(request) = runner.poll(timer) {
                return Some((input.clone(), request));
            }
        }
        None
    }

    /// Switches the output off when a timed level has ended.
    fn poll_deadline(&mut self, timer: &mut Deadlines) {
        let has_expired = match (self.intent.action, self.intent.deadline) {
            (Action::Level(_), _) => false,
            (_, Some(deadline)) => timer.is_due(deadline),
            (_, None) => !self.wires.values().any(WireRunner::is_holding),
        };

        if has_expired {
            // An attempt is newer than the timed level, so it continues.
            let attempt = self.attempt.take();
            self.decide(Action::Level(Level::OFF), Cause::Deadline);
            self.attempt = attempt;
        }
    }

    /// Switches the output off when the hardware has been on for `longest-on`.
    fn poll_longest_on(&mut self, timer: &mut Deadlines) {
        let is_overdue = match (self.driver.on_since, self.rules.longest_on) {
            (Some(since), Some(longest)) => timer.is_due(since + longest),
            _ => false,
        };

        if is_overdue && !self.is_overdue && self.requested().is_on() {
            self.decide(Action::Level(Level::OFF), Cause::LongestOn);
        }
        self.is_overdue = is_overdue;
    }

    /// The failsafe starts when there has been neither a quorum nor a command for `failsafe.after`.
    /// It ends when the quorum has been back for the same time.
    fn poll_failsafe(&mut self, timer: &mut Deadlines, has_quorum: bool, since: Duration) {
        let Some(failsafe) = self.rules.failsafe else { return };

        let is_recovering = has_quorum && self.failsafe == FailsafeState::Active;
        if is_recovering && timer.is_due(since + failsafe.after) {
            self.failsafe = FailsafeState::Inactive;
        }

        let is_pending = !has_quorum && !self.is_in_failsafe();
        let unattended_since = since.max(self.activity.commanded_at);
        if is_pending && timer.is_due(unattended_since + failsafe.after) {
            self.abort_attempt(Failure::Failsafe);
            if !self.rules.resumes_level() && self.requested().is_on() {
                self.decide(Action::Level(Level::OFF), Cause::Failsafe);
            }
            self.failsafe = FailsafeState::Active;
            self.end_idle_unless_at(failsafe.level);
        }
    }

    /// The board has reached the cluster, so the failsafe that it started with ends.
    pub(super) fn end_startup(&mut self) {
        if self.failsafe == FailsafeState::Starting {
            self.failsafe = FailsafeState::Inactive;
        }
        self.end_idle_unless_at(self.wanted());
    }

    /// When the rate limit allows the next change. Each change moves `burst_refilled_at` one
    /// interval further ahead.
    fn wire_ready_at(&self) -> Duration {
        self.burst_refilled_at.saturating_sub(WIRE_INTERVAL * (WIRE_BURST - 1))
    }

    /// Tells whether the rate limit delays what a wire wants. It never delays the safe level.
    pub(super) fn is_throttled(&self, now: Duration) -> bool {
        let wanted = self.wanted();
        let is_change = self.driver.confirmed != Some(wanted);
        is_change && self.counts_towards_rate_limit(wanted) && self.wire_ready_at() > now
    }

    fn counts_towards_rate_limit(&self, level: Level) -> bool {
        let is_automatic = matches!(self.cause(), Cause::Wire(_) | Cause::Automation(_));
        is_automatic && level != self.rules.safe_level()
    }

    /// Returns the level to drive now, if any, and records it as running. `may_switch_on` is the
    /// verdict of the interlock.
    pub(super) fn next_drive(
        &mut self,
        timer: &mut Deadlines,
        may_switch_on: bool,
    ) -> Option<Level> {
        if self.bugs.has(Bug::ThrottleLatches) && self.wire_ready_at() > timer.now {
            self.burst_refilled_at = NEVER;
            return None;
        }
        if self.is_idle {
            return None;
        }
        if self.is_throttled(timer.now) {
            timer.wake_at(self.wire_ready_at());
            return None;
        }

        let target = if may_switch_on && !self.is_overdue { self.wanted() } else { Level::OFF };
        if !self.must_drive(target) || !self.driver.may_start(target, timer) {
            return None;
        }

        if self.counts_towards_rate_limit(target) {
            self.burst_refilled_at = self.burst_refilled_at.max(timer.now) + WIRE_INTERVAL;
        }
        self.driver.running = Some(target);
        Some(target)
    }

    fn must_drive(&self, target: Level) -> bool {
        if self.driver.confirmed != Some(target) {
            return true;
        }

        // After a program has failed, its previous level is repeated only where safety, a wire or a
        // command depends on it.
        let is_safe = target == self.rules.safe_level();
        let is_automated = !self.wires.is_empty() || !self.runners.is_empty();
        let needs_certainty = is_safe || !target.is_on() || is_automated || self.has_attempt();
        needs_certainty && !self.driver.is_certain
    }

    /// Ends all activity before the process exits. Outputs whose safety depends on this process go
    /// to their safe level.
    pub(super) fn shut_down(&mut self) {
        self.abort_attempt(Failure::ShuttingDown);
        if self.bugs.has(Bug::StopLeavesOn) {
            return;
        }

        let is_timed = self.has_deadline();
        let must_go_off = !self.rules.resumes_level() && self.rules.needs_supervision();
        if is_timed || must_go_off {
            self.decide(Action::Level(Level::OFF), Cause::Shutdown);
        }
        if self.rules.failsafe.is_some() {
            self.failsafe = FailsafeState::Active;
        }

        self.stop_automations(is_timed);

        if self.wanted() == self.rules.safe_level() {
            self.driver.retry_now();
        }
    }

    /// `is_timed`: the output relied on this process to switch it off, so it goes off now.
    fn stop_automations(&mut self, is_timed: bool) {
        if is_timed {
            for runner in self.runners.values_mut() {
                runner.interrupt();
            }
        }

        // The wires keep their values, so after the restart they act on inputs that changed during
        // the downtime.
        for runner in self.wires.values_mut() {
            runner.is_frozen = true;
            if is_timed && runner.is_holding() {
                runner.last_level = Some(false);
            }
        }
    }

    /// Tells whether the driver has nothing more to do before the process exits.
    pub(super) fn is_ready_to_exit(&self) -> bool {
        let safe = self.rules.safe_level();
        let has_tried = self.driver.is_settled_at(safe) || self.driver.has_failed(safe);
        self.driver.running.is_none() && (self.is_idle || self.wanted() != safe || has_tried)
    }
}
