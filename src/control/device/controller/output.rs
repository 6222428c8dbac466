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

use solder_base::types::{Bug, Bugs, Revision};

use super::automation::AutomationRunner;
use super::driver::DriverState;
use super::saved::SavedState;
use super::timer::Deadlines;
use super::wire::{Origin, WireRequest, WireRunner};
use crate::device::remote::EXECUTION_TIMEOUT;
use crate::device::{Action, DeviceName, KeyPart, Level, Outcome, OutputRules, Trigger};

/// Wires may switch an output away from its safe level this often in a row. After that, they are
/// limited to one such change per interval. This protects relays from a loop or a chattering
/// contact.
const WIRE_BURST: u32 = 20;
const WIRE_INTERVAL: Duration = Duration::from_millis(750);

/// A pulse command is answered when the pulse has ended, so that the next one can follow. Longer
/// pulses are answered at their start.
const AWAITED_PULSE_MAX: Duration = Duration::from_secs(5);

/// The maximum number of identical commands that wait for one attempt.
const WAITERS_MAX: usize = 16;

pub(super) const ERROR_REPLACED: &str = "another command replaced it";
pub(super) const ERROR_PULSING: &str = "a pulse is already running";
const ERROR_NOT_MOMENTARY: &str =
    "it has no `pulse` in its config. Use `solder gpio set ... on --for 500ms` instead";
const ERROR_MOMENTARY: &str = "it is a momentary output. Use `solder gpio pulse` instead";

/// The reason why an output should have its level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The name of whatever switched the output before the restart, if that is known.
    Start(Option<String>),
    /// The client's name, and the revision of `set` unless the command was given on this board.
    Command(String, Option<Revision>),
    Wire(DeviceName),
    /// The threshold or schedule in this key.
    Automation(KeyPart),
    /// The automation that had switched the output on was paused or removed.
    AutomationEnded,
    Deadline,
    LongestOn,
    Interlock(String),
    Failsafe,
    Shutdown,
}

impl Cause {
    /// The field `by` of reports, and the value of the key `reason`.
    pub(super) fn name(&self) -> String {
        match self {
            Cause::Start(None) => super::STARTUP_CAUSE.to_owned(),
            Cause::Start(Some(name)) | Cause::Command(name, _) => name.clone(),
            Cause::Wire(input) => format!("wire from {input}"),
            Cause::Automation(KeyPart::Wire(sensor)) => format!("threshold on {sensor}"),
            Cause::Automation(_) => "schedule".to_owned(),
            Cause::AutomationEnded => "the end of an automation".to_owned(),
            Cause::Deadline => "timer".to_owned(),
            Cause::LongestOn => "rule longest-on".to_owned(),
            Cause::Interlock(other) => format!("interlock with {other}"),
            Cause::Failsafe => "rule failsafe".to_owned(),
            Cause::Shutdown => "shutdown".to_owned(),
        }
    }

    /// The field `cause` of reports.
    pub(super) fn description(&self) -> String {
        match self {
            Cause::Start(_) => String::new(),
            Cause::Command(_, Some(revision)) => format!("command of revision {revision}"),
            Cause::Command(_, None) => "command on the board itself".to_owned(),
            Cause::LongestOn => "it was on for the longest time that its board allows".to_owned(),
            Cause::Failsafe => "failsafe: the board is cut off from the cluster".to_owned(),
            other => other.name(),
        }
    }
}

/// The recipient of the result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Waiter {
    Local(u64),
    /// The command of this revision of `set`.
    Remote(Revision),
}

/// The level that the output should keep. See the module comment for how an attempt becomes the
/// intent.
#[derive(Clone, Debug)]
pub(super) struct Intent {
    /// A level, or a timed level. Pulses and hold wires are timed levels.
    pub(super) action: Action,
    /// `None` for a timed level: hold wires decide when it ends.
    deadline: Option<Duration>,
    pub(super) cause: Cause,
}

impl Intent {
    fn level(level: Level, cause: Cause) -> Intent {
        Intent { action: Action::Level(level), deadline: None, cause }
    }
}

