//! Turns the edges of inputs into gestures (short, long and double presses) and pulse counts.

use std::time::Duration;

use super::Controller;
use super::device::Urgency;
use super::saved::SavedState;
use super::sensor::rounded;
use super::timer::Deadlines;

const LONG_PRESS: Duration = Duration::from_millis(800);

/// The longest pause within a double press.
const DOUBLE_GAP: Duration = Duration::from_millis(400);

/// Recognizes gestures. This runs on the input's own board, because reports merge edges and arrive
/// with varying delays.
#[derive(Default)]
pub(super) struct GestureDetector {
    /// The start of a press that may still become short, long or double.
    pressed_at: Option<Duration>,
    released_at: Option<Duration>,
    is_double: bool,
}

impl GestureDetector {
    pub(super) fn record_edge(&mut self, now: Duration, is_on: bool) {
        if !is_on {
            self.released_at = self.pressed_at.take().map(|_| now);
        } else if self.released_at.take().is_some() {
            self.is_double = true;
        } else {
            self.pressed_at = Some(now);
        }
    }

    /// Returns whether a short, a long or a double press has just been recognized.
    fn poll(&mut self, timer: &mut Deadlines) -> [bool; 3] {
        [
            self.released_at.take_if(|at| timer.is_due(*at + DOUBLE_GAP)).is_some(),
            self.pressed_at.take_if(|at| timer.is_due(*at + LONG_PRESS)).is_some(),
            std::mem::take(&mut self.is_double),
        ]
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
        if let Some(saved) = saved.filter(|saved| saved.count > self.restored) {
            (self.restored, self.written_at) = (saved.count, None);
        }
    }

    pub(super) fn to_saved(&self) -> SavedState {
        let count = self.restored.saturating_add(self.pulses);
        SavedState { count, version: count, ..SavedState::default() }
    }
}

impl Controller {
    pub(super) fn poll_gestures(&mut self, timer: &mut Deadlines) {
        let mut recognized = Vec::new();
        for (name, device) in &mut self.devices {
            let gestures = device.input.gestures.poll(timer);
            if gestures.contains(&true) {
                for (count, is_new) in device.status.gestures.iter_mut().zip(gestures) {
                    *count += u64::from(is_new);
                }
                device.input.unpublished_since.get_or_insert(timer.now);
                device.mark_changed(Urgency::Control);
                recognized.push(name.clone());
            }
        }
        recognized.iter().for_each(|name| self.observe_local(timer.now, name, true));
    }

    /// Publishes and saves counts, at most once per interval.
    pub(super) fn poll_counters(&mut self, timer: &mut Deadlines) {
        for (name, device) in &mut self.devices {
            let Some(counter) = &mut device.counter else { continue };
            let (saved, CounterSpec { scale, offset, interval, .. }) =
                (counter.to_saved(), &counter.spec);
            let is_open = device.status.level.is_some();
            let mut is_due = || {
                self.is_stopping || counter.written_at.is_none_or(|at| timer.is_due(at + *interval))
            };
            let lacks_first_value = is_open && device.status.measurement.is_none();
            let must_publish = lacks_first_value || (saved != device.saved && is_due());
            if !must_publish {
                continue;
            }
            let value = rounded(saved.count as f64 * scale + offset);
            (device.status.measurement, device.status.since) =
                (is_open.then(|| value.to_string()), timer.now);
            // The first pulse after a start is shown immediately.
            counter.written_at = (counter.pulses > 0).then_some(timer.now);
            device.saved = saved;
            device.mark_changed(self.keys.urgency_of(name));
            self.persistence.mark_dirty(timer.now);
        }
    }
}
