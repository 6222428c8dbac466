//! `service add`, `remove`, `pass` and `fail`: change an instance on this board.

use serde::Serialize;
use solder_edge::services::{InstanceId, validate_name};

use super::InstanceArgs;
use super::description::ServiceArgs;
use super::instance::{InstanceEntry, address_text};
use super::local_board::LocalBoard;
use crate::{CliError, CliResult, ErrorCode, Format, Output, Report, Session};

#[derive(Serialize)]
struct AddReport<'a> {
    #[serde(flatten)]
    entry: InstanceEntry<'a>,
    /// The first health check has ended, so the entry has the instance's fields.
    published: bool,
}

impl Report for AddReport<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        let InstanceEntry { id, board, instance, .. } = self.entry;
        let problem = match instance {
            Some(instance) if instance.healthy => {
                let address = address_text(instance);
                return output.line(format_args!("{id} is served by {board} at {address}"));
            }
            Some(instance) if instance.drained.is_some() => {
                "drained. See `solder service list`".to_owned()
            }
            Some(instance) => format!("unhealthy: {}", instance.error),
            None => "not published yet. Check with `solder service list`".to_owned(),
        };
        output.line(format_args!("{id} was added to {board}, but is {problem}"));
    }
}

#[derive(Serialize)]
struct RemoveReport {
    service: String,
    id: String,
    removed: bool,
    /// The board's response.
    #[serde(skip)]
    confirmation: String,
}

impl Report for RemoveReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(&self.confirmation);
    }
}

/// The health that `service pass` or `service fail` has reported.
#[derive(Serialize)]
struct HealthReport<'a> {
    service: String,
    id: String,
    healthy: bool,
    #[serde(skip_serializing_if = "str::is_empty")]
    error: &'a str,
}

impl Report for HealthReport<'_> {
    /// Prints nothing, because cron would mail each heartbeat's output.
    fn write_text(&self, _: &mut Output, _: Format) {}
}

pub(super) async fn add(args: &ServiceArgs, session: &Session) -> CliResult {
    validate_name(&args.service).map_err(CliError::usage)?;
    let description = args
        .describe(&[])
        .map_err(|error| CliError::other(error).with_code(ErrorCode::InvalidInput))?;

    let board = LocalBoard::find(session).await?;
    board.add(&description).await?;

    let board_name = board.name().await?;
    let instance = board.wait_for_first_check(&description.id).await;
    session.printer().print(&AddReport {
        entry: InstanceEntry::new(&description.id, &board_name, instance.as_ref()),
        published: instance.is_some(),
    })
}

pub(super) async fn remove(args: &InstanceArgs, session: &Session) -> CliResult {
    let board = LocalBoard::find(session).await?;
    let instance = args.parse()?;
    let confirmation = board.remove(&instance).await?;

    let InstanceId { service, id } = instance;
    session.printer().print(&RemoveReport { service, id, removed: true, confirmation })
}

pub(super) async fn pass(args: &InstanceArgs, session: &Session) -> CliResult {
    let board = LocalBoard::find(session).await?;
    let instance = args.parse()?;
    board.send_heartbeat(&instance).await?;

    let InstanceId { service, id } = instance;
    session.printer().print(&HealthReport { service, id, healthy: true, error: "" })
}

pub(super) async fn fail(args: &InstanceArgs, reason: &str, session: &Session) -> CliResult {
    let board = LocalBoard::find(session).await?;
    let instance = args.parse()?;
    board.report_failure(&instance, reason).await?;

    let InstanceId { service, id } = instance;
    session.printer().print(&HealthReport { service, id, healthy: false, error: reason })
}
