//! Decides which level one output gets, and when. Its sources go to the priority table
//! (`decision`), and `drive` turns the result into calls of the driver.
//!
//! A command starts as an [attempt]. The *failsafe* holds the output at its safe
//! level while the board is cut off. Both are temporary, so there are three views:
//!
//! - `wanted` is the result of the whole table. The driver sets this level.
//! - `requested` ignores the failsafe, and the hold in a [restart loop](restart_loop).
//! - `intent` ignores the attempt too. This level is saved.
//!
//! `bugs` enables deliberate faults for tests.

mod attempt;
mod decision;
mod drive;
mod explain;
mod group_override;
mod interlock;
mod kept_off;
mod limit;
mod loading;
mod manual;
mod missed;
mod restart_loop;
mod resume;
mod retired;
mod rule_changes;
mod safety;
mod start;
mod start_level;
mod trust;
mod wire_requests;

use std::time::Duration;

pub(super) use self::attempt::Waiter;
use self::attempt::{Attempt, Replies};
use self::decision::{Decision, Sources, decide};
pub(super) use self::explain::Pending;
use self::interlock::InterlockState;
pub(super) use self::interlock::Interlocks;
pub(super) use self::kept_off::Hold;
use self::kept_off::KeptOff;
use self::limit::LimitState;
pub(super) use self::loading::LoadedRules;
use self::manual::Manual;
use self::missed::WindowWatch;
pub use self::missed::{MissReason, MissedRule};
use self::restart_loop::RestartState;
pub use self::restart_loop::{FIRST_HOLD, RestartCounts, Restarts};
use self::retired::RetiredOutput;
use self::safety::Safety;
pub(super) use self::start::Provenance;
pub use self::start_level::{OutputMemory, StartLevel, start_level};
use crate::controller::cluster::ClusterLink;
use crate::controller::common::{Cause, Deadlines};
use crate::controller::conditions::Readings;
use crate::controller::driver::DriverState;
use crate::controller::rules::RuleSet;
use crate::{Action, DeviceBug, DeviceBugs, DeviceName, KeyPart, Level, OutputRules, Priority};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Output {
    /// The settings in the config file.
    settings: OutputRules,
    safety: Safety,
    restarts: RestartState,
    limit: LimitState,
    manual: Manual,
    rules: RuleSet,
    windows: WindowWatch,
    interlock: InterlockState,
    retired: Option<RetiredOutput>,
    /// The process is about to exit.
    is_stopping: bool,
    kept_off: KeptOff,
    /// A command had the output on, a stop or a start has ended that, and it has been off since.
    is_cut_short: bool,
    /// See `SavedState::from_backup`.
    is_from_backup: bool,
    is_virtual: bool,
    attempt: Option<Attempt>,
    replies: Replies,
    driver: DriverState,
    /// The hardware is assumed to have its level. It is not driven until a command arrives or
    /// another level is wanted.
    is_idle: bool,
    /// When the rate limit will allow a full burst again.
    burst_refilled_at: Duration,
    /// Counts the commands and changes of rules since the start. Each must be saved.
    decisions: u64,
    bugs: DeviceBugs,
}

impl Output {
    pub(crate) fn new(
        now: Duration,
        settings: OutputRules,
        is_program: bool,
        is_virtual: bool,
        has_synced: bool,
        bugs: DeviceBugs,
    ) -> Self {
        let needs_cluster = settings.failsafe.is_some_and(|failsafe| failsafe.after.is_some());
        let starts_safe = needs_cluster && !has_synced && !bugs.has(DeviceBug::RestartEndsFailsafe);

        Output {
            safety: Safety::new(now, starts_safe),
            restarts: RestartState::default(),
            limit: LimitState::default(),
            manual: Manual::new(settings.initial),
            rules: RuleSet::default(),
            windows: WindowWatch::default(),
            interlock: InterlockState::default(),
            retired: None,
            is_stopping: false,
            kept_off: KeptOff::default(),
            is_cut_short: false,
            is_from_backup: false,
            is_virtual,
            attempt: None,
            replies: Replies::default(),
            driver: DriverState::new(is_program),
            is_idle: false,
            burst_refilled_at: Duration::ZERO,
            decisions: 0,
            settings,
            bugs,
        }
    }

