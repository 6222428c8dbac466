//! `status`: shows the health of boards, devices and services. The server decides what is wrong,
//! and this file only prints it.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use solder_api::summarize;
use solder_base::input::natural_order;
use solder_client::client::{ClientError, ErrorKind};
use solder_client::rpc::{Condition, conditions};
use solder_services::SingletonState;

use crate::support::systemd::server_down;
use crate::{CliError, CliResult, ErrorCode, Format, Output, Report, Session, Status};

/// The result of `status`. Its JSON form is the whole response of `/page/overview`.
#[derive(Serialize)]
#[serde(transparent)]
struct StatusReport {
    json: Value,
    #[serde(skip)]
    overview: StatusOverview,
    #[serde(skip)]
    web_ui_hint: String,
}

impl Report for StatusReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        self.overview.write(output);
        output.line("");
        output.single_line(&self.web_ui_hint);
    }
}

/// The result of `status` if no server accepts a connection.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServerDownReport {
    is_healthy: bool,
    boards: [Value; 0],
    conditions: [Condition; 1],
}

impl Report for ServerDownReport {
    /// The error message already describes the condition.
    fn write_text(&self, _: &mut Output, _: Format) {}
}

/// The parts of `/page/overview` that the text output shows.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StatusOverview {
    summary: String,
    /// Whether the client's permissions may hide problems.
    is_partial: bool,
    /// The problems that the server has found.
    conditions: Vec<Condition>,
    boards: Vec<BoardStatus>,
    devices: Option<Vec<Value>>,
    services: Option<Vec<Value>>,
    singletons: Option<Vec<SingletonState>>,
}

/// One board, as the server's `api/overview/boards.rs` encodes it.
#[derive(Default, Deserialize)]
#[serde(default)]
struct BoardStatus {
    name: String,
    role: String,
    state: BoardState,
    /// The estimated lifetime of the board's SD card. If it is missing, the write rate in `written`
    /// is shown instead.
    card: Option<String>,
    written: Option<String>,
}

#[derive(Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum BoardState {
    Good,
    Warning,
    #[serde(rename = "away")]
    Offline,
    #[default]
    #[serde(other)]
    Unknown,
}

impl BoardStatus {
    fn row(&self) -> [String; 4] {
        let state = match self.state {
            BoardState::Good => "good",
            BoardState::Warning => "needs attention",
            BoardState::Offline => "offline",
            BoardState::Unknown => "no response yet",
        };
        let card = match (&self.card, &self.written) {
            (Some(lifetime), _) => lifetime.clone(),
            (None, Some(written)) => format!("wrote {written}"),
            (None, None) => String::new(),
        };

        [format!("  {}", self.name), self.role.clone(), state.to_owned(), card]
    }
}

impl StatusOverview {
    fn count(&self, code: conditions::Code) -> usize {
        self.conditions.iter().filter(|condition| condition.is(code)).count()
    }

    /// Puts offline boards first, then boards that need attention. An older server does not sort.
    fn sort_boards(&mut self) {
        let rank = |board: &BoardStatus| match board.state {
            BoardState::Offline => 0,
            BoardState::Warning => 1,
            BoardState::Good | BoardState::Unknown => 2,
        };
        self.boards.sort_by(|left, right| {
            rank(left).cmp(&rank(right)).then_with(|| natural_order(&left.name, &right.name))
        });
    }

    /// A board that has joined again shares its name with the offline member that it was before, so
    /// an online board takes precedence.
    fn is_board_offline(&self, name: &Value) -> bool {
        let mut named = self.boards.iter().filter(|board| *name == *board.name).peekable();
        named.peek().is_some() && named.all(|board| board.state == BoardState::Offline)
    }

