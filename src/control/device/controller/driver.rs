//! Tracks the hardware state of one output, and when to retry after a failure. A driver runs one
//! operation at a time.

use std::time::Duration;

use solder_base::types::Backoff;

use super::timer::Deadlines;
use crate::device::Level;

/// Opening a line takes a millisecond, and an expander that is plugged back in should work again
/// soon.
pub(super) const LINE_RETRY: Backoff =
    Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
const PROGRAM_RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

#[derive(Clone, Debug)]
pub(super) struct DriverState {
    pub(super) is_program: bool,
    /// The last level that was set successfully.
    pub(super) confirmed: Option<Level>,
    /// No operation has failed since `confirmed` was set. A program that fails may have switched
    /// the hardware anyway.
    pub(super) is_certain: bool,
    pub(super) running: Option<Level>,
    /// Since when the output may have been on without interruption.
    pub(super) on_since: Option<Duration>,
    pub(super) off_since: Duration,
    /// The level that failed last, and when to try it again.
    retry: Option<(Level, Duration)>,
    backoff: Backoff,
}

impl DriverState {
    pub(super) fn new(is_program: bool) -> DriverState {
        let backoff = if is_program { PROGRAM_RETRY } else { LINE_RETRY };
        let (confirmed, running, on_since, off_since, retry) = Default::default();
        DriverState {
            is_program,
            confirmed,
            is_certain: false,
            running,
            on_since,
            off_since,
            retry,
            backoff,
        }
    }

    /// Tells whether the hardware certainly has this level, and no operation is about to change it.
    pub(super) fn is_settled_at(&self, level: Level) -> bool {
        self.confirmed == Some(level) && self.is_certain && self.running.is_none()
    }

    /// Tells whether the hardware is on or about to be, and since when it has been on or off.
    pub(super) fn last_switch(&self, now: Duration) -> (bool, Duration) {
        let settled = self.on_since.map_or((false, self.off_since), |since| (true, since));
        self.running.map_or(settled, |level| (level.is_on(), now))
    }

    pub(super) fn has_failed(&self, level: Level) -> bool {
        self.running.is_none() && self.retry.is_some_and(|(failed, _)| failed == level)
    }

    /// Tells whether the driver is free. Only the level that failed last has to wait for its retry
    /// time.
    pub(super) fn may_start(&self, level: Level, timer: &mut Deadlines) -> bool {
        self.running.is_none()
            && self.retry.is_none_or(|(failed, at)| failed != level || timer.is_due(at))
    }

    pub(super) fn retry_now(&mut self) {
        self.retry = None;
    }

    /// Ends the running operation, and returns its level. A failed "on" may have switched the
    /// hardware, so it counts as on. After a failure, a line has no confirmed level, while a
    /// program keeps its last.
    pub(super) fn finish(&mut self, now: Duration, is_ok: bool) -> Option<Level> {
        let level = self.running.take()?;
        if level.is_on() {
            self.on_since.get_or_insert(now);
        } else if is_ok {
            (self.on_since, self.off_since) = (None, now);
        }
        self.is_certain = is_ok;
        if is_ok {
            (self.confirmed, self.retry) = (Some(level), None);
            self.backoff.reset();
        } else {
            self.confirmed = self.confirmed.filter(|_| self.is_program);
            self.retry = Some((level, now + self.backoff.next_pause()));
        }
        Some(level)
    }

    /// Records that the line has disappeared, so the level must be set again.
    pub(super) fn line_lost(&mut self, now: Duration) {
        self.is_certain = false;
        if let Some(level) = self.confirmed.take() {
            self.retry = Some((level, now + self.backoff.next_pause()));
        }
    }
}