    /// The devices that its automations and its limit read.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = &DeviceName> {
        self.rules.inputs().chain(self.limit.conditions().devices())
    }

    /// The devices that the wire in this key and the limit read.
    pub(crate) fn inputs_of_wire<'a>(
        &'a self,
        part: &'a KeyPart,
    ) -> impl Iterator<Item = &'a DeviceName> {
        let wire = self.rules.get(part);
        wire.into_iter().flat_map(|wire| wire.inputs(part)).chain(self.limit.conditions().devices())
    }

    pub(crate) fn has_window(&self) -> bool {
        self.rules.has_window() || self.limit.conditions().has_window()
    }

    pub(crate) fn uses_clock(&self) -> bool {
        let is_timer = |action| match action {
            Action::Timed(level, _) => !(level.is_on() && self.is_momentary()),
            _ => false,
        };

        self.has_window()
            || self.windows.has_window()
            || self.rules.has_value_rule()
            || self.settings.rest.is_some()
            || self.manual.plain_until_s().or(self.manual.plain_expires_s()).is_some()
            || self.manual.current().is_some_and(|current| is_timer(current.action()))
            || self.attempted_action().is_some_and(is_timer)
    }

    /// A momentary output only pulses, so its rules trigger it but never hold it on.
    fn is_momentary(&self) -> bool {
        self.settings.pulse.is_some()
    }

    /// Tells whether the output has a limit, `off for` or `off keep`.
    pub(crate) fn is_guarded(&self) -> bool {
        self.limit.exists() || self.manual.lasting_off().is_some()
    }

    pub(crate) fn count_decision(&mut self) {
        self.decisions += 1;
    }

    /// Tells whether the output still has the state that it started with.
    pub(crate) fn is_untouched(&self) -> bool {
        self.decisions == 0 && !self.has_attempt()
    }

    fn sources(&self) -> Sources<'_> {
        let others = self.sources_without_hold();
        Sources { restart_hold: self.restart_hold(&others), ..others }
    }

    fn sources_without_hold(&self) -> Sources<'_> {
        let cutoff = if self.safety.is_overdue() {
            Some(&Cause::LongestOn)
        } else {
            self.safety.is_resting().then_some(&Cause::Rest)
        };
        let limit_cause = if self.is_stopping { &Cause::Shutdown } else { &Cause::Limit };

        Sources {
            cutoff,
            tripped_limit: self.is_limit_tripped().then_some(limit_cause),
            restart_hold: None,
            attempt: self.attempted(),
            lasting_off: self.manual.lasting_off().map(|off| off.cause()),
            retired: self.retired.map(|retired| retired.level),
            failsafe: self.is_in_failsafe().then(|| self.settings.safe_level()),
            manual: self.manual.current().map(|it| (it.action().level(), it.cause())),
            block: self.safety.block().or(self.hold_cause()),
            rules: self.rules.wanted().filter(|_| !self.is_momentary()),
            last_command: self.manual.base(),
        }
    }

    pub(crate) fn wanted(&self) -> Level {
        decide(&self.sources()).level
    }

    fn requested(&self) -> Decision<'_> {
        decide(&Sources { failsafe: None, ..self.sources_without_hold() })
    }

    pub(crate) fn intent(&self) -> Decision<'_> {
        decide(&Sources { failsafe: None, attempt: None, ..self.sources_without_hold() })
    }

    /// The cause of the wanted level. The failsafe is named only if it makes a difference.
    pub(crate) fn cause(&self) -> &Cause {
        let requested = self.requested();
        if requested.level == self.wanted() {
            requested.cause
        } else {
            decide(&self.sources()).cause
        }
    }

    /// What has switched the output to the wanted level.
    pub(crate) fn switched_by(&self) -> &Cause {
        self.command_behind(decide(&self.sources())).unwrap_or_else(|| self.cause())
    }

    /// Like `switched_by`, for the intended level.
    pub(crate) fn intended_by(&self) -> &Cause {
        let intent = self.intent();
        self.command_behind(intent).unwrap_or(intent.cause)
    }

    /// A command for the level that the rules want leaves the decision to them. But it was the
    /// command that switched the output.
    fn command_behind(&self, decision: Decision) -> Option<&Cause> {
        let command = self.manual.last_switch()?;
        let is_same = decision.priority == Priority::Rules && decision.level == command.level;
        is_same.then_some(&command.cause)
    }

    /// Brings all sources up to date.
    pub(crate) fn poll(&mut self, inputs: &Readings, link: &ClusterLink, timer: &mut Deadlines) {
        if self.is_stopping {
            self.poll_attempt(timer);
            return;
        }

        self.enforce_limit(inputs, timer);
        self.poll_longest_on(timer);
        self.poll_attempt(timer);
        self.poll_failsafe(timer, link);
        self.poll_rules(inputs, timer);
        self.poll_override(inputs.clock(), timer);
        self.resume_after_limit(timer.now());
        self.settle_rules(timer);
        self.manual.forget_switch_unless(self.wanted());
        self.review_start_notes();
        self.windows.poll(inputs, link.has_synced(), timer);

        // `auto` waits for the wanted level, which may just have changed.
        self.poll_attempt(timer);
    }

    pub(crate) fn settings(&self) -> &OutputRules {
        &self.settings
    }

    pub(crate) fn driver(&self) -> &DriverState {
        &self.driver
    }

    pub(crate) fn decisions(&self) -> u64 {
        self.decisions
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    pub(crate) fn rules(&self) -> &RuleSet {
        &self.rules
    }
}