    fn write(&self, output: &mut Output) {
        output.single_line(&self.summary);
        if self.is_partial {
            output.line("Devices and services outside your permissions are not checked.");
        }
        output.list(&Vec::from_iter(self.boards.iter().map(BoardStatus::row)), Format::Simple);

        // `device` holds the device's state, and is null if the device was removed.
        let devices: Vec<&Value> =
            self.devices.iter().flatten().filter(|item| !item["device"].is_null()).collect();
        // A device's health does not tell whether its board is offline. The last reports of an
        // offline board stay valid for another minute, and without a quorum even the reports of
        // online boards are stale.
        let (offline, others): (Vec<&Value>, Vec<&Value>) =
            devices.iter().partition(|item| self.is_board_offline(&item["board"]));
        let unknown = others.iter().filter(|item| item["device"]["health"] == "away").count();
        let kept_off = self.count(conditions::OUTPUT_BLOCKED)
            + self.count(conditions::LIMIT_UNKNOWN)
            + self.count(conditions::LIMIT_BROKEN);
        let states = [
            (self.count(conditions::DEVICE_FAILED), "failed"),
            (kept_off, "kept off"),
            (self.count(conditions::LIMIT_IGNORED), "with an ignored limit"),
            (self.count(conditions::DEVICE_THROTTLED), "throttled"),
            (offline.len(), "on offline boards"),
            (unknown, "unknown"),
        ];
        print_totals(output, devices.len(), "device", &states);

        let services = self.services.as_ref().map_or(0, Vec::len);
        let is_drained = |item: &&Value| item["instance"]["drained"].is_string();
        let drained = self.services.iter().flatten().filter(is_drained).count();
        let states = [(self.count(conditions::SERVICE_DOWN), "down"), (drained, "drained")];
        print_totals(output, services, "service instance", &states);

        for singleton in self.singletons.iter().flatten() {
            let state = match &singleton.holder {
                _ if !singleton.is_running => "not running".to_owned(),
                Some(holder) => format!("running on {holder}"),
                None => "running".to_owned(),
            };
            output.single_line(format_args!("singleton {}: {state}", singleton.unit));
        }

        for Condition { code, severity, subject, details, fix, .. } in &self.conditions {
            output.line("");
            output.single_line(format_args!("{severity} [{code}] {subject}: {details}"));
            if !fix.is_empty() {
                output.single_line(format_args!("  fix: {fix}"));
            }
        }
    }
}

/// Prints `3 devices: 1 failed`.
fn print_totals(output: &mut Output, count: usize, noun: &str, states: &[(usize, &str)]) {
    if count == 0 {
        return;
    }

    let present = states.iter().filter(|(count, _)| *count > 0);
    let states: Vec<String> = present.map(|(count, state)| format!("{count} {state}")).collect();
    let states = if states.is_empty() { "good".to_owned() } else { states.join(", ") };
    let plural = if count == 1 { "" } else { "s" };
    output.line(format_args!("{count} {noun}{plural}: {states}"));
}

pub(crate) async fn run(session: &Session) -> CliResult {
    let text = fetch_overview(session).await?;

    let invalid =
        |error| CliError::other(format_args!("the server's response is invalid: {error}"));
    let mut json = Value::Object(serde_json::from_str(&text).map_err(invalid)?);
    // A server of early 0.2.0 sends no conditions, so derive them from the other fields.
    if json["conditions"].is_null() {
        summarize(&mut json);
    }
    let mut overview = StatusOverview::deserialize(&json).map_err(invalid)?;
    overview.sort_boards();

    let needs_attention = overview.conditions.iter().any(Condition::needs_attention);
    session.printer().print(&StatusReport { json, overview, web_ui_hint: web_ui_hint(session) })?;

    if needs_attention {
        return Err(CliError::silent(Status::Error).with_code(ErrorCode::Unhealthy));
    }
    Ok(())
}

/// If the server is down, the JSON format still prints a result, with that condition.
async fn fetch_overview(session: &Session) -> CliResult<String> {
    let timeout = session.client.options().command_timeout;
    // `page_of_led` tries the next endpoint after an error such as a missing leader.
    let error = match session.client.page_of_led("GET", "/page/overview", timeout).await {
        Ok(text) => return Ok(text),
        Err(error) => error,
    };

    if error.kind() == ErrorKind::HttpStatus(404) {
        return Err(CliError::other(
            "this server is too old for this command. Use `solder endpoint health` and `solder \
             member list`",
        ));
    }
    if let ClientError::Unreachable(tried) = &error {
        let condition = server_down(tried.iter().map(|(endpoint, _)| endpoint.as_str()));
        let report = ServerDownReport { is_healthy: false, boards: [], conditions: [condition] };
        session.printer().print(&report)?;
    }
    Err(error.into())
}

/// Returns the line that tells the user how to open the web UI.
fn web_ui_hint(session: &Session) -> String {
    let phone = "run `solder access new phone` to open it on a phone";
    match session.endpoints() {
        [endpoint, ..] if !endpoint.is_tls() => {
            let address = endpoint.to_string();
            format!(
                "web UI: http://{} on this machine, or {phone}",
                address.trim_start_matches("http://")
            )
        }
        _ => format!("web UI: {phone} or in another browser"),
    }
}
