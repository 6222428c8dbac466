//! Drains instances, so that clients stop using them during maintenance. Any board accepts these
//! requests for any other board, even an offline one.
//!
//! ```text
//! PUT /services/web/drain?board=hall&id=web-2    one instance, or without `id` all of web on hall
//! PUT /services/web/undrain?board=hall
//! PUT /drains/hall, DELETE /drains/hall          the whole board
//! GET /drains
//! ```
//!
//! The body of a drain is its reason. A board's drain and an instance's drain are independent, so
//! the response to ending one says if the other remains.

use solder_api::Api;
use solder_api::auth::Caller;
use solder_api::codec::text::{bad_request, json_text, missing, read_text, send_line};
use solder_api::codec::{ApiError, ApiResult, HandlerResult, query};
use solder_api::lists::{List, ListKind};
use solder_auth::Need;
use solder_base::types::KeyRange;
use solder_http::{Exchange, decode_path};
use solder_service_runtime::{
    DrainError, InstanceId, Query, SERVICES_PREFIX, singletons_on, validate_name,
};

use super::catalog;
use super::services::{authorize_read, authorize_write};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DrainAction {
    Start,
    End,
}

impl DrainAction {
    /// Returns the argument for `Catalog::set_drain`.
    fn reason(self, body: &str) -> Option<&str> {
        (self == DrainAction::Start).then_some(body.trim())
    }

    fn confirmation(self, subject: &str) -> String {
        match self {
            DrainAction::Start => format!("{subject} is drained"),
            DrainAction::End => format!("cleared any drain of {subject}"),
        }
    }
}

pub(super) async fn list(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    query::parse_strict(exchange.query(), &[])?;
    authorize_read(api, caller, None).await?;

    let build = async { Ok(List::json_line(json_text(&catalog(api).drains().await?))) };
    api.send_list(ListKind::CATALOG, caller, exchange, build).await
}

/// Starts or ends the drain of a whole board. `board` is still percent-encoded.
pub(super) async fn change_board(
    api: &Api,
    caller: &Caller,
    board: &str,
    action: DrainAction,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    query::parse_strict(exchange.query(), &[])?;
    let board = decode_path(board).map_err(|_| ApiError::bad_escape())?;
    let board = String::from_utf8_lossy(&board);
    authorize_all_services(api, caller).await?;

    let body = read_text(exchange, api.options.request_bytes_max).await?;
    api.begin_cluster_change(caller).await?;
    catalog(api).set_drain(&board, None, action.reason(&body)).await.map_err(to_api_error)?;

    let mut lines = vec![action.confirmation(&board)];
    if action == DrainAction::End {
        for drain in catalog(api).drains().await? {
            if drain.board == board
                && let Some(id) = drain.id
            {
                lines.push(format!("{id} is still drained, because it has its own drain"));
            }
        }
    }
    send_line(exchange, lines.join("\n")).await
}

/// Starts or ends the drains of a service's instances on one board.
pub(super) async fn change_service(
    api: &Api,
    caller: &Caller,
    name: &str,
    action: DrainAction,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let query = query::parse_strict(exchange.query(), &["board", "id"])?;
    let service = validate_name(name).map_err(bad_request)?;
    let board = query.first("board").map_or_else(|| api.member.name(), str::to_owned);
    let id = query.first("id").map(|id| InstanceId::new(&service, id).id);
    authorize_write(api, caller, &service, &board).await?;
    let body = read_text(exchange, api.options.request_bytes_max).await?;

    // The instance may have been registered a moment ago, through another board.
    catalog(api).catch_up().await?;
    let mut ids = select_instances(api, caller, &service, &board, id.as_deref()).await?;
    if ids.is_empty() {
        // A drain can outlast its instance. Nothing then shows which service it belongs to.
        let id = id.unwrap_or_else(|| service.clone());
        if action == DrainAction::Start || !has_drain(api, &board, Some(&id)).await? {
            return Err(unknown_instance(&service, &board, &id).into());
        }
        authorize_all_services(api, caller).await?;
        ids.push(id);
    }

    api.begin_cluster_change(caller).await?;
    let mut lines = change_instances(api, &board, &ids, action, &body).await?;
    if action == DrainAction::End && has_drain(api, &board, None).await? {
        lines.push(format!(
            "the whole board is still drained. Run `solder service undrain --board {board}`"
        ));
    }
    send_line(exchange, lines.join("\n")).await
}

