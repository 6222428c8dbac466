//! Decides what one device publishes next. `publishing` decides when it is written.
//!
//! The device's key `set` holds its latest command, and `reason` acknowledges that command. The
//! board rewrites `set` to claim a command, or to show the *intent*: the level that the output
//! should keep.
//!
//! During an alarm, a device whose changes cannot be published gets one *masked* report, which
//! calls its state unknown. Other boards then do not act on a stale state.

use std::time::Duration;

use solder_base::types::{Bytes, LeaseId};

use super::Device;
use crate::controller::cluster::{Consumers, DeviceKeys};
use crate::controller::common::{Deadlines, MAX_EVENT_AGE, Urgency};
use crate::controller::conditions::UtcClock;
use crate::{KeyPart, Report, UNKNOWN};

const ERROR_STORE_FULL: &str = "its state is not published while the store is full";

/// The shortest time between two reports of one device, unless a client waits.
const REPORT_INTERVAL: Duration = Duration::from_millis(100);

/// The pause before keys that another writer has changed are repaired. Two boards with one name
/// would otherwise write constantly.
const REPAIR_PAUSE: Duration = Duration::from_secs(1);

/// Tracks the publishing of a device's report.
#[derive(Default)]
pub(crate) struct Outbox {
    /// The urgency of the changes that have not been sent. `None`: there are none.
    due: Option<Urgency>,
    /// The urgency of a report that was sent, but has not come back through the watch.
    in_flight: Option<Urgency>,
    /// The last report that was sent, and its bytes.
    last_sent: Option<(Report, Bytes)>,
    /// The last report that was sent calls the state unknown because of an alarm.
    is_masked: bool,
    /// A write has failed, and no report has reached the cluster since.
    has_failed: bool,
    /// The count of presses in the cluster.
    published_presses: u64,
    /// Delays all reports except immediate ones.
    not_before: Duration,
    /// Delays all reports.
    quiet_until: Duration,
}

impl Outbox {
    /// The first report of a device is due immediately.
    pub(super) fn new(now: Duration) -> Outbox {
        Outbox { due: Some(Urgency::Immediate), quiet_until: now, ..Outbox::default() }
    }

    /// A program that keeps reconfiguring a line must not get around the budgets.
    pub(crate) fn inherit(&mut self, previous: &Outbox) {
        self.due = previous.due.max(Some(Urgency::Control));
    }

    /// Makes a report due, with at least this urgency.
    pub(super) fn schedule(&mut self, urgency: Urgency) {
        self.due = self.due.max(Some(urgency));
    }

    /// Delays all reports. This replaces an earlier hold.
    pub(super) fn hold_until(&mut self, at: Duration) {
        self.quiet_until = at;
    }

    /// Delays all reports except immediate ones.
    pub(super) fn defer_until(&mut self, at: Duration) {
        self.not_before = at;
    }

    pub(crate) fn is_held(&self, timer: &mut Deadlines) -> bool {
        !timer.is_due(self.quiet_until)
    }

    pub(crate) fn is_deferred(&self, timer: &mut Deadlines) -> bool {
        !timer.is_due(self.not_before)
    }

    pub(crate) fn is_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Marks the report that is due as in flight.
    pub(super) fn start_write(&mut self, now: Duration, is_masked: bool) {
        self.in_flight = self.due.take();
        self.not_before = now + REPORT_INTERVAL;
        self.is_masked = is_masked;
    }

    pub(super) fn record_sent(&mut self, report: Report, bytes: Bytes) {
        self.last_sent = Some((report, bytes));
    }

    pub(crate) fn due(&self) -> Option<Urgency> {
        self.due
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// Makes the report in flight due again.
    fn requeue(&mut self) {
        self.due = self.due.max(self.in_flight);
        self.in_flight = None;
    }

    /// Returns the last report that was sent, if the cluster has it.
    fn delivered_report(&self, keys: &DeviceKeys) -> Option<&Report> {
        match &self.last_sent {
            Some((report, bytes)) if keys.has_value(KeyPart::Info, bytes) => Some(report),
            _ => None,
        }
    }
}

impl Device {
    /// Returns whether the device was not throttled before.
    pub(crate) fn mark_throttled(&mut self, now: Duration) -> bool {
        let is_new = self.status.throttled_at.is_none();
        self.status.throttled_at = Some(now);
        if is_new {
            self.mark_changed(Urgency::Control);
        }
        is_new
    }

    /// Tells whether a client waits for the next report.
    pub(crate) fn has_waiting_client(&self) -> bool {
        self.mailbox.claim().is_some() || !self.mailbox.outcomes().is_empty()
    }

    /// Tells whether reports must call the state unknown. See the module comment.
    pub(crate) fn needs_mask(&self, has_alarm: bool, lease: Option<LeaseId>) -> bool {
        has_alarm && self.exists() && (self.output.is_none() || lease.is_none())
    }

