//! A number or a switch whose values another program publishes on an MQTT topic. To rules and to
//! other boards, it is a reading or an input. Its value is never saved, and no command sets it.
//!
//! A number keeps its value for `max-age`, even while the broker is unreachable. A switch is often
//! published only when it changes, so no later message would correct a missed one. It is therefore
//! unknown whenever the board is not subscribed. So is any device with `availability`, because
//! the board would miss that its sender has gone offline.
//!
//! After a start or an outage of the broker, a device with `max-age` *awaits* its next value. It is
//! unknown, but counts as failed only once that value is overdue.

use std::time::Duration;
use std::{fmt, mem};

use solder_base::input::write_duration;

use super::Device;
use super::status::Fault;
use crate::controller::cluster::Consumers;
use crate::controller::common::{Deadlines, MAX_EVENT_AGE, Timing};
use crate::{EffectError, InvalidCommand, Number};

/// The name that appears in `Report::by`.
const SENDER: &str = "MQTT";

/// A publisher can cause a new fault with each message, so only one is logged in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Mosquitto grants a subscription that its access control list (ACL) denies, and drops the messages.
const SILENCE_ADVICE: &str =
    "If none arrives, check that the broker's ACL allows the user in `mqtt` to read this topic";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicSpec {
    pub name: String,
    /// A number always has this.
    pub max_age: Option<Duration>,
    /// The topic on which the sender is announced as online or offline.
    pub availability: Option<String>,
}

impl TopicSpec {
    fn due_after(&self, start: Duration) -> Option<Duration> {
        self.max_age.map(|max_age| start.saturating_add(max_age))
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum TopicValue {
    Number(Number),
    Switch(bool),
    /// The last state that the broker has stored from a sender that is online.
    RetainedSwitch(bool),
}

/// Why a topic has no new value for a device.
#[derive(Clone, Debug, PartialEq)]
pub enum NoValue {
    Connecting,
    /// The connection has failed, or the broker has rejected the subscription.
    Unsubscribed(EffectError),
    /// The device's availability topic has had no message since the subscription.
    NoAvailability,
    /// The device's availability topic does not say that the sender is online.
    SenderOffline(EffectError),
    /// The broker has accepted the subscription, and the sender is not known to be offline.
    NoMessage,
    /// The broker has sent a stored message, whose age is unknown.
    Retained,
    /// A message has nothing for this device. Some publishers send only what has changed, or send
    /// the values of many sensors to one topic.
    Ignored(EffectError),
    Invalid(EffectError),
    OutOfRange(InvalidCommand),
    /// A message has spent too long in a buffer.
    Delayed,
}

impl NoValue {
    fn is_unsubscribed(&self) -> bool {
        matches!(self, NoValue::Connecting | NoValue::Unsubscribed(_))
    }

    /// Tells whether the board listens for the sender's values, but has not had one.
    fn is_silence(&self) -> bool {
        matches!(self, NoValue::NoMessage | NoValue::Retained | NoValue::Ignored(_))
    }

    fn is_about_sender(&self) -> bool {
        matches!(self, NoValue::NoAvailability | NoValue::SenderOffline(_))
    }

    fn is_message(&self) -> bool {
        !self.is_unsubscribed() && !self.is_about_sender() && *self != NoValue::NoMessage
    }

    /// Messages that are ignored must not hide a more useful explanation, or cause a report each.
    fn replaces(&self, previous: &NoValue) -> bool {
        match self {
            NoValue::NoMessage => previous.is_unsubscribed() || previous.is_about_sender(),
            NoValue::Retained => *previous == NoValue::NoMessage,
            NoValue::Ignored(_) => matches!(previous, NoValue::NoMessage | NoValue::Retained),
            _ => true,
        }
    }
}

/// Why a device with a topic is unknown.
#[derive(Debug, PartialEq)]
pub(super) struct TopicFault {
    spec: TopicSpec,
    has_had_message: bool,
    /// The device's `max-age`, if its last value has expired.
    expired_after: Option<Duration>,
    cause: NoValue,
}

impl fmt::Display for TopicFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(max_age) = self.expired_after {
            write!(f, "no value for {} (max-age): ", write_duration(max_age))?;
        }

        let topic = &self.spec.name;
        match &self.cause {
            NoValue::Connecting => write!(f, "connecting to the MQTT broker to read {topic}"),
            NoValue::Unsubscribed(error) => write!(f, "cannot read {topic}: {error}"),
            NoValue::NoAvailability => {
                let availability = self.spec.availability.as_deref().unwrap_or_default();
                write!(f, "waiting for `online` on {availability}. {SILENCE_ADVICE}")
            }
            NoValue::SenderOffline(error) => write!(f, "{error}"),
            NoValue::NoMessage if self.has_had_message => {
                write!(f, "waiting for a message on {topic}")
            }
            NoValue::NoMessage => write!(f, "waiting for a message on {topic}. {SILENCE_ADVICE}"),
            NoValue::Retained => write!(
                f,
                "waiting for a message on {topic}. The retained message was ignored, because its \
                 age is unknown"
            ),
            NoValue::Ignored(error) => write!(f, "waiting for a message on {topic}. {error}"),
            NoValue::Invalid(error) => write!(f, "invalid message on {topic}: {error}"),
            NoValue::OutOfRange(error) => write!(f, "invalid message on {topic}: {error}"),
            NoValue::Delayed => write!(f, "the last message on {topic} arrived too late"),
        }
    }
}

