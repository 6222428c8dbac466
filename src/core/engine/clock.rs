//! Decides when the engine ticks. A *tick* is Raft's unit of time: one heartbeat interval.
//!
//! An idle learner sleeps through the ticks that have no effects (`Replica::idle_ticks`). It
//! delivers them when it wakes, before any other input, so the replica sees the same sequence of
//! events as if it had woken for each tick.
//!
//! A voter wakes for every tick. A pause of the process counts as one tick, so that the member
//! reads its peers' messages before any Raft timeout expires.

use std::time::{Duration, Instant};

/// The longest delay of a tick. The periodic checks of the engine and the watchdog's liveness clock
/// depend on ticks.
const TICK_DELAY_MAX: Duration = Duration::from_secs(1);

pub(crate) struct TickClock {
    next_tick: Instant,
    /// When the engine has planned to wake. This is later than `next_tick` if it sleeps through
    /// ticks.
    wake_at: Instant,
}

impl TickClock {
    pub(crate) fn new(first_tick: Instant) -> TickClock {
        TickClock { next_tick: first_tick, wake_at: first_tick }
    }

    pub(crate) fn is_due(&self, now: Instant) -> bool {
        now >= self.next_tick
    }

    /// Returns the number of ticks that are due, and schedules the next tick.
    pub(crate) fn take_due(&mut self, now: Instant, interval: Duration) -> u32 {
        let Some(overdue) = now.checked_duration_since(self.next_tick) else { return 0 };

        let planned_to_skip_ticks = self.wake_at > self.next_tick;
        let woke_on_time = now < self.wake_at + interval;
        if !planned_to_skip_ticks || !woke_on_time {
            // A process that was suspended must not catch up on missed ticks, so its clock restarts
            // from now.
            self.next_tick = now + interval;
            return 1;
        }

        let ticks = 1 + overdue.div_duration_f64(interval) as u32;
        self.next_tick += interval * ticks;
        ticks
    }

    /// Returns when to wake: at the last of the `idle_ticks` ticks without effects, or else at the
    /// next tick.
    pub(crate) fn plan_sleep(&mut self, idle_ticks: u32, interval: Duration) -> Instant {
        let delay = interval * idle_ticks.saturating_sub(1);
        self.wake_at = self.next_tick + delay.min(TICK_DELAY_MAX);
        self.wake_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TICK: Duration = Duration::from_millis(100);

    #[test]
    fn delayed_ticks_keep_their_schedule() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut clock = TickClock::new(at(100));

        assert_eq!(clock.plan_sleep(7, TICK), at(700));
        assert_eq!(clock.take_due(at(99), TICK), 0);
        assert_eq!(clock.take_due(at(530), TICK), 5);
        assert_eq!(clock.take_due(at(599), TICK), 0);
        assert_eq!(clock.plan_sleep(0, TICK), at(600));

        assert_eq!(clock.plan_sleep(7, TICK), at(1200));
        assert_eq!(clock.take_due(at(1299), TICK), 7, "only the idle ticks are ever delayed");

        assert_eq!(clock.plan_sleep(1000, TICK), at(1300) + TICK_DELAY_MAX);
    }

    #[test]
    fn a_pause_counts_as_one_tick() {
        for idle_ticks in [0, 1, 7] {
            let start = Instant::now();
            let mut clock = TickClock::new(start);

            let resumed = clock.plan_sleep(idle_ticks, TICK) + TICK * 3 / 2;

            assert_eq!(clock.take_due(resumed, TICK), 1);
            assert_eq!(clock.plan_sleep(0, TICK), resumed + TICK);
        }
    }
}
