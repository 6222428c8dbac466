//! Follows the level of an input whose interrupt may be missing or unreliable.
//!
//! A driver can lose an edge, and a GPIO expander reports edges only through a separate interrupt
//! wire. The kernel notices neither problem, so the tracker combines its events with reads:
//!
//! ```text
//!              a read finds a change              no event follows
//!   Trusted  ------------------------>  Overdue  ------------------>  Missing
//!            <------------------------
//!                an event arrives
//! ```
//!
//! The tracker also debounces, because a line that the kernel debounces returns the level of its
//! last interrupt instead of asking the chip. It has no I/O and no clock.
//!
//! Events need not alternate. The kernel labels an event by reading the line after the interrupt,
//! so both edges of a short pulse can carry the level that follows the pulse.

use std::mem;
use std::time::Duration;

use super::EdgeChange;

/// Short enough for a button press, which lasts about 100 ms.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often to check that a trusted interrupt has missed nothing.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long an event may lag behind a read. The kernel needs a few bus transfers to produce it.
const EVENT_DELAY_MAX: Duration = Duration::from_millis(200);

/// What is known about the interrupt of an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Interrupt {
    /// Events have reported every change so far.
    Trusted,
    /// The last read found a change that no event has reported yet.
    Overdue,
    /// The input must be polled. Events still count, in case only one of them was lost.
    Missing,
}

pub(super) struct InputTracker {
    interrupt: Interrupt,
    debounce: Duration,
    last_read_at: Duration,
    /// The level before debouncing, and when it began.
    raw_level: bool,
    raw_since: Duration,
    /// An event has repeated `raw_level`. A second such event completes a pulse.
    has_unpaired_edge: bool,
    /// The level after debouncing, and its edges since the last `take_change`.
    level: bool,
    edges: u32,
}

