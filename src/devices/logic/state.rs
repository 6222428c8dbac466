//! The current state of one device, as the CLI, the web UI, MQTT and the pigpio server read it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::report::UNKNOWN;
use super::{
    Action, Automation, AutomationStatuses, Combine, Control, DeviceKind, Form, KeyPart, Level,
    ListedDevice, NumberRange, Report, Rule,
};

/// Longer texts do not fit on a screen. They are truncated when they are read, and the key keeps
/// the full text.
const LABEL_CHARS_MAX: usize = 80;

/// Rounding for display keeps this many digits, so that a small value does not become zero.
const SIGNIFICANT_DIGITS: i32 = 3;

/// Some editors put this at the start of a file.
const BYTE_ORDER_MARK: char = '\u{feff}';

/// A device as users see it: its report, combined with its label, its automations and any pending
/// command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct DeviceState {
    pub kind: DeviceKind,
    /// It has levels between off and on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub dims: bool,
    /// It is an output that only pulses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub momentary: bool,
    /// It changes so often that its reports or its wires are delayed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub throttled: bool,
    /// See `Report::awaits_value`. Its `health` is `failed`, although nothing is wrong yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_value: bool,
    /// See `Report::unsubscribed`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unsubscribed: bool,
    /// It is a switch with a topic, and has neither `availability` nor `max-age`. Or it is a
    /// virtual switch whose rules read such a switch.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub outlives_sender: bool,
    /// It is a sensor that counts pulses.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub counter: bool,
    /// It is a switch or a number without hardware.
    #[serde(rename = "virtual", skip_serializing_if = "std::ops::Not::not")]
    pub is_virtual: bool,
    /// It is a virtual number. Its `kind` is `sensor`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub number: Option<NumberRange>,
    /// It is a virtual switch that raises an alert while it is on.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub alert: bool,
    /// "On" is a low voltage.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub active_low: bool,
    /// The output's setting `longest-on`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub longest_on_ms: Option<u64>,
    /// The output's setting `interlock`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub interlock: String,
    /// The device's class in Home Assistant, such as `light` or `door`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub class: String,
    pub line: String,
    /// The state of the hardware: `on`, `off`, `40%`, a sensor's number, or `unknown`. If the board
    /// is offline, this is the last state that this server has seen, if any.
    pub state: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub unit: String,
    pub health: Health,
    /// Why the device has failed or is offline. It may also describe another problem, such as a
    /// command that failed.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    /// A requested level that the device does not have yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wanted: Option<PendingLevel>,
    /// When the device entered this state, in UTC. Empty if its board did not know the time.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub since: String,
    /// What caused this state: an access token, a user, a wire, a rule or a program.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// The label, if a user has set one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<Label>,
    /// The named rules of this output, in text form, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub rules: BTreeMap<String, String>,
    /// The wires and thresholds that switch this output, in text form, by input.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub wires: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule: Option<String>,
    /// What its rules are doing, by `KeyPart::automation_id`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub progress: AutomationStatuses,
    /// The value of the key `combine`. See [`DeviceState::mode`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub combine: Option<String>,
    /// The value of the key `limit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<String>,
    /// Why an output has its level. `None` if only the last command matters, or if the board is
    /// offline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub control: Option<Control>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// `state` is the current state of the hardware.
    #[default]
    Healthy,
    /// The hardware cannot be used or read, so the state is unknown.
    Failed,
    /// The board is offline or unreachable. `state` is the last known state.
    #[serde(rename = "away")]
    Offline,
}

/// A requested level that an output does not have yet.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct PendingLevel {
    /// A level, or any other [`Action`] if the command still `waits`.
    pub level: String,
    /// What requested the level. Empty if unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub by: String,
    /// Why the hardware does not have it yet.
    pub why: String,
    /// The request is a command that the board has not seen yet, so it can still be cancelled.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub waits: bool,
}