    /// Tells whether the cluster has a masked report that needs no update.
    pub(crate) fn is_mask_published(&self, keys: &DeviceKeys) -> bool {
        let is_stored = self.outbox.delivered_report(keys).is_some();
        self.outbox.is_masked && is_stored && !self.has_waiting_client()
    }

    pub(super) fn masked_report(&self, now: Duration, clock: UtcClock) -> Report {
        let Report { device, presses, gestures, changes, set, outcomes, time, .. } =
            self.report(now, clock);
        Report {
            state: UNKNOWN.to_owned(),
            error: ERROR_STORE_FULL.to_owned(),
            device,
            presses,
            gestures,
            changes,
            set,
            outcomes,
            time,
            ..Report::default()
        }
    }

    /// Like `report`, but adjusted for publishing: it counts late reports and preserves short
    /// presses. `published` is the state that the cluster has.
    pub(super) fn outgoing_report(
        &mut self,
        now: Duration,
        clock: UtcClock,
        published: Option<&[u8]>,
    ) -> Report {
        let is_late =
            self.input.unpublished_since().is_some_and(|since| now > since + MAX_EVENT_AGE);
        if is_late {
            self.input.start_series();
        }
        let mut report = self.report(now, clock);

        // Watchers must see a short press, even if it ended while the previous report was in
        // transit.
        let is_missed = self.is_input()
            && self.status.presses > self.outbox.published_presses
            && published == Some(b"off");
        let is_timely = !is_late && !report.throttled;
        if is_missed && report.state == "off" && is_timely && self.outbox.last_sent.is_some() {
            report.state = "on".to_owned();
            report.uncertain = true;
            // Another report follows with the real state.
            self.outbox.due = self.outbox.in_flight;
        }
        report
    }

    /// Schedules a report if the start or the end of an alarm may change its mask.
    pub(crate) fn alarm_changed(&mut self) {
        if self.output.is_none() || self.outbox.is_masked {
            self.mark_changed(Urgency::Control);
        }
    }

    pub(crate) fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    /// See [`Outbox::hold_until`].
    pub(crate) fn hold_reports_until(&mut self, at: Duration) {
        self.outbox.hold_until(at);
    }

    pub(crate) fn throttled_at(&self) -> Option<Duration> {
        self.status.throttled_at
    }

    pub(crate) fn end_throttling(&mut self) {
        self.status.throttled_at = None;
        self.mark_changed(Urgency::Telemetry);
    }

    /// Another board may have come to depend on the device while its change was waiting.
    pub(crate) fn review_urgency(&mut self, consumers: &Consumers) {
        if self.outbox.due == Some(Urgency::Telemetry) {
            self.outbox.schedule(consumers.urgency_of(&self.name));
        }
    }

    pub(crate) fn write_failed(&mut self) {
        if self.outbox.is_in_flight() {
            self.outbox.has_failed = true;
            self.outbox.requeue();
        }
    }

    /// Tells whether this is the placeholder for an unknown name, whose command is deleted and
    /// whose error has been reported.
    pub(crate) fn is_spent_placeholder(&self, keys: &DeviceKeys) -> bool {
        let has_command = keys.has(KeyPart::Set) || keys.has(KeyPart::Press);
        !self.exists() && !has_command && self.outbox.due.is_none() && !self.outbox.is_in_flight()
    }

    /// The key `info` has changed, so the write in flight has either succeeded or can no longer
    /// succeed. If `info` holds what was sent, forget what that report has delivered. Otherwise the
    /// report is due again.
    pub(crate) fn report_arrived(&mut self, keys: &DeviceKeys, start_number: u64) {
        let Some(report) = self.outbox.delivered_report(keys) else {
            // A write that timed out may have succeeded. Its press must not be shown again.
            if let Some(stored) = keys.row(KeyPart::Info).and_then(|row| Report::parse(&row.value))
                && stored.clock.is_some_and(|clock| clock.start == start_number)
            {
                self.outbox.published_presses = stored.presses;
            }

            self.outbox.requeue();
            return;
        };
        self.mailbox.report_published(report);
        self.input.report_published();

        self.outbox.published_presses = report.presses;
        self.outbox.in_flight = None;
        self.outbox.has_failed = false;
    }

    /// Schedules a report if the keys of a device are not as they should be.
    pub(crate) fn schedule_repair(&mut self, now: Duration, keys: &DeviceKeys) {
        if self.outbox.is_in_flight() {
            return;
        }

        let Some((report, sent)) = &self.outbox.last_sent else { return };
        let is_intact = keys.has_value(KeyPart::Info, sent)
            && keys.has_value(KeyPart::State, report.shown_state().as_bytes());
        let needs_repair =
            !is_intact || self.must_write_saved(keys) || self.must_write_command(keys);

        if self.mailbox.claim().is_some() {
            self.outbox.due = Some(Urgency::Immediate);
        } else if needs_repair && self.outbox.due.is_none() {
            self.outbox.due = Some(Urgency::Control);
            self.outbox.defer_until(now + REPAIR_PAUSE);
        }
    }
}
