//! `status`: shows the health of boards, devices and services. The server decides what is wrong,
//! and this file only prints it.

use std::time::{Duration, Instant};

use async_io::Timer;
use clap::Args;
use serde::Serialize;
use serde_json::Value;
use solder_api::status::{BoardState, BoardStatus, ClusterStatus, ReceivedStatus};
use solder_base::input::format_elapsed;
use solder_client::client::ClientError;
use solder_client::internal::ErrorKind;
use solder_client::rpc::Condition;

use crate::support::systemd::server_down;
use crate::{
    CliError, CliResult, ErrorCode, Format, Output, Program, Report, Session, Status, values,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

const STATUS_PATH: &str = "/page/overview";

/// Also tests the voters' disks, with a write that changes no key.
const TESTED_STATUS_PATH: &str = "/page/overview?test-write";

#[derive(Args)]
pub(crate) struct StatusArgs {
    /// Wait until it is safe to stop the next board: all boards are online and up to date, and a
    /// cluster of three or more keeps a quorum whichever board stops. Solder tests the voters'
    /// disks and the links between them. The exit status is then 0, even if there are other
    /// problems. It is 1 if TIME passes first [default: 10m].
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "10m")]
    #[arg(value_parser = values::nonzero_duration)]
    wait: Option<Duration>,
}

/// The result of `status`. Its JSON form is the whole response of `/page/overview`.
#[derive(Serialize)]
#[serde(transparent)]
struct StatusReport {
    json: Value,
    #[serde(skip)]
    status: ClusterStatus,
    /// The lines of the extensions.
    #[serde(skip)]
    totals: Vec<String>,
    #[serde(skip)]
    web_ui_hint: Option<String>,
}

impl Report for StatusReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        write_status(output, &self.status, &self.totals);
        if let Some(hint) = &self.web_ui_hint {
            output.line("");
            output.single_line(hint);
        }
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

fn write_status(output: &mut Output, status: &ClusterStatus, totals: &[String]) {
    output.single_line(&status.headline);
    if status.is_partial {
        output.line("Devices and services outside your permissions are not checked.");
    }
    output.list(&board_rows(&status.boards), Format::Simple);
    for line in totals {
        output.single_line(line);
    }

    for Condition { code, severity, subject, details, fix, .. } in &status.conditions {
        output.line("");
        output.single_line(format_args!("{severity} [{code}] {subject}: {details}"));
        if !fix.is_empty() {
            output.single_line(format_args!("  fix: {fix}"));
        }
    }
}

/// The rows have a column for the version only if the boards' versions differ.
fn board_rows(boards: &[BoardStatus]) -> Vec<Vec<String>> {
    let mut versions = boards.iter().filter_map(|board| board.details.version.as_ref());
    let first = versions.next();
    let is_mixed = versions.any(|version| Some(version) != first);
    boards.iter().map(|board| board_row(board, is_mixed)).collect()
}

fn board_row(board: &BoardStatus, shows_version: bool) -> Vec<String> {
    let state = match board.state {
        BoardState::Good => "good",
        BoardState::Warning => "needs attention",
        BoardState::Offline => "offline",
        BoardState::Unknown if board.poll_failure.is_some() => "unknown",
        BoardState::Unknown => "no response yet",
    };

    let mut row =
        vec![format!("  {}", board.name), board.role.as_str().to_owned(), state.to_owned()];
    if shows_version {
        row.push(format!("version {}", board.details.version.as_deref().unwrap_or("unknown")));
    }
    row.push(board.poll_failure.clone().unwrap_or_default());
    row
}

/// Returns a line of `solder status` such as `3 devices: 1 failed`, unless `count` is 0.
pub fn status_totals(count: usize, noun: &str, states: &[(usize, &str)]) -> Option<String> {
    if count == 0 {
        return None;
    }

    let present = states.iter().filter(|(count, _)| *count > 0);
    let states: Vec<String> = present.map(|(count, state)| format!("{count} {state}")).collect();
    let states = if states.is_empty() { "good".to_owned() } else { states.join(", ") };
    let plural = if count == 1 { "" } else { "s" };
    Some(format!("{count} {noun}{plural}: {states}"))
}

pub(crate) async fn run(args: StatusArgs, session: &Session) -> CliResult {
    if let Some(timeout) = args.wait {
        let received = wait_until_safe(timeout, session).await?;
        let failover = received.status.failover();
        print(received, session)?;
        if failover.spare > 0 {
            errln!("It is safe to stop the next board.");
        } else {
            let voter = if failover.voters == 1 { "the voter" } else { "either voter" };
            errln!("All boards are up to date. Writes stop while {voter} is down.");
        }
        return Ok(());
    }

    let received = match fetch(session, STATUS_PATH).await {
        Ok(received) => received,
        Err(error) => {
            print_server_down(&error, session)?;
            return Err(error);
        }
    };
    let needs_attention = received.status.conditions.iter().any(Condition::needs_attention);
    print(received, session)?;

    if needs_attention {
        return Err(CliError::silent(Status::Error).with_code(ErrorCode::Unhealthy));
    }
    Ok(())
}