pub(super) struct TopicState {
    spec: TopicSpec,
    /// When the current value was published. `None`: the device is unknown.
    published_at: Option<Duration>,
    /// When the last value was published, or else when the device started. A retained state counts
    /// as this old, so that it cannot revive a switch that has reached its `max-age`.
    last_value_at: Duration,
    has_had_message: bool,
    /// When `max-age` passes. A new subscription does not postpone this, or a broker that restarts
    /// every night could hide a dead sensor.
    due_at: Option<Duration>,
    has_expired: bool,
    /// The board was not subscribed at `due_at`, so the sensor gets its `max-age` once more.
    has_missed_value: bool,
    /// What has happened since the last value.
    cause: NoValue,
    logged_at: Option<Duration>,
}

impl TopicState {
    pub(super) fn new(now: Duration, spec: TopicSpec) -> TopicState {
        TopicState {
            due_at: spec.due_after(now),
            spec,
            published_at: None,
            last_value_at: now,
            has_had_message: false,
            has_expired: false,
            has_missed_value: false,
            cause: NoValue::Connecting,
            logged_at: None,
        }
    }

    pub(super) fn fault(&self) -> Fault {
        Fault::Topic(Box::new(TopicFault {
            spec: self.spec.clone(),
            has_had_message: self.has_had_message,
            expired_after: self.spec.max_age.filter(|_| self.has_expired),
            cause: self.cause.clone(),
        }))
    }

    pub(super) fn awaits_value(&self) -> bool {
        let is_only_silent = self.cause.is_silence()
            || matches!(self.cause, NoValue::Connecting | NoValue::NoAvailability);
        self.published_at.is_none() && self.due_at.is_some() && is_only_silent
    }

    pub(super) fn is_unsubscribed(&self) -> bool {
        self.published_at.is_none() && self.cause.is_unsubscribed()
    }

    /// Returns when a value that has taken `age` to arrive was published, unless it is of no use.
    fn date(&self, now: Duration, value: TopicValue, age: Duration) -> Result<Duration, NoValue> {
        let is_old_edge = !matches!(value, TopicValue::Number(_)) && age > MAX_EVENT_AGE;
        if is_old_edge || self.spec.max_age.is_some_and(|max_age| age >= max_age) {
            return Err(NoValue::Delayed);
        }
        if !matches!(value, TopicValue::RetainedSwitch(_)) {
            return Ok(now.saturating_sub(age));
        }

        // Any message since the subscription is at least as new as the retained state.
        let is_first = self.published_at.is_none() && self.cause.is_silence();
        let has_expired =
            self.spec.due_after(self.last_value_at).is_some_and(|due_at| due_at <= now);
        if is_first && !has_expired { Ok(self.last_value_at) } else { Err(NoValue::Retained) }
    }

    /// Waiting for the first message is normal, and is not logged.
    fn take_turn_to_log(&mut self, now: Duration) -> bool {
        let is_waiting = matches!(
            self.cause,
            NoValue::Connecting | NoValue::NoAvailability | NoValue::NoMessage | NoValue::Retained
        );
        let is_recent = self.logged_at.is_some_and(|at| now < at + LOG_INTERVAL);
        if is_recent || (is_waiting && !self.has_expired) {
            return false;
        }

        self.logged_at = Some(now);
        true
    }
}

