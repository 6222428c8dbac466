//! pigpio's glitch filter, which gpiozero calls `bounce_time`. A line's change is reported only once
//! the line has kept its new level for the filter's time. As in pigpio, reads are not filtered.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::protocol::has_line;
use crate::LevelMask;

#[derive(Default)]
pub(super) struct GlitchFilters {
    /// The levels before filtering.
    raw: LevelMask,
    /// By line number.
    steady_times: BTreeMap<u32, Duration>,
    /// The lines whose change is held back, each with the time at which it passes.
    held: BTreeMap<u32, Instant>,
}

impl GlitchFilters {
    /// A time of zero removes the filter.
    pub(super) fn set(&mut self, line: u32, steady_time: Duration) {
        if steady_time.is_zero() {
            self.steady_times.remove(&line);
        } else {
            self.steady_times.insert(line, steady_time);
        }
    }

    /// Records new levels, and returns the filtered levels.
    pub(super) fn update(&mut self, now: Instant, raw: LevelMask) -> LevelMask {
        let toggled = self.raw ^ raw;
        self.raw = raw;

        for line in (0..LevelMask::BITS).filter(|&line| has_line(toggled, line)) {
            let was_glitch = self.held.remove(&line).is_some();
            if !was_glitch && let Some(&steady_time) = self.steady_times.get(&line) {
                self.held.insert(line, now + steady_time);
            }
        }
        self.levels()
    }

    /// Lets the changes pass that have lasted long enough, and returns the filtered levels.
    pub(super) fn release(&mut self, now: Instant) -> LevelMask {
        self.held.retain(|_, passes_at| *passes_at > now);
        self.levels()
    }

    pub(super) fn next_release(&self) -> Option<Instant> {
        self.held.values().copied().min()
    }

    fn levels(&self) -> LevelMask {
        self.held.keys().fold(self.raw, |levels, line| levels ^ (1 << line))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passes_a_change_only_after_the_line_has_been_steady() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut filters = GlitchFilters::default();
        filters.set(0, Duration::from_millis(100));

        // Line 0 bounces. Line 1 has no filter.
        assert_eq!(filters.update(at(0), 0b11), 0b10);
        assert_eq!(filters.update(at(30), 0b00), 0b00);
        assert_eq!(filters.next_release(), None);
        assert_eq!(filters.update(at(60), 0b01), 0b00);

        assert_eq!(filters.release(at(159)), 0b00);
        assert_eq!(filters.release(at(160)), 0b01);

        filters.set(0, Duration::ZERO);
        assert_eq!(filters.update(at(170), 0b00), 0b00);
    }
}
