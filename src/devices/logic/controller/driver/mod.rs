//! Tracks the hardware state of one output, and when to retry after a failure. A *driver* sets the
//! output's level, through a GPIO line or by running a program. It runs one operation at a time.

mod left_on;

use std::time::Duration;

use solder_base::types::Backoff;

use self::left_on::LeftOn;
pub use self::left_on::LeftOnOutputs;
use crate::controller::common::Deadlines;
use crate::{EffectError, Level};

/// Opening a line takes a millisecond, and an expander that is plugged back in should work again
/// soon.
pub(crate) const LINE_RETRY: Backoff =
    Backoff::new(Duration::from_secs(1), Duration::from_secs(10));

const PROGRAM_RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

/// The level that failed last, and when to try it again.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Retry {
    level: Level,
    at: Duration,
}

/// What is known about the hardware from before the driver's first success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Startup {
    Unknown,
    /// The previous process may have left the output on.
    MayBeOn,
    /// A reload has created the driver, and has set `off_since`.
    Reloaded,
    /// An operation has succeeded.
    Finished,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DriverState {
    is_program: bool,
    /// The last level that was set successfully.
    confirmed: Option<Level>,
    /// No operation has failed since `confirmed` was set. A program that fails may have switched
    /// the hardware anyway.
    is_certain: bool,
    /// The level that is being set.
    running: Option<Level>,
    /// A command needs an operation, even if the hardware seems to have its level.
    must_repeat: bool,
    /// Since when the output may have been on without interruption.
    on_since: Option<Duration>,
    off_since: Duration,
    /// A reload has created the driver, and it has neither switched on nor failed since.
    is_fresh_from_reload: bool,
    /// An operation has failed after it may have reached the hardware.
    has_failed_midway: bool,
    left_on: LeftOn,
    startup: Startup,
    retry: Option<Retry>,
    backoff: Backoff,
}

impl DriverState {
    pub(crate) fn new(is_program: bool) -> DriverState {
        DriverState {
            is_program,
            confirmed: None,
            is_certain: false,
            running: None,
            must_repeat: false,
            on_since: None,
            off_since: Duration::ZERO,
            is_fresh_from_reload: false,
            has_failed_midway: false,
            left_on: LeftOn::default(),
            startup: Startup::Unknown,
            retry: None,
            backoff: if is_program { PROGRAM_RETRY } else { LINE_RETRY },
        }
    }

    /// Prepares a new driver during a reload. Its output counts as off since the given time.
    pub(crate) fn join_running_board(&mut self, off_since: Duration) {
        self.off_since = off_since;
        self.startup = Startup::Reloaded;
        self.is_fresh_from_reload = true;
    }

    /// Records that the previous process may have left the output on.
    pub(crate) fn assume_left_on(&mut self) {
        if self.startup == Startup::Unknown {
            self.startup = Startup::MayBeOn;
        }
    }

    /// Tells whether Solder may have given the hardware another level than this. A line that could
    /// never be opened has switched nothing, nor has a program that could never be started. A
    /// program that starts and then fails may have.
    pub(crate) fn may_differ_from(&self, level: Level) -> bool {
        let has_had_level = self.startup == Startup::Finished || self.confirmed.is_some();
        if level.is_on() {
            return has_had_level && !self.is_settled_at(level);
        }

        let may_be_on = self.on_since.is_some() || self.startup == Startup::MayBeOn;
        let may_have_run = self.has_failed_midway || self.startup == Startup::MayBeOn;
        may_be_on && (has_had_level || (self.is_program && may_have_run))
    }

    /// Tells whether the hardware certainly has this level, and no operation is about to change it.
    pub(crate) fn is_settled_at(&self, level: Level) -> bool {
        self.confirmed == Some(level) && self.is_certain && self.running.is_none()
    }

    /// Tells whether the hardware is certainly off. An operation may be repeating that level.
    pub(crate) fn is_off(&self) -> bool {
        self.confirmed == Some(Level::OFF) && self.is_certain && !self.may_be_on()
    }

    /// Tells whether the hardware may be on. A running operation counts as done.
    pub(crate) fn may_be_on(&self) -> bool {
        match self.running {
            Some(level) => level.is_on(),
            None => self.on_since.is_some(),
        }
    }

