//! The settings of a virtual number or switch that reads an MQTT topic.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::input;
use solder_device_logic::controller::{NumberSpec, TopicSpec};
use solder_device_logic::{DeviceState, Number};

use super::prefix_claim::is_prefix;
use super::topics::is_forbidden;

/// The limit for a topic and for a field. Both appear in every report of the device.
pub(super) const NAME_BYTES_MAX: usize = 256;

/// The devices that have a topic, by name.
pub type MqttInputs = BTreeMap<String, MqttInput>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MqttInput {
    pub topic: String,
    /// The path to the value in a JSON payload. `None`: the payload is the value.
    pub field: Option<String>,
    pub filter: Option<MessageFilter>,
    /// The topic on which the sender is announced as online or offline.
    pub availability: Option<String>,
    pub kind: MqttInputKind,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MqttInputKind {
    Number(MqttNumber),
    Switch { max_age: Option<Duration> },
}

/// The device's value is the published number times `scale`, plus `offset`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MqttNumber {
    pub spec: NumberSpec,
    pub scale: Number,
    pub offset: Number,
}

/// The setting `where`: only a message that has this value in this field is for the device.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("{field}={value}")]
pub struct MessageFilter {
    pub field: String,
    pub value: String,
}

impl MessageFilter {
    /// Parses `FIELD=VALUE`.
    pub fn parse(text: &str) -> Result<MessageFilter, MqttNameError> {
        check_field(text)?;
        let (field, value) = text.split_once('=').ok_or(MqttNameError::NotAFilter)?;
        let (field, value) = (input::unquote(field), input::unquote(value));

        let is_other_operator = field.ends_with(['!', '<', '>']) || value.starts_with('=');
        if field.is_empty() || value.is_empty() || is_other_operator {
            return Err(MqttNameError::NotAFilter);
        }
        Ok(MessageFilter { field: field.to_owned(), value: value.to_owned() })
    }
}

impl MqttInput {
    /// Returns the text to display instead of a line. It also identifies a renamed device.
    pub fn line(&self) -> String {
        let mut line = format!("{}{}", DeviceState::MQTT_LINE_PREFIX, self.topic);
        if let Some(field) = &self.field {
            line += &format!(" {field}");
        }
        if let Some(filter) = &self.filter {
            line += &format!(" where {filter}");
        }
        line
    }

    pub(crate) fn topic_spec(&self) -> TopicSpec {
        let max_age = match &self.kind {
            MqttInputKind::Number(number) => {
                number.spec.range.max_age_ms.map(Duration::from_millis)
            }
            MqttInputKind::Switch { max_age } => *max_age,
        };
        TopicSpec { name: self.topic.clone(), max_age, availability: self.availability.clone() }
    }
}

/// What is wrong with a topic, a field or a filter.
#[derive(Debug, thiserror::Error)]
pub enum MqttNameError {
    #[error("empty")]
    Empty,
    #[error("longer than {NAME_BYTES_MAX} bytes")]
    TooLong,
    #[error("{0:?} is not allowed")]
    ForbiddenChar(char),
    #[error("the wildcards + and # are not allowed. Give the whole topic of one sensor")]
    Wildcard,
    #[error(
        "Solder itself publishes under {prefix}/, so this could form a loop. Use another topic, or \
         name the other device in a rule"
    )]
    OwnTopic { prefix: String },
    #[error("expected FIELD=VALUE. Example: where = \"id=42\"")]
    NotAFilter,
}

/// Checks a topic. A broker would close the connection that all devices share because of an invalid
/// topic.
pub fn check_topic(topic: &str) -> Result<(), MqttNameError> {
    check_field(topic)?;
    if topic.contains(['+', '#']) {
        return Err(MqttNameError::Wildcard);
    }

    match topic.split_once('/') {
        Some((prefix, _)) if is_prefix(prefix) => {
            Err(MqttNameError::OwnTopic { prefix: prefix.to_owned() })
        }
        _ => Ok(()),
    }
}

pub fn check_field(field: &str) -> Result<(), MqttNameError> {
    if field.is_empty() {
        return Err(MqttNameError::Empty);
    }
    if field.len() > NAME_BYTES_MAX {
        return Err(MqttNameError::TooLong);
    }

    match field.chars().find(|&char| is_forbidden(char)) {
        Some(char) => Err(MqttNameError::ForbiddenChar(char)),
        None => Ok(()),
    }
}