impl InputTracker {
    pub(super) fn new(
        now: Duration,
        is_on: bool,
        debounce: Duration,
        interrupt: Interrupt,
    ) -> Self {
        InputTracker {
            interrupt,
            debounce,
            last_read_at: now,
            raw_level: is_on,
            raw_since: now,
            has_unpaired_edge: false,
            level: is_on,
            edges: 0,
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.level
    }

    pub(super) fn is_polled(&self) -> bool {
        self.interrupt == Interrupt::Missing
    }

    /// Returns when the line must be read next.
    pub(super) fn next_read_at(&self) -> Duration {
        let interval = match self.interrupt {
            Interrupt::Trusted => CHECK_INTERVAL,
            Interrupt::Missing => POLL_INTERVAL,
            Interrupt::Overdue => return self.last_read_at + EVENT_DELAY_MAX,
        };

        // Reading at multiples of the interval lets all inputs share one wakeup.
        let late_ns = self.last_read_at.as_nanos() % interval.as_nanos();
        let regular = self.last_read_at + interval - Duration::from_nanos(late_ns as u64);

        if self.raw_level == self.level { regular } else { regular.min(self.settles_at()) }
    }

    /// Records an event that the kernel has dated `at`.
    pub(super) fn record_event(&mut self, at: Duration, event: EdgeChange) {
        if self.interrupt == Interrupt::Overdue {
            self.interrupt = Interrupt::Trusted;
        }

        // Edges that change no level count in pairs. A single one may be the late event of a change
        // that a read has found.
        let is_repeat = event.is_on == self.raw_level;
        let hidden_edges = if is_repeat {
            event.edges.saturating_add(self.has_unpaired_edge.into())
        } else {
            event.edges.saturating_sub(1)
        };

        // The previous level has lasted until this event.
        self.observe(at, self.raw_level);
        self.observe(at, event.is_on);
        self.has_unpaired_edge = is_repeat && hidden_edges % 2 == 1;

        // The lengths of hidden pulses are unknown, so debouncing takes them for bounces.
        let hidden_pulses = hidden_edges / 2;
        if self.debounce.is_zero() {
            self.edges = self.edges.saturating_add(2 * hidden_pulses);
        } else if hidden_pulses > 0 {
            self.raw_since = at;
        }
    }

    /// Records a read. All events that were queued before it must have been recorded.
    pub(super) fn record_read(&mut self, now: Duration, is_on: bool) {
        match self.interrupt {
            Interrupt::Trusted if is_on != self.raw_level => self.interrupt = Interrupt::Overdue,
            Interrupt::Trusted | Interrupt::Missing => self.observe(now, is_on),
            Interrupt::Overdue => {
                self.interrupt = Interrupt::Missing;
                self.observe(self.last_read_at, !self.raw_level);
                self.observe(now, is_on);
            }
        }
        self.last_read_at = now;
    }

    /// Returns how the debounced level has changed since the last call.
    pub(super) fn take_change(&mut self) -> Option<EdgeChange> {
        let edges = mem::take(&mut self.edges);
        (edges > 0).then_some(EdgeChange { is_on: self.level, edges })
    }

    /// Compares levels, so an edge that both a read and an event report counts once.
    fn observe(&mut self, at: Duration, is_on: bool) {
        if is_on != self.raw_level {
            self.raw_level = is_on;
            self.raw_since = at;
            self.has_unpaired_edge = false;
        }

        if self.level != self.raw_level && at >= self.settles_at() {
            self.level = self.raw_level;
            self.edges = self.edges.saturating_add(1);
        }
    }

    fn settles_at(&self) -> Duration {
        self.raw_since.saturating_add(self.debounce)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RISE: EdgeChange = EdgeChange { is_on: true, edges: 1 };
    const FALL: EdgeChange = EdgeChange { is_on: false, edges: 1 };
    const PULSE: EdgeChange = EdgeChange { is_on: false, edges: 2 };

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn released_button(debounce_ms: u64, interrupt: Interrupt) -> InputTracker {
        InputTracker::new(ms(0), false, ms(debounce_ms), interrupt)
    }

    /// Performs the next read, which must be due at this time.
    #[track_caller]
    fn read(input: &mut InputTracker, at_ms: u64, is_on: bool) -> Option<EdgeChange> {
        assert_eq!(input.next_read_at(), ms(at_ms));
        input.record_read(ms(at_ms), is_on);
        input.take_change()
    }

    #[test]
    fn polling_ignores_changes_shorter_than_the_debounce_time() {
        let mut input = released_button(30, Interrupt::Missing);

        assert_eq!(read(&mut input, 20, true), None);
        assert_eq!(read(&mut input, 40, false), None);

        assert_eq!(read(&mut input, 60, true), None);
        assert_eq!(read(&mut input, 80, true), None);
        assert_eq!(read(&mut input, 90, true), Some(RISE));
        assert_eq!(read(&mut input, 100, true), None);
    }

    #[test]
    fn a_change_without_an_event_counts_and_starts_polling() {
        let mut input = released_button(0, Interrupt::Trusted);

        assert_eq!(read(&mut input, 1000, true), None);
        assert_eq!(read(&mut input, 1200, false), Some(PULSE));
        assert_eq!(read(&mut input, 1220, true), Some(RISE));
    }

    #[test]
    fn an_event_just_after_a_read_does_not_start_polling() {
        let mut input = released_button(0, Interrupt::Trusted);
        assert_eq!(read(&mut input, 1000, true), None);

        input.record_event(ms(1001), RISE);

        assert_eq!(input.take_change(), Some(RISE));
        assert_eq!(read(&mut input, 2000, true), None);
        assert!(!input.is_polled());
    }

    #[test]
    fn an_edge_that_is_both_polled_and_reported_counts_once() {
        let mut input = released_button(0, Interrupt::Missing);
        assert_eq!(read(&mut input, 20, true), Some(RISE));

        input.record_event(ms(21), RISE);
        assert_eq!(input.take_change(), None);

        input.record_event(ms(25), FALL);
        assert_eq!(input.take_change(), Some(FALL));
        assert_eq!(read(&mut input, 40, false), None);
    }

    #[test]
    fn queued_events_are_debounced_by_their_own_times() {
        let mut input = released_button(10, Interrupt::Trusted);

        for (at_ms, event) in [(100, RISE), (101, FALL), (102, RISE), (150, FALL)] {
            input.record_event(ms(at_ms), event);
        }

        assert_eq!(read(&mut input, 160, false), Some(PULSE));
    }

    #[test]
    fn two_events_that_repeat_the_level_are_one_pulse() {
        let mut input = released_button(0, Interrupt::Trusted);

        for at_ms in [100, 200] {
            input.record_event(ms(at_ms), FALL);
            assert_eq!(input.take_change(), None);
            input.record_event(ms(at_ms), FALL);
            assert_eq!(input.take_change(), Some(PULSE));
        }
    }

    #[test]
    fn a_single_repeated_event_is_no_press() {
        let mut input = released_button(0, Interrupt::Trusted);

        for event in [RISE, FALL, RISE, FALL] {
            input.record_event(ms(100), event);
            assert_eq!(input.take_change(), Some(event));
            input.record_event(ms(100), event);
            assert_eq!(input.take_change(), None);
        }
    }

    #[test]
    fn a_short_pulse_restarts_the_debounce_time() {
        let mut input = released_button(10, Interrupt::Trusted);

        for at_ms in [100, 105, 105] {
            input.record_event(ms(at_ms), RISE);
        }

        assert_eq!(read(&mut input, 115, true), Some(RISE));
    }

    #[test]
    fn edges_that_the_kernel_has_dropped_are_counted() {
        let mut input = released_button(0, Interrupt::Trusted);

        for edges in [5, 4] {
            let event = EdgeChange { is_on: true, edges };
            input.record_event(ms(100), event);
            assert_eq!(input.take_change(), Some(event));
        }
    }
}
