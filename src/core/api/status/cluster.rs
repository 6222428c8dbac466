//! The status of the whole cluster, and the list of all its conditions.

use serde::{Deserialize, Serialize};
use solder_client::rpc::{Condition, conditions};
use solder_member::VoterCheck;

use super::board::BoardStatus;
use super::failover::Failover;
use super::headline::Headline;
use super::part::StatusPart;
use crate::codec::text::json_text;

/// The state of everything at one point in time: the response of `/page/overview`.
///
/// A list is `null` if the client may not read it, or if the store is unavailable.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClusterStatus {
    #[serde(rename = "summary")]
    pub headline: String,
    /// Only the server that has built the status has these.
    #[serde(skip)]
    pub headline_parts: Headline,
    pub is_healthy: bool,
    /// For scripts. Use [`ClusterStatus::failover`], which also works on a received status.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub quorum: Option<Failover>,
    /// The client's permissions may hide problems.
    pub is_partial: bool,
    /// The conditions of all parts, with the most severe first.
    pub conditions: Vec<Condition>,
    pub cluster: ClusterInfo,
    pub boards: Vec<BoardStatus>,
    /// Only [`ClusterStatus::to_json`] encodes these.
    #[serde(skip)]
    pub parts: Vec<Box<dyn StatusPart>>,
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
    /// The result of the latest check, if it has succeeded.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voter_check: Option<VoterCheck>,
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
    /// Encodes the status with the fields of its parts. A `Value` would take many times as much
    /// memory as the text.
    pub fn to_json(&self) -> String {
        let mut json = json_text(self);
        for object in self.parts.iter().map(|part| part.to_json()).filter(|json| json != "{}") {
            // `{"a":1}` and `{"b":2}` become `{"a":1,"b":2}`.
            json.pop();
            json.push(',');
            json.push_str(&object[1..]);
        }
        json
    }

    /// Sorts the boards, adds the conditions of all parts to `conditions`, and sets `headline`,
    /// `is_healthy` and `quorum`.
    pub fn summarize(&mut self) {
        self.boards.sort_by(BoardStatus::display_order);

        let mut found = self.conditions_of_parts();
        found.append(&mut self.conditions);
        let notes = self.parts.iter().flat_map(|part| part.headline_notes()).collect();
        let failover = Failover::of(&self.boards, &found, self.cluster.voter_check.as_ref());
        let headline = Headline::of(&self.boards, &found, &failover, notes);

        let is_blocked = found.iter().any(Condition::blocks_writes);
        let has_offline_board =
            found.iter().any(|condition| condition.is(conditions::BOARD_OFFLINE));
        if self.boards.len() == 2 && !is_blocked && !has_offline_board {
            found.push(no_failover());
        }
        found.sort_by_key(severity_rank);

        self.headline = headline.to_line();
        self.is_healthy = headline.is_healthy;
        self.headline_parts = headline;
        self.quorum = Some(failover);
        self.conditions = found;
    }

    /// Decides how many voters may fail. The status must be summarized or received.
    pub fn failover(&self) -> Failover {
        Failover::of(&self.boards, &self.conditions, self.cluster.voter_check.as_ref())
    }

    fn conditions_of_parts(&self) -> Vec<Condition> {
        let mut found = self.cluster.conditions.clone();
        for board in &self.boards {
            found.extend_from_slice(&board.conditions);
        }

        let has_alarm = found.iter().any(is_alarm);
        for part in &self.parts {
            found.extend(part.conditions(&self.boards, has_alarm));
        }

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
    conditions::NO_FAILOVER.report("two boards keep two copies of the data, but cannot fail over")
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
