//! Converts a status or a report from another version when it arrives, so that no other code needs
//! to know the older formats.
//!
//! Versions up to early 0.2.0 have no [`Condition`]s. They send and expect *notes*: one sentence
//! for each problem.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::BOARD_OFFLINE;

use super::board::{BoardReport, BoardStatus};
use super::cluster::ClusterStatus;

/// The response of `/page/overview` from a server of any version.
pub struct ReceivedStatus {
    pub status: ClusterStatus,
    /// The response for scripts. It keeps the fields and values that only a newer version knows.
    pub json: Value,
}

impl ReceivedStatus {
    pub fn parse(text: &str) -> serde_json::Result<ReceivedStatus> {
        let mut json = Value::Object(serde_json::from_str(text)?);
        let mut status = ClusterStatus::deserialize(&json)?;

        // Version 0.2 has no instance IDs, and does not sort the boards.
        for instance in status.services.iter_mut().flatten() {
            if instance.id.is_empty() {
                instance.id.clone_from(&instance.service);
            }
        }
        status.boards.sort_by(BoardStatus::display_order);

        if predates_conditions(&json)
            && let Value::Object(fields) = &mut json
        {
            convert_notes(&mut status);
            status.summarize();
            add_summary(fields, &status);
        }
        Ok(ReceivedStatus { status, json })
    }
}

impl BoardReport {
    /// Reads the report of a board of any version. Whatever is invalid counts as not reported.
    pub(crate) fn from_json(json: &Value) -> BoardReport {
        let mut report = BoardReport::deserialize(json).unwrap_or_default();
        report.predates_conditions = predates_conditions(json);
        if report.conditions.is_empty() {
            report.conditions = from_notes(&report.notes);
        }
        report
    }
}

pub(crate) fn to_notes(conditions: &[Condition]) -> Vec<String> {
    conditions.iter().map(Condition::to_string).collect()
}

fn from_notes(notes: &[String]) -> Vec<Condition> {
    notes.iter().map(|note| Condition::from_note(note)).collect()
}

fn predates_conditions(json: &Value) -> bool {
    #[derive(Deserialize)]
    struct Fields {
        conditions: Option<IgnoredAny>,
    }

    Fields::deserialize(json).is_ok_and(|fields| fields.conditions.is_none())
}

fn convert_notes(status: &mut ClusterStatus) {
    status.cluster.conditions = from_notes(&status.cluster.notes);

    for board in &mut status.boards {
        board.conditions = from_notes(&board.notes);
        if board.is_offline() {
            board.conditions.push(BOARD_OFFLINE.with("offline", ""));
        }
        for condition in &mut board.conditions {
            condition.subject.clone_from(&board.name);
        }
    }
}

/// Applies the result of [`ClusterStatus::summarize`] to the response. Encoding `status` instead
/// would invent values for the fields that the server has not sent.
fn add_summary(response: &mut Map<String, Value>, status: &ClusterStatus) {
    response.insert("summary".to_owned(), json!(status.headline));
    response.insert("isHealthy".to_owned(), json!(status.is_healthy));
    response.insert("conditions".to_owned(), json!(status.conditions));

    if let Some(Value::Array(boards)) = response.get_mut("boards") {
        let parse = |board: &Value| BoardStatus::deserialize(board).unwrap_or_default();
        boards.sort_by(|left, right| parse(left).display_order(&parse(right)));
    }
}
