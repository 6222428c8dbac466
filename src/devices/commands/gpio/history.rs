//! `gpio history`: prints the measurements or changes that a device's board has recorded.

use std::io::{self, IsTerminal as _};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize, Serializer};
use solder_base::input;
use solder_base::logging::{format_local, format_utc};
use solder_cli::{Format, Output, Report, Session};
use solder_cli_base::{CliError, CliResult};
use solder_device_logic::{DeviceKind, DeviceState};
use solder_device_runtime::OnTime;

use super::list::{LOCAL_TIME_FORMAT, describe_cause};
use super::{requests, since};

/// The response of `/page/past`.
#[derive(Deserialize)]
struct HistoryResponse {
    /// The fields of each [`Measurement`].
    measured: Vec<(UnixTime, f64, f64, f64)>,
    /// The interval that has not ended yet.
    running: Option<(UnixTime, f64, f64, f64)>,
    events: Vec<Event>,
    on_time: Option<OnTime>,
}

#[derive(Serialize)]
struct HistoryReport {
    device: String,
    measurements: Vec<Measurement>,
    changes: Vec<Event>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    held_off: Vec<Event>,
    #[serde(skip_serializing_if = "Option::is_none")]
    total: Option<Total>,
    /// `changes` and `held_off` in the order in which they happened.
    #[serde(skip)]
    events: Vec<Event>,
    /// The device by which values are rounded. Scripts get exact values.
    #[serde(skip)]
    rounding: Option<DeviceState>,
}

/// How long an output was on.
#[derive(Serialize)]
struct Total {
    since: UnixTime,
    on_seconds: u64,
    unknown_seconds: u64,
}

impl Total {
    fn describe(&self) -> String {
        let since = self.since.local();
        let on = format_hours(self.on_seconds);
        match self.unknown_seconds {
            0 => format!("On for {on} since {since}"),
            unknown => format!(
                "On for at least {on} since {since}. The history does not cover {} of that time",
                format_hours(unknown)
            ),
        }
    }
}

/// Formats seconds as `40 s`, `5 min 40 s` or `30 h 5 min`.
fn format_hours(seconds: u64) -> String {
    match (seconds / 3600, seconds / 60 % 60, seconds % 60) {
        (0, 0, seconds) => format!("{seconds} s"),
        (0, minutes, seconds) => format!("{minutes} min {seconds} s"),
        (hours, minutes, _) => format!("{hours} h {minutes} min"),
    }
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
    fn row(&self) -> [String; 3] {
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
        [self.time.local(), state.to_owned(), cause]
    }
}

/// Seconds since 1970. The JSON output has them as a date and time in UTC.
#[derive(Clone, Copy, Default, Deserialize)]
struct UnixTime(u64);

impl UnixTime {
    fn local(self) -> String {
        format_local(self.0, LOCAL_TIME_FORMAT)
    }
}

impl Serialize for UnixTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format_utc(self.0))
    }
}

impl Report for HistoryReport {
    fn write_text(&self, output: &mut Output, format: Format) {
        if !self.measurements.is_empty() {
            let mut rows = vec![["TIME", "VALUE", "MIN", "MAX"].map(str::to_owned)];
            for Measurement { time, value, min, max } in &self.measurements {
                let [value, min, max] = [value, min, max].map(|number| match &self.rounding {
                    Some(device) => device.rounded(&number.to_string()),
                    None => number.to_string(),
                });
                rows.push([time.local(), value, min, max]);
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
                rows.push(event.row());
            }
            output.list(&rows, format);
        }

        if let Some(total) = &self.total {
            output.line(total.describe());
        }
    }
}

pub(super) async fn run(name: &str, since: Option<&str>, session: &Session) -> CliResult {
    let since = since.map(parse_since).transpose()?;
    let (device, state) = requests::find_device(session, name).await?;
    let device = device.to_string();
    let is_output = state.kind == DeviceKind::Output;
    let rounding = io::stdout().is_terminal().then_some(state);

    let HistoryResponse { mut measured, running, events, on_time } =
        fetch(&device, since, session).await?;
    measured.extend(running);

    let mut total = None;
    if let Some(since) = since {
        total = on_time.filter(|_| is_output).map(|OnTime { on_s, unknown_s }| Total {
            since,
            on_seconds: on_s,
            unknown_seconds: unknown_s,
        });
        let hint = "Note: there is no total, because the board has no clock.";
        session.hint_if(is_output && total.is_none(), hint);
    }

    let is_empty = measured.is_empty() && events.is_empty();
    let period = if since.is_some() { "in that time" } else { "yet" };
    session.hint_if(is_empty && total.is_none(), &format!("{device} has no history {period}"));

    let (held_off, changes) = events.iter().cloned().partition(|event| event.wanted_by.is_some());
    let measurements = measured
        .into_iter()
        .map(|(time, value, min, max)| Measurement { time, value, min, max })
        .collect();
    let report = HistoryReport { device, measurements, changes, held_off, total, events, rounding };
    session.printer().print(&report)
}

fn parse_since(text: &str) -> CliResult<UnixTime> {
    let now = Timestamp::now().to_zoned_datetime(TimeZone::try_system().unwrap_or(TimeZone::UTC));
    let start = since::parse(text, &now).map_err(CliError::usage)?;
    Ok(UnixTime(start.as_second().try_into().unwrap_or(0)))
}

async fn fetch(
    device: &str,
    since: Option<UnixTime>,
    session: &Session,
) -> CliResult<HistoryResponse> {
    let mut path = format!("/page/past?device={}", input::percent_encode(device, b"/"));
    if let Some(UnixTime(since_s)) = since {
        path += &format!("&since={since_s}");
    }

    let response = session.client.request_text("GET", &path).await;
    let body = response.map_err(|error| CliError::web_ui_request(&error))?;
    Ok(serde_json::from_str(&body)?)
}
