//! The devices' part of the cluster's status. It needs no `gpio` feature, because `solder status`
//! also reads it from other boards.
//!
//! - `device` decides what is wrong with one device.
//! - `causes` finds the problem that explains a device's condition.
//! - `alerts` decides when an alert ends. `switch_levels` tells it whether an alert switch is off
//!   only because of a restart or a command.
//! - `readings` adds the values of sensors to the text of a condition.

mod alerts;
mod causes;
mod device;
mod readings;
mod switch_levels;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use solder_api::codec::prometheus::MetricsWriter;
use solder_api::codec::text::json_text;
use solder_api::metrics;
use solder_api::overview::metrics::Tally;
use solder_api::status::{BoardStatus, ClusterStatus, Explainer, StatusPart};
use solder_client::rpc::Condition;
use solder_device_logic::{DEVICES, DeviceState};
#[cfg(feature = "gpio")]
use {
    solder_api::Api,
    solder_api::auth::Caller,
    solder_api::status::{AlarmWatch, ReadMode},
    solder_base::signal::Boxed,
};

use self::causes::DeviceCauses;
pub use self::device::{DeviceProblem, DeviceStatus};
pub(super) use self::readings::with_readings;

/// The states in the metrics, from worst to best.
const DEVICE_STATES: &[&str] = &["offline", "failed", "kept-off", "throttled", "waiting", "good"];

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub struct DevicesStatus {
    pub devices: Option<Vec<DeviceStatus>>,
}

impl DevicesStatus {
    /// Returns each device that exists, with its problems, worst first.
    pub fn problems(&self, status: &ClusterStatus) -> Vec<(&DeviceStatus, Vec<DeviceProblem>)> {
        let mut by_subject: BTreeMap<&str, Vec<&Condition>> = BTreeMap::new();
        for condition in &status.conditions {
            by_subject.entry(&condition.subject).or_default().push(condition);
        }

        let mut devices = Vec::new();
        for device in self.listed().iter().filter(|device| device.state.is_some()) {
            let listed = by_subject.remove(device.subject().as_str()).unwrap_or_default();
            devices.push((device, device.problems(&status.boards, &listed)));
        }
        devices
    }

    fn listed(&self) -> &[DeviceStatus] {
        self.devices.as_deref().unwrap_or_default()
    }

    /// Returns the state of the device `BOARD/NAME`.
    fn device_state(&self, name: &str) -> Option<&DeviceState> {
        let (board, name) = name.split_once('/')?;
        let mut devices = self.listed().iter();
        devices.find(|device| device.board == board && device.name == name)?.state.as_ref()
    }
}

impl StatusPart for DevicesStatus {
    fn prefixes(&self) -> &'static [&'static str] {
        &[DEVICES]
    }

    #[cfg(feature = "gpio")]
    fn read<'a>(
        &'a mut self,
        api: &'a Api,
        caller: &'a Caller,
        _: ReadMode<'a>,
    ) -> Boxed<'a, Vec<Condition>> {
        Box::pin(super::routes::read_status(api, caller, self))
    }

    fn to_json(&self) -> String {
        json_text(self)
    }

    fn conditions(&self, boards: &[BoardStatus], has_alarm: bool) -> Vec<Condition> {
        self.listed().iter().flat_map(|device| device.all_conditions(boards, has_alarm)).collect()
    }

    fn headline_notes(&self) -> Vec<String> {
        let silenced = self.listed().iter().filter(|device| device.is_silenced());
        silenced.map(|device| format!("alarm silenced ({})", device.subject())).collect()
    }

    fn write_metrics(&self, status: &ClusterStatus, page: &mut MetricsWriter) {
        if self.devices.is_none() {
            return;
        }

        let mut tally = Tally::new("state", DEVICE_STATES);
        for (device, problems) in self.problems(status) {
            let state = match problems.first() {
                Some(DeviceProblem::BoardOffline | DeviceProblem::OutOfDate) => "offline",
                Some(DeviceProblem::Failed) => "failed",
                Some(DeviceProblem::KeptOff) => "kept-off",
                Some(DeviceProblem::Throttled) => "throttled",
                Some(DeviceProblem::AwaitsValue) => "waiting",
                None => "good",
            };
            tally.add(state, &[("board", &device.board), ("device", &device.name)]);
        }

        metrics! { page,
            gauges "solder_cluster_device_state" = tally.series(), "1 for each device. The state is 'good', 'waiting' (for a value), 'throttled', 'kept-off', 'failed' or 'offline'.";
            gauges "solder_cluster_devices" = tally.counts(), "The number of devices in each state.";
        }
    }

    fn explainer<'a>(&'a self) -> Option<Box<dyn Explainer<'a> + 'a>> {
        Some(Box::new(DeviceCauses::of(self.listed())))
    }

    fn is_unknown(&self, alert: &Condition, boards: &[BoardStatus]) -> Option<bool> {
        alerts::is_unknown(alert, self, boards)
    }

    fn is_held_off(&self, alert: &Condition) -> bool {
        alerts::is_held_off(alert, self)
    }

    fn describe_end(&self, alert: &Condition) -> Option<String> {
        alerts::describe_end(alert, self)
    }

    #[cfg(feature = "gpio")]
    fn update_alarm_watch(&self, api: &Api, watch: &mut Option<Box<dyn AlarmWatch>>) {
        if !self.listed().iter().any(DeviceStatus::is_alert_switch) {
            *watch = None;
        } else if watch.is_none() {
            *watch = super::routes::watch_alert_switches(api);
        }
    }
}
