//! Applies the safety settings of one output: `longest-on`, `rest` and `failsafe`.
//!
//! An output that may be a garage door opener must not switch on by [catching up](crate#terms),
//! such as after a restart (see `OutputRules::catches_up`). It is *blocked* instead: its rules want
//! it on, but it stays off until they change or a person acts. `bugs` enables deliberate faults for
//! tests.

use std::time::Duration;

use super::Output;
use crate::controller::cluster::ClusterLink;
use crate::controller::common::{Cause, Deadlines};
use crate::{DeviceBug, Failure, Level};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum FailsafeState {
    #[default]
    Inactive,
    /// The board has not reached the cluster since it started. The failsafe may have been active
    /// before.
    Starting,
    Active,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Safety {
    failsafe: FailsafeState,
    /// The time of the last command or press. The failsafe waits while a person is in control.
    commanded_at: Duration,
    /// `longest-on` has expired, and the hardware has not confirmed "off" yet.
    is_overdue: bool,
    is_resting: bool,
    /// What has blocked the output.
    block: Option<Cause>,

    /// How much of `longest-on` the output had used when reloads interrupted its run.
    interrupted_on_time: Duration,
    /// The same for `off for`, after which the output returns to its level.
    on_time_before_return: Duration,
}

impl Safety {
    pub(super) fn new(now: Duration, starts_safe: bool) -> Safety {
        let failsafe = if starts_safe { FailsafeState::Starting } else { FailsafeState::Inactive };
        Safety { failsafe, commanded_at: now, ..Safety::default() }
    }

    /// Lets the time until the failsafe count from `commanded_at`.
    pub(super) fn postpone_failsafe(&mut self, commanded_at: Duration) {
        self.commanded_at = commanded_at;
    }

    pub(super) fn end_failsafe(&mut self) {
        self.failsafe = FailsafeState::Inactive;
    }

    pub(super) fn take_failsafe_from(&mut self, other: &Safety) {
        self.failsafe = other.failsafe;
    }

    pub(super) fn unblock(&mut self) {
        self.block = None;
    }

    /// What interrupted runs have left of `longest-on`.
    pub(super) fn allowed_run(&self, longest_on: Duration) -> Duration {
        longest_on.saturating_sub(self.interrupted_on_time + self.on_time_before_return)
    }

    /// A command has switched the output on during `off for`, so it gets all of `longest-on`.
    pub(super) fn begin_new_run(&mut self) {
        self.on_time_before_return = Duration::ZERO;
    }

    pub(super) fn count_interrupted_run(&mut self, time: Duration) {
        self.interrupted_on_time += time;
    }

    pub(super) fn block(&self) -> Option<&Cause> {
        self.block.as_ref()
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    pub(super) fn is_resting(&self) -> bool {
        self.is_resting
    }

    pub(super) fn commanded_at(&self) -> Duration {
        self.commanded_at
    }
}

impl Output {
    /// Tells whether the config has `failsafe-after = "never"`.
    pub(crate) fn runs_while_cut_off(&self) -> bool {
        self.settings.failsafe.is_some_and(|failsafe| failsafe.after.is_none())
    }

    /// A running command for a level suspends the failsafe.
    pub(super) fn is_in_failsafe(&self) -> bool {
        self.safety.failsafe != FailsafeState::Inactive && self.attempted().is_none()
    }

    pub(crate) fn is_starting(&self) -> bool {
        self.is_in_failsafe() && self.safety.failsafe == FailsafeState::Starting
    }

    /// A person has pressed an input, which ends the failsafe as a command does.
    pub(crate) fn record_press(&mut self, now: Duration) {
        self.restarts.record_press();
        self.safety.commanded_at = now;
        self.safety.failsafe = FailsafeState::Inactive;
    }

    /// Blocks the output if its rules want it on. An existing block stays as it is.
    pub(super) fn block(&mut self, cause: Cause) {
        if self.rules.wants_on() && !self.is_momentary() {
            self.safety.block.get_or_insert(cause);
        }
    }

    /// Like `block`, but only for an output that must not catch up.
    pub(super) fn block_catching_up(&mut self, cause: Cause) {
        if !self.settings.catches_up() {
            self.block(cause);
        }
    }

    /// Lets the rules decide again after a limit or an override. `is_fresh`: its end is known to
    /// have happened just now, so switching on is not catching up.
    pub(super) fn resume_rules(&mut self, now: Duration, is_fresh: bool) {
        if is_fresh && !self.is_in_failsafe() {
            if self.safety.block.take_if(|cause| *cause != Cause::LongestOn).is_some() {
                self.rules.schedule_takeover(now);
            }
            self.interlock.request_unless_pending(now);
        } else if !self.settings.catches_up() && self.rules.wants_on() {
            self.rules.cancel_takeover(now);
            self.block(Cause::NoCatchUp);
        }
    }

    /// Lets a hold or `on for` end in "off" as promised, if the output must not catch up.
    pub(super) fn block_after_timer(&mut self, now: Duration) {
        if self.settings.catches_up() || (self.rules.outlasts_timer() && !self.is_in_failsafe()) {
            return;
        }

        self.rules.cancel_takeover(now);
        self.block(Cause::Deadline);
    }

    /// The hardware has gone off after `on_time`. `off for` must not give a pump a new
    /// `longest-on`.
    pub(super) fn count_run(&mut self, on_time: Duration) {
        if self.is_run_interrupted() {
            self.safety.on_time_before_return += on_time;
        } else {
            self.safety.begin_new_run();
        }
    }

    fn is_run_interrupted(&self) -> bool {
        self.manual.has_interrupted_run() && !self.rules.has_rules()
    }

    /// Switches the output off when the hardware has been on for `longest-on`.
    pub(super) fn poll_longest_on(&mut self, timer: &mut Deadlines) {
        let may_continue_run =
            self.rules.wants_on() && self.safety.block.is_none() && !self.safety.is_resting;
        if self.driver.on_since().is_none() && !may_continue_run {
            self.safety.interrupted_on_time = Duration::ZERO;
        }
        let is_off = self.driver.on_since().is_none() && !self.driver.may_be_on();
        if is_off && !self.is_run_interrupted() {
            self.safety.begin_new_run();
        }

        let is_overdue = match (self.driver.on_since(), self.settings.longest_on) {
            (Some(since), Some(longest)) => timer.is_due(since + self.safety.allowed_run(longest)),
            _ => false,
        };

        if is_overdue && !self.safety.is_overdue {
            self.cancel_manual_on(Cause::LongestOn);
            if self.settings.rest.is_some() {
                // The command has ended, and all rules decide again after the rest.
                self.rules.end_override_of_unread(true);
                self.start_rest();
            } else {
                self.rules.cancel_takeover(timer.now());
                self.block(Cause::LongestOn);
            }
        }
        self.safety.is_overdue = is_overdue;

        if self.rest_ends_at().is_some_and(|at| timer.is_due(at)) {
            self.safety.is_resting = false;
        }
    }

    pub(super) fn start_rest(&mut self) {
        self.safety.is_resting =
            self.settings.rest.is_some() && !self.bugs.has(DeviceBug::RestSkipped);
    }

    /// `None` unless the output is resting, and the hardware has confirmed "off".
    pub(super) fn rest_ends_at(&self) -> Option<Duration> {
        let is_off = self.driver.confirmed() == Some(Level::OFF) && !self.driver.may_be_on();
        let rest = self.settings.rest.filter(|_| self.safety.is_resting && is_off)?;
        Some(self.driver.off_since() + rest)
    }

    /// The failsafe starts when the board has been cut off, without a command, for
    /// `failsafe.after`. It ends when the board has been current again for the same time.
    ///
    /// In a history conflict, this board may have lost the command that ended the present level. So
    /// only a command that is newer than the conflict delays the failsafe.
    pub(super) fn poll_failsafe(&mut self, timer: &mut Deadlines, link: &ClusterLink) {
        let Some(after) = self.settings.failsafe.and_then(|failsafe| failsafe.after) else {
            return;
        };
        let is_current = link.is_current() && link.conflict_since().is_none();
        let since = link.since();

        let is_recovering = is_current && self.safety.failsafe == FailsafeState::Active;
        if is_recovering && timer.is_due(since + after) {
            self.safety.failsafe = FailsafeState::Inactive;
        }

        let is_pending = !is_current && !self.is_in_failsafe();
        let unattended_since = since.max(self.safety.commanded_at);
        let is_in_doubt = link.conflict_since().is_some_and(|at| at >= self.safety.commanded_at);
        if is_pending && (is_in_doubt || timer.is_due(unattended_since + after)) {
            self.abort_attempt(Failure::Failsafe);
            if !self.settings.catches_up() && self.requested().level.is_on() {
                self.rules.cancel_takeover(timer.now());
            }
            if !self.settings.resumes_level() {
                self.cancel_manual_on(Cause::Failsafe);
            }
            self.block_catching_up(Cause::Failsafe);
            self.safety.failsafe = FailsafeState::Active;
        }
    }

    /// The board has reached the cluster, so the failsafe that it started with ends.
    pub(crate) fn end_startup(&mut self) {
        self.review_kept_off_after_sync();
        if self.safety.failsafe == FailsafeState::Starting {
            self.safety.failsafe = FailsafeState::Inactive;
        }
    }

    /// Ends all activity before the process exits. Outputs whose safety depends on this process go
    /// to their safe level, and outputs with a limit go off.
    pub(crate) fn shut_down(&mut self) {
        self.abort_attempt(Failure::ShuttingDown);
        if self.bugs.has(DeviceBug::StopLeavesOn) {
            return;
        }

        let must_go_off = !self.settings.resumes_level() && self.settings.needs_supervision();
        if self.has_deadline() || must_go_off {
            self.is_cut_short |= self.is_on_by_command();
            // The next start decides whether the output returns after `off for`.
            if !self.will_return() {
                self.cancel_manual_on(Cause::Shutdown);
            }
            self.rules.interrupt();
            self.decisions += 1;
        }
        if self.settings.failsafe.is_some() {
            self.safety.failsafe = FailsafeState::Active;
        }
        self.is_stopping = true;

        if self.exit_level().is_some() {
            self.driver.retry_now();
        }
    }

    /// The level that the driver must try to set before the process exits.
    fn exit_level(&self) -> Option<Level> {
        Some(self.wanted()).filter(|&level| !level.is_on() || level == self.settings.safe_level())
    }

    /// Tells whether the driver has nothing more to do before the process exits.
    pub(crate) fn is_ready_to_exit(&self) -> bool {
        let has_tried = |level| self.driver.is_settled_at(level) || self.driver.has_failed(level);
        !self.driver.is_running() && (self.stays_idle() || self.exit_level().is_none_or(has_tried))
    }

    /// Tells whether the output runs its rules although the board has not reached the cluster yet.
    pub(crate) fn starts_alone(&self, link: &ClusterLink) -> bool {
        !link.has_synced() && self.runs_while_cut_off()
    }
}
