//! One output. This module passes its sources to the priority table (`decision`), and turns the
//! result into calls of the driver.
//!
//! A command starts as an [attempt](super::attempt). The *failsafe* holds the output at its safe
//! level while the board has no quorum. Both are temporary, so there are three views:
//!
//! - `wanted` is the result of the whole table. The driver sets this level.
//! - `requested` ignores the failsafe, and the hold in a [restart loop](super::restart_loop).
//! - `intent` ignores the attempt too. This level is saved.
//!
//! `bugs` enables deliberate faults for tests.

use std::time::Duration;

use solder_base::types::{Bug, Bugs};

use super::attempt::{Attempt, Replies};
use super::cause::Cause;
use super::decision::{Decision, Sources, decide};
use super::driver::DriverState;
use super::limit::LimitState;
use super::link::ClusterLink;
use super::manual::Manual;
use super::readings::AutomationInputs;
use super::restart_loop::RestartState;
use super::rule_set::RuleSet;
use super::safety::{FailsafeState, Safety};
use super::timer::Deadlines;
use crate::{Action, DeviceName, KeyPart, Level, OutputRules};

/// An output may switch automatically this often in a row. After that, it is limited to one such
/// change per interval. This protects relays from a loop or a chattering contact.
const SWITCH_BURST: u32 = 20;
const SWITCH_INTERVAL: Duration = Duration::from_millis(750);

/// The end of a rate limit that `Bug::ThrottleLatches` has latched.
const NEVER: Duration = Duration::from_secs(u32::MAX as u64);

#[derive(Clone, Debug)]
pub(super) struct Output {
    /// The settings in the config file.
    pub(super) rules: OutputRules,
    pub(super) safety: Safety,
    pub(super) restarts: RestartState,
    pub(super) limit: LimitState,
    pub(super) manual: Manual,
    pub(super) automations: RuleSet,
    pub(super) attempt: Option<Attempt>,
    pub(super) replies: Replies,
    pub(super) driver: DriverState,
    /// The hardware is assumed to have its level. It is not driven until a command arrives or
    /// another level is wanted.
    pub(super) is_idle: bool,
    /// When the rate limit will allow a full burst again.
    burst_refilled_at: Duration,
    /// Counts the commands and changes of rules since the start. Each must be saved.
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
        let needs_quorum = rules.failsafe.is_some_and(|failsafe| failsafe.after.is_some());
        let starts_safe = needs_quorum && !has_synced && !bugs.has(Bug::RestartEndsFailsafe);
        let failsafe = if starts_safe { FailsafeState::Starting } else { FailsafeState::Inactive };