/// A device's display name and location, stored in `devices/<board>/<name>/label`.
///
/// Users own this key. It has no lease, and a board changes it only to move it when the device is
/// renamed. The key is below the device's prefix, so an access token that is limited to that device
/// can read it too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Label {
    /// If empty, the name from the config is used.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// If empty, the board's name is used as the room.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub room: String,
    /// The type of device, such as `lamp`, `fan` or `blinds`. The web UI has icons for some types.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub picture: String,
    /// The web UI shows the device first and in a large size.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub favourite: bool,
}

impl Label {
    /// Parses JSON. Any other text is the name alone. Returns `None` if the label is empty.
    pub fn parse(value: &str) -> Option<Label> {
        let text = value.trim_start_matches(BYTE_ORDER_MARK).trim();
        let mut label = match serde_json::from_str(text) {
            Ok(label) => label,
            Err(_) => Label { name: text.to_owned(), ..Label::default() },
        };

        for text in [&mut label.name, &mut label.room, &mut label.picture] {
            *text = text.trim().chars().take(LABEL_CHARS_MAX).collect();
        }

        if label == Label::default() { None } else { Some(label) }
    }
}

impl DeviceState {
    /// Returns the state of a device of which only the configuration is known.
    pub fn from_listed(listed: &ListedDevice) -> DeviceState {
        DeviceState {
            kind: listed.device_kind(),
            dims: listed.dims,
            momentary: listed.momentary,
            outlives_sender: listed.outlives_sender(),
            counter: listed.counter,
            is_virtual: listed.is_virtual,
            number: listed.number,
            alert: listed.alert,
            active_low: listed.active_low,
            longest_on_ms: listed.longest_on_ms,
            interlock: listed.interlock.clone(),
            class: listed.class.clone(),
            line: listed.line.clone(),
            unit: listed.unit.clone(),
            state: UNKNOWN.to_owned(),
            ..DeviceState::default()
        }
    }

    pub(super) fn from_report(report: &Report) -> DeviceState {
        // An error takes precedence over the other explanations.
        let has_error = !report.error.is_empty();
        let reason = if has_error { &report.error } else { &report.note };
        let why = if has_error { &report.error } else { &report.why };

        let wanted = if report.wanted.is_empty() {
            None
        } else {
            Some(PendingLevel {
                level: report.wanted.clone(),
                why: why.clone(),
                ..PendingLevel::default()
            })
        };

        DeviceState {
            throttled: report.throttled,
            awaits_value: report.awaits_value,
            unsubscribed: report.unsubscribed,
            outlives_sender: report.outlives_sender(),
            state: report.shown_state().to_owned(),
            health: if report.shown_state() == UNKNOWN { Health::Failed } else { Health::Healthy },
            reason: reason.clone(),
            wanted,
            since: report.since.clone(),
            by: report.by.clone(),
            progress: report.progress.clone(),
            control: report.control.clone(),
            ..DeviceState::from_listed(&report.device)
        }
    }

    /// How the `line` of a device with an MQTT topic begins.
    pub const MQTT_LINE_PREFIX: &str = "mqtt ";

    pub fn has_topic(&self) -> bool {
        self.line.starts_with(Self::MQTT_LINE_PREFIX)
    }

    /// Returns `None` for a sensor, or if the state is unknown.
    pub fn level(&self) -> Option<Level> {
        match self.kind {
            DeviceKind::Input | DeviceKind::Output => Level::parse(&self.state),
            DeviceKind::Sensor => None,
        }
    }

    pub fn is_known(&self) -> bool {
        self.state != UNKNOWN
    }

    /// Rounds a state of this device for display: `23.333333` becomes `23.3`, and `0.004` stays.
    pub fn rounded(&self, state: &str) -> String {
        let digits = state.trim_end_matches('%');
        let percent = &state[digits.len()..];
        let (Ok(value), Some((_, fraction))) = (digits.parse::<f64>(), digits.split_once('.'))
        else {
            return state.to_owned();
        };

        let decimals = self.decimals_min().max(decimals_to_show(value, SIGNIFICANT_DIGITS));
        if usize::try_from(decimals).is_ok_and(|decimals| fraction.len() <= decimals) {
            return state.to_owned();
        }
        let scale = 10_f64.powi(decimals);
        format!("{}{percent}", (value * scale).round() / scale)
    }