/// A command that the hardware has not confirmed yet.
#[derive(Clone, Debug)]
struct Attempt {
    action: Action,
    cause: Cause,
    waiters: Vec<Waiter>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FailsafeState {
    Inactive,
    /// The board has not reached the cluster since it started. The failsafe may have been active
    /// before.
    Starting,
    Active,
}

#[derive(Clone, Debug)]
pub(super) struct Output {
    pub(super) rules: OutputRules,
    pub(super) driver: DriverState,
    pub(super) wires: BTreeMap<DeviceName, WireRunner>,
    pub(super) runners: BTreeMap<KeyPart, AutomationRunner>,
    /// When thresholds take over from an override.
    pub(super) takeover_at: Option<Duration>,
    /// `decisions` when `takeover_at` was last updated.
    pub(super) decisions_seen: u64,
    pub(super) intent: Intent,
    attempt: Option<Attempt>,
    /// The clients that wait for the end of a pulse.
    pub(super) pulse_waiters: Vec<Waiter>,
    /// Results that the controller has not delivered yet.
    pub(super) results: Vec<(Waiter, Outcome)>,
    failsafe: FailsafeState,
    /// The time of the last command or live change of a wire.
    commanded_at: Duration,
    /// Like `commanded_at`, but thresholds and schedules count too.
    pub(super) switched_at: Duration,
    /// The intent has changed since the start.
    pub(super) is_decided: bool,
    /// The hardware is assumed to have its level. It is not driven until a command arrives or
    /// another level is wanted.
    pub(super) is_idle: bool,
    /// `longest-on` has expired, and the hardware has not confirmed "off" yet.
    is_overdue: bool,
    /// When the rate limit for wires will allow a full burst again.
    burst_refilled_at: Duration,
    /// Counts the decisions that must be saved.
    pub(super) decisions: u64,
    bugs: Bugs,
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
            takeover_at: None,
            decisions_seen: 0,
            intent: Intent::level(rules.initial, Cause::Start(None)),
            attempt: None,
            pulse_waiters: Vec::new(),
            results: Vec::new(),
            failsafe: if starts_safe { FailsafeState::Starting } else { FailsafeState::Inactive },
            commanded_at: now,
            switched_at: now,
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
            self.intent = Intent::level(saved.level(), Cause::Start(by.filter(|_| !saved.timed)));
        }
        self.runners.iter_mut().for_each(|(part, runner)| runner.restore(part, saved, restores));
        for (input, source) in &mut self.wires {
            // A wire acts when its level differs from `last_level`, so this value decides what it
            // does when it first sees its input after the restart ("catching up").
            let value = match source.wire.trigger {
                Trigger::Toggle => None,
                // Only "off" is then a change, so catching up cannot switch this output on.
                Trigger::Follow if !restores => Some(true),
                // The hold time did not survive the restart.
                Trigger::Hold(_) if !restores || saved.timed => Some(false),
                _ => saved.wires.get(&input.to_string()).copied(),
            };
            source.is_overridden |= self.bugs.has(Bug::WireForgets);
            source.last_level = value.filter(|_| !self.bugs.has(Bug::WireForgets));
        }
    }

    /// The intent and the values of the wires. `seen` and `version` are left for the caller.
    pub(super) fn to_saved(&self) -> SavedState {
        let timed = self.has_deadline() && !self.bugs.has(Bug::TimedSavedAsOn);
        let wires = self
            .wires
            .iter()
            .filter_map(|(input, wire)| Some((input.to_string(), wire.last_level?)));
        let level = if timed { Level::OFF } else { self.intent.action.level() };
        let millionths = level.as_millionths();
        let mut saved =
            SavedState { millionths, timed, wires: wires.collect(), ..SavedState::default() };
        self.runners.iter().for_each(|(part, runner)| runner.save(part, &mut saved));
        saved
    }

    /// The devices that its automations read.
    pub(super) fn inputs(&self) -> impl Iterator<Item = &DeviceName> {
        let runner_inputs =
            self.runners.iter().flat_map(|(part, runner)| runner.automation.inputs(part));
        self.wires.keys().chain(runner_inputs)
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
        let trigger = |input| self.wires.get(input).map(|runner| runner.wire.trigger);
        let is_hold = |input| matches!(trigger(input), Some(Trigger::Hold(_)));
        match &self.intent.cause {
            Cause::Wire(input) => is_hold(input) && !self.intent.action.level().is_on(),
            cause => matches!(cause, Cause::Deadline | Cause::AutomationEnded),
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
        self.attempt.as_ref().map_or(self.intent.action, |attempt| attempt.action).level()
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
        self.abort_attempt(&format!("it was overridden by {}", cause.name()));
        self.intent = Intent { action, deadline: None, cause };
        self.is_decided = true;
        self.is_idle &= self.driver.confirmed == Some(action.level());
        self.decisions += 1;
    }

    /// Ends the attempt without success. Its outcome is unknown if it may still take effect: the
    /// driver is running, or the command is for the safe level and has already become the intent.
    pub(super) fn abort_attempt(&mut self, reason: &str) {
        let Some(attempt) = self.attempt.take() else { return };
        let may_act = self.driver.running.is_some() || self.is_safe(attempt.action);
        let outcome = if may_act { Outcome::Unknown } else { Outcome::Failed };
        self.results
            .extend(attempt.waiters.iter().map(|waiter| (*waiter, outcome(reason.to_owned()))));
        if self.bugs.has(Bug::FailedCommandStays) {
            self.intent = Intent::level(attempt.action.level(), attempt.cause);
        }
    }

    fn is_safe(&self, action: Action) -> bool {
        action.is_safe(self.rules.safe_level())
    }

    /// Checks a command against the rules, and returns what it means for this output.
    pub(super) fn interpret(&self, action: Action) -> Result<Action, &'static str> {
        match (action, self.rules.pulse) {
            (Action::Pulse, None) => Err(ERROR_NOT_MOMENTARY),
            (Action::Pulse | Action::Level(Level::ON), Some(_)) => Ok(Action::Pulse),
            (action, Some(_)) if action.level().is_on() => Err(ERROR_MOMENTARY),
            (action, _) => Ok(action),
        }
    }

    /// Starts a command that `interpret` has accepted. A pulse is rejected while another runs. A
    /// command that equals the running attempt shares its result, and any other command replaces
    /// that attempt.
    pub(super) fn start_command(
        &mut self,
        now: Duration,
        action: Action,
        cause: Cause,
        waiter: Option<Waiter>,
    ) {
        if action == Action::Pulse && self.is_pulsing() {
            return self
                .results
                .extend(waiter.map(|waiter| (waiter, Outcome::Failed(ERROR_PULSING.into()))));
        }
        if let Some(attempt) = &mut self.attempt
            && attempt.action == action
            && attempt.waiters.len() < WAITERS_MAX
        {
            return attempt.waiters.extend(waiter);
        }
        if self.is_safe(action) {
            self.decide(Action::Level(action.level()), cause.clone());
        }
        self.abort_attempt(ERROR_REPLACED);
        self.attempt = Some(Attempt { action, cause, waiters: waiter.into_iter().collect() });
        (self.commanded_at, self.switched_at, self.is_idle) = (now, now, false);
        self.wires.values_mut().for_each(|source| source.is_overridden = true);
        self.driver.retry_now();
    }

    fn is_pulsing(&self) -> bool {
        self.wanted().is_on()
            || self.driver.running.map_or(self.driver.on_since.is_some(), Level::is_on)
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
        let is_fresh =
            origin == Origin::Live || origin != Origin::CatchUp && !self.is_in_failsafe();
        if self.rules.pulse.is_some() {
            if is_on && is_fresh && origin != Origin::Fallback && self.wire_ready_at() <= now {
                self.start_command(now, Action::Pulse, cause, None);
            }
            return;
        }
        if is_on && !is_fresh && !self.rules.resumes_level() {
            return;
        }
        if origin == Origin::Live || matches!(cause, Cause::Automation(_)) {
            self.switched_at = now;
        }
        self.decide(action, cause);
        if origin == Origin::Live {
            (self.commanded_at, self.failsafe) = (now, FailsafeState::Inactive);
        }
    }

    /// Applies the rules that depend on time. The quorum was gained or lost at `since`.
    pub(super) fn poll(&mut self, timer: &mut Deadlines, has_quorum: bool, since: Duration) {
        let now = timer.now;
        let mut poll_wire = |(input, wire): (&DeviceName, &mut WireRunner)| {
            Some((wire.poll(timer)?, input.clone()))
        };
        while let Some((change, input)) = self.wires.iter_mut().find_map(&mut poll_wire) {
            self.apply_wire_change(now, &input, change);
        }
        self.confirm_attempt(timer);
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
        let limit =
            self.driver.on_since.zip(self.rules.longest_on).map(|(since, longest)| since + longest);
        let is_overdue = limit.is_some_and(|limit| timer.is_due(limit));
        if is_overdue && !self.is_overdue && self.requested().is_on() {
            self.decide(Action::Level(Level::OFF), Cause::LongestOn);
        }
        self.is_overdue = is_overdue;
        self.poll_failsafe(timer, has_quorum, since);
    }

    /// The failsafe starts when there has been neither a quorum nor a command for `failsafe.after`.
    /// It ends when the quorum has been back for the same time.
    fn poll_failsafe(&mut self, timer: &mut Deadlines, has_quorum: bool, since: Duration) {
        let Some(failsafe) = self.rules.failsafe else { return };
        if self.failsafe == FailsafeState::Active
            && has_quorum
            && timer.is_due(since + failsafe.after)
        {
            self.failsafe = FailsafeState::Inactive;
        }
        let is_pending = !has_quorum && !self.is_in_failsafe();
        if is_pending && timer.is_due(since.max(self.commanded_at) + failsafe.after) {
            self.abort_attempt("the failsafe took over");
            if !self.rules.resumes_level() && self.requested().is_on() {
                self.decide(Action::Level(Level::OFF), Cause::Failsafe);
            }
            self.failsafe = FailsafeState::Active;
            self.is_idle &= self.driver.confirmed == Some(failsafe.level);
        }
    }

    /// The board has reached the cluster, so the failsafe that it started with ends.
    pub(super) fn end_startup(&mut self) {
        if self.failsafe == FailsafeState::Starting {
            self.failsafe = FailsafeState::Inactive;
        }
        self.is_idle &= self.driver.confirmed == Some(self.wanted());
    }

    /// Turns a confirmed attempt into the intent, and answers its waiters. The time of a timed
    /// level starts now. An attempt that takes too long continues, but its waiters receive an
    /// unknown outcome.
    fn confirm_attempt(&mut self, timer: &mut Deadlines) {
        if self.driver.is_settled_at(Level::OFF) {
            self.results.extend(self.pulse_waiters.drain(..).map(|waiter| (waiter, Outcome::Done)));
        }
        let is_blocked = self.is_overdue && self.requested().is_on();
        let is_confirmed = !is_blocked && self.driver.is_settled_at(self.requested());
        if let Some(attempt) = self.attempt.take_if(|_| is_confirmed) {
            let action = match (attempt.action, self.rules.pulse) {
                (Action::Pulse, Some(length)) => Action::Timed(Level::ON, length),
                (action, _) => action,
            };
            self.decide(action, attempt.cause);
            self.failsafe = FailsafeState::Inactive;
            if let Action::Timed(_, time) = action {
                self.intent.deadline = Some(timer.now + time);
            }
            if attempt.action == Action::Pulse && self.rules.pulse <= Some(AWAITED_PULSE_MAX) {
                self.pulse_waiters = attempt.waiters;
            } else {
                self.results
                    .extend(attempt.waiters.into_iter().map(|waiter| (waiter, Outcome::Done)));
            }
        }
        if let Some(attempt) = &mut self.attempt
            && timer.is_due(self.commanded_at + EXECUTION_TIMEOUT)
        {
            let outcome = Outcome::Unknown(
                "the command is still waiting for a program or an interlock".into(),
            );
            self.results.extend(attempt.waiters.drain(..).map(|waiter| (waiter, outcome.clone())));
        }
    }

    /// When the rate limit allows the next change. Each change moves `burst_refilled_at` one
    /// interval further ahead.
    fn wire_ready_at(&self) -> Duration {
        self.burst_refilled_at.saturating_sub(WIRE_INTERVAL * (WIRE_BURST - 1))
    }

    /// Tells whether the rate limit delays what a wire wants. It never delays the safe level.
    pub(super) fn is_throttled(&self, now: Duration) -> bool {
        let is_limited =
            ![Some(self.rules.safe_level()), self.driver.confirmed].contains(&Some(self.wanted()));
        is_limited
            && matches!(self.cause(), Cause::Wire(_) | Cause::Automation(_))
            && self.wire_ready_at() > now
    }

    /// Returns the level to drive now, if any, and records it as running. `may_switch_on` is the
    /// verdict of the interlock.
    pub(super) fn next_drive(
        &mut self,
        timer: &mut Deadlines,
        may_switch_on: bool,
    ) -> Option<Level> {
        let has_latched = self.bugs.has(Bug::ThrottleLatches) && self.wire_ready_at() > timer.now;
        if has_latched {
            self.burst_refilled_at = Duration::from_secs(u32::MAX.into());
        }
        if self.is_idle
            || has_latched
            || self.is_throttled(timer.now) && !timer.is_due(self.wire_ready_at())
        {
            return None;
        }
        let target = if may_switch_on && !self.is_overdue { self.wanted() } else { Level::OFF };
        // After a program has failed, its previous level is repeated only where safety, a wire or a
        // command depends on it.
        let is_safe = target == self.rules.safe_level();
        let is_automated = !self.wires.is_empty() || !self.runners.is_empty();
        let needs_certainty = is_safe || !target.is_on() || is_automated || self.has_attempt();
        let is_settled =
            self.driver.confirmed == Some(target) && (self.driver.is_certain || !needs_certainty);
        if is_settled || !self.driver.may_start(target, timer) {
            return None;
        }
        if !is_safe && matches!(self.cause(), Cause::Wire(_) | Cause::Automation(_)) {
            self.burst_refilled_at = self.burst_refilled_at.max(timer.now) + WIRE_INTERVAL;
        }
        self.driver.running = Some(target);
        Some(target)
    }

    /// The driver could not set `level`.
    pub(super) fn drive_failed(&mut self, level: Level, error: &str) {
        let retrying =
            format!("{error}. Solder keeps trying to switch it {}", self.rules.safe_level());
        let unknown = |waiter| (waiter, Outcome::Unknown(retrying.clone()));
        self.results.extend(self.pulse_waiters.drain(..).map(unknown));
        let Some(action) = self.attempt.as_ref().map(|attempt| attempt.action) else { return };
        if action.level() == level || action == Action::Pulse || self.is_overdue {
            let is_retried = action.level() == level && self.is_safe(action);
            self.abort_attempt(if is_retried { &retrying } else { error });
        }
    }

    /// Ends all activity before the process exits. Outputs whose safety depends on this process go
    /// to their safe level.
    pub(super) fn shut_down(&mut self) {
        self.abort_attempt("Solder is shutting down");
        let is_timed = self.has_deadline();
        if self.bugs.has(Bug::StopLeavesOn) {
            return;
        }
        if is_timed || !self.rules.resumes_level() && self.rules.needs_supervision() {
            self.decide(Action::Level(Level::OFF), Cause::Shutdown);
        }
        if self.rules.failsafe.is_some() {
            self.failsafe = FailsafeState::Active;
        }
        self.runners.values_mut().filter(|_| is_timed).for_each(AutomationRunner::interrupt);
        // The wires keep their values, so after the restart they act on inputs that changed during
        // the downtime.
        for source in self.wires.values_mut() {
            source.is_frozen = true;
            if is_timed && source.is_holding() {
                source.last_level = Some(false);
            }
        }
        if self.wanted() == self.rules.safe_level() {
            self.driver.retry_now();
        }
    }

    /// Tells whether the driver has nothing more to do before the process exits.
    pub(super) fn is_ready_to_exit(&self) -> bool {
        let safe = self.rules.safe_level();
        let has_tried = self.driver.is_settled_at(safe) || self.driver.has_failed(safe);
        self.driver.running.is_none() && (self.is_idle || self.wanted() != safe || has_tried)
    }
}
