//! Reads a status or a report that may come from another version, and writes *notes* for clients up
//! to early 0.2.0. They expect one sentence for each problem instead of a [`Condition`].

use serde::Deserialize;
use serde::de::Error as _;
use serde_json::Value;
use solder_client::rpc::Condition;

use super::board::BoardReport;
use super::cluster::ClusterStatus;

/// The response of `/page/overview`.
pub struct ReceivedStatus {
    pub status: ClusterStatus,
    /// The response for scripts. It keeps the fields and values that only a newer version knows.
    pub json: Value,
}

impl ReceivedStatus {
    pub fn parse(text: &str) -> serde_json::Result<ReceivedStatus> {
        let json = Value::Object(serde_json::from_str(text)?);
        // Such a status would look healthy, whatever its problems.
        if json.get("conditions").is_none() {
            return Err(serde_json::Error::custom("it has no conditions. Upgrade the server"));
        }

        let status = ClusterStatus::deserialize(&json)?;
        Ok(ReceivedStatus { status, json })
    }
}

impl BoardReport {
    /// Reads another board's report. Whatever is invalid counts as not reported.
    pub(crate) fn from_json(json: &Value) -> BoardReport {
        BoardReport::deserialize(json).unwrap_or_default()
    }
}

pub(crate) fn to_notes(conditions: &[Condition]) -> Vec<String> {
    conditions.iter().map(Condition::to_string).collect()
}
