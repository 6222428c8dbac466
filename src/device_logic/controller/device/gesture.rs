//! Turns the edges of inputs into gestures (short, long and double presses) and pulse counts.
//!
//! An *edge* is a change of an input between off and on. A *counter* is an input whose pulses are
//! counted and reported as a measurement, such as a water meter. `timer.is_due` also schedules a
//! wakeup if its time is still ahead.

use std::time::Duration;

use super::Controller;
use super::device::Urgency;
use super::observation::Timing;
use super::saved::SavedState;
use super::sensor::rounded;
use super::timer::Deadlines;

const LONG_PRESS: Duration = Duration::from_millis(800);

/// The longest pause within a double press.
const DOUBLE_GAP: Duration = Duration::from_millis(400);

/// The number of edges in a double press, which is the longest gesture.
const GESTURE_EDGES_MAX: u32 = 4;

/// Recognizes gestures. This runs on the input's own board, because reports merge edges and arrive
/// with varying delays.
#[derive(Default)]
pub(super) struct GestureDetector {
    /// The start of a press that may still become short, long or double.
    pressed_at: Option<Duration>,
    /// The end of a press that may still become short or double.
    released_at: Option<Duration>,
    is_double: bool,
}

impl GestureDetector {
    /// Records edges that have arrived together, and have left the input at `is_on`. Only the last
    /// ones can still make a gesture.
    pub(super) fn record_edges(&mut self, now: Duration, is_on: bool, edges: u32) {
        for later_edges in (0..edges.min(GESTURE_EDGES_MAX)).rev() {
            let is_press = if later_edges % 2 == 0 { is_on } else { !is_on };
            if is_press {
                self.record_press(now);
            } else {
                self.record_release(now);
            }
        }
    }

    fn record_press(&mut self, now: Duration) {
        if self.released_at.is_some() {
            self.released_at = None;
            self.is_double = true;
        } else {
            self.pressed_at = Some(now);
        }
    }

    fn record_release(&mut self, now: Duration) {
        // A press that has already counted as long or double starts no further gesture.
        self.released_at = if self.pressed_at.is_some() { Some(now) } else { None };
        self.pressed_at = None;
    }

    /// Returns which gestures have just been recognized, in the order of `Report::gestures`.
    fn poll(&mut self, timer: &mut Deadlines) -> [bool; 3] {
        let is_short = self.released_at.is_some_and(|at| timer.is_due(at + DOUBLE_GAP));
        if is_short {
            self.released_at = None;
        }

        let is_long = self.pressed_at.is_some_and(|at| timer.is_due(at + LONG_PRESS));
        if is_long {
            self.pressed_at = None;
        }

        let is_double = std::mem::take(&mut self.is_double);
        [is_short, is_long, is_double]
    }
}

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
    pub(super) pulses: u64,
    written_at: Option<Duration>,
}

impl Counter {
    pub(super) fn new(spec: CounterSpec) -> Counter {
        Counter { spec, restored: 0, pulses: 0, written_at: None }
    }

    /// Counts only grow, so the highest saved count is the newest.
    pub(super) fn restore(&mut self, saved: Option<&SavedState>) {
        if let Some(saved) = saved
            && saved.count > self.restored
        {
            self.restored = saved.count;
            self.written_at = None;
        }
    }

    pub(super) fn to_saved(&self) -> SavedState {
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

impl Controller {
    /// Counts new gestures, and passes them to the wires of their inputs.
    pub(super) fn poll_gestures(&mut self, timer: &mut Deadlines) {
        let mut recognized = Vec::new();
        for (name, device) in &mut self.devices {
            let gestures = device.input.gestures.poll(timer);
            if !gestures.contains(&true) {
                continue;
            }

            for (count, is_new) in device.status.gestures.iter_mut().zip(gestures) {
                if is_new {
                    *count += 1;
                }
            }
            device.input.record_edge(timer.now);
            device.mark_changed(Urgency::Control);
            recognized.push(name.clone());
        }

        for name in recognized {
            self.observe_local(timer.now, &name, Timing::Live);
        }
    }

    /// Publishes and saves counts, at most once per interval.
    pub(super) fn poll_counters(&mut self, timer: &mut Deadlines) {
        for device in self.devices.values_mut() {
            let Some(counter) = &mut device.counter else { continue };
            let saved = counter.to_saved();
            let is_open = device.status.level.is_some();

            let lacks_first_value = is_open && device.status.measurement.is_none();
            let has_changed = saved != device.saved;
            let must_publish = lacks_first_value
                || (has_changed && (self.is_stopping || counter.may_write(timer)));
            if !must_publish {
                continue;
            }

            device.status.measurement =
                if is_open { Some(counter.value().to_string()) } else { None };
            device.status.since = timer.now;
            // The first pulse after a start is shown immediately.
            counter.written_at = if counter.pulses > 0 { Some(timer.now) } else { None };

            device.saved = saved;
            device.mark_changed(self.keys.consumers.urgency_of(&device.name));
            self.persistence.mark_dirty(timer.now);
        }
    }
}
