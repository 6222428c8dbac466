//! `service drain` and `service undrain`: take instances out of service, and put them back.
//!
//! 1. Work out the target: a board, all instances of a service on a board, or one instance.
//! 2. Ask any board to record the change. Lookups through DNS and HTTP follow immediately.
//! 3. Wait until the selected singletons have moved to other boards.
//! 4. Wait until the owning board has updated its keys, which templates and etcd clients read.

use std::collections::BTreeMap;
use std::time::Duration;

use async_io::Timer;
use clap::Args;
use serde::{Deserialize, Serialize};
use solder_base::input::percent_encode;
use solder_base::signal::{join_all, within};
use solder_cli::{Format, Output, Report, Session};
use solder_process::{CliError, CliResult, ErrorCode, store};
use solder_service_runtime::{
    Instance, InstanceId, SingletonState, dns_label, validate_id, validate_name,
};

use super::instance::InstanceEntry;
use super::listing::{ServiceListing, from_keys, key_range, on_board, parse_json};
use super::local_board::LocalBoard;
use super::singletons::{self, SingletonMove};

const CONFIRMATION_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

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

#[derive(Clone, Copy)]
pub(super) enum DrainAction<'a> {
    Start { reason: &'a str },
    End,
}

enum DrainTarget {
    Board,
    Service(String),
    Instance(InstanceId),
}

impl DrainTarget {
    fn service(&self) -> Option<&str> {
        match self {
            DrainTarget::Board => None,
            DrainTarget::Service(service) => Some(service),
            DrainTarget::Instance(id) => Some(&id.service),
        }
    }

    fn id(&self) -> Option<&str> {
        match self {
            DrainTarget::Board | DrainTarget::Service(_) => None,
            DrainTarget::Instance(id) => Some(&id.id),
        }
    }

    fn selects(&self, singleton: &SingletonState) -> bool {
        self.id().or(self.service()).is_none_or(|word| singleton.is_named(word))
    }
}

/// An item of `GET /drains`.
#[derive(Deserialize, PartialEq)]
struct RecordedDrain {
    board: String,
    /// `None` for a whole board.
    id: Option<String>,
    #[serde(default)]
    reason: String,
}

impl RecordedDrain {
    fn covers(&self, board: &str, instance: &InstanceId) -> bool {
        self.board == board && self.id.as_ref().is_none_or(|id| *id == instance.id)
    }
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

