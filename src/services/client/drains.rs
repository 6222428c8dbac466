//! Finds what a drain applies to, records it, and waits until the owning board has applied it.

use std::collections::BTreeMap;
use std::time::Duration;

use async_io::Timer;
use serde::Deserialize;
use solder_base::input::percent_encode;
use solder_cli::Session;
use solder_cli_base::{CliError, CliResult, ErrorCode, store};
use solder_service_runtime::{
    Instance, InstanceId, SingletonState, dns_label, validate_id, validate_name,
};

use super::listing::{ServiceListing, from_keys, key_range, on_board, parse_json};
use super::local_board::LocalBoard;
use super::singletons;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
pub(crate) enum DrainAction<'a> {
    Start { reason: &'a str },
    End,
}

pub(crate) enum DrainTarget {
    Board,
    Service(String),
    Instance(InstanceId),
}

impl DrainTarget {
    pub(crate) fn service(&self) -> Option<&str> {
        match self {
            DrainTarget::Board => None,
            DrainTarget::Service(service) => Some(service),
            DrainTarget::Instance(id) => Some(&id.service),
        }
    }

    pub(crate) fn id(&self) -> Option<&str> {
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
pub(crate) struct RecordedDrain {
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

/// Returns the selected singletons, or none if the client may not read them.
pub(crate) async fn selected_singletons(
    target: &DrainTarget,
    session: &Session,
) -> Vec<SingletonState> {
    let mut selected = singletons::fetch(session).await.unwrap_or_default();
    selected.retain(|singleton| target.selects(singleton));
    selected
}

/// Interprets the arguments. A word that is both a service's name and an ID means the service.
pub(crate) async fn find_target(
    service: Option<&String>,
    id: Option<&String>,
    board: &str,
    session: &Session,
) -> CliResult<DrainTarget> {
    let id = match (service, id) {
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
pub(crate) async fn send(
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
pub(crate) async fn visible_drains(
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
pub(crate) async fn wait_for_owner(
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
    let drains: Vec<RecordedDrain> = match session.client.request_text("GET", "/drains").await {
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
