//! `gpio history`: prints the measurements or changes that a device's board has recorded.

use std::io::{self, IsTerminal as _};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize, Serializer};
use solder_base::input;
use solder_base::logging::format_utc;
use solder_cli::{Format, Output, Report, Session};
use solder_client::client::ErrorKind;
use solder_device_logic::DeviceState;
use solder_process::{CliError, CliResult, ErrorCode};

use super::list::{LOCAL_TIME_FORMAT, describe_cause};
use super::{lookup, requests};

/// The response of `/page/past`.
#[derive(Deserialize)]
struct HistoryResponse {
    /// The fields of each [`Measurement`].
    measured: Vec<(UnixTime, f64, f64, f64)>,
    /// The interval that has not ended yet.
    running: Option<(UnixTime, f64, f64, f64)>,
    events: Vec<Event>,
}

#[derive(Default, Serialize)]
struct HistoryReport {
    device: String,
    measurements: Vec<Measurement>,
    changes: Vec<Event>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    held_off: Vec<Event>,
    /// `changes` and `held_off` in the order in which they happened.
    #[serde(skip)]
    events: Vec<Event>,
    /// The device by which values are rounded. Scripts get exact values.
    #[serde(skip)]
    rounding: Option<DeviceState>,
}

/// The last, lowest and highest value of a sensor in one interval.
#[derive(Serialize)]
struct Measurement {
    time: UnixTime,
    value: f64,
    min: f64,
    max: f64,
}

/// A change of the state, or a rule that was held off.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
struct Event {
    #[serde(rename(deserialize = "at_s"))]
    time: UnixTime,
    state: String,
    by: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    detail: String,
    /// The rule that was held off.
    #[serde(skip_serializing_if = "Option::is_none")]
    wanted_by: Option<String>,
    /// How many entries the board has dropped before this one.
    #[serde(skip_serializing_if = "is_zero")]
    omitted: u32,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl Event {
    fn row(&self, zone: &TimeZone) -> [String; 3] {
        let mut state = self.state.as_str();
        let mut cause = describe_cause(&self.by).to_owned();
        if !self.detail.is_empty() {
            cause = format!("{cause} ({})", self.detail);
        }
        if let Some(rule) = &self.wanted_by {
            state = "held off";
            // A rule with an unknown condition is its own cause.
            if *rule != self.by {
                cause = format!("{cause}, although {rule} wanted on");
            }
        }
        [self.time.local(zone), state.to_owned(), cause]
    }
}

/// Seconds since 1970. The JSON output has them as a date and time in UTC.
#[derive(Clone, Copy, Default, Deserialize)]
struct UnixTime(u64);

impl UnixTime {
    fn local(self, zone: &TimeZone) -> String {
        match i64::try_from(self.0).map(Timestamp::from_second) {
            Ok(Ok(time)) => time.to_zoned(zone.clone()).strftime(LOCAL_TIME_FORMAT).to_string(),
            _ => format_utc(self.0),
        }
    }
}

impl Serialize for UnixTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format_utc(self.0))
    }
}

impl Report for HistoryReport {
    fn write_text(&self, output: &mut Output, format: Format) {
        let zone = TimeZone::try_system().unwrap_or(TimeZone::UTC);

        if !self.measurements.is_empty() {
            let mut rows = vec![["TIME", "VALUE", "MIN", "MAX"].map(str::to_owned)];
            for Measurement { time, value, min, max } in &self.measurements {
                let [value, min, max] = [value, min, max].map(|number| match &self.rounding {
                    Some(device) => device.rounded(&number.to_string()),
                    None => number.to_string(),
                });
                rows.push([time.local(&zone), value, min, max]);
            }
            output.list(&rows, format);
        }

        if !self.events.is_empty() {
            let mut rows = vec![["TIME", "STATE", "BY"].map(str::to_owned)];
            for event in &self.events {
                if event.omitted > 0 {
                    let note = format!("{} more not shown", event.omitted);
                    rows.push(["...".to_owned(), String::new(), note]);
                }
                rows.push(event.row(&zone));
            }
            output.list(&rows, format);
        }
    }
}

pub(super) async fn run(name: &str, session: &Session) -> CliResult {
    let mut overview = requests::overview(session).await?;
    let device = lookup(name, &overview)?.to_string();
    let rounding = overview.devices.remove(&device).filter(|_| io::stdout().is_terminal());
    let HistoryResponse { mut measured, running, events } = fetch(&device, session).await?;
    measured.extend(running);

    let is_empty = measured.is_empty() && events.is_empty();
    session.hint_if(is_empty, &format!("{device} has no history yet"));

    let (held_off, changes) = events.iter().cloned().partition(|event| event.wanted_by.is_some());
    let mut report =
        HistoryReport { device, changes, held_off, events, rounding, ..HistoryReport::default() };
    for (time, value, min, max) in measured {
        report.measurements.push(Measurement { time, value, min, max });
    }
    session.printer().print(&report)
}

async fn fetch(device: &str, session: &Session) -> CliResult<HistoryResponse> {
    let path = format!("/page/past?device={}", input::percent_encode(device, b"/"));
    match session.client.request_text("GET", &path).await {
        Ok(body) => Ok(serde_json::from_str(&body)?),
        Err(error) if error.kind() == ErrorKind::HttpStatus(404) => {
            Err(CliError::other("the server's version of Solder has no device history")
                .with_code(ErrorCode::Unsupported))
        }
        Err(error) => Err(CliError::web_ui_request(&error)),
    }
}
