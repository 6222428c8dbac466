//! What a device's report says about its state and its problems. The problems become sentences only
//! when the report is built.

use std::time::Duration;

use solder_base::input::write_duration;

use super::Device;
use super::counter::CounterSpec;
use super::number::{NumberSpec, NumberState};
use super::sensor::SensorSpec;
use super::spec::{Dimming, Role};
use super::topic::{TopicFault, TopicState};
use crate::controller::cluster::{ClusterLink, Consumers, KeyCache};
use crate::controller::conditions::{Reading, UtcClock};
use crate::controller::output::{Output, Pending};
use crate::controller::rules::IgnoredAutomation;
use crate::report::SENSOR;
use crate::{
    AutomationStatuses, Control, DeviceBug, DeviceBugs, EffectError, Failure, KeyPart, Level,
    ListedDevice, Number, Report, Trust, UNKNOWN, direction,
};

/// What the report says.
#[derive(Default)]
pub(super) struct DeviceStatus {
    pub(super) level: Option<Level>,
    /// See `virtual_switch`. Any other device is always `Current`.
    pub(super) trust: Trust,
    /// See `virtual_switch`.
    pub(super) is_provisional: bool,
    /// See `virtual_switch`.
    pub(super) input_outlives_sender: bool,
    pub(super) measurement: Option<String>,
    pub(super) since: Duration,
    pub(super) by: String,
    pub(super) presses: u64,
    pub(super) gestures: [u64; 3],
    pub(super) progress: AutomationStatuses,
    pub(super) control: Option<Control>,
    pub(super) changes: u64,
    /// Why the hardware cannot be used.
    pub(super) fault: Option<Fault>,
    /// Why the last command failed.
    pub(super) error: Option<Failure>,
    pub(super) ignored: Vec<IgnoredAutomation>,
    pub(super) pending: Option<Pending>,
    /// When a budget or rate limit last delayed the device.
    pub(super) throttled_at: Option<Duration>,
}

impl DeviceStatus {
    /// The field `error` of the report. A fault hides the failure of a command.
    pub(super) fn error_message(&self) -> String {
        match (&self.fault, &self.error) {
            (Some(fault), _) => fault.to_string(),
            (None, Some(failure)) => failure.to_string(),
            (None, None) => String::new(),
        }
    }

    /// The field `why` of the report.
    fn delay_message(&self) -> String {
        let delay = self.pending.and_then(|pending| pending.delay);
        delay.map(|delay| delay.to_string()).unwrap_or_default()
    }

    /// The field `note` of the report.
    fn note(&self, is_from_backup: bool) -> String {
        let mut notes: Vec<String> = self.ignored.iter().map(ToString::to_string).collect();
        match self.trust {
            Trust::Current | Trust::Assumed => {}
            Trust::Stale if is_from_backup => {
                notes.push("it is on as in a backup, and counts once you set it again".to_owned());
            }
            Trust::Overdue | Trust::Stale => notes.push("its inputs are out of date".to_owned()),
            Trust::Unknown | Trust::Unread => {
                notes.push("its inputs are unknown, or its rules are not running".to_owned());
            }
        }
        notes.join("; ")
    }
}

/// Why the hardware of a device cannot be used.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum Fault {
    #[error(transparent)]
    Driver(EffectError),
    #[error("{0}")]
    Topic(Box<TopicFault>),
    #[error("the sensor does not respond. Check its connection")]
    SensorTimeout,
    #[error("its value {0:e} is too large")]
    ValueTooLarge(f64),
    #[error("it has no value yet. Set one with `solder gpio set`")]
    NumberUnset,
    #[error("its saved value {0} is outside its range. Set another with `solder gpio set`")]
    NumberOutOfRange(Number),
    #[error("its saved value is in {0}. Set one in its new unit with `solder gpio set`")]
    NumberInOtherUnit(String),
    #[error("it has not been set for {} (max-age). Check the program that sets it", write_duration(*.0))]
    NumberExpired(Duration),
}

impl Device {
    pub(crate) fn to_listed(&self) -> ListedDevice {
        let mut listed = ListedDevice {
            line: self.spec.line.clone(),
            direction: direction(self.output.is_some()),
            dims: self.spec.dimming == Dimming::Supported,
            counter: self.counter.is_some(),
            class: self.spec.class.clone(),
            is_virtual: self.spec.is_virtual(),
            number: self.number.as_ref().map(NumberState::range),
            initial: self.number.as_ref().and_then(NumberState::initial),
            switch_max_age_ms: self.switch_max_age_ms(),
            has_availability: self.spec.topic.as_ref().is_some_and(|it| it.availability.is_some()),
            alert: self.spec.alert,
            active_low: self.spec.active_low,
            ..ListedDevice::default()
        };

        if let Role::Sensor(SensorSpec { unit, .. })
        | Role::Counter(CounterSpec { unit, .. })
        | Role::Number(NumberSpec { unit, .. }) = &self.spec.role
        {
            listed.kind = SENSOR.to_owned();
            listed.unit = unit.clone();
        }

        if let Some(output) = &self.output {
            listed.momentary = output.settings().pulse.is_some();
            listed.longest_on_ms = output.settings().longest_on.map(|time| time.as_millis() as u64);
            if let Some(interlock) = &output.settings().interlock {
                listed.interlock.clone_from(&interlock.group);
            }

            let safe_level = output.settings().safe_level();
            if safe_level.is_on() {
                listed.safe = safe_level.to_string();
            }
        }
        listed
    }

