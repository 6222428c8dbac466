//! Reports the health of boards, devices and services in non-technical terms, for `solder status`, the web UI and other
//! boards.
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
pub(super) mod live;
mod others;
mod summary;

use std::{rc::Rc, time::Duration};

use serde_json::{Value, json};

use self::others::Others;
pub(super) use self::others::{ask_all, of_board};
pub use self::{alerts::send_alerts, summary::summarize};
use super::{
    Api, devices,
    forms::{
        Code, HandlerResult, Refusal,
        text::{self, send_json},
    },
    rights::Caller,
};
use crate::http::Exchange;
use solder_base::{
    signal::{Job, within},
    types::{Bytes, Error, KeyRange, RangeRequest},
};
use solder_edge::services::{SERVICES, TROUBLES};
use solder_node::auth::Need;

/// State shared by all requests: the other boards' responses, and the latest status of all boards.
#[derive(Default)]
pub(super) struct State {
    others: Rc<Others>,
    look: boards::Look,
}

impl State {
    /// Returns a job that polls the other boards, if a poll is due.
    pub(super) fn ask_others(&self, api: &Api) -> Option<Job<()>> {
        self.others.ask(&api.member)
    }
}

/// Rejects cross-origin browser requests, regardless of `--cors`.
pub(super) fn check_origin(exchange: &Exchange<'_>) -> Result<(), Refusal> {
    if exchange.is_of_own_page() {
        return Ok(());
    }
    Err(Refusal::told(Code::PermissionDenied, "only this board's own page can use this address"))
}

/// Handles a GET request. `path` is what follows `/page`.
pub(super) async fn read(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    match path {
        "/overview" => Box::pin(answer(api, caller, exchange)).await,
        "/board" => send_json(exchange, boards::own_status(api).await?).await,
        "/past" => devices::handle_history(api, caller, exchange).await,
        _ => Ok(text::not_found(exchange).await?),
    }
}

/// Narrows `prefix` to the keys that the client's access token covers. Returns `None` if it covers none of them.
pub(super) fn readable(caller: &Caller, prefix: &[u8]) -> Option<Bytes> {
    let Caller::Access(granted) = caller else { return Some(prefix.into()) };
    let own = &granted.rights.prefix;
    match () {
        () if prefix.starts_with(own) => Some(prefix.into()),
        () if own.starts_with(prefix) => Some(own.clone()),
        () => None,
    }
}

/// How long the overview waits for the other boards.
const OTHERS_WITHIN: Duration = Duration::from_secs(4);

async fn answer(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    api.require(caller, Need::Known).await?;
    send_json(exchange, collect(api, caller, true).await?).await
}

/// Builds the overview. With `asks_others`, it first polls the other boards for their own status.
async fn collect(api: &Api, caller: &Caller, asks_others: bool) -> HandlerResult<Value> {
    api.member.replayed().await;
    if asks_others && let Some(asking) = api.overview.ask_others(api) {
        within(OTHERS_WITHIN, asking).await;
    }
    let seen = boards::cluster_status(api).await?;
    let value = |text: &String| serde_json::from_str::<Value>(text).unwrap_or_default();
    let mut overview = json!({
        "cluster": value(&seen.cluster),
        "boards": seen.boards.values().map(value).collect::<Vec<_>>(),
        "devices": devices::list_json(api, caller).await,
        "services": services(api, caller).await?,
        "troubles": if may_see_troubles(api, caller).await { troubles(api).await? } else { Value::Null },
    });
    summarize(&mut overview);
    Ok(overview)
}

/// Returns whether the client may read task failures. Their messages may quote the value of any key.
pub(super) async fn may_see_troubles(api: &Api, caller: &Caller) -> bool {
    api.require(caller, Need::Read(KeyRange::prefix(TROUBLES.as_bytes()))).await.is_ok()
}

/// Returns the failures that commands such as `solder render` have reported, limited to what fits on a screen.
pub(super) async fn troubles(api: &Api) -> Result<Value, Error> {
    const SHOWN_MAX: i64 = 20;
    const REASON_BYTES_MAX: usize = 2000;
    let range = KeyRange::prefix(TROUBLES.as_bytes());
    let request = RangeRequest { range, limit: SHOWN_MAX, ..RangeRequest::default() };
    let slice = api.member.range(request, true).await?.next().await?;
    let troubles = slice.rows.iter().map(|row| {
        let name = String::from_utf8_lossy(&row.key[TROUBLES.len()..]);
        let (host, task) = name.split_once('/').unwrap_or((&name, ""));
        json!({ "host": host, "task": task, "why": String::from_utf8_lossy(&row.value[..row.value.len().min(REASON_BYTES_MAX)]) })
    });
    Ok(troubles.collect())
}

async fn services(api: &Api, caller: &Caller) -> HandlerResult<Value> {
    let Some(prefix) = readable(caller, SERVICES.as_bytes()) else { return Ok(Value::Null) };
    if api.require(caller, Need::Read(KeyRange::prefix(&prefix))).await.is_err() {
        return Ok(Value::Null);
    }
    // Clients can write more services than this board reads in one request. Still return the rest of the overview.
    let Ok(listing) = api.catalogue.list(&prefix).await else { return Ok(Value::Null) };
    let all = listing.into_iter().flat_map(|(service, instances)| {
        instances.into_iter().map(move |(board, instance)| live::instance(&service, &board, Some(instance)))
    });
    Ok(all.collect())
}
