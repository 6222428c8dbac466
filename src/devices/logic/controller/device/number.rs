//! A *virtual number* is a sensor whose value clients set.
//!
//! - A *set point* keeps its value. It is saved in the cluster and also in the durable file,
//!   because after a power cut this board's own store may still have an older set point.
//!   The value is unknown while the device has another unit than when it was set.
//! - A *reading* has `max-age`. It is never saved, and a command of unknown age does not set it.

use std::time::Duration;

use solder_base::types::Revision;

use super::Device;
use super::status::Fault;
use crate::controller::cluster::{Consumers, DeviceKeys};
use crate::controller::common::{Deadlines, STARTUP_CAUSE, Urgency, rounded};
use crate::controller::saved::{SavedState, Stamp};
use crate::{InvalidCommand, KeyPart, Number, NumberRange, is_unit_replaced};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NumberSpec {
    pub range: NumberRange,
    pub unit: String,
    /// The value of a set point that has never been set. Without this, it is unknown until then.
    pub initial: Option<Number>,
}

pub(crate) struct NumberState {
    spec: NumberSpec,
    /// When a client last set the value. `None`: none has since the start, or the value has
    /// expired.
    set_at: Option<Duration>,
    /// A reading has had no value since the start, which is normal until this time.
    first_due_at: Option<Duration>,
}

impl NumberState {
    pub(super) fn new(now: Duration, spec: NumberSpec) -> NumberState {
        let max_age = spec.range.max_age_ms.map(Duration::from_millis);
        let first_due_at = max_age.map(|max_age| now.saturating_add(max_age));
        NumberState { spec, set_at: None, first_due_at }
    }

    pub(super) fn awaits_value(&self) -> bool {
        self.first_due_at.is_some()
    }

    pub(super) fn range(&self) -> NumberRange {
        self.spec.range
    }

    pub(super) fn initial(&self) -> Option<Number> {
        self.spec.initial
    }

    /// The error for a command that is not a number.
    pub(crate) fn needs_number(&self) -> InvalidCommand {
        InvalidCommand::NeedsNumber { min: self.spec.range.min, max: self.spec.range.max }
    }

    /// Checks the command in the key `set`.
    pub(crate) fn interpret(&self, keys: &DeviceKeys) -> Result<Number, InvalidCommand> {
        let text = keys.text(KeyPart::Set).unwrap_or_default();
        let value =
            Number::parse_with_unit(&text, &self.spec.unit).ok_or_else(|| self.needs_number())?;
        self.spec.range.check(value)?;
        Ok(value)
    }
}

impl Device {
    pub(crate) fn is_set_point(&self) -> bool {
        self.number.as_ref().is_some_and(|number| number.spec.range.is_set_point())
    }

    /// Continues from the newest of the device's own state, `earlier` and its keys.
    pub(crate) fn restore_number(
        &mut self,
        now: Duration,
        earlier: Option<SavedState>,
        keys: &DeviceKeys,
    ) {
        let Some(number) = &self.number else { return };
        let stored_version = keys.saved_version();
        if number.set_at.is_some() {
            self.saved.version = self.saved.version.max(stored_version.saturating_add(1));
            return;
        }

        let candidates = [Some(self.saved.clone()), earlier, keys.saved().cloned()];
        let newest =
            candidates.into_iter().flatten().max_by_key(|saved| saved.version).unwrap_or_default();
        let value = newest.value.filter(|_| self.is_set_point());
        self.saved = SavedState {
            value,
            unit: value.map(|_| newest.unit).unwrap_or_default(),
            version: newest.version,
            seen: newest.seen,
            incarnation: newest.incarnation,
            ..SavedState::default()
        };
        self.mailbox.skip_to(Revision(newest.seen));

        // A new version makes the board save the unit, before an edit can change it.
        if value.is_some() && self.saved.unit.is_empty() && !number.spec.unit.is_empty() {
            self.saved.unit.clone_from(&number.spec.unit);
            self.saved.version = self.saved.version.saturating_add(1);
        }

        // The key `reason` names the client only while `set` shows this value.
        let shown = keys.number().filter(|_| !keys.has_new_command());
        let by = keys.text(KeyPart::Reason).filter(|_| value.is_some() && value == shown);
        match value.or(number.spec.initial).filter(|_| self.is_set_point()) {
            Some(_) if is_unit_replaced(&self.saved.unit, Some(&number.spec.unit)) => {
                self.fail(Fault::NumberInOtherUnit(self.saved.unit.clone()));
            }
            Some(value) if number.spec.range.check(value).is_ok() => {
                self.show_number(
                    now,
                    value,
                    by.as_deref().unwrap_or(STARTUP_CAUSE),
                    Urgency::Control,
                );
            }
            Some(value) => self.fail(Fault::NumberOutOfRange(value)),
            None if self.status.fault.is_none() => self.fail(Fault::NumberUnset),
            None => {}
        }
    }

