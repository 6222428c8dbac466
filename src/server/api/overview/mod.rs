//! Reports the health of boards, devices and services in non-technical terms, for `solder status`,
//! the web UI and other boards.
//!
//! ```text
//!   /page/overview     the state of everything at one point in time
//!   /page/board        what only this board knows: its disk usage, version and problems
//!   /page/past         the history of a device; see `devices::history`
//!     boards, peers      the status of all boards; `peers` queries the other boards
//!     services           encodes service instances
//!     summary            the headline, and one list of all conditions
//!     alerts             runs a program when a condition persists
//! ```

mod alerts;
pub(super) mod boards;
pub(super) mod services;
mod summary;

use std::rc::Rc;
use std::time::Duration;

use serde_json::{Value, json};
use solder_base::signal::within;
use solder_base::types::{Bytes, Error, KeyRange, RangeRequest};
use solder_edge::services::{SERVICES_PREFIX, TASK_ERRORS_PREFIX};
use solder_node::auth::Need;

pub use self::alerts::send_alerts;
pub use self::summary::summarize;
use super::auth::Caller;
use super::codec::text::{self, send_json};
use super::codec::{ApiError, ApiResult, Code, HandlerResult};
use super::peers::BoardPoller;
use super::{Api, devices};
use crate::http::Exchange;

/// State shared by all requests: the other boards' responses, and the latest status of all boards.
#[derive(Default)]
pub(super) struct OverviewState {
    pub(super) peers: Rc<BoardPoller>,
    cache: boards::StatusCache,
}

/// Rejects cross-origin browser requests, regardless of `--cors`.
pub(super) fn check_origin(exchange: &Exchange<'_>) -> ApiResult {
    if exchange.is_same_origin() {
        return Ok(());
    }
    Err(ApiError::new(Code::PermissionDenied, "only this board's own page can use this address"))
}

/// Handles a GET request. `path` is what follows `/page`.
pub(super) async fn handle_get(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    match path {
        "/overview" => Box::pin(send_overview(api, caller, exchange)).await,
        "/board" => send_json(exchange, boards::own_status(api)).await,
        "/past" => devices::handle_history(api, caller, exchange).await,
        _ => Ok(text::not_found(exchange).await?),
    }
}

/// Narrows `prefix` to the keys that the client's access token covers. Returns `None` if it covers
/// none of them.
pub(super) fn narrow_prefix(caller: &Caller, prefix: &[u8]) -> Option<Bytes> {
    let Caller::Access(grant) = caller else { return Some(prefix.into()) };
    let token_prefix = &grant.rights.prefix;
    match () {
        () if prefix.starts_with(token_prefix) => Some(prefix.into()),
        () if token_prefix.starts_with(prefix) => Some(token_prefix.clone()),
        () => None,
    }
}

/// How long the overview waits for the other boards.
const PEERS_TIMEOUT: Duration = Duration::from_secs(4);

async fn send_overview(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    api.require(caller, Need::Authenticated).await?;
    let polls_peers = true;
    send_json(exchange, collect(api, caller, polls_peers).await?).await
}

/// Builds the overview. With `polls_peers`, it first polls the other boards for their own status.
async fn collect(api: &Api, caller: &Caller, polls_peers: bool) -> HandlerResult<Value> {
    api.member.wait_replayed().await;
    if polls_peers && let Some(poll) = api.overview.peers.poll(&api.member) {
        within(PEERS_TIMEOUT, poll).await;
    }
    let status = boards::cluster_status(api).await?;
    let value = |text: &String| serde_json::from_str::<Value>(text).unwrap_or_default();
    let mut overview = json!({
        "cluster": value(&status.cluster),
        "boards": status.boards.values().map(value).collect::<Vec<_>>(),
        "devices": devices::list_json(api, caller).await,
        "services": services(api, caller).await?,
        "troubles": if may_read_task_failures(api, caller).await { task_failures(api).await? } else { Value::Null },
    });
    summarize(&mut overview);
    Ok(overview)
}

/// Returns whether the client may read task failures. Their messages may quote the value of any
/// key.
pub(super) async fn may_read_task_failures(api: &Api, caller: &Caller) -> bool {
    api.require(caller, Need::Read(KeyRange::prefix(TASK_ERRORS_PREFIX.as_bytes()))).await.is_ok()
}

/// Returns the failures that commands such as `solder render` have reported, limited to what fits
/// on a screen.
pub(super) async fn task_failures(api: &Api) -> Result<Value, Error> {
    const SHOWN_MAX: i64 = 20;
    const REASON_BYTES_MAX: usize = 2000;
    let range = KeyRange::prefix(TASK_ERRORS_PREFIX.as_bytes());
    let request = RangeRequest { range, limit: SHOWN_MAX, ..RangeRequest::default() };
    let slice = api.member.range(request, true).await?.next().await?;
    let task_failures = slice.rows.iter().map(|row| {
        let name = String::from_utf8_lossy(&row.key[TASK_ERRORS_PREFIX.len()..]);
        let (host, task) = name.split_once('/').unwrap_or((&name, ""));
        json!({ "host": host, "task": task, "why": String::from_utf8_lossy(&row.value[..row.value.len().min(REASON_BYTES_MAX)]) })
    });
    Ok(task_failures.collect())
}

async fn services(api: &Api, caller: &Caller) -> HandlerResult<Value> {
    let Some(prefix) = narrow_prefix(caller, SERVICES_PREFIX.as_bytes()) else {
        return Ok(Value::Null);
    };
    if api.require(caller, Need::Read(KeyRange::prefix(&prefix))).await.is_err() {
        return Ok(Value::Null);
    }
    // Clients can write more services than this board reads in one request. Still return the rest
    // of the overview.
    let Ok(listing) = api.catalogue.list(&prefix).await else { return Ok(Value::Null) };
    let all = listing.into_iter().flat_map(|(service, instances)| {
        instances
            .into_iter()
            .map(move |(board, found)| services::instance(&service, &board, Some(found)))
    });
    Ok(all.collect())
}