/// Returns the IDs of the instances of `service` on `board`: all of them, or only `wanted_id`.
async fn select_instances(
    api: &Api,
    caller: &Caller,
    service: &str,
    board: &str,
    wanted_id: Option<&str>,
) -> ApiResult<Vec<String>> {
    let query = Query { board: Some(board.to_owned()), ..Query::default() };
    let entries = catalog(api).list(&query).await?.entries;

    let mut ids = Vec::new();
    for entry in &entries {
        if entry.id.service == service && wanted_id.is_none_or(|id| id == entry.id.id) {
            ids.push(entry.id.id.clone());
        }
    }

    // A singleton has no instance while the board is a standby.
    for singleton in singletons_on(catalog(api).cluster(), board).await? {
        let Some(instance) = singleton.keys().instance() else { continue };
        let is_selected = match wanted_id {
            Some(id) => ids.is_empty() && singleton.is_named(id),
            None => singleton.is_named(service),
        };
        if is_selected && !ids.contains(&instance.id) {
            ids.push(instance.id.clone());
        }
        if ids.contains(&instance.id) {
            authorize_write(api, caller, &instance.service, board).await?;
        }
    }

    // A drain names only an ID, and a client can write a key that repeats another service's ID.
    for entry in &entries {
        if entry.id.service != service && ids.contains(&entry.id.id) {
            authorize_write(api, caller, &entry.id.service, board).await?;
        }
    }
    Ok(ids)
}

/// Applies `action` to each instance, and returns a line for each. An instance that cannot be
/// drained fails the request, but does not keep the others from being drained.
async fn change_instances(
    api: &Api,
    board: &str,
    ids: &[String],
    action: DrainAction,
    body: &str,
) -> ApiResult<Vec<String>> {
    let mut lines = Vec::new();
    let mut is_complete = true;
    for id in ids {
        match catalog(api).set_drain(board, Some(id), action.reason(body)).await {
            Ok(()) => lines.push(action.confirmation(&format!("{id} on {board}"))),
            Err(error @ DrainError::NotRegistered { .. }) => {
                lines.push(error.to_string());
                is_complete = false;
            }
            Err(error) => return Err(to_api_error(error)),
        }
    }

    if is_complete { Ok(lines) } else { Err(bad_request(lines.join("\n"))) }
}

async fn has_drain(api: &Api, board: &str, id: Option<&str>) -> ApiResult<bool> {
    let drains = catalog(api).drains().await?;
    Ok(drains.iter().any(|drain| drain.board == board && drain.id.as_deref() == id))
}

async fn authorize_all_services(api: &Api, caller: &Caller) -> ApiResult {
    api.require(caller, Need::Write(KeyRange::prefix(SERVICES_PREFIX.as_bytes()))).await
}

fn unknown_instance(service: &str, board: &str, id: &str) -> ApiError {
    let wanted =
        if id == service { format!("service {id}") } else { format!("instance {id} of {service}") };
    missing(format!("{board} has no {wanted}. Check with `solder service list`"))
}

fn to_api_error(error: DrainError) -> ApiError {
    match error {
        DrainError::UnknownBoard { .. } | DrainError::UnknownInstance { .. } => missing(error),
        DrainError::NotRegistered { .. } | DrainError::InvalidReason => bad_request(error),
        DrainError::Cluster(error) => ApiError::from_write(error),
    }
}
