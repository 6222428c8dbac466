//! Parses a virtual number or switch that reads an MQTT topic.
//!
//! ```toml
//! [devices.door]
//! virtual = true
//! topic = "zigbee2mqtt/front door"
//! field = "contact"
//! availability = "zigbee2mqtt/front door/availability"
//! active-low = true
//! ```

use solder_base::input;
use solder_config::ConfigError;
use solder_device_logic::Number;
use solder_device_runtime::mqtt::{
    MessageFilter, MqttInput, MqttInputKind, MqttNameError, MqttNumber, check_field, check_topic,
    respell_field,
};
use solder_device_runtime::{DeviceConfig, HardwareKind};

use super::virtual_device::NUMBER_KEYS;
use super::{DIRECTIONS, DeviceTable, DeviceTableError, Direction, RULE_KEYS};
use crate::settings::SettingMistake;

/// The keys that a virtual device can have only if it has the first of them.
pub(super) const TOPIC_KEYS: [&str; 7] =
    ["topic", "field", "where", "availability", "active-low", "scale", "offset"];

/// The keys that no other kind of device has.
const MQTT_KEYS: [&str; 4] = ["topic", "field", "where", "availability"];

/// What is wrong with the MQTT settings of a device.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TopicTableError {
    #[error("{key}: {source}")]
    InvalidName { key: &'static str, source: MqttNameError },
    #[error("`{key}` is for a virtual number or switch that reads MQTT. Add virtual = true")]
    NotVirtual { key: &'static str },
    #[error(
        "a virtual device can have `{key}` only if it has `topic`. Example: topic = \
         \"zigbee2mqtt/door\""
    )]
    NoTopic { key: &'static str },
    #[error(
        "`topic` needs a broker. Set `mqtt` above the first device. Example: mqtt = \
         \"mqtt://10.0.0.5\""
    )]
    NoBroker,
    #[error(
        "a number with `topic` needs `max-age`, or it would keep its value after the sensor has \
         died. Allow for a few missed messages. Example: max-age = \"15m\""
    )]
    NoMaxAge,
    #[error(
        "a switch with `topic` is an input, so it cannot have `{key}`. Put that on another device, \
         with a rule that reads this switch"
    )]
    OutputKey { key: &'static str },
    #[error("`active-low` inverts a switch. Remove it from this number")]
    InvertedNumber,
    #[error("{}. Fix: {}", .0.problem, .0.fix)]
    ForeignField(SettingMistake),
}

