//! The JSON values that a board publishes about its devices.
//!
//! Missing fields default to empty or zero. All stored values are decoded by `legacy`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use solder_base::types::Bytes;

use super::{
    AutomationStatuses, Control, DEVICES, DeviceState, Number, NumberRange, Outcome, Trust, legacy,
};

/// The state of a device whose board does not know its real state.
pub const UNKNOWN: &str = "unknown";

/// The values of the field `direction`.
const INPUT: &str = "input";
const OUTPUT: &str = "output";

/// The value of `ListedDevice::kind` for a sensor.
pub(super) const SENSOR: &str = "sensor";

/// The value of `devices/<board>/<name>/info`. The key is on a lease that expires when the board
/// goes offline.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Report {
    /// The state of the hardware: `on`, `off`, a percentage, a measurement, or `unknown`.
    pub state: String,
    /// The hardware may no longer have this level, so limits do not rely on it. Either the output's
    /// program has failed since, or the report shows a press that has already ended.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub uncertain: bool,
    /// The trust in a virtual switch. See [`Report::shown_state`].
    #[serde(skip_serializing_if = "is_zero")]
    pub trust: Trust,
    /// A virtual switch is on until a rule or a timer of its board switches it off.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub timed: bool,
    /// The rules of a virtual switch read a device that outlives its sender.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub input_outlives_sender: bool,
    #[serde(flatten)]
    pub device: ListedDevice,
    /// How often an input or an output has come on since its board started.
    #[serde(skip_serializing_if = "is_zero")]
    pub presses: u64,
    /// Counts the reports whose presses were old when they were published. Wires do not act on such
    /// presses.
    #[serde(skip_serializing_if = "is_zero")]
    pub late: u64,
    /// How many short, long and double presses there were. They are counted only while a wire uses
    /// one of them.
    #[serde(skip_serializing_if = "is_zero")]
    pub gestures: [u64; 3],
    /// The automations of an output, apart from its buttons, by `KeyPart::automation_id`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub progress: AutomationStatuses,
    /// Why an output has its level. `None` if only the last command matters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub control: Option<Control>,
    pub changes: u64,
    /// The newest revision of `set` that the board has processed.
    #[serde(skip_serializing_if = "is_zero")]
    pub set: u64,
    /// The results of commands, by their revision. Each result appears in at least one report.
    #[serde(rename = "answers", skip_serializing_if = "BTreeMap::is_empty")]
    pub outcomes: BTreeMap<u64, Outcome>,
    /// The requested level, if the hardware has a different level.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub wanted: String,
    /// Why the hardware does not have the requested level, unless the reason is an error.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub why: String,
    /// When the hardware entered this state, if the board knows the time.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub since: String,
    /// What caused this state: an access token, a user, a wire, a rule or a program.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub by: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cause: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error: String,
    /// A problem that does not affect the state, such as an ignored wire.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub note: String,
    /// The device changes so often that its reports or its wires are delayed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub throttled: bool,
    /// The device is unknown, but its next value is not overdue: its `max-age` has not passed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_value: bool,
    /// The device is unknown, and its board is not subscribed to its MQTT topic.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unsubscribed: bool,
    /// When the report was made, if the board knows the time.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub time: String,
    /// Lets other boards tell how late the report has arrived.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clock: Option<ReportClock>,
}

/// The times of a report on its board's monotonic clock, which begins at zero with each start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct ReportClock {
    /// The number of the board's start.
    pub start: u64,
    /// When the device was last seen in the reported state.
    pub state_ms: u64,
    /// When the oldest press or release happened that this report adds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub edge_ms: Option<u64>,
    /// How long after `state_ms` a reading reaches its `max-age`, unless it is set again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in_ms: Option<u64>,
}

impl Report {
    /// The state that users see, which is `unknown` for a virtual switch whose inputs are unknown.
    ///
    /// `state` still has the level to which its rules have fallen back. An output that follows the
    /// switch needs that level in order to go off.
    pub fn shown_state(&self) -> &str {
        if self.trust.is_known() { &self.state } else { UNKNOWN }
    }

    /// Tells whether the state may be that of an MQTT sender that has died, because nothing would
    /// reveal its death. Rules use such a state, but limits do not.
    pub(crate) fn outlives_sender(&self) -> bool {
        self.input_outlives_sender || self.device.outlives_sender()
    }

    /// Returns `None` if another program has written the key, or if it was deleted.
    pub fn parse(value: &[u8]) -> Option<Report> {
        legacy::decode_report(value)
    }
}

/// The value of `devices/<board>`: the board's lines and devices.
///
/// The key has no lease, so readers can distinguish an offline board from a board without devices.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct BoardList {
    pub lines: Vec<ListedLine>,
    /// The board's member id, in hexadecimal.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub member: String,
    /// The random ID of the board's data directory, in hexadecimal.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub incarnation: String,
    /// The current hostname, if the board was named after its host and the host has been renamed
    /// since.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host: String,
    pub devices: BTreeMap<String, ListedDevice>,
    /// `devices` was inferred from `lines`. It lacks the devices without a line, and a long name
    /// may be missing or truncated. So it is no reason to delete anything. A board never publishes
    /// this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_inferred: bool,
    /// The [`BoardList::PROTOCOL`] with which the board wrote its keys.
    #[serde(skip_serializing_if = "is_zero")]
    pub protocol: u64,
    /// The board has the setting `location`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub located: bool,
    /// The sensors that the kernel had when Solder started.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub sensors: Vec<String>,
}

