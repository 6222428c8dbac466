//! `service add`, `remove`, `pass` and `fail`: change an instance on this board.

use std::collections::BTreeSet;

use serde::Serialize;
use solder_cli::{Format, Output, Report, Session};
use solder_cli_base::{CliError, CliResult, ErrorCode};
use solder_service_runtime::consul::FileService;
use solder_service_runtime::{InstanceId, validate_name};

use super::description::ServiceArgs;
use super::instance::{InstanceEntry, address_text};
use super::{InstanceArgs, file};
use crate::client::listing::{ServiceListing, instances};
use crate::client::local_board::LocalBoard;
use crate::client::singletons;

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
    add_and_report(&board, &description.id, board.add(&description), session).await
}

/// Adds the services of a file, and stops at the first service that the board rejects.
pub(super) async fn add_file(args: &ServiceArgs, session: &Session) -> CliResult {
    let services = file::read(args)?;
    let board = LocalBoard::find(session).await?;

    for FileService { id, definition, json, had_token } in &services {
        if *had_token {
            errln!("Warning: Solder ignores the token of {}. Remove it from the file", id.id);
        }
        if let Some(warning) = definition.txt_warning() {
            errln!("Warning: {warning}");
        }

        let adding = async {
            let name_service = |message: &str| format!("cannot add {}: {message}", id.id);
            board.add_from_consul(json).await.map_err(|error| error.map_message(name_service))
        };
        add_and_report(&board, id, adding, session).await?;
    }
    Ok(())
}

/// `adding` sends the request, and returns whether that was a change.
async fn add_and_report(
    board: &LocalBoard<'_>,
    id: &InstanceId,
    adding: impl Future<Output = CliResult<bool>>,
    session: &Session,
) -> CliResult {
    let previous = board.published(id).await;
    let changed = adding.await?;

    // The board checks an unhealthy instance again, so its published error may be out of date.
    if let Some(previous) = previous
        && !previous.healthy
        && previous.drained.is_none()
    {
        board.wait_for_change(id, &previous).await;
    }

    let board_name = board.name().await?;
    let instance = board.wait_for_first_check(id).await;
    let report = AddReport {
        entry: InstanceEntry::new(id, &board_name, instance.as_ref()),
        published: instance.is_some(),
    };
    session.printer().print_change(&report, changed)
}

pub(super) async fn remove(args: &InstanceArgs, session: &Session) -> CliResult {
    let board = LocalBoard::find(session).await?;
    let instance = args.parse()?;
    let (confirmation, changed) = match board.remove(&instance).await {
        Err(error) if error.code() == ErrorCode::NotFound => {
            let known = singletons::fetch(session).await.unwrap_or_default();
            if let Some(singleton) = known.iter().find(|known| known.is_named(&instance.id)) {
                singletons::forget(singleton, &board, session).await?
            } else {
                let hint = other_boards_hint(&instance, &board, session).await.unwrap_or_default();
                (format!("Nothing was changed: {error}{hint}"), false)
            }
        }
        result => (result?, true),
    };

    let InstanceId { service, id } = instance;
    let report = RemoveReport { service, id, removed: true, confirmation };
    session.printer().print_change(&report, changed)
}

/// Names the other boards that have the instance. Without an ID, any instance of the service counts.
async fn other_boards_hint(
    wanted: &InstanceId,
    local: &LocalBoard<'_>,
    session: &Session,
) -> Option<String> {
    let local_name = local.name().await.ok()?;
    let listing = ServiceListing::fetch(Some(&wanted.service), session).await.ok()?;

    let mut boards = BTreeSet::new();
    for (id, board, instance) in instances(&listing.services) {
        if board != local_name && !instance.singleton && (wanted.is_default() || id == *wanted) {
            boards.insert(board);
        }
    }

    let names = Vec::from_iter(boards).join(", ");
    (!names.is_empty()).then(|| format!(". It is registered on {names}. Remove it there"))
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