    fn show_number(&mut self, now: Duration, value: Number, by: &str, urgency: Urgency) {
        let measurement = Some(rounded(value.0).to_string());
        if self.status.measurement == measurement {
            return;
        }

        self.status.measurement = measurement;
        self.status.since = now;
        self.status.by = by.to_owned();
        self.status.fault = None;
        self.status.changes += 1;
        self.mark_changed(urgency);
    }

    /// How long the value has left until `max-age`. `None`: there is no value, or it does not expire.
    pub(crate) fn expires_in_ms(&self, now: Duration) -> Option<u64> {
        let Some(number) = &self.number else { return self.switch_expires_in_ms(now) };
        let age_ms = now.saturating_sub(number.set_at?).as_millis() as u64;
        Some(number.spec.range.max_age_ms?.saturating_sub(age_ms))
    }

    /// Reports a reading that has had no value for its `max-age` since the start.
    pub(super) fn end_wait_for_number(&mut self, timer: &mut Deadlines) {
        if self.number.as_mut().is_some_and(|number| timer.take_due(&mut number.first_due_at)) {
            self.mark_changed(Urgency::Control);
        }
    }

    /// Makes a reading unknown once it has reached its `max-age`.
    pub(super) fn expire_number(&mut self, timer: &mut Deadlines) {
        let Some(number) = &mut self.number else { return };
        let Some(max_age) = number.spec.range.max_age_ms.map(Duration::from_millis) else { return };
        if number.set_at.take_if(|at| timer.is_due(*at + max_age)).is_some() {
            self.fail(Fault::NumberExpired(max_age));
        }
    }

    /// Shows a value that a client has set. Returns whether it is the first since the start or
    /// since a reading has expired.
    pub(crate) fn set_number(
        &mut self,
        now: Duration,
        value: Number,
        by: &str,
        consumers: &Consumers,
    ) -> Result<bool, InvalidCommand> {
        let number = self.number.as_mut().ok_or(InvalidCommand::NotANumber)?;
        number.spec.range.check(value)?;

        let is_first = number.set_at.replace(now).is_none();
        number.first_due_at = None;

        self.clear_error();
        let urgency =
            if self.is_set_point() { Urgency::Immediate } else { consumers.urgency_of(&self.name) };
        self.show_number(now, value, by, urgency);
        Ok(is_first)
    }

    /// Saves a set point under a new version. `revision` is that of a command from the key `set`.
    /// `starts_epoch`: this is its first change, and the board has not reached the cluster yet.
    pub(crate) fn save_set_point(
        &mut self,
        value: Number,
        revision: Option<Revision>,
        stamp: &Stamp,
        starts_epoch: bool,
    ) {
        self.saved.value = Some(value);
        self.saved.unit = self.spec.unit().to_owned();
        self.saved.seen = revision.unwrap_or(self.mailbox.completed()).0;
        stamp.renew(&mut self.saved, starts_epoch);
        self.mark_changed(Urgency::Immediate);
    }

    pub(crate) fn number(&self) -> Option<&NumberState> {
        self.number.as_ref()
    }
}
