//! Finds the value of a device in the payload of a message.
//!
//! | Publisher | Payload | `field` |
//! |---|---|---|
//! | ESPHome | `21.5`, `ON` | none |
//! | Zigbee2MQTT | `{"temperature":21.5,"contact":true}` | `temperature`, `contact` |
//! | Tasmota | `{"DS18B20-1":{"Temperature":21.5}}` | `DS18B20-1.Temperature` |
//! | Tasmota | `{"ENERGY":{"Power":[40,0]}}` | `ENERGY.Power.0` |
//! | Tasmota | `{"SDS0X1":{"PM2.5":7.1}}` | `SDS0X1.PM2.5` |
//!
//! A sensor that has failed is published as `null` or `nan`. A missing field is no failure: a
//! Tasmota Zigbee bridge sends each report of each of its sensors to one topic, and Zigbee2MQTT
//! without `cache_state` sends only what has changed.

use std::borrow::Cow;
use std::cell::OnceCell;

use serde_json::Value;
use solder_base::input;
use solder_device_logic::Number;
use solder_device_logic::controller::TopicValue;

use super::field::{self, Found, NotNested, excerpt, list_fields};
use super::input::{MessageFilter, MqttInput, MqttInputKind, MqttNumber};
use super::lenient_json;
use crate::hardware::parse_number;
use crate::units::{Unit, WrongUnit};

/// The messages of sensors have a few kilobytes at most. Parsed JSON can take 30 times its size.
pub(super) const PAYLOAD_BYTES_MAX: usize = 64 << 10;

/// `high` and `low` are missing, because a voltage does not tell what a switch means.
const ON_WORDS: [&str; 7] = ["on", "true", "1", "yes", "open", "opened", "online"];
const OFF_WORDS: [&str; 7] = ["off", "false", "0", "no", "close", "closed", "offline"];

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub(super) enum PayloadError {
    #[error("it is larger than {} KiB", PAYLOAD_BYTES_MAX >> 10)]
    TooLarge,
    #[error("it is empty")]
    Empty,
    #[error("{excerpt:?} is not valid JSON, which `field` needs")]
    NotJson { excerpt: String },
    #[error("it is JSON. Set `field` to one of: {fields}")]
    NeedsField { fields: String },
    #[error("{excerpt:?} is a single value, so it has no {rest:?}. Check `field`")]
    NotNested { excerpt: String, rest: String },
    #[error("{field:?} has several values. Add one of these to `field`, after a dot: {fields}")]
    Nested { field: String, fields: String },
    #[error("the value is null. Check the sensor")]
    Null,
    #[error("{excerpt:?} is not a number")]
    NotANumber { excerpt: String },
    #[error("{excerpt:?} is not a state such as on, off, true, false, 1, 0, open or closed")]
    NotASwitch { excerpt: String },
    #[error("{excerpt:?} is neither online nor offline")]
    NotAvailability { excerpt: String },
    #[error(transparent)]
    WrongUnit(#[from] WrongUnit),
}

impl From<NotNested<'_>> for PayloadError {
    fn from(NotNested { value, rest }: NotNested<'_>) -> PayloadError {
        if value.is_null() {
            return PayloadError::Null;
        }
        PayloadError::NotNested { excerpt: excerpt(&value.to_string()), rest: rest.to_owned() }
    }
}

/// The payload of one message. It is parsed once, however many devices read it.
pub(super) struct Payload<'a> {
    /// `None`: the payload is too large.
    decoded: Option<Cow<'a, str>>,
    json: OnceCell<Option<Value>>,
}

