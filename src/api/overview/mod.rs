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
//! - `key_conditions` names the keys of devices and services that cannot be used.
//! - `summary` adds the headline, and one list of all conditions (problems and notices).
//! - `metrics` exports the overview to Prometheus.
//! - `alerts` runs a program when a condition persists.

mod alerts;
pub(super) mod boards;
mod key_conditions;
mod metrics;
pub(super) mod service_conditions;
pub(super) mod services;
mod summary;

use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::zip;
use serde_json::{Value, json};
use solder_base::signal::{Signal, within};
use solder_base::types::{Bytes, Error, KeyRange, RangeRequest};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::STATUS_INCOMPLETE;
use solder_cluster::auth::Need;
use solder_http::Exchange;
use solder_raft_store::store::RecordRef;
use solder_services::{SERVICES_PREFIX, TASK_ERRORS_PREFIX};

pub use self::alerts::send_alerts;
pub(super) use self::metrics::cluster_metrics;
pub use self::metrics::poll_after_scrapes;
pub use self::summary::summarize;
use super::auth::Caller;
use super::codec::text::{self, send_json};
use super::codec::{ApiError, ApiResult, Code, HandlerResult};
use super::peers::BoardPoller;
use super::{Api, devices};
use crate::rest::singletons;

/// How long the overview waits for the other boards.
const PEERS_TIMEOUT: Duration = Duration::from_secs(4);

/// How long `solder status` waits for the store. The command gives up after five seconds.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);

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
        "/overview" => Box::pin(api.status_pacer.run(send_overview(api, caller, exchange))).await,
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

/// Sends the overview. It still has the boards and their problems if the store is unavailable.
async fn send_overview(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    api.require(caller, Need::Authenticated).await?;
    api.member.wait_replayed().await;

    let polls_peers = true;
    let stored = within(STORE_TIMEOUT, read_stored_parts(api, caller, polls_peers));
    let (status, stored) = zip(read_boards(api, polls_peers), stored).await;
    let stored =
        stored.unwrap_or(Err(Error::Timeout)).unwrap_or_else(|error| missing_parts(api, &error));

    let overview = assemble(api, caller, &*status?, stored).await;
    send_json(exchange, overview).await
}

/// Builds the complete overview. With `polls_peers`, it first polls the other boards for their own
/// status, and a board that is cut off probes the service instances. Otherwise it uses the latest
/// results.
async fn collect(api: &Api, caller: &Caller, polls_peers: bool) -> HandlerResult<Value> {
    api.member.wait_replayed().await;

    let status = Box::pin(read_boards(api, polls_peers)).await?;
    let stored = Box::pin(read_stored_parts(api, caller, polls_peers)).await?;
    Ok(assemble(api, caller, &status, stored).await)
}

async fn read_boards(api: &Api, polls_peers: bool) -> Result<Rc<boards::ClusterStatus>, Error> {
    if polls_peers {
        within(PEERS_TIMEOUT, api.overview.peers.poll_now(&api.member)).await;
        api.overview.cache.clear();
    }
    boards::cluster_status(api).await
}

/// Reads the parts that come from keys. A part that the client may not read is null. The field
/// `conditions` has the problems of the read itself.
async fn read_stored_parts(api: &Api, caller: &Caller, may_probe: bool) -> Result<Value, Error> {
    let failures = task_failures(api).await?;

    let mut parts = json!({});
    parts["troubles"] =
        if may_read_task_failures(api, caller).await { failures } else { Value::Null };
    let mut problems = services::add_to(&mut parts, api, caller, may_probe).await;

    let mut found = Vec::new();
    parts["devices"] = match devices::list_json(api, caller).await {
        Ok((devices, device_problems)) => {
            problems.extend(device_problems);
            devices
        }
        Err(error) => {
            found.push(incomplete(api, "devices", &error));
            Value::Null
        }
    };

    found.extend(key_conditions::collect(api, caller, &problems).await);
    parts["conditions"] = json!(found);
    Ok(parts)
}

/// Stands in for the result of `read_stored_parts`.
fn missing_parts(api: &Api, error: &Error) -> Value {
    json!({
        "devices": null,
        "services": null,
        "drains": null,
        "singletons": null,
        "troubles": null,
        "conditions": [incomplete(api, "devices and services", error)],
    })
}

fn incomplete(api: &Api, missing: &str, error: &Error) -> Condition {
    let details =
        format!("{missing} are not shown, because the store cannot be read now ({error})");
    let condition =
        STATUS_INCOMPLETE.with(details, "try again, or run `solder status` on another board");
    condition.about_board(api.member.id(), api.member.name())
}

/// Adds the boards and the summary to the stored parts.
async fn assemble(
    api: &Api,
    caller: &Caller,
    status: &boards::ClusterStatus,
    mut overview: Value,
) -> Value {
    let parse = |text: &String| serde_json::from_str::<Value>(text).unwrap_or_default();
    overview["boards"] = status.boards.values().map(parse).collect();
    overview["cluster"] = parse(&status.cluster);
    overview["isPartial"] = (!may_read_all_parts(api, caller).await).into();

    summarize(&mut overview);
    overview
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