    let target = find_target(args, &board, session).await?;
    let before = visible_drains(&server, &board, &target, session).await;
    let selected = match action {
        DrainAction::Start { .. } => selected_singletons(&board, &target, session).await,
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

/// Returns the selected singletons, or none if the client may not read them.
async fn selected_singletons(
    board: &str,
    target: &DrainTarget,
    session: &Session,
) -> Vec<SingletonState> {
    let mut selected = singletons::fetch(session).await.unwrap_or_default();
    selected.retain(|singleton| target.selects(singleton));

    for singleton in &selected {
        if singleton.is_running && singleton.holder.is_none() {
            let name = singleton.keys().name();
            errln!(
                "Warning: the holder of the singleton {name} is too old to follow drains. If it \
                 is {board}, run `sudo systemctl restart solder-singleton@{name}` there"
            );
        }
    }
    selected
}

/// Interprets the arguments. A word that is both a service's name and an ID means the service.
async fn find_target(args: &DrainArgs, board: &str, session: &Session) -> CliResult<DrainTarget> {
    let id = match (&args.service, &args.id) {
        (None, None) => return Ok(DrainTarget::Board),
        (Some(service), Some(id)) => {
            let service = validate_name(service).map_err(CliError::usage)?;
            let id = validate_id(id).map_err(CliError::usage)?;
            return Ok(DrainTarget::Instance(InstanceId::new(&service, &id)));
        }
        (Some(word), None) => {
            if let Ok(service) = validate_name(word)
                && !listed_on(board, Some(&service), session).await?.is_empty()
            {
                return Ok(DrainTarget::Service(service));
            }
            word
        }
        (None, Some(id)) => id,
    };

    let listed = listed_on(board, None, session).await?.into_keys().find(|known| known.id == *id);
    if let Some(listed) = listed {
        return Ok(DrainTarget::Instance(listed));
    }

    // A drain can outlast its instance. The server then finds it by its ID, under any name.
    let service = validate_name(id).or_else(|_| validate_name(&dns_label(id)));
    Ok(DrainTarget::Instance(InstanceId::new(&service.map_err(CliError::usage)?, id)))
}

/// Sends the request, and returns the server's confirmation.
async fn send(
    server: &LocalBoard<'_>,
    board: &str,
    target: &DrainTarget,
    action: DrainAction<'_>,
) -> CliResult<String> {
    let board = percent_encode(board, &[]);
    let (board_method, verb, reason) = match action {
        DrainAction::Start { reason } => ("PUT", "drain", reason),
        DrainAction::End => ("DELETE", "undrain", ""),
    };

    let (method, path) = match target {
        DrainTarget::Board => (board_method, format!("/drains/{board}")),
        DrainTarget::Service(service) => {
            ("PUT", format!("/services/{service}/{verb}?board={board}"))
        }
        DrainTarget::Instance(InstanceId { service, id }) => {
            let id = percent_encode(id, &[]);
            ("PUT", format!("/services/{service}/{verb}?board={board}&id={id}"))
        }
    };
    let ends_instance = matches!((action, target), (DrainAction::End, DrainTarget::Instance(_)));
    match server.send(method, &path, reason).await {
        // The drain has outlasted its instance, and now neither exists.
        Err(error) if ends_instance && error.code() == ErrorCode::NotFound => {
            Ok(format!("Nothing was changed: {error}"))
        }
        result => result,
    }
}

/// Lists the drains of `board`. A token for one service sees them only in that service's instances.
async fn visible_drains(
    server: &LocalBoard<'_>,
    board: &str,
    target: &DrainTarget,
    session: &Session,
) -> Option<Vec<RecordedDrain>> {
    if let Ok(body) = server.send("GET", "/drains", "").await {
        let mut drains: Vec<RecordedDrain> = parse_json(&body).ok()?;
        drains.retain(|drain| drain.board.eq_ignore_ascii_case(board));
        return Some(drains);
    }

    let listed = listed_on(board, target.service(), session).await.ok()?;
    // No instance shows the drain of a singleton.
    if listed.values().all(|instance| instance.singleton) {
        return None;
    }

    let drains = listed.into_iter().filter_map(|(id, instance)| {
        Some(RecordedDrain { board: board.to_owned(), id: Some(id.id), reason: instance.drained? })
    });
    Some(drains.collect())
}

/// Waits until the board's keys show the same drains as the catalog. Keeps the catalog's latest
/// instances in `listed`, so that the caller has them even after a timeout.
async fn wait_for_owner(
    board: &str,
    target: &DrainTarget,
    action: DrainAction<'_>,
    listed: &mut BTreeMap<InstanceId, Instance>,
    session: &Session,
) -> CliResult {
    let service = target.service();
    let request = store::range_at(key_range(service)?, 0);
    loop {
        *listed = listed_on(board, service, session).await?;
        let stored = on_board(&from_keys(&session.client.range(&request).await?), board);

        // A singleton writes its own key, which does not show drains.
        let keys_agree =
            listed.iter().filter(|(_, listed)| !listed.singleton).all(|(id, listed)| {
                stored
                    .get(id)
                    .is_some_and(|stored| stored.drained.is_some() == listed.drained.is_some())
            });
        let is_confirmed = match action {
            DrainAction::Start { .. } => keys_agree,
            DrainAction::End => {
                keys_agree && !shows_ended_drain(board, target, listed, session).await?
            }
        };
        if is_confirmed {
            return Ok(());
        }
        Timer::after(POLL_INTERVAL).await;
    }
}

/// Returns whether a selected instance is listed as drained although no drain covers it. The
/// catalog repeats the drain in an instance's key until the owner has rewritten that key.
async fn shows_ended_drain(
    board: &str,
    target: &DrainTarget,
    listed: &BTreeMap<InstanceId, Instance>,
    session: &Session,
) -> CliResult<bool> {
    let drains: Vec<RecordedDrain> = match session.client.page("GET", "/drains").await {
        Ok(body) => parse_json(&body)?,
        // A token for one service may not list the drains. Only an undrained instance is then
        // known to be up to date.
        Err(_) => Vec::new(),
    };

    let mut selected =
        listed.iter().filter(|(known, _)| target.id().is_none_or(|id| id == known.id));
    Ok(selected.any(|(id, instance)| {
        instance.drained.is_some() && !drains.iter().any(|drain| drain.covers(board, id))
    }))
}

async fn listed_on(
    board: &str,
    service: Option<&str>,
    session: &Session,
) -> CliResult<BTreeMap<InstanceId, Instance>> {
    Ok(on_board(&ServiceListing::fetch(service, session).await?.services, board))
}