    /// See `Report::state`.
    pub(crate) fn state(&self) -> String {
        match (&self.status.measurement, self.status.level) {
            (Some(measurement), _) => measurement.clone(),
            (None, Some(level)) => level.to_string(),
            (None, None) => UNKNOWN.to_owned(),
        }
    }

    /// See `Report::uncertain`. It also warns the clients that do not read `trust`.
    fn is_uncertain(&self) -> bool {
        let status = &self.status;
        status.level.is_some() && (status.fault.is_some() || !status.trust.satisfies_limit(true))
    }

    fn awaits_value(&self) -> bool {
        match &self.topic {
            Some(topic) => topic.awaits_value(),
            None => self.number.as_ref().is_some_and(NumberState::awaits_value),
        }
    }

    /// Other boards do not wait for a virtual switch whose own board is still starting.
    fn published_trust(&self) -> Trust {
        self.status.trust.min(Trust::Unknown)
    }

    pub(crate) fn report(&self, now: Duration, clock: UtcClock) -> Report {
        let status = &self.status;
        let cause = self.output.as_ref().map(|output| output.cause().description());
        let state = self.state();

        Report {
            since: if state == UNKNOWN { String::new() } else { clock.utc(status.since) },
            state,
            uncertain: self.is_uncertain(),
            trust: self.published_trust(),
            timed: self.spec.is_virtual() && self.output.as_ref().is_some_and(Output::has_deadline),
            input_outlives_sender: status.input_outlives_sender,
            device: self.to_listed(),
            presses: status.presses,
            late: self.input.late_reports(),
            gestures: status.gestures,
            progress: status.progress.clone(),
            control: status.control.clone(),
            changes: status.changes,
            set: self.mailbox.completed().0.unsigned_abs(),
            outcomes: self.mailbox.outcomes().clone(),
            wanted: status.pending.map(|pending| pending.level.to_string()).unwrap_or_default(),
            why: status.delay_message(),
            by: status.by.clone(),
            cause: cause.unwrap_or_default(),
            error: status.error_message(),
            note: status.note(self.output.as_ref().is_some_and(|output| output.is_from_backup())),
            throttled: status.throttled_at.is_some(),
            awaits_value: self.awaits_value(),
            unsubscribed: self.topic.as_ref().is_some_and(TopicState::is_unsubscribed),
            time: clock.utc(now),
            clock: None,
        }
    }

    pub(crate) fn level_text(&self) -> String {
        self.status.level.map(|level| level.to_string()).unwrap_or_default()
    }

    pub(crate) fn control(&self) -> Option<Control> {
        self.status.control.clone()
    }

    pub(crate) fn error_message(&self) -> String {
        self.status.error_message()
    }

    /// Returns the revision of a device's report in the store, unless the device has changed since.
    pub(crate) fn revision_if_true(
        &self,
        cache: &KeyCache,
        link: &ClusterLink,
        bugs: DeviceBugs,
    ) -> Option<i64> {
        let row = cache.device(&self.name.name).row(KeyPart::Info)?;
        let report = Report::parse(&row.value)?;

        let is_same = report.state == self.state()
            && report.uncertain == self.is_uncertain()
            && report.input_outlives_sender == self.status.input_outlives_sender
            && report.trust == self.published_trust();
        let is_true = is_same
            || self.is_close_enough(&report, cache.consumers(), link)
            || bugs.has(DeviceBug::ConfirmsOutdatedReport);
        is_true.then_some(row.rev.main.0)
    }

    /// A throttled sensor always has a newer value than its report. As with the setting `change`,
    /// that is acceptable unless the difference matters to a limit or a rule.
    fn is_close_enough(&self, report: &Report, consumers: &Consumers, link: &ClusterLink) -> bool {
        let Some(Reading::Number(value)) = self.reading() else { return false };
        let Reading::Number(published) = Reading::from_report(report) else { return false };

        let awaits_only_budget = self.status.throttled_at.is_some()
            && link.is_connected()
            && !self.outbox.is_in_flight()
            && !self.outbox.has_failed();
        awaits_only_budget && !consumers.crosses_bound(&self.name, published, value)
    }
}
