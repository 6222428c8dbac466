//! Passes the messages of MQTT topics to their devices, and from there to wires.

use std::time::Duration;

use super::Controller;
use super::common::Timing;
use super::device::{NoValue, TopicValue};
use crate::InvalidCommand;

impl Controller {
    /// The topic of this device has a value that is `age` old, or there is a reason why it has
    /// none.
    pub fn topic_changed(
        &mut self,
        now: Duration,
        name: &str,
        result: Result<TopicValue, NoValue>,
        age: Duration,
    ) {
        let Some(device) = self.devices.get_mut(name) else { return };
        if let Some(timing) = device.topic_changed(now, result, age, self.keys.consumers()) {
            self.observe_local(now, name, timing);
        }
    }

    pub(super) fn expire_topic_values(&mut self, now: Duration) {
        let mut expired = Vec::new();
        for (name, device, timer) in self.devices.visit() {
            if device.expire_topic_value(timer) {
                expired.push(name.clone());
            }
        }

        for name in expired {
            self.observe_local(now, &name, Timing::Late);
        }
    }

    /// Rejects any command for a device that has a topic, because the next message would undo it.
    pub(super) fn check_has_no_topic(&self, name: &str) -> Result<(), InvalidCommand> {
        match self.devices.get(name).and_then(|device| device.spec().topic.as_ref()) {
            Some(topic) => Err(InvalidCommand::HasTopic { topic: topic.name.clone() }),
            None => Ok(()),
        }
    }
}
