//! A device as an input: its line, its edges, and what wires see of it. An *edge* is a change
//! between off and on.

use std::mem;
use std::time::Duration;

use solder_base::types::{Backoff, Revision};

use super::Device;
use super::gesture::GestureDetector;
use super::status::Fault;
use crate::controller::cluster::Consumers;
use crate::controller::common::{CounterEpoch, Deadlines, Observation, Timing, Urgency};
use crate::controller::driver::LINE_RETRY;
use crate::{EffectError, Failure, Level, Outcome, Trust};

/// How long a simulated line may take to show a press. A line that debounces may not show it at
/// all.
const PRESS_SETTLE_TIME: Duration = Duration::from_millis(50);

/// The state of a device as an input. Outputs that wires follow use it too.
pub(super) struct InputState {
    /// When to try to open the line.
    open_at: Option<Duration>,
    /// Between attempts to open the line.
    backoff: Backoff,
    gestures: GestureDetector,
    /// The time of the oldest edge that the cluster does not have.
    unpublished_since: Option<Duration>,
    /// The time of the oldest edge that no report has included yet.
    unsent_since: Option<Duration>,
    /// A virtual switch is about to follow a change of unknown age, which is no press.
    is_catching_up: bool,
    /// See `Report::late`.
    late_reports: u64,
    /// A client holds the simulated input down.
    is_simulated: bool,
}

impl InputState {
    pub(super) fn new() -> InputState {
        InputState {
            open_at: None,
            backoff: LINE_RETRY,
            gestures: GestureDetector::default(),
            unpublished_since: None,
            unsent_since: None,
            is_catching_up: false,
            late_reports: 0,
            is_simulated: false,
        }
    }

    pub(super) fn record_edge(&mut self, now: Duration) {
        self.unpublished_since.get_or_insert(now);
        self.unsent_since.get_or_insert(now);
    }

    pub(super) fn schedule_open(&mut self, at: Duration) {
        self.open_at = Some(at);
    }

    /// Abandons a press that has begun, because its end may be missed.
    pub(super) fn forget_gesture(&mut self) {
        self.gestures = GestureDetector::default();
    }

    /// Keeps wires from counting the presses between the previous report and the next.
    pub(super) fn start_series(&mut self) {
        self.late_reports += 1;
    }

    /// Like `start_series`, after the reports of an earlier device of this name.
    pub(super) fn start_series_after(&mut self, late_reports: u64) {
        self.late_reports = self.late_reports.max(late_reports.saturating_add(1));
    }

    pub(super) fn report_sent(&mut self) {
        self.unsent_since = None;
    }

    pub(super) fn report_published(&mut self) {
        self.unpublished_since = self.unsent_since;
    }

    /// Records whether a virtual switch is about to change, and whether a late reading causes that.
    pub(super) fn expect_switch(&mut self, will_switch: bool, is_late: bool) {
        self.is_catching_up = will_switch && (self.is_catching_up || is_late);
    }

    /// Returns how recent the cause of a change is, once the driver has finished.
    pub(super) fn finish_switch(&mut self) -> Timing {
        if !mem::take(&mut self.is_catching_up) {
            return Timing::Live;
        }
        self.start_series();
        Timing::Late
    }

    pub(super) fn inherit_simulated_press(&mut self, previous: &InputState) {
        self.is_simulated = previous.is_simulated;
    }

    pub(super) fn late_reports(&self) -> u64 {
        self.late_reports
    }

    pub(super) fn unpublished_since(&self) -> Option<Duration> {
        self.unpublished_since
    }
}

impl Device {
    pub(crate) fn opens_at(&self, now: Duration) -> bool {
        self.input.open_at == Some(now)
    }

    /// Tells whether to open the line now.
    pub(crate) fn take_due_open(&mut self, timer: &mut Deadlines) -> bool {
        timer.take_due(&mut self.input.open_at)
    }

    pub(crate) fn opened(&mut self, now: Duration, is_on: bool) {
        self.input.backoff.reset();

        self.set_level(now, is_on.into(), "");
        self.mark_changed(Urgency::Control);
    }

    /// The input has changed `edges` times, and now has this level.
    pub(crate) fn record_edges(
        &mut self,
        now: Duration,
        is_on: bool,
        edges: u32,
        consumers: &Consumers,
    ) {
        if consumers.needs_gestures(&self.name) {
            self.input.gestures.record_edges(now, is_on, edges);
        }
        self.status.level = Some(is_on.into());
        self.status.since = now;
        self.status.presses += presses_in(is_on, edges);
        self.status.changes += u64::from(edges);

        self.input.record_edge(now);
        self.outbox.hold_until(now);
        self.mark_changed(consumers.urgency_of(&self.name));
    }

    /// Shows the fault, and schedules an attempt to open the line again.
    pub(crate) fn line_lost(&mut self, now: Duration, error: EffectError) {
        self.fail(Fault::Driver(error));
        self.input.forget_gesture();

        match &mut self.output {
            Some(output) => output.line_lost(now),
            None => self.input.open_at = Some(now + self.input.backoff.next_pause()),
        }
    }

    /// Tells whether a wire can read this device.
    pub(crate) fn has_level(&self) -> bool {
        self.is_input() || self.output.is_some()
    }

    /// An output shows its level to wires only once its driver has responded, and its rules have
    /// run.
    pub(crate) fn is_observable(&self) -> bool {
        let has_started = self.reading().is_some() && self.status.trust != Trust::Unread;
        self.is_input() || (self.output.is_some() && has_started)
    }

    /// `None`: the level is unknown.
    pub(crate) fn observation(&self) -> Option<Observation> {
        Some(Observation {
            level: self.status.level?,
            trust: self.status.trust,
            is_timed: false,
            is_output: self.output.is_some(),
            presses: self.status.presses,
            gestures: self.status.gestures,
            epoch: CounterEpoch::LOCAL,
            changed_at: None,
        })
    }

    /// Counts new gestures, and returns whether there are any.
    pub(crate) fn poll_gestures(&mut self, timer: &mut Deadlines) -> bool {
        let gestures = self.input.gestures.poll(timer);
        if !gestures.contains(&true) {
            return false;
        }

        for (count, is_new) in self.status.gestures.iter_mut().zip(gestures) {
            if is_new {
                *count += 1;
            }
        }
        self.input.record_edge(timer.now());
        self.mark_changed(Urgency::Control);
        true
    }

    /// Accepts the level in this revision of the key `press`.
    pub(crate) fn simulate_press(&mut self, now: Duration, revision: Revision, level: Level) {
        self.record_outcome(revision, Outcome::Done);
        self.input.is_simulated = level.is_on();
        self.outbox.hold_until(now + PRESS_SETTLE_TIME);
    }

    pub(crate) fn fail_simulated_press(&mut self, error: EffectError) {
        let revision = self.mailbox.completed();
        self.record_outcome(revision, Outcome::Failed(Failure::Driver(error)));
    }

    /// Returns whether a client was holding the input down.
    pub(crate) fn end_simulated_press(&mut self) -> bool {
        mem::take(&mut self.input.is_simulated)
    }
}

/// Edges alternate, so every second edge is a press. With an odd number, the last edge decides.
pub(super) fn presses_in(is_on: bool, edges: u32) -> u64 {
    u64::from(if is_on { edges.div_ceil(2) } else { edges / 2 })
}
