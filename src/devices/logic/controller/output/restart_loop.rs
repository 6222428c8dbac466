//! Keeps a restart loop from switching an output on and off.
//!
//! A dying process cannot record why or when it ends, so nothing here depends on that. Instead,
//! each output has a *count* of the short runs in a row in which it has left its safe level:
//!
//! ```text
//!   start           the output leaves its safe level: count + 1            count = 0
//!   |-- hold --|----^----------------- STABLE_AFTER -----------------------|-------->
//! ```
//!
//! The count is saved before the output comes on, because its load may cut the board's power. From
//! `FREE_RESTARTS` on, a run begins with a *hold* at the safe level. A loop that outlasts the hold
//! raises the count, and with it the next hold, until the hold is longer than the loop's period.
//!
//! - A command or a press ends a hold only until the next restart. Before the first hold, it clears
//!   the count, and so does an edit of the output's rules.
//! - A slow disk delays the output by up to five seconds. If the disk rejects the count just after
//!   a boot, or outside the systemd service, the output is held for four minutes.
//! - Only this board's restarts count. A limit on another board trips whenever it loses this
//!   board's sensor, and its output is not held.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::input::write_duration;

use super::Output;
use super::decision::{Sources, decide};
use crate::controller::common::Deadlines;
use crate::{Action, Level, Trust};

/// A person who sets up a board restarts it a few times.
const FREE_RESTARTS: u32 = 3;

/// Longer than a run that systemd's watchdog ends.
pub const FIRST_HOLD: Duration = Duration::from_secs(60);

/// Each hold is this many times as long as the first. The last factor repeats.
const HOLD_FACTORS: [u32; 4] = [1, 4, 16, 60];

/// The count to assume if it cannot be saved. The hold then cannot grow, so it starts longer.
const UNSAVED_COUNT: u32 = FREE_RESTARTS + 1;

/// Restarts that are further apart switch a relay no more often than a thermostat does.
const STABLE_AFTER: Duration = Duration::from_secs(600);

/// How long a slow disk may delay an output.
const SAVE_WAIT_MAX: Duration = Duration::from_secs(5);

/// By output name. Counts of zero are left out.
pub type RestartCounts = BTreeMap<String, u32>;

/// What a board knows about its earlier runs.
#[derive(Clone, Debug, Default)]
pub struct Restarts {
    pub counts: RestartCounts,
    /// The machine has booted since the last run, so its lines have lost their levels.
    pub has_rebooted: bool,
    /// [`FIRST_HOLD`], except in tests.
    pub first_hold: Duration,
}

impl Restarts {
    /// The hold of an output whose count cannot be saved.
    pub const UNSAVED_HOLD: Duration =
        FIRST_HOLD.saturating_mul(HOLD_FACTORS[(UNSAVED_COUNT - FREE_RESTARTS) as usize]);

    fn hold(&self, count: u32) -> Option<Duration> {
        let step = count.checked_sub(FREE_RESTARTS)? as usize;
        Some(self.first_hold * HOLD_FACTORS[step.min(HOLD_FACTORS.len() - 1)])
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    /// The output must keep its safe level.
    Held { until: Duration },
    /// This run counts if the output leaves its safe level.
    Armed,
    /// The output waits until its new count is saved.
    Saving { until: Duration },
    #[default]
    Free,
}

/// The count and the hold of one output.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct RestartState {
    phase: Phase,
    count: u32,
    stable_at: Duration,
    has_lost_level: bool,
    has_had_hold: bool,
    /// An input has switched the output. A short press would be over before the count is saved.
    is_pressed: bool,
}

impl RestartState {
    pub(super) fn held_until(&self) -> Option<Duration> {
        match self.phase {
            Phase::Held { until } => Some(until),
            _ => None,
        }
    }

    /// A client has caused the output's next level, so this run does not count. Once a hold has
    /// begun, only a stable run clears the count.
    fn discount_run(&mut self) {
        if self.held_until().is_none() {
            self.phase = Phase::Free;
            if !self.has_had_hold {
                self.count = 0;
            }
        }
    }

    fn begin(&mut self, hold: Option<Duration>) {
        self.phase = hold.map_or(Phase::Armed, |until| Phase::Held { until });
        self.has_had_hold = hold.is_some();
        self.stable_at = hold.unwrap_or_default() + STABLE_AFTER;
    }

