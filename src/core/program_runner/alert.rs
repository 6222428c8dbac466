//! Runs the `on-alert` program. The alert is passed in environment variables, so its text is never
//! interpreted as code.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::run::run_with_env;
use super::{Program, ProgramError};

/// Identifies the alert program where a device name is expected. A device's name on its own board
/// has no slash.
pub const NAME: &str = "alert/send";

/// Like [`NAME`], but the program's file is only checked.
pub const CHECK_NAME: &str = "alert/check";

/// The prefix of the keys that boards use to elect the sender of alerts.
pub const ALERTS: &str = "solder/alerts/";

pub const TIME_LIMIT: Duration = Duration::from_secs(20);

/// A notification that a problem in the cluster has appeared or has been resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub struct Alert {
    pub is_resolved: bool,
    pub code: String,
    pub severity: String,
    pub subject: String,
    pub details: String,
    pub fix: String,
    /// The board that sends it.
    pub board: String,
}

/// Runs the program for an [`Alert`] that is encoded as JSON.
pub async fn run(program: &Program, json: &str) -> Result<String, ProgramError> {
    let alert = serde_json::from_str(json).map_err(ProgramError::InvalidAlert)?;
    send(program, &alert).await
}

/// Runs the program for `alert` as a child of this process.
pub(super) async fn send(program: &Program, alert: &Alert) -> Result<String, ProgramError> {
    let Alert { is_resolved, code, severity, subject, details, fix, board } = alert;
    let (state, message) = if *is_resolved {
        ("resolved", format!("Resolved: {subject}: {details}"))
    } else {
        ("firing", format!("{subject}: {details}"))
    };

    let variables = [
        ("SOLDER_ALERT_STATE", state),
        ("SOLDER_ALERT_MESSAGE", &message),
        ("SOLDER_ALERT_CODE", code),
        ("SOLDER_ALERT_SEVERITY", severity),
        ("SOLDER_ALERT_SUBJECT", subject),
        ("SOLDER_ALERT_DETAILS", details),
        ("SOLDER_ALERT_FIX", fix),
        ("SOLDER_ALERT_BOARD", board),
    ];

    // Replace control characters. Scripts put these values in mail and HTTP headers, where a line
    // break adds a header.
    let variables = variables.map(|(name, text)| (name, text.replace(char::is_control, " ")));
    run_with_env(program, None, &variables).await
}
