//! Reports the virtual switches with `alert = true` that are on.

use std::future::pending;

use solder_client::rpc::{Condition, conditions};
use solder_device_logic::{DeviceName, DeviceState, Health, Level};
use solder_devices::{Subscription, View};

use crate::Api;
use crate::codec::text::shell_word;

/// Returns the condition of an alert switch that is on.
pub(super) fn alert_condition(name: &DeviceName, state: &DeviceState) -> Option<Condition> {
    let is_on = state.health == Health::Healthy && state.level().is_some_and(Level::is_on);
    if !state.alert || !is_on {
        return None;
    }

    let label = state.label.as_ref().map(|label| label.name.as_str()).filter(|it| !it.is_empty());
    let mut details = format!("{} is on", label.unwrap_or("the alert switch"));
    if !state.by.is_empty() {
        details = format!("{details}, set by {}", state.by);
    }

    let subject = name.to_string();
    let fix = format!(
        "see the cause with `solder gpio why {}`. The alert ends when the switch goes off",
        shell_word(&subject)
    );
    Some(conditions::SWITCH_ALERT.with(details, fix).about(subject))
}

/// Notices immediately when an alert switch comes on.
#[derive(Default)]
pub(crate) struct AlertSwitchWatch {
    subscription: Option<Subscription>,
}

impl AlertSwitchWatch {
    /// An active watch keeps all devices of the cluster in memory.
    pub(crate) fn set_active(&mut self, api: &Api, is_active: bool) {
        if !is_active {
            self.subscription = None;
        } else if self.subscription.is_none() {
            self.subscription = api.devices.as_ref().map(View::subscribe);
        }
    }

    /// Waits until devices change, and returns the conditions of the alert switches among them.
    /// Cancel-safe.
    pub(crate) async fn changed(&mut self) -> Vec<Condition> {
        let Some(subscription) = &mut self.subscription else { return pending().await };
        let changed = subscription.changed().await;

        let Some(registry) = subscription.registry() else { return Vec::new() };
        let condition = |name| alert_condition(name, &registry.state(name)?);
        changed.devices.iter().filter_map(condition).collect()
    }
}