impl<'a> Payload<'a> {
    /// A name or a degree sign in another encoding is no reason to reject the other values.
    pub(super) fn new(bytes: &'a [u8]) -> Payload<'a> {
        let decoded = (bytes.len() <= PAYLOAD_BYTES_MAX).then(|| String::from_utf8_lossy(bytes));
        Payload { decoded, json: OnceCell::new() }
    }

    /// Returns `None` if the message is not for this device: it does not match `where`, or it is
    /// JSON without the device's field.
    pub(super) fn value_for(&self, input: &MqttInput) -> Result<Option<TopicValue>, PayloadError> {
        if input.filter.as_ref().is_some_and(|filter| !self.matches(filter)) {
            return Ok(None);
        }

        let text = self.text()?;
        let Some(field) = &input.field else {
            return self.whole_value(text, &input.kind).map(Some);
        };

        let json = self.json().ok_or_else(|| PayloadError::NotJson { excerpt: excerpt(text) })?;
        let Some(found) = field::find(json, field)? else { return Ok(None) };
        match found.value {
            Value::Null => Err(PayloadError::Null),
            nested @ (Value::Object(_) | Value::Array(_)) => {
                Err(PayloadError::Nested { field: field.clone(), fields: list_fields(nested) })
            }
            scalar => parse_value(&scalar_text(scalar), Some(&found), &input.kind).map(Some),
        }
    }

    /// Explains why `value_for` has returned `None`.
    pub(super) fn explain_ignored(&self, input: &MqttInput) -> String {
        let fields = self.json().map_or_else(|| "no JSON".to_owned(), list_fields);
        let Some(filter) = input.filter.as_ref().filter(|filter| !self.matches(filter)) else {
            let field = input.field.as_deref().unwrap_or_default();
            return format!("A message without {field:?} was ignored. It had: {fields}");
        };

        let actual = self.get(&filter.field).map_or(fields, |it| excerpt(&it.to_string()));
        format!("A message without {filter} (`where`) was ignored. It had: {actual}")
    }

    /// Reads a message on an availability topic. Zigbee2MQTT sends `{"state":"online"}`, Tasmota
    /// `Online`, and ESPHome `online`.
    pub(super) fn is_online(&self) -> Result<bool, PayloadError> {
        let text = self.text()?;
        let state = self.get("state").map_or(text.into(), scalar_text);
        parse_switch(&state).ok_or_else(|| PayloadError::NotAvailability { excerpt: excerpt(text) })
    }

    fn matches(&self, filter: &MessageFilter) -> bool {
        match self.get(&filter.field) {
            // `1` equals `1.0`. Whole numbers are compared as text, because an ID can be too long
            // for a floating-point number.
            Some(Value::Number(number)) if number.is_f64() => {
                filter.value.parse().ok() == number.as_f64()
            }
            Some(value) => scalar_text(value).eq_ignore_ascii_case(&filter.value),
            None => false,
        }
    }

    fn whole_value(&self, text: &str, kind: &MqttInputKind) -> Result<TopicValue, PayloadError> {
        parse_value(text, None, kind).map_err(|error| match self.json() {
            Some(Value::Null) => PayloadError::Null,
            Some(nested @ (Value::Object(_) | Value::Array(_))) => {
                PayloadError::NeedsField { fields: list_fields(nested) }
            }
            _ => error,
        })
    }

    fn text(&self) -> Result<&str, PayloadError> {
        let decoded = self.decoded.as_ref().ok_or(PayloadError::TooLarge)?;

        // Firmware in C sometimes sends the zero byte that ends its string.
        let text = input::unquote(decoded.trim_end_matches('\0'));
        if text.is_empty() { Err(PayloadError::Empty) } else { Ok(text) }
    }

    fn json(&self) -> Option<&Value> {
        let text = self.text().ok()?;
        self.json.get_or_init(|| lenient_json::parse(text)).as_ref()
    }

    fn get<'b>(&'b self, field: &'b str) -> Option<&'b Value> {
        Some(field::find(self.json()?, field).ok()??.value)
    }
}

fn scalar_text(value: &Value) -> Cow<'_, str> {
    value.as_str().map_or_else(|| value.to_string().into(), Cow::Borrowed)
}

/// `found` is the value's place in a JSON payload.
fn parse_value(
    text: &str,
    found: Option<&Found<'_>>,
    kind: &MqttInputKind,
) -> Result<TopicValue, PayloadError> {
    match kind {
        MqttInputKind::Number(number) => parse_reading(text, found, number).map(TopicValue::Number),
        MqttInputKind::Switch { .. } => match parse_switch(text) {
            Some(is_on) => Ok(TopicValue::Switch(is_on)),
            None => Err(PayloadError::NotASwitch { excerpt: excerpt(text) }),
        },
    }
}

fn parse_reading(
    text: &str,
    found: Option<&Found<'_>>,
    number: &MqttNumber,
) -> Result<Number, PayloadError> {
    let MqttNumber { spec, scale, offset } = number;
    let raw = Number::parse(text).map(|number| number.0).or_else(|_| parse_number(text));
    let raw = raw.map_err(|_| PayloadError::NotANumber { excerpt: excerpt(text) })?;

    // As for a sensor's file, a scale may be there to convert the unit.
    if scale.0 == 1.0
        && let Some(expected) = Unit::of(&spec.unit)
        && let Some(stated) = Unit::of(text).or_else(|| unit_around(found?, expected))
    {
        stated.check(&spec.unit)?;
    }
    Ok(Number(raw * scale.0 + offset.0))
}

/// Returns the nearest unit that the payload states for values like `expected`: in the value's key,
/// as in rtl_433's `temperature_F`, or in an object around it, as in Tasmota's `"TempUnit":"F"`.
fn unit_around(found: &Found<'_>, expected: Unit) -> Option<Unit> {
    let entries = found.parents.iter().filter_map(|parent| parent.as_object()).flatten();
    let declared = entries.filter_map(|(key, value)| declared_unit(key, value.as_str()?));
    Unit::of_name(found.key).into_iter().chain(declared).find(|unit| unit.is_comparable(expected))
}

fn declared_unit(key: &str, value: &str) -> Option<Unit> {
    let key = key.to_ascii_lowercase();
    let names_unit = ["unit", "units", "unit_of_measurement"].iter().any(|end| key.ends_with(end));

    // In Zigbee2MQTT, this only selects what the sensor's own display shows.
    let is_display_setting =
        key.starts_with("temperature_unit") && ["celsius", "fahrenheit"].contains(&value);
    if names_unit && !is_display_setting { Unit::of(value) } else { None }
}

fn parse_switch(text: &str) -> Option<bool> {
    // A publisher that has only floating-point numbers sends `1.0`.
    let word = match Number::parse(text) {
        Ok(number) => number.to_string(),
        Err(_) => input::unquote(text).to_ascii_lowercase(),
    };

    let is_on = ON_WORDS.contains(&word.as_str());
    (is_on || OFF_WORDS.contains(&word.as_str())).then_some(is_on)
}

#[cfg(test)]
mod tests;