impl BoardList {
    /// The format of a board's keys. Raise it if their reader must know that they mean something
    /// new.
    pub const PROTOCOL: u64 = 6;

    pub fn parse(value: &[u8]) -> Option<BoardList> {
        legacy::decode_list(value)
    }

    /// Like `parse`, but omits all devices except this one.
    pub fn parse_only(value: &[u8], device: &str) -> Option<BoardList> {
        let mut list = BoardList::parse(value)?;
        list.devices.retain(|name, _| name == device);
        Some(list)
    }

    pub fn key(board: &str) -> Bytes {
        format!("{DEVICES}{board}").into_bytes().into()
    }

    /// Returns the board's name if the key has the form `devices/<board>`.
    pub fn board_from_key(key: &[u8]) -> Option<&str> {
        let board = std::str::from_utf8(key).ok()?.strip_prefix(DEVICES)?;
        if board.is_empty() || board.contains('/') {
            return None;
        }
        Some(board)
    }
}

/// A GPIO line in a board's list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct ListedLine {
    /// For example `GPIO17`. A line without a name uses its `address` instead.
    pub name: String,
    /// The chip's label with the offset: `pinctrl-bcm2711:17`.
    #[serde(rename = "place")]
    pub address: String,
    /// The other names and addresses that select this line, such as `SDA1` and `gpiochip0:2`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    pub direction: String,
    /// The consumer name of the program that holds the line. Empty if the line is free.
    #[serde(rename = "user")]
    pub consumer: String,
    /// A UART, a bus or another peripheral may use the line, although the kernel lists it as free.
    #[serde(rename = "peripheral", skip_serializing_if = "std::ops::Not::not")]
    pub has_peripheral: bool,
}

impl ListedLine {
    /// Returns every name and address that selects this line.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        [&self.name, &self.address].into_iter().chain(&self.aliases).map(String::as_str)
    }

    pub fn is_named(&self, line: &str) -> bool {
        self.names().any(|name| name == line)
    }

    /// Tells whether opening the line as an input leaves its function as it is.
    pub fn is_plain_input(&self) -> bool {
        !self.is_output() && !self.has_peripheral
    }

    pub fn is_output(&self) -> bool {
        self.direction == OUTPUT
    }
}

/// The static properties of a device. They appear both in its reports and in its board's list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct ListedDevice {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unit: String,
    /// `input` or `output`.
    pub direction: String,
    /// `sensor` for inputs whose state is a number instead of a level.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub kind: String,
    /// It has levels between off and on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dims: bool,
    /// It is an output that only pulses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub momentary: bool,
    /// It is a sensor that counts pulses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub counter: bool,
    /// It has no hardware. Its `line` is `virtual`.
    #[serde(rename = "virtual", skip_serializing_if = "std::ops::Not::not")]
    pub is_virtual: bool,
    /// It is a virtual number. Its `kind` is `sensor`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<NumberRange>,
    /// The setting `initial` of a set point.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initial: Option<Number>,
    /// It is a virtual switch that raises an alert while it is on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub alert: bool,
    /// "on" is a low voltage.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub active_low: bool,
    /// The device's class in Home Assistant, such as `light` or `door`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub class: String,
    /// The setting `longest-on` of an output.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub longest_on_ms: Option<u64>,
    /// The setting `interlock` of an output.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub interlock: String,
    /// The setting `max-age` of a switch with a topic. A number has it in `number`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub switch_max_age_ms: Option<u64>,
    /// It has a topic and the setting `availability`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_availability: bool,
    /// The safe level of an output, unless that is "off".
    #[serde(skip_serializing_if = "String::is_empty")]
    pub safe: String,
    /// In a report, an empty line means that the device does not exist. The report's `error` then
    /// explains why.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub line: String,
}

impl ListedDevice {
    pub fn is_output(&self) -> bool {
        self.direction == OUTPUT
    }

    pub fn is_sensor(&self) -> bool {
        self.kind == SENSOR
    }

    /// Returns false if the report only carries the error about an unknown device name.
    pub fn exists(&self) -> bool {
        !self.line.is_empty()
    }

    /// The value of a set point whose key `saved` has this value, as its board would restore it.
    /// `None`: the value is unknown, or the device is not a set point.
    pub(crate) fn set_point(&self, saved: Option<Number>) -> Option<Number> {
        let range = self.number.filter(NumberRange::is_set_point)?;
        saved.or(self.initial).filter(|&value| range.check(value).is_ok())
    }

    /// Tells whether it is a switch with a topic, and cannot notice that its sender has died.
    pub(super) fn outlives_sender(&self) -> bool {
        let is_topic_switch =
            self.line.starts_with(DeviceState::MQTT_LINE_PREFIX) && !self.is_sensor();
        is_topic_switch && !self.has_availability && self.switch_max_age_ms.is_none()
    }

    pub(super) fn device_kind(&self) -> DeviceKind {
        if self.is_output() {
            DeviceKind::Output
        } else if self.is_sensor() {
            DeviceKind::Sensor
        } else {
            DeviceKind::Input
        }
    }
}

/// Returns the value of the field `direction` in reports and lists.
pub fn direction(is_output: bool) -> String {
    let direction = if is_output { OUTPUT } else { INPUT };
    direction.to_owned()
}

pub(super) fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum DeviceKind {
    #[default]
    Input,
    Output,
    /// Its state is a number instead of a level.
    Sensor,
}