    /// Returns when the hardware last went on or off. A running change counts as just done.
    pub(crate) fn switched_at(&self, now: Duration) -> Duration {
        let is_changing =
            self.running.is_some_and(|level| level.is_on() != self.on_since.is_some());
        if is_changing { now } else { self.on_since.unwrap_or(self.off_since) }
    }

    pub(crate) fn has_failed(&self, level: Level) -> bool {
        self.running.is_none() && self.retry.is_some_and(|retry| retry.level == level)
    }

    /// Tells whether the driver is free. Only the level that failed last has to wait for its retry
    /// time.
    pub(crate) fn may_start(&self, level: Level, timer: &mut Deadlines) -> bool {
        if self.running.is_some() {
            return false;
        }

        match self.retry {
            Some(retry) if retry.level == level => timer.is_due(retry.at),
            _ => true,
        }
    }

    pub(crate) fn start(&mut self, level: Level) {
        self.running = Some(level);
        self.must_repeat = false;
        self.is_fresh_from_reload &= !level.is_on();
    }

    pub(crate) fn retry_now(&mut self) {
        self.retry = None;
    }

    /// Like `retry_now`, and further retries start with the shortest pause.
    pub(crate) fn restart_retries(&mut self) {
        self.retry_now();
        self.backoff.reset();
    }

    /// Ends the running operation, and returns its level. A failed "on" may have switched the
    /// hardware, so it counts as on. After a failure, a line has no confirmed level, while a
    /// program keeps its last.
    pub(crate) fn finish(
        &mut self,
        now: Duration,
        result: &Result<(), EffectError>,
    ) -> Option<Level> {
        let level = self.running.take()?;
        let is_ok = result.is_ok();
        self.has_failed_midway |= result.as_ref().is_err_and(|error| error.may_have_acted);
        if level.is_on() {
            self.on_since.get_or_insert(now);
        } else if is_ok && !self.is_off() {
            let was_off_before_reload =
                self.startup == Startup::Reloaded && self.is_fresh_from_reload;
            if !was_off_before_reload {
                self.off_since = now;
            }
            self.on_since = None;
        }

        self.is_certain = is_ok;
        self.is_fresh_from_reload &= is_ok;
        if is_ok {
            self.startup = Startup::Finished;
            self.confirmed = Some(level);
            self.retry = None;
            self.backoff.reset();
        } else {
            if !self.is_program {
                self.confirmed = None;
            }
            self.schedule_retry(now, level);
        }
        Some(level)
    }

    /// Records that the line has disappeared, so the level must be set again.
    pub(crate) fn line_lost(&mut self, now: Duration) {
        self.is_certain = false;
        self.is_fresh_from_reload = false;
        if let Some(level) = self.confirmed.take() {
            self.schedule_retry(now, level);
        }
    }

    fn schedule_retry(&mut self, now: Duration, level: Level) {
        let pause = self.backoff.next_pause();
        self.retry = Some(Retry { level, at: now + pause });
    }

    pub(crate) fn is_program(&self) -> bool {
        self.is_program
    }

    pub(crate) fn confirmed(&self) -> Option<Level> {
        self.confirmed
    }

    pub(crate) fn is_certain(&self) -> bool {
        self.is_certain
    }

    pub(crate) fn on_since(&self) -> Option<Duration> {
        self.on_since
    }

    pub(crate) fn off_since(&self) -> Duration {
        self.off_since
    }

    pub(crate) fn is_fresh_from_reload(&self) -> bool {
        self.is_fresh_from_reload
    }

    pub(crate) fn must_repeat(&self) -> bool {
        self.must_repeat
    }

    pub(crate) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Requests an operation, even if the hardware seems to have its level.
    pub(crate) fn request_repeat(&mut self) {
        self.must_repeat = true;
    }

    pub(crate) fn cancel_repeat(&mut self) {
        self.must_repeat = false;
    }

    /// Takes the hardware to have this level, without an operation.
    pub(crate) fn assume_level(&mut self, now: Duration, level: Level) {
        self.confirmed = Some(level);
        self.on_since = level.is_on().then_some(now);
    }

    /// Withdraws an assumed level, so that the hardware is driven.
    pub(crate) fn forget_level(&mut self) {
        self.confirmed = None;
    }
}
