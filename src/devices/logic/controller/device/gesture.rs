//! Turns the edges of an input into gestures: short, long and double presses.

use std::time::Duration;

use crate::controller::common::Deadlines;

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
    pub(super) fn poll(&mut self, timer: &mut Deadlines) -> [bool; 3] {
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