    /// A meter in m³ still shows litres, and a set point shows what a person has entered.
    fn decimals_min(&self) -> i32 {
        match self.number {
            Some(range) if range.is_set_point() => decimals_to_show(range.step.0, 1).max(3),
            _ if self.counter => 3,
            _ => 1,
        }
    }

    /// Appends the device's unit to its `state`.
    pub fn with_unit(&self, state: &str) -> String {
        if self.unit.is_empty() || state == UNKNOWN {
            state.to_owned()
        } else {
            format!("{state} {}", self.unit)
        }
    }

    /// Tells whether this is a set point with a value, which rules use even if it is offline.
    pub fn is_usable_set_point(&self) -> bool {
        self.is_known() && self.number.is_some_and(|range| range.is_set_point())
    }

    /// Returns the state that `toggle` inverts. A pending command takes precedence over the current
    /// level.
    pub fn is_wanted_on(&self) -> Option<bool> {
        let pending = self.wanted.as_ref().and_then(|wanted| Action::parse(&wanted.level).ok());
        match pending {
            // These actions do not say which level the output will keep.
            None | Some(Action::Pulse | Action::Auto) => self.level().map(Level::is_on),
            Some(action) => Some(action.level().is_on()),
        }
    }

    /// Tells whether the output may accept a level between off and on. Its board cannot know that
    /// for a program, or for an LED that it has not opened yet.
    pub fn may_dim(&self) -> bool {
        let is_program = self.line.starts_with('/');
        let is_unopened_led = self.line.starts_with("led ") && !self.is_known();
        self.dims || is_program || is_unopened_led
    }

    /// Returns the value of an automation, the limit or the mode.
    pub fn key(&self, part: &KeyPart) -> Option<&String> {
        match part {
            KeyPart::Rule(name) => self.rules.get(name),
            KeyPart::Wire(input) => self.wires.get(&input.to_string()),
            KeyPart::Schedule => self.schedule.as_ref(),
            KeyPart::Limit => self.limit.as_ref(),
            KeyPart::Combine => self.combine.as_ref(),
            _ => None,
        }
    }

    /// Sets or deletes an automation, the limit or the mode, in order to preview an edit.
    pub fn set_key(&mut self, part: &KeyPart, value: Option<String>) {
        match part {
            KeyPart::Rule(name) => set_entry(&mut self.rules, name.clone(), value),
            KeyPart::Wire(input) => set_entry(&mut self.wires, input.to_string(), value),
            KeyPart::Schedule => self.schedule = value,
            KeyPart::Limit => self.limit = value,
            KeyPart::Combine => self.combine = value,
            _ => {}
        }
    }

    /// How the output merges its rules.
    pub fn mode(&self) -> Combine {
        Combine::of_output(self.combine.as_deref(), !self.rules.is_empty())
    }

    /// Returns the mode if the output's automations depend on it, so that it can have no named
    /// rule.
    pub fn conflicting_mode(&self) -> Option<Combine> {
        let is_needed = match self.mode() {
            Combine::Any => false,
            Combine::All => self.unnamed_rule_count() > 0 || self.rules.len() > 1,
            Combine::Latest => self.unnamed_rule_count() + self.rules.len() > 1,
        };
        is_needed.then(|| self.mode())
    }

    /// Counts the wires, thresholds and schedules that are not buttons, even if paused or invalid.
    pub fn unnamed_rule_count(&self) -> usize {
        let unnamed = self.automation_keys().filter(|(part, _)| part.rule_name().is_none());
        unnamed
            .filter(|(part, value)| !Automation::parse(part, value).is_ok_and(|it| it.is_button()))
            .count()
    }

