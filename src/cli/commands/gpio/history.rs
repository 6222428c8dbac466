//! `gpio history`: prints the measurements or changes that a device's board has recorded.

use serde::{Deserialize, Serialize};
use solder_base::input;
use solder_base::logging::format_utc;
use solder_client::client::ErrorKind;

use super::list::describe_cause;
use super::{lookup, requests};
use crate::{CliError, CliResult, ErrorCode, Format, Output, Report, Session};

/// The response of `/page/past`. Each entry has the fields of a `Measurement` or a `Change`.
#[derive(Deserialize)]
struct HistoryResponse {
    measured: Vec<(u64, f64, f64, f64)>,
    changes: Vec<(u64, String, String)>,
}

#[derive(Default, Serialize)]
struct HistoryReport {
    device: String,
    measurements: Vec<Measurement>,
    changes: Vec<Change>,
}

/// The last, lowest and highest value of a sensor in one interval.
#[derive(Serialize)]
struct Measurement {
    time: String,
    value: f64,
    min: f64,
    max: f64,
}

#[derive(Serialize)]
struct Change {
    time: String,
    state: String,
    by: String,
}

impl Report for HistoryReport {
    fn write_text(&self, output: &mut Output, format: Format) {
        if !self.measurements.is_empty() {
            let mut rows = vec![["TIME", "VALUE", "MIN", "MAX"].map(str::to_owned)];
            for Measurement { time, value, min, max } in &self.measurements {
                rows.push([time.clone(), value.to_string(), min.to_string(), max.to_string()]);
            }
            output.list(&rows, format);
        }

        if !self.changes.is_empty() {
            let mut rows = vec![["TIME", "STATE", "BY"].map(str::to_owned)];
            for Change { time, state, by } in &self.changes {
                rows.push([time.clone(), state.clone(), describe_cause(by).to_owned()]);
            }
            output.list(&rows, format);
        }
    }
}

pub(super) async fn run(name: &str, session: &Session) -> CliResult {
    let device = lookup(name, &requests::overview(session).await?)?.to_string();
    let HistoryResponse { measured, changes } = fetch(&device, session).await?;
    let is_empty = measured.is_empty() && changes.is_empty();
    session.hint_if(is_empty, &format!("{device} has no history yet"));

    let mut report = HistoryReport { device, ..HistoryReport::default() };
    for (time_s, value, min, max) in measured {
        report.measurements.push(Measurement { time: format_utc(time_s), value, min, max });
    }
    for (time_s, state, by) in changes {
        report.changes.push(Change { time: format_utc(time_s), state, by });
    }
    session.printer().print(&report)
}

async fn fetch(device: &str, session: &Session) -> CliResult<HistoryResponse> {
    let path = format!("/page/past?device={}", input::percent_encode(device, b"/"));
    match session.client.page("GET", &path).await {
        Ok(body) => Ok(serde_json::from_str(&body)?),
        Err(error) if error.kind() == ErrorKind::HttpStatus(404) => {
            Err(CliError::other("the server's version of Solder has no device history")
                .with_code(ErrorCode::Unsupported))
        }
        Err(error) => Err(error.into()),
    }
}