impl Device {
    /// Handles a message that is `age` old, or a change of the subscription. Returns how recent the
    /// change is, if wires must see it.
    pub(crate) fn topic_changed(
        &mut self,
        now: Duration,
        result: Result<TopicValue, NoValue>,
        age: Duration,
        consumers: &Consumers,
    ) -> Option<Timing> {
        match result.and_then(|value| self.take_topic_value(now, value, age, consumers)) {
            Ok(timing) => timing,
            Err(cause) => {
                let was_known = self.status.level.is_some();
                self.record_no_value(now, cause);
                (was_known && self.status.level.is_none()).then_some(Timing::Late)
            }
        }
    }

    fn take_topic_value(
        &mut self,
        now: Duration,
        value: TopicValue,
        age: Duration,
        consumers: &Consumers,
    ) -> Result<Option<Timing>, NoValue> {
        let Some(topic) = &mut self.topic else { return Ok(None) };
        let published_at = topic.date(now, value, age)?;

        topic.published_at = Some(published_at);
        topic.last_value_at = published_at;
        topic.has_had_message = true;
        topic.due_at = topic.spec.due_after(published_at);
        topic.has_expired = false;
        topic.has_missed_value = false;
        topic.cause = NoValue::NoMessage;

        match value {
            TopicValue::Number(number) => {
                self.set_number(published_at, number, SENDER, consumers)
                    .map_err(NoValue::OutOfRange)?;
                Ok(None)
            }
            TopicValue::Switch(is_on) | TopicValue::RetainedSwitch(is_on) => {
                Ok(self.take_topic_level(now, is_on, consumers))
            }
        }
    }

    /// The first level is no press, because publishers also repeat their state when they connect.
    fn take_topic_level(
        &mut self,
        now: Duration,
        is_on: bool,
        consumers: &Consumers,
    ) -> Option<Timing> {
        self.clear_error();

        match self.status.level {
            None => {
                self.opened(now, is_on);
                Some(Timing::Late)
            }
            Some(level) if level.is_on() == is_on => None,
            Some(_) => {
                self.record_edges(now, is_on, 1, consumers);
                Some(Timing::Live)
            }
        }
    }

    fn record_no_value(&mut self, now: Duration, cause: NoValue) {
        let is_switch = self.is_input();
        let Some(topic) = &mut self.topic else { return };

        topic.has_had_message |= cause.is_message();

        let outlasts_outage = !is_switch && topic.spec.availability.is_none();
        let keeps_value = cause.is_silence() || (cause.is_unsubscribed() && outlasts_outage);
        if !keeps_value {
            topic.published_at = None;
            topic.has_expired = false;
        }
        if cause == NoValue::NoMessage && mem::take(&mut topic.has_missed_value) {
            topic.due_at = topic.spec.due_after(now);
            topic.has_expired = false;
        }
        if cause.replaces(&topic.cause) {
            topic.cause = cause;
        }
        if topic.published_at.is_none() {
            self.show_topic_fault(now);
        }
    }

    /// See `Report::outlives_sender`.
    pub(super) fn topic_outlives_sender(&self) -> bool {
        let topic = self.spec.topic.as_ref();
        topic.is_some_and(|topic| topic.max_age.is_none() && topic.availability.is_none())
    }

    pub(super) fn switch_max_age_ms(&self) -> Option<u64> {
        let max_age = self.topic.as_ref().filter(|_| self.is_input())?.spec.max_age?;
        Some(u64::try_from(max_age.as_millis()).unwrap_or(u64::MAX))
    }

    pub(super) fn switch_expires_in_ms(&self, now: Duration) -> Option<u64> {
        let age = now.saturating_sub(self.topic.as_ref()?.published_at?);
        Some(self.switch_max_age_ms()?.saturating_sub(age.as_millis() as u64))
    }

    /// Makes the device unknown once its value has reached `max-age`. Returns whether it has.
    pub(crate) fn expire_topic_value(&mut self, timer: &mut Deadlines) -> bool {
        let Some(topic) = &mut self.topic else { return false };
        if !timer.take_due(&mut topic.due_at) {
            return false;
        }

        let was_known = topic.published_at.take().is_some();
        topic.has_expired = true;
        topic.has_missed_value = topic.cause.is_unsubscribed();
        self.show_topic_fault(timer.now());
        was_known
    }

    fn show_topic_fault(&mut self, now: Duration) {
        let Some(topic) = &mut self.topic else { return };
        let fault = topic.fault();
        if self.status.fault.as_ref() == Some(&fault) {
            return;
        }

        if topic.take_turn_to_log(now) {
            log::warn!("device {}: {fault}", self.name);
        }
        self.input.forget_gesture();
        self.show_fault(fault);
    }
}