impl DeviceTable<'_> {
    /// Rejects the MQTT settings of a device that has no use for them.
    pub(super) fn reject_topic_keys(&self, is_virtual: bool) -> Result<(), ConfigError> {
        if !is_virtual && let Some(key) = self.first_present(&MQTT_KEYS) {
            return Err(self.topic_error(key, TopicTableError::NotVirtual { key }));
        }
        if is_virtual
            && self.entry("topic").is_none()
            && let Some(key) = self.first_present(&TOPIC_KEYS)
        {
            return Err(self.topic_error(key, TopicTableError::NoTopic { key }));
        }
        Ok(())
    }

    /// Fails if the device has a topic. Call this if the board has no broker.
    pub(crate) fn reject_topic(&self) -> Result<(), ConfigError> {
        match self.entry("topic") {
            Some(_) => Err(self.topic_error("topic", TopicTableError::NoBroker)),
            None => Ok(()),
        }
    }

    pub(super) fn topic_device(&self) -> Result<DeviceConfig, ConfigError> {
        let topic = self.topic("topic")?.unwrap_or_default();
        let availability = self.topic("availability")?;
        let field = self.field()?;
        let filter = self.mqtt_value("where", MessageFilter::parse)?;
        let is_active_low = self.is_active_low()?;

        // A switch can have `max-age` too.
        let mut number_keys = NUMBER_KEYS.into_iter().chain(["scale", "offset"]);
        let kind = match number_keys.find(|&key| key != "max-age" && self.entry(key).is_some()) {
            Some(_) if is_active_low => {
                return Err(self.topic_error("active-low", TopicTableError::InvertedNumber));
            }
            Some(key) => self.topic_number(key)?,
            None => self.topic_switch()?,
        };

        let input = MqttInput { topic, field, filter, availability, kind };
        let line = input.line();
        Ok(DeviceConfig { is_active_low, ..DeviceConfig::new(&line, HardwareKind::Mqtt(input)) })
    }

    /// `key` is the setting that makes the device a number.
    fn topic_number(&self, key: &'static str) -> Result<MqttInputKind, ConfigError> {
        let spec = self.virtual_number(key)?;
        if spec.range.is_set_point() {
            return Err(self.topic_error("topic", TopicTableError::NoMaxAge));
        }

        let scale = Number(self.number("scale")?.unwrap_or(1.0));
        let offset = Number(self.number("offset")?.unwrap_or(0.0));
        Ok(MqttInputKind::Number(MqttNumber { spec, scale, offset }))
    }

    fn topic_switch(&self) -> Result<MqttInputKind, ConfigError> {
        if let Some(Direction::Output) = self.keyword("direction", &DIRECTIONS)? {
            let error = TopicTableError::OutputKey { key: "direction = \"output\"" };
            return Err(self.topic_error("direction", error));
        }
        if let Some(key) = self.first_present(&["alert"]).or(self.first_present(&RULE_KEYS)) {
            return Err(self.topic_error(key, TopicTableError::OutputKey { key }));
        }

        let max_age = self.duration("max-age")?;
        if max_age.is_some_and(|age| age.is_zero()) {
            return Err(self.error(DeviceTableError::Zero { key: "max-age" }));
        }
        Ok(MqttInputKind::Switch { max_age })
    }

    /// Spaces and quotation marks are part of a topic, because a sensor's name can have them.
    fn topic(&self, key: &'static str) -> Result<Option<String>, ConfigError> {
        self.mqtt_value(key, |topic| check_topic(topic).map(|()| topic.to_owned()))
    }

    fn field(&self) -> Result<Option<String>, ConfigError> {
        self.mqtt_value("field", |text| {
            let field = input::unquote(text);
            check_field(field).map(|()| field.to_owned())
        })
    }

    /// Finds a field in the notation of another tool, which selects nothing in Solder.
    pub(crate) fn foreign_field(&self, device: &str) -> Option<SettingMistake> {
        let mistake = |key, typed: &str, fix| SettingMistake {
            device: device.to_owned(),
            key,
            problem: format!("{key} = {typed:?} is in the notation of another tool"),
            fix,
        };

        if let Ok(Some(field)) = self.field()
            && let Some(corrected) = respell_field(&field)
        {
            let mut fix = match corrected.as_str() {
                "" => "remove `field`, because the payload is the value".to_owned(),
                _ => format!("write field = {corrected:?}"),
            };
            if field.starts_with("{{") {
                fix += ". Replace any arithmetic or `not` with `scale`, `offset` or `active-low`";
            }
            return Some(mistake("field", &field, fix));
        }

        let filter = MessageFilter::parse(self.text("where")?).ok()?;
        let corrected = MessageFilter { field: respell_field(&filter.field)?, ..filter.clone() };
        let fix = format!("write where = {:?}", corrected.to_string());
        Some(mistake("where", &filter.to_string(), fix))
    }

    pub(crate) fn reject_foreign_field(&self) -> Result<(), ConfigError> {
        match self.foreign_field(self.name) {
            Some(mistake) => {
                Err(self.topic_error(mistake.key, TopicTableError::ForeignField(mistake)))
            }
            None => Ok(()),
        }
    }

    fn mqtt_value<T>(
        &self,
        key: &'static str,
        parse: impl Fn(&str) -> Result<T, MqttNameError>,
    ) -> Result<Option<T>, ConfigError> {
        let parsed = self.text(key).map(parse).transpose();
        parsed.map_err(|source| self.topic_error(key, TopicTableError::InvalidName { key, source }))
    }

    fn topic_error(&self, key: &str, error: TopicTableError) -> ConfigError {
        self.error_at(self.entry(key), DeviceTableError::Topic(error))
    }
}