/// Waits for two safe statuses in a row, because a board keeps its last report after one request
/// has timed out. Only the second status makes a write, so that a long wait wears no SD card.
async fn wait_until_safe(timeout: Duration, session: &Session) -> CliResult<ReceivedStatus> {
    let started = Instant::now();
    let mut looks_safe = false;
    let mut reported = String::new();

    loop {
        let path = if looks_safe { TESTED_STATUS_PATH } else { STATUS_PATH };
        let obstacle = match fetch(session, path).await {
            Ok(received) => match received.status.obstacle_to_stopping() {
                None if looks_safe => return Ok(received),
                obstacle => obstacle,
            },
            Err(error) if may_be_restarting(&error) => {
                let problem = if looks_safe {
                    "a test write has not completed"
                } else {
                    "the server does not respond"
                };
                Some(problem.to_owned())
            }
            Err(error) => return Err(error),
        };

        looks_safe = obstacle.is_none();
        if let Some(obstacle) = obstacle {
            if started.elapsed() >= timeout {
                let waited = format_elapsed(timeout);
                let message = format!(
                    "after {waited}, it is still not safe to stop a board: {obstacle}. Run `solder \
                     status` for the fix"
                );
                return Err(CliError::other(message).with_code(ErrorCode::Timeout));
            }
            if obstacle != reported {
                errln!("Waiting: {obstacle}");
                reported = obstacle;
            }
        }
        Timer::after(POLL_INTERVAL).await;
    }
}

fn may_be_restarting(error: &CliError) -> bool {
    use ErrorCode::{ConnectionLost, NoQuorum, OutcomeUnknown, Timeout, Unavailable, Unreachable};

    matches!(
        error.code(),
        Unreachable | ConnectionLost | Timeout | OutcomeUnknown | NoQuorum | Unavailable
    )
}

fn invalid(error: serde_json::Error) -> CliError {
    CliError::other(format_args!("the server's response is invalid: {error}"))
}

fn print(received: ReceivedStatus, session: &Session) -> CliResult {
    let mut totals = Vec::new();
    for extension in Program::running().commands {
        totals.extend(extension.status_lines(&received).map_err(invalid)?);
    }
    let ReceivedStatus { status, json } = received;

    let web_ui_hint = (!Program::running().is_core_only()).then(|| web_ui_hint(session));
    session.printer().print(&StatusReport { json, status, totals, web_ui_hint })
}

async fn fetch(session: &Session, path: &str) -> CliResult<ReceivedStatus> {
    let timeout = session.client.options().command_timeout;
    // `request_text_with_failover` tries the next endpoint after an error such as a missing leader.
    match session.client.request_text_with_failover("GET", path, timeout).await {
        Ok(text) => ReceivedStatus::parse(&text).map_err(invalid),
        Err(error) if error.kind() == ErrorKind::HttpStatus(404) => Err(CliError::other(
            "this server is not Solder. Use `solder endpoint health` and `solder \
             member list`",
        )),
        Err(error) => Err(CliError::web_ui_request(&error)),
    }
}

/// If the server is down, the JSON format still prints a result, with that condition.
fn print_server_down(error: &CliError, session: &Session) -> CliResult {
    let Some(ClientError::Unreachable(tried)) = error.cause() else { return Ok(()) };

    let condition = server_down(tried.iter().map(|(endpoint, _)| endpoint.as_str()));
    let report = ServerDownReport { is_healthy: false, boards: [], conditions: [condition] };
    session.printer().print(&report)
}

/// Returns the line that tells the user how to open the web UI.
fn web_ui_hint(session: &Session) -> String {
    let phone = "run `solder access new phone` to open it on a phone";
    match session.endpoints() {
        [endpoint, ..] if !endpoint.is_tls() && endpoint.socket_path().is_none() => {
            let address = endpoint.to_string();
            format!(
                "web UI: http://{} on this machine, or {phone}",
                address.trim_start_matches("http://")
            )
        }
        _ => format!("web UI: {phone} or in another browser"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shows_versions_only_if_they_differ() {
        let boards = [Some("1.3.0"), None, Some("1.3.0"), Some("1.2.0")].map(|version| {
            let mut board = BoardStatus::default();
            board.details.version = version.map(str::to_owned);
            board
        });

        assert!(!board_rows(&boards[..3]).concat().concat().contains("version"));
        let rows = board_rows(&boards);
        assert_eq!(rows[1][3], "version unknown");
        assert_eq!(rows[3][3], "version 1.2.0");
    }

    #[test]
    fn explains_why_a_board_has_no_details() {
        let failure = "status not received yet".to_owned();
        let board = BoardStatus { poll_failure: Some(failure.clone()), ..BoardStatus::default() };

        assert!(board_rows(&[board])[0].contains(&failure));
    }
}
