//! What commands leave behind: the last command's level, and an *override*, which beats the
//! output's rules until it ends.
//!
//! | command | its override ends |
//! |---|---|
//! | a plain level | when the rules change or agree, or after an hour against a value rule |
//! | `on for` | after its time, or when the rules change to off or to its own level |
//! | `off for` | after its time |
//! | `keep` | only with the next command, which also ends all others |
//!
//! `off for` and `off keep` are *lasting*: no change of the rules ends them. Limits and safety
//! settings cancel a manual "on" of any kind. `bugs` enables deliberate faults for tests.
//!
//! An output without rules *returns* after `off for` to the level that was interrupted, unless a
//! timer would have ended that level. Whatever cancels a manual "on" cancels the return too.
//!
//! With "on" and then `off for`, a client can switch an output on at any later time. Such an *own*
//! return must end with the client's access token. A return to someone else's level must not: a
//! freezer would stay off because a guest's token has expired.

use std::time::Duration;

use super::Output;
use crate::controller::common::{Cause, Deadlines, Demand};
use crate::controller::conditions::WallClock;
use crate::controller::rules::{OVERRIDE_MAX, RuleSet};
use crate::controller::saved::{OffOverride, SavedRules};
use crate::{Action, DeviceBug, Failure, Level};

/// Added before rounding down to seconds, so that a restart never shortens `off for`.
const ROUND_UP: Duration = Duration::from_millis(999);

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Override {
    /// A plain, timed or kept level. A pulse is a timed "on".
    action: Action,
    cause: Cause,
    since: Duration,
    /// The Unix time at which `off for` ends, or at which a window ends a plain override.
    until_s: Option<i64>,
    /// How long a plain override lasts against a value rule, and the Unix time at which that ends.
    time_max: Duration,
    expires_s: Option<i64>,
    /// The Unix times are from before a restart, and have not been compared with a trusted clock
    /// yet.
    awaits_clock: bool,
    /// It is a plain "off" from before a restart, and the rules have not known their inputs since.
    is_restored_off: bool,
    /// The rules have changed to another level above off during `on for`, so they continue at its
    /// end.
    is_joined_by_rules: bool,
    /// The level above off that `off for` has interrupted.
    return_level: Option<Level>,
    /// No other client is known to have chosen `return_level`.
    is_own_return: bool,
}

impl Override {
    fn new(since: Duration, action: Action, cause: Cause) -> Override {
        Override {
            action,
            cause,
            since,
            until_s: None,
            time_max: OVERRIDE_MAX,
            expires_s: None,
            awaits_clock: false,
            is_restored_off: false,
            is_joined_by_rules: false,
            return_level: None,
            is_own_return: false,
        }
    }

    pub(super) fn is_plain(&self) -> bool {
        matches!(self.action, Action::Level(_))
    }

    /// The time at which it ends at the latest.
    fn deadline(&self, has_value_rule: bool) -> Option<Duration> {
        match self.action {
            Action::Timed(_, time) => Some(self.since + time),
            Action::Level(_) if has_value_rule => Some(self.since + self.time_max),
            _ => None,
        }
    }

    /// Keeps the Unix time of the end of `off for` current. Once after a restart, this also
    /// subtracts the time for which the board was off.
    fn follow_clock(&mut self, clock: &WallClock) {
        let Action::Timed(Level::OFF, time) = &mut self.action else { return };
        if clock.calendar().is_none() {
            return;
        }

        if std::mem::take(&mut self.awaits_clock)
            && let Some(end) = self.until_s.and_then(|until_s| clock.controller_time(until_s))
        {
            *time = end.min(*time);
        }
        self.until_s = clock.unix_s(self.since + *time + ROUND_UP);
    }

