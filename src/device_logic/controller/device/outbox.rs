//! Decides what one device publishes next. `publish` decides when it is written.
//!
//! The device's key `set` holds its latest command, and `reason` acknowledges that command. The
//! board rewrites `set` to claim a command, or to show the *intent*: the level that the output
//! should keep.
//!
//! During an alarm, a device whose changes cannot be published gets one *masked* report, which
//! calls its state unknown. Other boards then do not act on a stale state.

use std::time::Duration;

use solder_base::logging::format_utc;
use solder_base::types::{Bytes, LeaseId};

use super::MAX_EVENT_AGE;
use super::device::{Claimed, Device, Urgency};
use super::keys::DeviceKeys;
use crate::{Action, KeyPart, Number, Report, StoredCommand, UNKNOWN};

const ERROR_STORE_FULL: &str = "its state is not published while the store is full";

/// Converts the controller's time to UTC.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct UtcClock {
    /// Unix time at the controller's time zero. `None`: the system clock has not been set.
    pub(super) zero_s: Option<i64>,
}

impl UtcClock {
    /// Formats a time of the controller. The text is empty if the clock has not been set.
    pub(super) fn utc(self, at: Duration) -> String {
        let Some(zero_s) = self.zero_s else { return String::new() };
        let unix_s = zero_s + at.as_secs() as i64;
        u64::try_from(unix_s).map(format_utc).unwrap_or_default()
    }
}

/// Tracks the publishing of a device's report.
#[derive(Default)]
pub(super) struct Outbox {
    /// The urgency of the changes that have not been sent. `None`: there are none.
    pub(super) due: Option<Urgency>,
    /// The urgency of a report that was sent, but has not come back through the watch.
    pub(super) in_flight: Option<Urgency>,
    /// The last report that was sent, and its bytes.
    pub(super) last_sent: Option<(Report, Bytes)>,
    /// The last report that was sent calls the state unknown because of an alarm.
    pub(super) is_masked: bool,
    /// A write has failed, and no report has reached the cluster since.
    pub(super) has_failed: bool,
    /// The count of presses in the cluster.
    pub(super) published_presses: u64,
    /// Delays all reports except immediate ones.
    pub(super) not_before: Duration,
    /// Delays all reports.
    pub(super) quiet_until: Duration,
}

impl Outbox {
    /// Makes the report in flight due again.
    pub(super) fn requeue(&mut self) {
        self.due = self.due.max(self.in_flight);
        self.in_flight = None;
    }

    /// Returns the last report that was sent, if the cluster has it.
    pub(super) fn delivered_report(&self, keys: &DeviceKeys) -> Option<&Report> {
        match &self.last_sent {
            Some((report, bytes)) if keys.has_value(KeyPart::Info, bytes) => Some(report),
            _ => None,
        }
    }
}

impl Device {
    /// Returns whether the device was not throttled before.
    pub(super) fn mark_throttled(&mut self, now: Duration) -> bool {
        let is_new = self.status.throttled_at.is_none();
        self.status.throttled_at = Some(now);
        if is_new {
            self.mark_changed(Urgency::Control);
        }
        is_new
    }

    /// Returns the value to write to `set` in order to claim a command or to show the intent.
    pub(super) fn next_set(&self, keys: &DeviceKeys) -> Option<StoredCommand> {
        let action = match self.mailbox.claim.as_ref().map(|claim| claim.command) {
            Some(Claimed::Number(value)) => return Some(StoredCommand::Number(value)),
            // Older versions read this key too, and know neither `keep` nor `auto`.
            Some(Claimed::Action(Action::Keep(level))) => Action::Level(level),
            Some(Claimed::Action(Action::Auto)) => self.output.as_ref()?.intent_as_action(),
            Some(Claimed::Action(action) | Claimed::Toggle(action)) => action,
            None if self.number.is_some() => {
                return self.unshown_set_point(keys).map(StoredCommand::Number);
            }
            None => self.unshown_intent(keys)?,
        };
        Some(StoredCommand::Action(action))
    }

    fn unshown_set_point(&self, keys: &DeviceKeys) -> Option<Number> {
        self.saved.value.filter(|&value| keys.is_leased() || keys.number() != Some(value))
    }

    fn unshown_intent(&self, keys: &DeviceKeys) -> Option<Action> {
        let output = self.output.as_ref()?;
        let action = output.intent_as_action();
        let is_outdated = if keys.rows.contains_key(&KeyPart::Set) {
            keys.is_leased() || keys.action() != Some(action)
        } else {
            output.decisions > 0 || action != Action::Level(output.rules.initial)
        };

        // A command that is still running stays in `set`.
        if is_outdated && !output.has_attempt() { Some(action) } else { None }
    }

    /// Tells whether `reason` must be written to show that the command in `set` has a result.
    fn must_acknowledge(&self, keys: &DeviceKeys) -> bool {
        let is_answered = self.mailbox.completed >= keys.revision(KeyPart::Set);
        keys.has_new_command() && is_answered && !keys.is_leased() && self.exists()
    }

    /// Tells whether `set` or `reason` must be written.
    pub(super) fn must_write_command(&self, keys: &DeviceKeys) -> bool {
        self.next_set(keys).is_some() || self.must_acknowledge(keys)
    }

    /// Tells whether the key `saved` must be written.
    pub(super) fn must_write_saved(&self, keys: &DeviceKeys) -> bool {
        self.is_persistent() && keys.saved_version() != self.saved.version
    }

    /// Tells whether a client waits for the next report.
    pub(super) fn is_answering(&self) -> bool {
        self.mailbox.claim.is_some() || !self.mailbox.outcomes.is_empty()
    }

    /// Tells whether reports must call the state unknown. See the module comment.
    pub(super) fn needs_mask(&self, has_alarm: bool, lease: Option<LeaseId>) -> bool {
        has_alarm && self.exists() && (self.output.is_none() || lease.is_none())
    }

    /// Tells whether the cluster has a masked report that needs no update.
    pub(super) fn is_mask_published(&self, keys: &DeviceKeys) -> bool {
        let is_stored = self.outbox.delivered_report(keys).is_some();
        self.outbox.is_masked && is_stored && !self.is_answering()
    }

    pub(super) fn masked_report(&self, now: Duration, clock: UtcClock) -> Report {
        let Report { device, presses, gestures, changes, set, answers, time, .. } =
            self.report(now, clock);
        Report {
            state: UNKNOWN.to_owned(),
            error: ERROR_STORE_FULL.to_owned(),
            device,
            presses,
            gestures,
            changes,
            set,
            answers,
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
        let is_late = self.input.unpublished_since.is_some_and(|since| now > since + MAX_EVENT_AGE);
        if is_late {
            self.input.late_reports += 1;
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
}
