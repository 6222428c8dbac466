//! Decides when the driver of an output runs, and limits how often it switches automatically.

use std::mem;
use std::time::Duration;

use super::Output;
use crate::controller::common::{Cause, Deadlines};
use crate::{DeviceBug, EffectError, Level};

/// An output may switch automatically this often in a row. After that, it is limited to one such
/// change per interval. This protects relays from a loop or a chattering contact.
const SWITCH_BURST: u32 = 20;

const SWITCH_INTERVAL: Duration = Duration::from_millis(750);

/// The end of a rate limit that `DeviceBug::ThrottleLatches` has latched.
const NEVER: Duration = Duration::from_secs(u32::MAX as u64);

impl Output {
    /// When the rate limit allows the next change. Each change moves `burst_refilled_at` one
    /// interval further ahead.
    pub(super) fn may_switch_at(&self) -> Duration {
        self.burst_refilled_at.saturating_sub(SWITCH_INTERVAL * (SWITCH_BURST - 1))
    }

    /// Tells whether the rate limit delays the wanted level.
    pub(crate) fn is_throttled(&self, now: Duration) -> bool {
        self.may_switch_at() > now && self.counts_towards_rate_limit(self.wanted())
    }

    /// Clients' commands and the safe level are never delayed. A limit makes "off" the safe level.
    fn counts_towards_rate_limit(&self, level: Level) -> bool {
        if self.driver.confirmed() == Some(level) || self.is_stopping {
            return false;
        }

        if self.limit.exists() {
            level.is_on() && !matches!(self.cause(), Cause::Command(..))
        } else {
            level != self.settings.safe_level()
                && matches!(self.cause(), Cause::Wire(_) | Cause::Automation(_))
        }
    }

    pub(super) fn stays_idle(&self) -> bool {
        self.is_idle && self.driver.confirmed() == Some(self.wanted())
    }

    /// Returns the level to drive now, if any, and records it as running. `may_switch_on` is the
    /// verdict of the interlock.
    pub(crate) fn next_drive(
        &mut self,
        timer: &mut Deadlines,
        may_switch_on: bool,
    ) -> Option<Level> {
        if self.bugs.has(DeviceBug::ThrottleLatches) && self.may_switch_at() > timer.now() {
            self.burst_refilled_at = NEVER;
            return None;
        }

        self.is_idle = self.stays_idle();
        // A reload does not wait for a driver that has never worked, but it still tries "off" once.
        let may_be_left_on = self.driver.may_be_on() && !self.driver.has_failed(self.wanted());
        let must_try_off = may_be_left_on && !self.wanted().is_on();
        if self.is_idle || (self.is_safely_retired() && !self.is_stopping && !must_try_off) {
            return None;
        }
        if self.is_throttled(timer.now()) {
            timer.wake_at(self.may_switch_at());
            return None;
        }

        let target = if may_switch_on { self.wanted() } else { Level::OFF };
        if !self.must_drive(target) || !self.driver.may_start(target, timer) {
            return None;
        }

        if self.counts_towards_rate_limit(target) {
            self.burst_refilled_at = self.burst_refilled_at.max(timer.now()) + SWITCH_INTERVAL;
        }
        self.driver.start(target);
        Some(target)
    }

    fn must_drive(&self, target: Level) -> bool {
        let must_repeat = self.driver.must_repeat() && target == self.wanted();
        if self.driver.confirmed() != Some(target) || must_repeat {
            return true;
        }

        // After a program has failed, its previous level is repeated only where safety, a rule or a
        // command depends on it.
        let is_safe = target == self.settings.safe_level();
        let is_automated = !self.rules.is_empty();
        let needs_certainty = is_safe || !target.is_on() || is_automated || self.has_attempt();
        needs_certainty && !self.driver.is_certain()
    }

    /// Takes the result of the driver, and returns the level that it was setting.
    pub(crate) fn finish_drive(
        &mut self,
        now: Duration,
        result: &Result<(), EffectError>,
    ) -> Option<Level> {
        let on_since = self.driver.on_since();
        let level = self.driver.finish(now, result)?;
        if let Some(on_since) = on_since.filter(|_| self.driver.on_since().is_none()) {
            self.count_run(now.saturating_sub(on_since));
        }
        if let Err(error) = result {
            self.drive_failed(level, error);
        }
        Some(level)
    }

    pub(crate) fn line_lost(&mut self, now: Duration) {
        self.driver.line_lost(now);
    }

    /// Drives the hardware even if its level was assumed.
    pub(crate) fn end_idle(&mut self) {
        if mem::take(&mut self.is_idle) {
            self.driver.forget_level();
        }
    }
}
