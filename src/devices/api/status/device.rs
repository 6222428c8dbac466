//! The status of a device, and the one place that decides what is wrong with a device.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use solder_api::codec::text::shell_word;
use solder_api::status::{BoardStatus, is_board_offline};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    Code, DEVICE_FAILED, DEVICE_THROTTLED, LIMIT_BROKEN, LIMIT_UNKNOWN, OUTPUT_BLOCKED,
    OUTPUT_OVERRIDDEN,
};
use solder_device_logic::{DeviceState, Health, NumberRange};

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub struct DeviceStatus {
    pub board: String,
    pub name: String,
    /// `None` if the device was removed. It stays listed while it has rules or a limit.
    #[serde(rename = "device", deserialize_with = "state_of_any_version")]
    pub state: Option<DeviceState>,
    /// Why an output does not follow its rules or its limit, and the alert of an alert switch.
    pub conditions: Vec<Condition>,
}

/// What can be wrong with a device, from worst to mildest.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum DeviceProblem {
    BoardOffline,
    /// The device's state is out of date, although its board does not count as offline.
    OutOfDate,
    Failed,
    KeptOff,
    Throttled,
    /// The device is unknown, but its `max-age` has not passed yet.
    AwaitsValue,
}

/// The conditions that indicate each problem, from worst to mildest.
const PROBLEM_CODES: [(DeviceProblem, &[Code]); 3] = [
    (DeviceProblem::Failed, &[DEVICE_FAILED]),
    (DeviceProblem::KeptOff, &[OUTPUT_BLOCKED, LIMIT_UNKNOWN, LIMIT_BROKEN]),
    (DeviceProblem::Throttled, &[DEVICE_THROTTLED]),
];

impl DeviceStatus {
    /// The subject of the device's conditions.
    pub(crate) fn subject(&self) -> String {
        format!("{}/{}", self.board, self.name)
    }

    pub(crate) fn is_alert_switch(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.alert)
    }

    /// Tells whether this is an alert switch that a command keeps off for now, although its cause
    /// persists.
    pub fn is_silenced(&self) -> bool {
        self.is_alert_switch() && self.conditions.iter().any(|found| found.is(OUTPUT_OVERRIDDEN))
    }

    /// Tells whether the device's last report says that it has failed.
    pub fn has_failed(&self) -> bool {
        let has_alarm = false;
        self.all_conditions(&[], has_alarm).iter().any(|found| found.is(DEVICE_FAILED))
    }

    /// Returns why the device's current state is unknown, if it is.
    ///
    /// A device's health does not tell whether its board is offline. The last reports of an offline
    /// board stay valid for another minute, and without a quorum even an online board's expire.
    pub(crate) fn contact_problem(&self, boards: &[BoardStatus]) -> Option<DeviceProblem> {
        if is_board_offline(boards, &self.board) {
            Some(DeviceProblem::BoardOffline)
        } else if self.state.as_ref().is_some_and(|state| state.health == Health::Offline) {
            Some(DeviceProblem::OutOfDate)
        } else {
            None
        }
    }

    /// Returns the device's problems, worst first. `listed` is the server's result of
    /// [`Self::all_conditions`], so a client agrees with a server of any version.
    pub(super) fn problems(
        &self,
        boards: &[BoardStatus],
        listed: &[&Condition],
    ) -> Vec<DeviceProblem> {
        let is_listed = |code: &Code| listed.iter().any(|condition| condition.is(*code));

        let mut problems = Vec::from_iter(self.contact_problem(boards));
        for (problem, codes) in PROBLEM_CODES {
            if codes.iter().any(is_listed) {
                problems.push(problem);
            }
        }

        if problems.is_empty() && self.state.as_ref().is_some_and(|state| state.awaits_value) {
            problems.push(DeviceProblem::AwaitsValue);
        }
        problems
    }

    /// Returns the condition of the hardware, and the conditions of the rules and the limit.
    pub(super) fn all_conditions(&self, boards: &[BoardStatus], has_alarm: bool) -> Vec<Condition> {
        // The board's own condition covers its devices.
        if self.contact_problem(boards).is_some() {
            return Vec::new();
        }

        let mut found = self.conditions.clone();
        if let Some(state) = &self.state
            && let Some(condition) = hardware_condition(&self.subject(), state, has_alarm)
        {
            found.insert(0, condition.about(self.subject()));
        }
        found
    }
}

/// Reports a device that has failed, or else a device that is throttled.
fn hardware_condition(name: &str, state: &DeviceState, has_alarm: bool) -> Option<Condition> {
    let reason = &state.reason;
    let has_failed = state.health == Health::Failed && !state.awaits_value;

    // If the device's problem keeps it from a requested level, the device counts as failed whatever
    // its health says: a device program that has failed leaves the state known.
    let is_stuck =
        !reason.is_empty() && state.wanted.as_ref().is_some_and(|wanted| wanted.why == *reason);

    if has_failed && has_alarm {
        Some(DEVICE_FAILED.with(reason, "clear the cluster's alarm first"))
    } else if has_failed && state.has_topic() {
        let fix = "wait for the sensor's next message, or check the sensor, the broker, and the \
                   device's `topic` and other MQTT settings";
        Some(DEVICE_FAILED.with(reason, fix))
    } else if has_failed && state.is_virtual {
        Some(DEVICE_FAILED.with(reason, virtual_device_fix(name, state)))
    } else if has_failed || is_stuck {
        Some(DEVICE_FAILED.report(reason))
    } else if state.throttled {
        let details = "throttled: it changes too often, so its reports or wires are delayed";
        Some(DEVICE_THROTTLED.report(details))
    } else {
        None
    }
}

/// Returns the fix for a virtual switch or number whose state is unknown.
fn virtual_device_fix(name: &str, state: &DeviceState) -> String {
    let name = shell_word(name);
    match state.number {
        None => format!("run `solder gpio why {name}` to see which input it lacks"),
        Some(range) if range.is_set_point() => {
            let NumberRange { min, max, .. } = range;
            format!("run `solder gpio set {name} VALUE` with a value from {min} to {max}")
        }
        Some(_) => format!(
            "check the program that sends its value, or send a value with `solder gpio set {name} \
             VALUE`"
        ),
    }
}

/// A newer server may send a state that this version cannot read, such as a new kind of device.
/// Only its health is then kept, which is all that [`DeviceStatus::problems`] needs.
fn state_of_any_version<'de, D: Deserializer<'de>>(
    field: D,
) -> Result<Option<DeviceState>, D::Error> {
    #[derive(Default, Deserialize)]
    struct HealthOnly {
        health: Health,
    }

    let json = Value::deserialize(field)?;
    Ok(Option::deserialize(&json).unwrap_or_else(|_| {
        let HealthOnly { health } = HealthOnly::deserialize(&json).unwrap_or_default();
        Some(DeviceState { health, ..DeviceState::default() })
    }))
}
