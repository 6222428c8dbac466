//! A *counter* is an input whose pulses are counted and reported as a measurement, such as a water
//! meter.

use std::time::Duration;

use super::Device;
use super::input::presses_in;
use crate::controller::cluster::{Consumers, DeviceKeys};
use crate::controller::common::{Deadlines, rounded};
use crate::controller::saved::SavedState;

#[derive(Clone, Debug, PartialEq)]
pub struct CounterSpec {
    pub unit: String,
    pub scale: f64,
    pub offset: f64,
    /// The shortest time between two writes.
    pub interval: Duration,
}

/// The config has no `NaN`.
impl Eq for CounterSpec {}

pub(super) struct Counter {
    spec: CounterSpec,
    /// The count before the start.
    restored: u64,
    pulses: u64,
    written_at: Option<Duration>,
}

impl Counter {
    pub(super) fn new(spec: CounterSpec) -> Counter {
        Counter { spec, restored: 0, pulses: 0, written_at: None }
    }

    /// Counts only grow, so the highest saved count is the newest.
    fn restore(&mut self, saved: Option<&SavedState>) {
        if let Some(saved) = saved
            && saved.count > self.restored
        {
            self.restored = saved.count;
            self.written_at = None;
        }
    }

    fn to_saved(&self) -> SavedState {
        let count = self.count();
        SavedState { count, version: count, ..SavedState::default() }
    }

    fn count(&self) -> u64 {
        self.restored.saturating_add(self.pulses)
    }

    /// The count in the counter's unit.
    fn value(&self) -> f64 {
        rounded(self.count() as f64 * self.spec.scale + self.spec.offset)
    }

    fn may_write(&self, timer: &mut Deadlines) -> bool {
        self.written_at.is_none_or(|at| timer.is_due(at + self.spec.interval))
    }
}

impl Device {
    /// Shows a new count, at most once per interval. Returns whether it must be saved.
    pub(crate) fn poll_counter(
        &mut self,
        is_stopping: bool,
        consumers: &Consumers,
        timer: &mut Deadlines,
    ) -> bool {
        let Some(counter) = &mut self.counter else { return false };
        let saved = counter.to_saved();
        let is_open = self.status.level.is_some();

        let lacks_first_value = is_open && self.status.measurement.is_none();
        let has_changed = saved != self.saved;
        let must_publish =
            lacks_first_value || (has_changed && (is_stopping || counter.may_write(timer)));
        if !must_publish {
            return false;
        }

        self.status.measurement = if is_open { Some(counter.value().to_string()) } else { None };
        self.status.since = timer.now();
        // The first pulse after a start is shown immediately.
        counter.written_at = if counter.pulses > 0 { Some(timer.now()) } else { None };

        self.saved = saved;
        self.mark_changed(consumers.urgency_of(&self.name));
        true
    }

    pub(crate) fn is_counter(&self) -> bool {
        self.counter.is_some()
    }

    /// Counts the pulses among these edges, and returns whether there are any.
    pub(crate) fn count_pulses(&mut self, is_on: bool, edges: u32) -> bool {
        let Some(counter) = &mut self.counter else { return false };
        let pulses = presses_in(is_on, edges);
        counter.pulses += pulses;
        pulses > 0
    }

    /// Continues from the highest of its own count, `earlier` and the count in its keys.
    pub(crate) fn restore_count(&mut self, earlier: Option<&SavedState>, keys: &DeviceKeys) {
        if let Some(counter) = &mut self.counter {
            counter.restore(earlier);
            counter.restore(keys.saved());
        }
    }

    /// The state of a counter, including pulses that have not been published.
    pub(crate) fn current_count(&self) -> Option<SavedState> {
        self.counter.as_ref().map(Counter::to_saved)
    }
}
