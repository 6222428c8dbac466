//! Evaluates a condition on the time of day, and plans its next change.

use super::readings::Readings;
use crate::Window;
use crate::controller::common::{Deadlines, MAX_EVENT_AGE, Note};

/// When the windows of a condition change next.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct WindowPlan {
    is_open: bool,
    /// In Unix time.
    next_change_s: Option<i64>,
    /// The version of the clock from which the plan was computed.
    clock_version: Option<u64>,
    /// The last change was not seen when it happened.
    is_late: bool,
}

impl WindowPlan {
    /// Returns whether a window is open. Makes a new plan if a change is due, or the clock was set.
    pub(super) fn update(
        &mut self,
        windows: &[Window],
        inputs: &Readings,
        timer: &mut Deadlines,
    ) -> Result<bool, Note> {
        let calendar = inputs.clock().calendar().ok_or(Note::NoClock)?;
        let now_s = inputs.clock().unix_s(timer.now()).ok_or(Note::NoClock)?;
        if calendar.location.is_none() && windows.iter().any(Window::needs_location) {
            return Err(Note::NoLocation);
        }

        let due_s = self.next_change_s.filter(|&change_s| change_s <= now_s);
        if due_s.is_some() || self.clock_version != Some(inputs.clock_version()) {
            (self.is_open, self.next_change_s) = calendar.state_at(windows, now_s);
            self.clock_version = Some(inputs.clock_version());
            self.is_late =
                due_s.is_none_or(|due_s| now_s.abs_diff(due_s) > MAX_EVENT_AGE.as_secs());
        }

        inputs.clock().wake_at(self.next_change_s, timer);
        Ok(self.is_open)
    }

    pub(super) fn next_change_s(&self) -> Option<i64> {
        self.next_change_s
    }

    pub(super) fn is_late(&self) -> bool {
        self.is_late
    }
}
