//! The status of the whole cluster, and the list of all its conditions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use solder_client::rpc::{Condition, conditions};
use solder_device_logic::DeviceState;
use solder_service_runtime::{Drain, SingletonState};

use super::board::BoardStatus;
use super::device::{DeviceProblem, DeviceStatus};
use super::headline::Headline;
use super::service::{InstanceStatus, down_singletons, drained_singletons, service_conditions};

/// The state of everything at one point in time: the response of `/page/overview`.
///
/// A part is `None` if the client may not read it, or if the store is unavailable.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterStatus {
    #[serde(rename = "summary")]
    pub headline: String,
    pub is_healthy: bool,
    /// The client's permissions may hide problems.
    pub is_partial: bool,
    /// The conditions of all parts, with the most severe first.
    pub conditions: Vec<Condition>,
    pub cluster: ClusterInfo,
    pub boards: Vec<BoardStatus>,
    pub devices: Option<Vec<DeviceStatus>>,
    pub services: Option<Vec<InstanceStatus>>,
    pub drains: Option<Vec<Drain>>,
    pub singletons: Option<Vec<SingletonState>>,
    #[serde(rename = "troubles")]
    pub task_failures: Option<Vec<TaskFailure>>,
}

/// The part of the status that is about no single board.
#[derive(Clone, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterInfo {
    pub has_leader: bool,
    #[serde(rename = "asked")]
    pub responding_board: String,
    /// The board that `solder demo` has cut off.
    #[serde(rename = "demo")]
    pub demo_cut_off_board: Option<String>,
    pub conditions: Vec<Condition>,
    /// The conditions for older clients. See `compat`.
    pub notes: Vec<String>,
}

/// The failure of a *task*: a long-running command such as `solder render`.
#[derive(Default, PartialEq, Deserialize, Serialize)]
#[serde(default)]
pub struct TaskFailure {
    pub host: String,
    pub task: String,
    #[serde(rename = "why")]
    pub reason: String,
}

impl ClusterStatus {
    /// Returns each device that exists, with its problems, worst first.
    pub fn device_problems(&self) -> Vec<(&DeviceStatus, Vec<DeviceProblem>)> {
        let mut by_subject: BTreeMap<&str, Vec<&Condition>> = BTreeMap::new();
        for condition in &self.conditions {
            by_subject.entry(&condition.subject).or_default().push(condition);
        }

        let mut devices = Vec::new();
        for device in self.devices.iter().flatten().filter(|device| device.state.is_some()) {
            let listed = by_subject.remove(device.subject().as_str()).unwrap_or_default();
            devices.push((device, device.problems(&self.boards, &listed)));
        }
        devices
    }

    /// Returns the state of the device `BOARD/NAME`.
    pub(crate) fn device_state(&self, name: &str) -> Option<&DeviceState> {
        let (board, name) = name.split_once('/')?;
        let mut devices = self.devices.iter().flatten();
        devices.find(|device| device.board == board && device.name == name)?.state.as_ref()
    }

    /// Sorts the boards, adds the conditions of all parts to `conditions`, and sets `headline` and
    /// `is_healthy`.
    pub(crate) fn summarize(&mut self) {
        self.boards.sort_by(BoardStatus::display_order);

        let mut found = self.conditions_of_parts();
        found.append(&mut self.conditions);
        let devices = self.devices.as_deref().unwrap_or_default();
        let headline = Headline::of(&self.boards, devices, &found);

        let is_blocked = found.iter().any(Condition::blocks_writes);
        let has_offline_board =
            found.iter().any(|condition| condition.is(conditions::BOARD_OFFLINE));
        if self.boards.len() == 2 && !is_blocked && !has_offline_board {
            found.push(no_failover());
        }
        found.sort_by_key(severity_rank);

        self.headline = headline.text;
        self.is_healthy = headline.is_healthy;
        self.conditions = found;
    }

    fn conditions_of_parts(&self) -> Vec<Condition> {
        let mut found = self.cluster.conditions.clone();
        for board in &self.boards {
            found.extend_from_slice(&board.conditions);
        }

        let has_alarm = found.iter().any(is_alarm);
        for device in self.devices.iter().flatten() {
            found.extend(device.all_conditions(&self.boards, has_alarm));
        }

        let instances = self.services.as_deref().unwrap_or_default();
        let drains = self.drains.as_deref().unwrap_or_default();
        let singletons = self.singletons.as_deref().unwrap_or_default();
        found.extend(down_singletons(singletons));
        found.extend(drained_singletons(singletons, drains));
        found.extend(service_conditions(instances, drains, &self.boards));
        found.extend(self.task_failures.iter().flatten().map(TaskFailure::condition));
        found
    }
}

impl TaskFailure {
    fn condition(&self) -> Condition {
        let TaskFailure { host, task, reason } = self;
        let fix = format!("check the log of {task:?} on {host}");
        conditions::TASK_FAILED.with(reason, fix).about(format!("on {host}"))
    }
}

fn no_failover() -> Condition {
    conditions::NO_FAILOVER.with(
        "two boards keep two copies of the data, but cannot fail over",
        "add a third board with `solder invite`. Any always-on machine can be the third voter",
    )
}

/// Orders errors first, then warnings, then the rest.
fn severity_rank(condition: &Condition) -> u8 {
    match condition.severity.as_str() {
        "error" => 0,
        "warning" => 1,
        _ => 2,
    }
}

fn is_alarm(condition: &Condition) -> bool {
    condition.is(conditions::ALARM_NOSPACE) || condition.is(conditions::ALARM_CORRUPT)
}
