//! The program of `on-alert`. It gets the alert in environment variables, so that no text is ever read as code.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Program, run::run_with};

/// Stands for this program where a device's name is expected. No device's name has a slash.
pub const NAME: &str = "alert/send";

/// The prefix of the keys by which boards agree on who sends alerts.
pub const ALERTS: &str = "solder/alerts/";

pub const TIME_LIMIT: Duration = Duration::from_secs(20);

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

/// `json` is an [`Alert`].
pub async fn run(program: &Program, json: &str) -> Result<String, String> {
    let alert: Alert =
        serde_json::from_str(json).map_err(|error| format!("the alert is not valid: {error}"))?;
    let Alert { is_resolved, code, severity, subject, details, fix, board } = alert;
    let (state, message) = match is_resolved {
        true => ("resolved", format!("Resolved: {subject}: {details}")),
        false => ("firing", format!("{subject}: {details}")),
    };
    let variables = [
        ("SOLDER_ALERT_STATE", state),
        ("SOLDER_ALERT_MESSAGE", &message),
        ("SOLDER_ALERT_CODE", &code),
        ("SOLDER_ALERT_SEVERITY", &severity),
        ("SOLDER_ALERT_SUBJECT", &subject),
        ("SOLDER_ALERT_DETAILS", &details),
        ("SOLDER_ALERT_FIX", &fix),
        ("SOLDER_ALERT_BOARD", &board),
    ];
    // Scripts put these into headers of mails and requests, where a line break would start another header.
    run_with(program, None, &variables.map(|(name, text)| (name, text.replace(char::is_control, " ")))).await
}