        Output {
            safety: Safety { failsafe, commanded_at: now, ..Safety::default() },
            restarts: RestartState::default(),
            limit: LimitState::default(),
            manual: Manual::new(rules.initial),
            automations: RuleSet::default(),
            attempt: None,
            replies: Replies::default(),
            driver: DriverState::new(is_program),
            is_idle: false,
            burst_refilled_at: Duration::ZERO,
            decisions: 0,
            rules,
            bugs,
        }
    }

    /// The devices that its automations and its limit read.
    pub(super) fn inputs(&self) -> impl Iterator<Item = &DeviceName> {
        self.automations.inputs().chain(self.limit.gates.devices())
    }

    /// The devices that the wire in this key and the limit read.
    pub(super) fn inputs_of_wire<'a>(
        &'a self,
        part: &'a KeyPart,
    ) -> impl Iterator<Item = &'a DeviceName> {
        let wire = self.automations.members.get(part);
        wire.into_iter()
            .flat_map(|wire| wire.definition.inputs(part))
            .chain(self.limit.gates.devices())
    }

    pub(super) fn has_window(&self) -> bool {
        self.automations.has_window() || self.limit.gates.has_window()
    }

    pub(super) fn uses_clock(&self) -> bool {
        let is_timer = |action| match action {
            Action::Timed(level, _) => !(level.is_on() && self.is_momentary()),
            _ => false,
        };

        self.has_window()
            || self.automations.has_threshold()
            || self.rules.rest.is_some()
            || self.manual.current.as_ref().is_some_and(|current| is_timer(current.action))
            || self.attempt.as_ref().is_some_and(|attempt| is_timer(attempt.action))
    }

    /// A momentary output only pulses, so its rules trigger it but never hold it on.
    pub(super) fn is_momentary(&self) -> bool {
        self.rules.pulse.is_some()
    }

    /// Tells whether the output has a limit, `off for` or `off keep`.
    pub(super) fn is_guarded(&self) -> bool {
        self.limit.exists() || self.manual.lasting_off().is_some()
    }

    /// Tells whether the output still has the state that it started with.
    pub(super) fn is_untouched(&self) -> bool {
        self.decisions == 0 && !self.has_attempt()
    }

    pub(super) fn sources(&self) -> Sources<'_> {
        let others = self.sources_without_hold();
        Sources { restart_hold: self.restart_hold(&others), ..others }
    }

    fn sources_without_hold(&self) -> Sources<'_> {
        let cutoff = if self.safety.is_overdue {
            Some(&Cause::LongestOn)
        } else {
            self.safety.is_resting.then_some(&Cause::Rest)
        };
        let limit_cause = if self.safety.is_stopping { &Cause::Shutdown } else { &Cause::Limit };

        Sources {
            cutoff,
            tripped_limit: self.is_limit_tripped().then_some(limit_cause),
            restart_hold: None,
            attempt: self.attempted(),
            lasting_off: self.manual.lasting_off().map(|off| &off.cause),
            retired: self.safety.retired.map(|retired| retired.level),
            failsafe: self.is_in_failsafe().then(|| self.rules.safe_level()),
            manual: self.manual.current.as_ref().map(|it| (it.action.level(), &it.cause)),
            block: self.safety.block.as_ref(),
            rules: self.automations.opinion().filter(|_| !self.is_momentary()),
            last_command: &self.manual.base,
        }
    }

    pub(super) fn wanted(&self) -> Level {
        decide(&self.sources()).level
    }

    pub(super) fn requested(&self) -> Decision<'_> {
        decide(&Sources { failsafe: None, ..self.sources_without_hold() })
    }

    pub(super) fn intent(&self) -> Decision<'_> {
        decide(&Sources { failsafe: None, attempt: None, ..self.sources_without_hold() })
    }

    /// The cause of the wanted level. The failsafe is named only if it makes a difference.
    pub(super) fn cause(&self) -> &Cause {
        let requested = self.requested();
        if requested.level == self.wanted() {
            requested.cause
        } else {
            decide(&self.sources()).cause
        }
    }

    /// Brings all sources up to date.
    pub(super) fn poll(
        &mut self,
        inputs: &AutomationInputs,
        link: &ClusterLink,
        timer: &mut Deadlines,
    ) {
        if self.safety.is_stopping {
            self.poll_attempt(timer);
            return;
        }

        self.enforce_limit(inputs, timer);
        self.poll_longest_on(timer);
        self.poll_attempt(timer);
        self.poll_failsafe(timer, link.has_quorum, link.since);
        self.poll_rules(inputs, timer);
        self.poll_override(&inputs.clock, timer);
        self.resume_after_limit(timer.now);
        self.settle_rules(timer);

        // `auto` waits for the wanted level, which may just have changed.
        self.poll_attempt(timer);
    }

    /// When the rate limit allows the next change. Each change moves `burst_refilled_at` one
    /// interval further ahead.
    pub(super) fn may_switch_at(&self) -> Duration {
        self.burst_refilled_at.saturating_sub(SWITCH_INTERVAL * (SWITCH_BURST - 1))
    }

    /// Tells whether the rate limit delays the wanted level.
    pub(super) fn is_throttled(&self, now: Duration) -> bool {
        self.may_switch_at() > now && self.counts_towards_rate_limit(self.wanted())
    }

    /// Clients' commands and the safe level are never delayed. A limit makes "off" the safe level.
    fn counts_towards_rate_limit(&self, level: Level) -> bool {
        if self.driver.confirmed == Some(level) || self.safety.is_stopping {
            return false;
        }

        if self.limit.exists() {
            level.is_on() && !matches!(self.cause(), Cause::Command(..))
        } else {
            level != self.rules.safe_level()
                && matches!(self.cause(), Cause::Wire(_) | Cause::Automation(_))
        }
    }

    pub(super) fn stays_idle(&self) -> bool {
        self.is_idle && self.driver.confirmed == Some(self.wanted())
    }

    /// Returns the level to drive now, if any, and records it as running. `may_switch_on` is the
    /// verdict of the interlock.
    pub(super) fn next_drive(
        &mut self,
        timer: &mut Deadlines,
        may_switch_on: bool,
    ) -> Option<Level> {
        if self.bugs.has(Bug::ThrottleLatches) && self.may_switch_at() > timer.now {
            self.burst_refilled_at = NEVER;
            return None;
        }

        self.is_idle = self.stays_idle();
        if self.is_idle || (self.is_safely_retired() && !self.safety.is_stopping) {
            return None;
        }
        if self.is_throttled(timer.now) {
            timer.wake_at(self.may_switch_at());
            return None;
        }

        let target = if may_switch_on { self.wanted() } else { Level::OFF };
        if !self.must_drive(target) || !self.driver.may_start(target, timer) {
            return None;
        }

        if self.counts_towards_rate_limit(target) {
            self.burst_refilled_at = self.burst_refilled_at.max(timer.now) + SWITCH_INTERVAL;
        }
        self.driver.start(target);
        Some(target)
    }

    fn must_drive(&self, target: Level) -> bool {
        let must_repeat = self.driver.must_repeat && target == self.wanted();
        if self.driver.confirmed != Some(target) || must_repeat {
            return true;
        }

        // After a program has failed, its previous level is repeated only where safety, a wire or a
        // command depends on it.
        let is_safe = target == self.rules.safe_level();
        let is_automated = !self.automations.members.is_empty();
        let needs_certainty = is_safe || !target.is_on() || is_automated || self.has_attempt();
        needs_certainty && !self.driver.is_certain
    }
}