    /// Keeps the Unix times of the end of a plain override current. Returns true if a window ended
    /// it while Solder was not running, so that nothing saw the rules change.
    fn follow_windows(&mut self, rules: &RuleSet, clock: &WallClock, now: Duration) -> bool {
        if !self.is_plain() || clock.calendar().is_none() {
            return false;
        }

        if self.awaits_clock
            && let Some(end) = self.expires_s.and_then(|expires_s| clock.controller_time(expires_s))
        {
            self.time_max = end.min(self.time_max);
        }
        let end = self.deadline(rules.has_value_rule());
        self.expires_s = end.and_then(|end| clock.unix_s(end + ROUND_UP));

        let planned = std::mem::replace(&mut self.until_s, rules.next_window_change_s());
        std::mem::take(&mut self.awaits_clock) && planned.is_some() && planned <= clock.unix_s(now)
    }

    pub(super) fn action(&self) -> Action {
        self.action
    }

    pub(super) fn cause(&self) -> &Cause {
        &self.cause
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Manual {
    /// The level while neither an override nor a rule wants a level.
    base: Demand,
    current: Option<Override>,
    /// A command has taken effect since the start.
    is_commanded: bool,
    /// The plain command or the interlock that has switched the output to the level that is still
    /// wanted.
    last_switch: Option<Demand>,
}

impl Manual {
    pub(super) fn new(initial: Level) -> Manual {
        let base = Demand { level: initial, cause: Cause::Start(None) };
        Manual { base, current: None, is_commanded: false, last_switch: None }
    }

    pub(super) fn lasting_off(&self) -> Option<&Override> {
        self.current
            .as_ref()
            .filter(|current| !current.is_plain() && !current.action.level().is_on())
    }

    pub(super) fn return_level(&self) -> Option<Level> {
        self.current.as_ref()?.return_level
    }

    /// Tells whether the level that an `off for` of `client` interrupts may be that client's own.
    fn has_level_of(&self, client: &str) -> bool {
        match &self.current {
            Some(off) if off.return_level.is_some() => {
                off.is_own_return && off.cause.name() == client
            }
            // After a return, the author of the level is no longer known.
            _ => self.base.cause == Cause::Deadline || self.base.cause.name() == client,
        }
    }

    /// Tells whether the output will return after `off for`, or has returned.
    pub(super) fn has_interrupted_run(&self) -> bool {
        let has_returned = self.base.level.is_on() && self.base.cause == Cause::Deadline;
        self.return_level().is_some() || has_returned
    }

    /// Ends the override. The level that it has interrupted applies again.
    fn end_and_return(&mut self) {
        if let Some(level) = self.current.take().and_then(|ended| ended.return_level) {
            self.base = Demand { level, cause: Cause::Deadline };
        }
    }

    pub(super) fn last_switch(&self) -> Option<&Demand> {
        self.last_switch.as_ref()
    }

    pub(super) fn record_switch(&mut self, switch: Demand) {
        self.last_switch = Some(switch);
    }

    pub(super) fn forget_switch_unless(&mut self, wanted: Level) {
        self.last_switch.take_if(|switch| switch.level != wanted);
    }

    pub(super) fn is_timed_on(&self) -> bool {
        self.current.as_ref().is_some_and(|current| is_timed_on(current.action))
    }

    /// Turns the base level into a plain override, unless there is an override already.
    pub(super) fn hold_base(&mut self, now: Duration) {
        let action = Action::Level(self.base.level);
        self.current.get_or_insert(Override::new(now, action, self.base.cause.clone()));
    }

    /// Like `hold_base`, for an override from before the restart.
    pub(super) fn restore_plain(&mut self, saved: &SavedRules) {
        let Demand { level, cause } = self.base.clone();
        self.current.get_or_insert(Override {
            until_s: saved.overridden_until,
            expires_s: saved.override_expires_s,
            awaits_clock: saved.overridden_until.or(saved.override_expires_s).is_some(),
            is_restored_off: !level.is_on(),
            ..Override::new(Duration::ZERO, Action::Level(level), cause)
        });
    }

    pub(super) fn is_restored_off(&self) -> bool {
        self.current.as_ref().is_some_and(|current| current.is_restored_off)
    }

    /// From now on, a plain "off" from before the restart is like any other.
    pub(super) fn confirm_restored_off(&mut self) {
        if let Some(current) = &mut self.current {
            current.is_restored_off = false;
        }
    }

    fn plain(&self) -> Option<&Override> {
        self.current.as_ref().filter(|current| current.is_plain())
    }

    pub(super) fn is_plain_off(&self) -> bool {
        self.plain().is_some_and(|plain| !plain.action.level().is_on())
    }

    pub(super) fn is_override_on(&self) -> bool {
        self.current.as_ref().is_some_and(|current| current.action.level().is_on())
    }

    pub(super) fn plain_until_s(&self) -> Option<i64> {
        self.plain()?.until_s
    }

    pub(super) fn plain_expires_s(&self) -> Option<i64> {
        self.plain()?.expires_s
    }

    /// The lasting override, with the time that it has left at `now`.
    pub(super) fn saved_off(&self, now: Duration) -> Option<OffOverride> {
        let off = self.lasting_off()?;
        let remaining = off.deadline(false).map(|end| end.saturating_sub(now));
        Some(OffOverride {
            remaining_ms: remaining.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
            until_s: off.until_s,
            by: off.cause.name(),
            return_millionths: off.return_level.map(Level::as_millionths),
            is_own_return: off.is_own_return && off.return_level.is_some(),
        })
    }

    /// A restored `off for` counts from time zero. This makes it count from `now` instead.
    pub(super) fn prolong_restored_off(&mut self, now: Duration) {
        if let Some(Override { action: Action::Timed(_, time), .. }) = &mut self.current {
            *time = time.saturating_add(now);
        }
    }

    /// Replaces the lasting override with that from before the restart.
    pub(super) fn restore_off(&mut self, saved: Option<&OffOverride>) {
        if self.lasting_off().is_some() {
            self.current = None;
        }
        let Some(saved) = saved else { return };

        let action = match saved.remaining_ms {
            Some(remaining_ms) => Action::Timed(Level::OFF, Duration::from_millis(remaining_ms)),
            None => Action::Keep(Level::OFF),
        };
        let cause = Cause::Start(Some(saved.by.clone()));
        self.base = Demand::off(cause.clone());
        self.current = Some(Override {
            until_s: saved.until_s,
            awaits_clock: true,
            return_level: saved.return_level(),
            is_own_return: saved.is_own_return,
            ..Override::new(Duration::ZERO, action, cause)
        });
    }

    pub(super) fn base(&self) -> &Demand {
        &self.base
    }

    pub(super) fn current(&self) -> Option<&Override> {
        self.current.as_ref()
    }

    /// Sets what applies while neither an override nor a rule wants a level.
    pub(super) fn fall_back_to(&mut self, demand: Demand) {
        self.base = demand;
    }

    /// Like `fall_back_to`, but the cause stays.
    pub(super) fn fall_back_to_level(&mut self, level: Level) {
        self.base.level = level;
    }

    pub(super) fn end_override(&mut self) {
        self.current = None;
    }
}

/// Tells whether a timer must switch the output off after this command.
pub(super) fn is_timed_on(action: Action) -> bool {
    matches!(action, Action::Timed(..) | Action::Pulse) && action.level().is_on()
}

/// Tells whether a command ends when the rules change to this level.
pub(super) fn yields_to_rules(action: Action, level: Level) -> bool {
    match action {
        Action::Level(own) => own != level,
        action => is_timed_on(action) && !level.is_on(),
    }
}

impl Output {
    /// Lets a command take effect. It replaces the previous override.
    pub(super) fn adopt_command(&mut self, now: Duration, action: Action, cause: Cause) {
        self.decisions += 1;
        self.manual.is_commanded = true;
        self.is_cut_short = false;
        self.is_from_backup = false;
        if action != Action::Auto {
            self.rules.stop_lingering();
        }
        self.rules.schedule_takeover(now);
        if action == Action::Auto || action.level().is_on() {
            self.safety.unblock();
            self.release_hold();
        }

        self.announce_command(now, action, &cause);
        if action == Action::Auto {
            self.manual.end_and_return();
            self.rules.reassert(now);
            self.update_group_override(now, action, &cause);
            return;
        }

        if action.level().is_on() && self.manual.return_level().is_some() {
            self.safety.begin_new_run();
        }
        let return_level = self.interrupted_level(action);
        let is_own_return = return_level.is_some() && self.manual.has_level_of(&cause.name());
        self.manual.base = match action {
            Action::Timed(..) => Demand::off(Cause::Deadline),
            _ => Demand { level: action.level(), cause: cause.clone() },
        };
        self.manual.current = Some(Override {
            return_level,
            is_own_return,
            ..Override::new(now, action, cause.clone())
        });
        self.update_group_override(now, action, &cause);
        if !self.is_momentary() {
            self.rules.set_overridden(true);
        }
    }

    /// Records a command before the hardware has its level.
    pub(super) fn announce_command(&mut self, now: Duration, action: Action, cause: &Cause) {
        self.request_interlock(now, action, cause);
        if let Action::Level(level) = action
            && self.driver.confirmed() != Some(level)
        {
            self.manual.record_switch(Demand { level, cause: cause.clone() });
        }
    }

    /// The level to which the output returns after this command.
    fn interrupted_level(&self, action: Action) -> Option<Level> {
        if !matches!(action, Action::Timed(Level::OFF, _)) || self.rules.has_rules() {
            return None;
        }

        // A command ends the failsafe, but "off" must not be what switches the output on again.
        let is_held_off = self.is_in_failsafe() && !self.settings.safe_level().is_on();
        let level = self.manual.return_level().unwrap_or(self.manual.base.level);
        (level.is_on() && !is_held_off).then_some(level)
    }

    /// Tells whether the output will come on again when `off for` ends, without any rule.
    pub(crate) fn will_return(&self) -> bool {
        self.manual.return_level().is_some()
    }

    /// The client whose `off for` will return to that client's own level.
    pub(crate) fn own_return_client(&self) -> Option<String> {
        let off = self.manual.current.as_ref()?;
        (off.return_level.is_some() && off.is_own_return).then(|| off.cause.name())
    }

    /// The client whose `on keep` or `on for` holds the output on.
    pub(crate) fn standing_on_client(&self) -> Option<String> {
        let on = self.manual.current.as_ref()?;
        let is_standing = !on.is_plain() && on.action.level().is_on() && !self.is_momentary();
        is_standing.then(|| on.cause.name())
    }

    /// Ends `on keep` or `on for`, so that only the rules can keep the output on.
    pub(crate) fn cancel_standing_on(&mut self) {
        self.cancel_manual_on(Cause::AutomationEnded);
    }

    /// Lets the output stay off after `off for`.
    pub(crate) fn cancel_return(&mut self) {
        if self.manual.current.as_mut().and_then(|current| current.return_level.take()).is_some() {
            self.interlock.group.cancel_command();
            self.decisions += 1;
        }
    }

    /// Discards all commands for a level above off, and what is left of `min-on`.
    pub(super) fn cancel_manual_on(&mut self, cause: Cause) {
        self.rules.stop_lingering();
        if self.is_attempting_on() {
            self.abort_attempt(Failure::Overridden { by: cause.name() });
        }

        self.cancel_return();
        self.interlock.group.cancel_command();

        let cancelled = self.manual.current.take_if(|current| current.action.level().is_on());
        if cancelled.is_some() || self.manual.base.level.is_on() {
            self.rules.end_override_of_unread(cause == Cause::Limit);
            self.manual.base = Demand::off(cause);
            self.decisions += 1;
        }
    }

    /// Ends the override of a plain command for a level above off.
    pub(super) fn end_plain_on(&mut self) {
        let is_plain_on =
            |current: &mut Override| current.is_plain() && current.action.level().is_on();
        if self.manual.current.take_if(is_plain_on).is_some() {
            self.decisions += 1;
        }
    }

    /// Ends the commands that last only until the rules change to this level.
    pub(super) fn yield_to_rules(&mut self, rules: &Demand) {
        if self.attempted_action().is_some_and(|action| yields_to_rules(action, rules.level)) {
            self.abort_attempt(Failure::Overridden { by: rules.cause.name() });
        }

        self.interlock.group.yield_to_rules(rules.level);

        let Some(current) = &mut self.manual.current else { return };
        let is_timed = matches!(current.action, Action::Timed(..));
        let is_taken_over = is_timed_on(current.action) && current.action.level() == rules.level;
        if yields_to_rules(current.action, rules.level)
            || is_taken_over
            || (is_timed && self.bugs.has(DeviceBug::RuleEndsTimedOff))
        {
            self.manual.current = None;
        } else {
            current.is_joined_by_rules = true;
        }
    }

    /// A plain command is no override if there are no rules, or if they want the same level.
    pub(super) fn drop_redundant_override(&mut self) {
        let has_rules = self.rules.has_rules() && !self.is_momentary();
        let rules_level = self.rules.level();
        self.manual.current.take_if(|current| {
            let is_redundant = !has_rules || rules_level == Some(current.action.level());
            current.is_plain() && is_redundant && !current.is_restored_off
        });
    }

    /// The time at which the override ends at the latest. A threshold that ends a plain "on" waits
    /// for its `min-on`.
    pub(super) fn override_deadline(&self) -> Option<Duration> {
        let current = self.manual.current.as_ref()?;
        let deadline = current.deadline(self.rules.has_value_rule())?;

        if current.is_plain() && current.action.level().is_on() {
            return Some(deadline.max(self.rules.min_on_ends_at(&self.driver)));
        }
        Some(deadline)
    }

    /// Ends the override when its time is up.
    pub(super) fn poll_override(&mut self, clock: &WallClock, timer: &mut Deadlines) {
        if self.rules.has_rules() {
            self.cancel_return();
        }

        let Some(current) = &mut self.manual.current else { return };
        current.follow_clock(clock);

        let is_outdated = current.follow_windows(&self.rules, clock, timer.now());
        let is_due = is_outdated || self.override_deadline().is_some_and(|at| timer.is_due(at));
        let expired = self.manual.current.take_if(|_| is_due);
        let Some(expired) = expired else { return };

        self.decisions += 1;
        let level = expired.return_level.unwrap_or(Level::OFF);
        self.manual.base = Demand { level, cause: Cause::Deadline };

        let was_on = expired.action.level().is_on();
        self.rules.end_override_of_unread(!expired.is_plain());

        if expired.is_plain() {
            self.rules.return_to_value_rules(timer.now(), was_on);
            self.resume_rules(timer.now(), true);
        } else if !was_on {
            self.resume_rules(timer.now(), true);
        } else if !expired.is_joined_by_rules && !self.is_momentary() {
            self.rules.end_timed_command(timer.now());
            self.block_after_timer(timer.now());
        }
    }

    pub(crate) fn has_lasting_off(&self) -> bool {
        self.manual.lasting_off().is_some()
    }

    /// Tells whether a command has taken effect since the start.
    pub(crate) fn is_commanded(&self) -> bool {
        self.manual.is_commanded
    }

    /// Ends a restored "on" override, which a newer saved state no longer has.
    pub(crate) fn end_restored_on(&mut self) {
        if self.manual.current.take_if(|it| it.action.level().is_on()).is_some() {
            self.manual.base.level = Level::OFF;
        }
    }
}