    fn poll(&mut self, timer: &mut Deadlines) {
        match self.phase {
            Phase::Held { until } if timer.is_due(until) => self.phase = Phase::Armed,
            Phase::Saving { until } if timer.is_due(until) => self.phase = Phase::Free,
            _ => {}
        }

        if timer.is_due(self.stable_at) {
            *self = RestartState::default();
        }
    }

    pub(super) fn record_press(&mut self) {
        self.is_pressed = true;
    }
}

impl Output {
    /// The level of the hold, if the hold makes a difference. `others` is the rest of the table.
    pub(super) fn restart_hold(&self, others: &Sources) -> Option<Level> {
        self.restarts.held_until()?;
        self.is_cycled_at(decide(others).level).then(|| self.safe_level())
    }

    /// Tells whether restarts would switch the output between this level and another.
    fn is_cycled_at(&self, level: Level) -> bool {
        if level == self.safe_level() || !self.may_start_without_command() {
            return false;
        }

        let ends_with_process =
            self.settings.needs_supervision() || self.limit.exists() || self.has_deadline();
        let starts_at_initial = !self.settings.resumes_level() && self.rules.has_rules();
        ends_with_process || starts_at_initial || self.restarts.has_lost_level
    }

    /// An output that does not catch up still obeys `initial`, `if-unknown` and `for`.
    fn may_start_without_command(&self) -> bool {
        let mut rules = self.rules.iter();
        let has_fallback = rules.any(|(_, rule)| {
            rule.wants_on() && (rule.trust() != Trust::Current || rule.starts_by_timer())
        });
        let has_own_level = self.settings.initial.is_on() || self.settings.safe_level().is_on();
        !self.is_momentary() && (self.settings.catches_up() || has_own_level || has_fallback)
    }

    /// Ends the hold for a command that cannot be a repetition from an earlier run.
    pub(crate) fn admit_fresh_command(&mut self, action: Action) {
        if action == Action::Auto || action.level() != self.safe_level() {
            self.restarts.discount_run();
            self.restarts.phase = Phase::Free;
        }
    }

    pub(crate) fn awaits_restart_count(&self) -> bool {
        matches!(self.restarts.phase, Phase::Saving { .. })
            && self.wanted().is_on()
            && !self.is_stopping
    }

    pub(crate) fn poll_restarts(&mut self, is_virtual: bool, timer: &mut Deadlines) {
        self.restarts.poll(timer);
        if self.restarts.phase != Phase::Armed || !self.is_cycled_at(self.wanted()) {
            return;
        }

        self.restarts.count = self.restarts.count.saturating_add(1);
        self.restarts.phase = if is_virtual || self.restarts.is_pressed {
            Phase::Free
        } else {
            timer.wake_at(timer.now() + SAVE_WAIT_MAX);
            Phase::Saving { until: timer.now() + SAVE_WAIT_MAX }
        };
    }

    /// Continues the count of an output that the board starts with.
    pub(crate) fn restore_restart_count(
        &mut self,
        name: &str,
        is_virtual: bool,
        restarts: &Restarts,
    ) {
        let count = restarts.counts.get(name).copied().unwrap_or(0);
        let is_line = !self.driver.is_program() && !is_virtual;
        self.restarts.count = count;
        self.restarts.has_lost_level = is_line && restarts.has_rebooted;
        self.restarts.begin(restarts.hold(count));

        if let Some(hold) = self.restarts.held_until() {
            log::warn!(
                "device {name}: {count} restarts in a row have switched it. It stays at its safe \
                 level until Solder has run for {}",
                write_duration(hold)
            );
        }
    }

    /// The write of this count has ended. If it has failed, a hold begins.
    pub(crate) fn restart_count_saved(&mut self, count: u32, is_ok: bool, restarts: &Restarts) {
        let state = &mut self.restarts;
        if state.count != count || !matches!(state.phase, Phase::Saving { .. }) {
            return;
        }

        state.phase = Phase::Free;
        if !is_ok && count < UNSAVED_COUNT && !self.driver.may_be_on() {
            state.count = UNSAVED_COUNT;
            state.begin(restarts.hold(UNSAVED_COUNT));
        }
    }

    pub(crate) fn restart_count(&self) -> u32 {
        self.restarts.count
    }

    /// A client has edited the rules or the limit, so this run does not count.
    pub(crate) fn discount_restart(&mut self) {
        self.restarts.discount_run();
    }
}
