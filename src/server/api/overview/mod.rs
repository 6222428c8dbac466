//! Reports the health of boards, devices and services in non-technical terms, for `solder status`,
//! the web UI and other boards.
//!
//! ```text
//!   /page/overview     the state of everything at one point in time
//!   /page/board        what only this board knows: its disk usage, version and problems
//!   /page/past         the history of a device; see `devices::history`
//! ```
//!
//! - `boards` builds the status of all boards, with what `api::peers` fetches from the others.
//! - `services` reads service instances, drains and singletons.
//! - `service_conditions` finds the problems among them.
//! - `summary` adds the headline, and one list of all conditions (problems and notices).
//! - `metrics` exports the overview to Prometheus.
//! - `alerts` runs a program when a condition persists.

mod alerts;
pub(super) mod boards;
mod metrics;
pub(super) mod service_conditions;
pub(super) mod services;
mod summary;

use std::rc::Rc;
use std::time::Duration;

use serde_json::{Value, json};
use solder_base::signal::{Signal, within};
use solder_base::types::{Bytes, Error, KeyRange, RangeRequest};
use solder_core::store::RecordRef;
use solder_edge::services::{SERVICES_PREFIX, TASK_ERRORS_PREFIX};
use solder_node::auth::Need;

pub use self::alerts::send_alerts;
pub(super) use self::metrics::cluster_metrics;
pub use self::metrics::poll_after_scrapes;
pub use self::summary::summarize;
use super::auth::Caller;
use super::codec::text::{self, send_json};
use super::codec::{ApiError, ApiResult, Code, HandlerResult};
use super::peers::BoardPoller;
use super::{Api, devices};
use crate::api::rest::singletons;
use crate::http::Exchange;

/// How long the overview waits for the other boards.
const PEERS_TIMEOUT: Duration = Duration::from_secs(4);

/// These limits keep the list of task failures to what fits on a screen.
const TASK_FAILURES_MAX: i64 = 20;
const TASK_REASON_BYTES_MAX: usize = 2000;

/// State shared by all requests: the other boards' responses, and the latest status of all boards.
#[derive(Default)]
pub(super) struct OverviewState {
    pub(super) peers: Rc<BoardPoller>,
    cache: boards::StatusCache,
    /// Raised by each scrape of the cluster's metrics.
    scraped: Signal,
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
        "/overview" => Box::pin(api.pacer.run(send_overview(api, caller, exchange))).await,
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
    if prefix.starts_with(token_prefix) {
        Some(prefix.into())
    } else if token_prefix.starts_with(prefix) {
        Some(token_prefix.clone())
    } else {
        None
    }
}

async fn send_overview(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    api.require(caller, Need::Authenticated).await?;

    let polls_peers = true;
    let overview = collect(api, caller, polls_peers).await?;
    send_json(exchange, overview).await
}

/// Builds the overview. With `polls_peers`, it first polls the other boards for their own status,
/// and a board that is cut off probes the service instances. Otherwise it uses the latest results.
async fn collect(api: &Api, caller: &Caller, polls_peers: bool) -> HandlerResult<Value> {
    api.member.wait_replayed().await;
    if polls_peers {
        within(PEERS_TIMEOUT, api.overview.peers.poll_now(&api.member)).await;
        api.overview.cache.clear();
    }

    let status = boards::cluster_status(api).await?;
    let parse = |text: &String| serde_json::from_str::<Value>(text).unwrap_or_default();

    // A part that the client may not read is null.
    let mut overview = json!({});
    overview["cluster"] = parse(&status.cluster);
    overview["boards"] = status.boards.values().map(parse).collect();
    overview["devices"] = devices::list_json(api, caller).await;
    services::add_to(&mut overview, api, caller, polls_peers).await;
    overview["troubles"] = if may_read_task_failures(api, caller).await {
        task_failures(api).await?
    } else {
        Value::Null
    };
    overview["isPartial"] = (!may_read_all_parts(api, caller).await).into();

    summarize(&mut overview);
    Ok(overview)
}

/// Returns whether the client may read everything that the verdict depends on. The answer depends
/// only on its permissions, so it reveals nothing about the keys that it may not read.
async fn may_read_all_parts(api: &Api, caller: &Caller) -> bool {
    let may_read = async |prefix: &str| {
        api.require(caller, Need::Read(KeyRange::prefix(prefix.as_bytes()))).await.is_ok()
    };

    may_read("devices/").await
        && may_read(SERVICES_PREFIX).await
        && singletons::authorize(api, caller).await.is_ok()
        && may_read_task_failures(api, caller).await
}

/// Returns whether the client may read task failures. Their messages may quote the value of any
/// key.
pub(super) async fn may_read_task_failures(api: &Api, caller: &Caller) -> bool {
    let range = KeyRange::prefix(TASK_ERRORS_PREFIX.as_bytes());
    api.require(caller, Need::Read(range)).await.is_ok()
}

/// Returns the failures that long-running commands such as `solder render` have reported.
pub(super) async fn task_failures(api: &Api) -> Result<Value, Error> {
    let range = KeyRange::prefix(TASK_ERRORS_PREFIX.as_bytes());
    let request = RangeRequest { range, limit: TASK_FAILURES_MAX, ..RangeRequest::default() };
    let serializable = true;
    let reader = api.member.range(request, serializable).await?;

    reader.filter_map(|row| Some(task_failure_json(&row))).await.map(Value::Array)
}

/// Encodes a failure. Its key ends in `HOST/TASK`, and its value is the reason.
fn task_failure_json(row: &RecordRef<'_>) -> Value {
    let name = String::from_utf8_lossy(&row.key[TASK_ERRORS_PREFIX.len()..]);
    let (host, task) = name.split_once('/').unwrap_or((&name, ""));
    let reason = &row.value[..row.value.len().min(TASK_REASON_BYTES_MAX)];

    json!({ "host": host, "task": task, "why": String::from_utf8_lossy(reason) })
}
