//! `service drain` and `service undrain`: take instances out of service, and put them back.
//!
//! 1. Work out the target: a board, all instances of a service on a board, or one instance.
//! 2. Ask any board to record the change. Lookups through DNS and HTTP follow immediately.
//! 3. Wait until the selected singletons have moved to other boards.
//! 4. Wait until the owning board has updated its keys, which templates and etcd clients read.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use solder_base::signal::{join_all, within};
use solder_cli::{Format, Output, Report, Session};
use solder_cli_base::{CliError, CliResult};
use solder_service_runtime::{Instance, InstanceId};

use super::instance::InstanceEntry;
use crate::client::drains::{
    DrainAction, DrainTarget, find_target, selected_singletons, send, visible_drains,
    wait_for_owner,
};
use crate::client::local_board::LocalBoard;
use crate::client::singletons::{self, SingletonMove};

const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(crate) struct DrainArgs {
    /// The name of a service, or the ID of an instance. Omit it to select the whole --board.
    service: Option<String>,
    /// Select only the instance with this ID.
    #[arg(long, value_name = "ID")]
    id: Option<String>,
    /// The board that runs the service [default: this board].
    #[arg(long, value_name = "BOARD")]
    board: Option<String>,
}

/// `board`, `id` and `reason` are the fields of `GET /drains`.
#[derive(Serialize)]
struct DrainReport<'a> {
    board: &'a str,
    /// `None` for a whole board.
    service: Option<&'a str>,
    /// `None` for a whole board, or for all instances of a service.
    id: Option<&'a str>,
    /// An instance stays drained after `undrain` if its whole board is drained.
    drained: bool,
    reason: Option<&'a str>,
    /// The board has updated its keys, and the selected singletons run on other boards.
    confirmed: bool,
    /// The selected instances after the change.
    instances: Vec<InstanceEntry<'a>>,
    /// The selected singletons that the board held.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    singletons: Vec<SingletonMove>,
    /// The server's response.
    #[serde(skip)]
    text: String,
    /// A line for each selected singleton that another board holds.
    #[serde(skip)]
    standby_notes: Vec<String>,
}

impl<'a> DrainReport<'a> {
    /// `listed` has the board's instances of the target's service, or of all services.
    fn new(
        board: &'a str,
        target: &'a DrainTarget,
        action: DrainAction<'a>,
        listed: &'a BTreeMap<InstanceId, Instance>,
    ) -> Self {
        let (service, id) = (target.service(), target.id());
        let selected = listed.iter().filter(|(known, _)| id.is_none_or(|id| id == known.id));
        let reason = match action {
            DrainAction::Start { reason } => Some(reason.trim()),
            DrainAction::End if service.is_none() => None,
            DrainAction::End => selected.clone().find_map(|(_, listed)| listed.drained.as_deref()),
        };

        let entries = selected.map(|(id, instance)| InstanceEntry::new(id, board, Some(instance)));
        DrainReport {
            board,
            service,
            id,
            drained: reason.is_some(),
            reason,
            confirmed: false,
            instances: entries.collect(),
            singletons: Vec::new(),
            text: String::new(),
            standby_notes: Vec::new(),
        }
    }

    /// Describes the selected singletons that are not known to run on another board.
    fn singleton_warnings(&self) -> Vec<String> {
        let board = self.board;
        if !self.drained || !self.singletons.is_empty() {
            let stuck = self.singletons.iter().filter(|singleton| !singleton.moved);
            return stuck.map(|singleton| singleton.describe(board)).collect();
        }

        // A client that may not read the singletons sees only their instances.
        let mut warnings = Vec::new();
        for InstanceEntry { service, instance, .. } in &self.instances {
            if instance.is_some_and(|instance| instance.singleton) {
                warnings.push(format!(
                    "the singleton {service} has not left {board} yet. Check with `solder service \
                     list {service}`"
                ));
            }
        }
        warnings
    }
}

impl Report for DrainReport<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(&self.text);
        for note in &self.standby_notes {
            output.single_line(note);
        }
        for singleton in self.singletons.iter().filter(|singleton| singleton.moved) {
            output.single_line(singleton.describe(self.board));
        }
    }
}

pub(super) async fn run(args: &DrainArgs, action: DrainAction<'_>, session: &Session) -> CliResult {
    let (server, board) = match &args.board {
        Some(board) => (LocalBoard::any(session).await?, board.clone()),
        None if args.service.is_none() && args.id.is_none() => {
            return Err(CliError::usage("name a service, or select a whole board with --board"));
        }
        None => {
            let server = LocalBoard::find(session).await?;
            let board = server.name().await?;
            (server, board)
        }
    };

    let target = find_target(args.service.as_ref(), args.id.as_ref(), &board, session).await?;
    let before = visible_drains(&server, &board, &target, session).await;
    let selected = match action {
        DrainAction::Start { .. } => selected_singletons(&target, session).await,
        DrainAction::End => Vec::new(),
    };
    let text = send(&server, &board, &target, action).await?;
    let standby_notes =
        selected.iter().filter_map(|state| singletons::describe_standby(state, &board)).collect();

    // The change is recorded, so nothing that follows may fail the command.
    let held = selected.into_iter().filter(|state| state.is_held_by(&board));
    let moves = held.map(|state| SingletonMove::wait(state, &board, session));
    let singletons = join_all(moves).await;

    let mut listed = BTreeMap::new();
    let waiting = wait_for_owner(&board, &target, action, &mut listed, session);
    let outcome = within(CONFIRMATION_TIMEOUT, waiting).await;

    let after = visible_drains(&server, &board, &target, session).await;
    let mut report = DrainReport {
        singletons,
        text,
        standby_notes,
        ..DrainReport::new(&board, &target, action, &listed)
    };
    let mut warnings = report.singleton_warnings();
    warnings.extend(owner_warning(&board, outcome));
    report.confirmed = warnings.is_empty();

    session.printer().print_change(&report, before.is_none() || before != after)?;
    for warning in warnings {
        errln!("Warning: {warning}");
    }
    Ok(())
}

/// `outcome` is the result of `wait_for_owner`, or `None` after a timeout.
fn owner_warning(board: &str, outcome: Option<CliResult>) -> Option<String> {
    match outcome {
        Some(Ok(())) => None,
        Some(Err(error)) => Some(format!("cannot tell whether {board} has applied this: {error}")),
        None => Some(format!(
            "{board} has not confirmed this, so templates and .local names may not follow yet. \
             Check that the board is online"
        )),
    }
}