    /// Tells whether a threshold competes with another rule, and nobody has chosen how they
    /// combine.
    pub fn needs_combine(&self) -> bool {
        let rules: Vec<_> = self.active_automations().filter(|(_, it)| !it.is_button()).collect();
        let has_threshold = rules.iter().any(|(_, rule)| matches!(rule.form, Form::Threshold(_)));
        self.combine.is_none() && self.rules.is_empty() && has_threshold && rules.len() > 1
    }

    pub fn automation_count(&self) -> usize {
        self.rules.len() + self.wires.len() + usize::from(self.schedule.is_some())
    }

    /// Returns the keys and values of all automations.
    pub fn automation_keys(&self) -> impl Iterator<Item = (KeyPart, &String)> {
        let wires =
            self.wires.iter().map(|(input, value)| (KeyPart::from_automation_id(input), value));
        let schedule = self.schedule.iter().map(|value| (KeyPart::Schedule, value));
        let rules = self.rules.iter().map(|(name, value)| (KeyPart::Rule(name.clone()), value));
        rules.chain(wires).chain(schedule)
    }

    /// Returns the automations that are valid and not paused.
    pub fn active_automations(&self) -> impl Iterator<Item = (KeyPart, Automation)> {
        self.automation_keys().filter_map(|(part, value)| match Automation::parse(&part, value) {
            Ok(automation) if !automation.is_paused => Some((part, automation)),
            _ => None,
        })
    }

    /// Returns the active automations that are not buttons, each as a rule.
    pub fn active_rules(&self) -> impl Iterator<Item = (KeyPart, Rule)> {
        self.active_automations().filter_map(|(part, automation)| {
            let rule = automation.to_rule(&part)?;
            Some((part, rule))
        })
    }
}

/// Returns how many decimals show the first `digits` digits of a value.
fn decimals_to_show(value: f64, digits: i32) -> i32 {
    if !value.is_normal() {
        return 0;
    }
    digits - 1 - value.abs().log10().floor() as i32
}

/// Stores a value, or removes the entry if there is none.
pub(super) fn set_entry(map: &mut BTreeMap<String, String>, name: String, value: Option<String>) {
    match value {
        Some(value) => map.insert(name, value),
        None => map.remove(&name),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounding_keeps_small_values_and_large_counters_meaningful() {
        let sensor = DeviceState::default();
        for (state, expected) in [
            ("23.333333", "23.3"),
            ("-21.25", "-21.3"),
            ("1013.2549", "1013.3"),
            ("3.29612", "3.3"),
            ("0.004", "0.004"),
            ("-0.00412345", "-0.00412"),
            ("0.000", "0"),
            ("9007199254740993", "9007199254740993"),
            ("33.3333%", "33.3%"),
            ("on", "on"),
        ] {
            assert_eq!(sensor.rounded(state), expected);
        }

        let meter = DeviceState { counter: true, ..DeviceState::default() };
        assert_eq!(meter.rounded("1234567.8910000001"), "1234567.891");
        let set_point = DeviceState { number: Some(NumberRange::default()), ..sensor };
        assert_eq!(set_point.rounded("21.25"), "21.25");
    }

    #[test]
    fn parses_labels_from_json_or_plain_text() {
        let named = |name: &str| Some(Label { name: name.into(), ..Label::default() });
        let whole = Label {
            name: "Ceiling light".into(),
            room: "Kitchen".into(),
            picture: "lamp".into(),
            favourite: true,
        };
        let json = r#"{"name":"Ceiling light","room":"Kitchen","picture":"lamp","favourite":true}"#;

        assert_eq!(serde_json::to_string(&whole).unwrap(), json);
        assert_eq!(Label::parse(json), Some(whole));
        assert_eq!(
            Label::parse("\u{feff}{\"name\": \" Ceiling light \", \"colour\": 3}\r\n"),
            named("Ceiling light")
        );

        assert_eq!(Label::parse("Ceiling light\n"), named("Ceiling light"));
        assert_eq!(Label::parse("{\"name\":"), named("{\"name\":"));
        assert_eq!(Label::parse(""), None);
        assert_eq!(Label::parse("{}"), None);
        assert_eq!(Label::parse(&"é".repeat(100)), named(&"é".repeat(80)));
    }
}
