//! Reports the *alarms* (virtual switches with `alert = true`) that are on, or that a command keeps
//! off.

use solder_api::Api;
use solder_api::codec::text::shell_word;
use solder_api::status::AlarmWatch;
use solder_base::signal::Boxed;
use solder_client::rpc::{Condition, conditions};
use solder_device_logic::{DeviceName, DeviceState, Health, Level, Priority, RuleCondition, Test};
use solder_device_runtime::Subscription;

use super::view;
use crate::api::status::with_readings;

/// A longer `off for` disarms an alarm. An acknowledgement silences a value rule for as long.
const SILENCE_MAX_S: u64 = 3600;

/// Returns the state of a device, unless the client may not read it.
pub(super) type StateLookup<'a> = &'a dyn Fn(&DeviceName) -> Option<DeviceState>;

/// Returns the condition of an alert switch that is on.
pub(super) fn alert_condition(
    name: &DeviceName,
    state: &DeviceState,
    state_of: StateLookup<'_>,
) -> Option<Condition> {
    let is_on = state.health == Health::Healthy && state.level().is_some_and(Level::is_on);
    if !state.alert || !is_on {
        return None;
    }

    let label = state.label.as_ref().map(|label| label.name.as_str()).filter(|it| !it.is_empty());
    let mut details = format!("{} is on", label.unwrap_or("the alert switch"));
    if !state.by.is_empty() {
        details = format!("{details}, set by {}", state.by);
    }

    let details = with_readings(details, &causes(state, state_of), state_of);

    let subject = name.to_string();
    let switch = shell_word(&subject);
    let fix = format!(
        "see the cause with `solder gpio why {switch}`. To acknowledge the alarm, run `solder gpio \
         set {switch} off`"
    );
    Some(conditions::SWITCH_ALERT.with(details, fix).about(subject))
}

/// Reports an alert switch that a command keeps off. That is a warning if it would hide a new cause
/// for long, and otherwise a notice while the cause persists.
pub(super) fn held_off_condition(
    name: &DeviceName,
    state: &DeviceState,
    state_of: StateLookup<'_>,
) -> Option<Condition> {
    let control = state.control.as_ref()?;
    let manual = control.row(Priority::Override)?;
    // Without rules, only a command raises the alarm, and that command ends the override.
    let rules = control.row(Priority::Rules)?;
    if Level::parse(&manual.level)?.is_on() {
        return None;
    }

    let is_disarmed = manual.keep || manual.off_for_s.is_some_and(|time| time > SILENCE_MAX_S);
    let wants_on = Level::parse(&rules.level).is_some_and(Level::is_on);
    let (code, action) = if is_disarmed {
        (conditions::SWITCH_DISARMED, "disarmed")
    } else if wants_on {
        (conditions::OUTPUT_OVERRIDDEN, "silenced")
    } else {
        return None;
    };

    let mut details = format!("the alarm is {action} {}", manual.end()).trim_end().to_owned();
    if wants_on {
        details.push_str(", and its cause persists");
        details = with_readings(details, &causes(state, state_of), state_of);
    }
    let fix = format!(
        "to let its rules raise it again, run `solder gpio set {} auto`",
        shell_word(&name.to_string())
    );
    Some(code.with(details, fix))
}

/// Returns the conditions of the rules that want the switch on.
fn causes(state: &DeviceState, state_of: StateLookup<'_>) -> Vec<RuleCondition> {
    let mut conditions = Vec::new();
    for (part, rule) in state.active_rules() {
        let status = state.progress.get(&part.automation_id());
        if status.and_then(|status| Level::parse(&status.wants)).is_some_and(Level::is_on) {
            conditions.extend(rule.conditions);
        }
    }

    // `within` outlasts a press, and "the button is off" would explain nothing.
    conditions.retain(|condition| {
        let Test::Level { device, is_on } = &condition.test else { return true };
        let level = state_of(device)
            .filter(|input| input.health == Health::Healthy)
            .and_then(|input| input.level());
        level.is_none_or(|level| level.is_on() == *is_on)
    });
    conditions
}

/// The watch keeps all devices of the cluster in memory.
pub(crate) fn watch_alert_switches(api: &Api) -> Option<Box<dyn AlarmWatch>> {
    Some(Box::new(AlertSwitchWatch(view(api).ok()?.subscribe())))
}

struct AlertSwitchWatch(Subscription);

impl AlarmWatch for AlertSwitchWatch {
    fn changed(&mut self) -> Boxed<'_, Vec<Condition>> {
        Box::pin(async {
            let changed = self.0.changed().await;

            let Some(registry) = self.0.registry() else { return Vec::new() };
            let state_of = |name: &DeviceName| registry.state(name);
            let condition = |name| alert_condition(name, &state_of(name)?, &state_of);
            changed.devices.iter().filter_map(condition).collect()
        })
    }
}
