//! Tracks whether the sender of a device is online, during one connection to the broker.
//!
//! A sender publishes `online` on its *availability topic* when it connects. It also leaves
//! `offline` as its last will, which the broker publishes when the connection is lost. Both messages
//! are retained.
//!
//! Zigbee2MQTT publishes the availability of each sensor on `BASE/NAME/availability`, but a client
//! has only one last will. If Zigbee2MQTT itself dies, its sensors stay `online`, and only
//! `BASE/bridge/state` changes. So that topic is read too.

use std::time::{Duration, Instant};

use solder_device_logic::EffectError;
use solder_device_logic::controller::NoValue;

use super::inbox::TopicMessage;
use super::payload::Payload;

/// A sender that reconnects publishes `online` first, and its states within this time. Until then,
/// the broker still has its states from before the outage. Even a retained `online` can be that
/// recent, because the board and the sender reconnect together after a restart of the broker.
const REPUBLISH_TIME: Duration = Duration::from_secs(4);

pub(super) struct Sender {
    topic: String,
    bridge_topic: Option<String>,
    /// The last message on `topic`: `Ok` for online. `None`: there has been none.
    availability: Option<Result<(), EffectError>>,
    /// The same for `bridge_topic`, which need not exist.
    bridge: Option<Result<(), EffectError>>,
    /// From when the retained state can be trusted. `None`: the sender is not online.
    settled_at: Option<Instant>,
    has_settled: bool,
}

impl Sender {
    pub(super) fn new(topic: &str) -> Sender {
        let sensor = topic.strip_suffix("/availability").and_then(|it| it.split_once('/'));
        Sender {
            topic: topic.to_owned(),
            bridge_topic: sensor.map(|(base, _)| format!("{base}/bridge/state")),
            availability: None,
            bridge: None,
            settled_at: None,
            has_settled: false,
        }
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &String> {
        self.bridge_topic.iter().chain([&self.topic])
    }

    /// Returns why the device can take no value, unless the sender is online.
    pub(super) fn problem(&self) -> Option<NoValue> {
        match (&self.availability, &self.bridge) {
            (Some(Err(error)), _) | (_, Some(Err(error))) => {
                Some(NoValue::SenderOffline(error.clone()))
            }
            (None, _) => Some(NoValue::NoAvailability),
            (Some(Ok(())), _) => None,
        }
    }

    /// Handles a message on any topic.
    pub(super) fn receive(
        &mut self,
        now: Instant,
        message: &TopicMessage<'_>,
        payload: &Payload<'_>,
    ) {
        let topic = message.topic;
        let Some(last) = self.last_message(topic) else { return };

        // A repeated subscription must not bring back an older message.
        if message.is_retained && last.is_some() {
            return;
        }
        *last = Some(match payload.is_online() {
            Ok(true) => Ok(()),
            Ok(false) => {
                Err(EffectError::new(format!("the sender is offline, according to {topic}")))
            }
            Err(error) => Err(EffectError::new(format!("invalid message on {topic}: {error}"))),
        });

        if self.problem().is_some() {
            self.settled_at = None;
        } else if self.settled_at.is_none() {
            self.settled_at = Some(now + REPUBLISH_TIME);
            self.has_settled = false;
        }
    }

    /// The broker has rejected the subscription to a topic.
    pub(super) fn reject(&mut self, topic: &str, error: &EffectError) {
        if topic == self.topic {
            self.availability =
                Some(Err(EffectError::new(format!("cannot read {topic}: {error}"))));
            self.settled_at = None;
        }
    }

    pub(super) fn is_settled(&self, now: Instant) -> bool {
        self.settled_at.is_some_and(|at| at <= now)
    }

    /// Returns when to call `settle`, which is once per time online.
    pub(super) fn settles_at(&self) -> Option<Instant> {
        self.settled_at.filter(|_| !self.has_settled)
    }

    /// By now, the broker has sent all retained messages that it lets this board read.
    pub(super) fn settle(&mut self) {
        self.has_settled = true;

        let bridge_topic =
            self.bridge_topic.as_ref().filter(|topic| topic.starts_with("zigbee2mqtt"));
        if let Some(topic) = bridge_topic.filter(|_| self.bridge.is_none()) {
            log::warn!(
                "{topic} has no message, so {} would stay online if Zigbee2MQTT died. Check that \
                 the broker's ACL allows the user in `mqtt` to read both topics",
                self.topic
            );
        }
    }

    fn last_message(&mut self, topic: &str) -> Option<&mut Option<Result<(), EffectError>>> {
        if topic == self.topic {
            Some(&mut self.availability)
        } else if self.bridge_topic.as_deref() == Some(topic) {
            Some(&mut self.bridge)
        } else {
            None
        }
    }
}
