//! Reads a status that another program has encoded.

use serde::Deserialize;
use serde::de::Error as _;
use serde_json::Value;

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
            return Err(serde_json::Error::missing_field("conditions"));
        }

        let status = ClusterStatus::deserialize(&json)?;
        Ok(ReceivedStatus { status, json })
    }
}
