//! Collects the cluster's [status](crate::status), and delivers it to clients, to Prometheus
//! and to the alert program.
//!
//! ```text
//!   /page/overview     a `ClusterStatus`. With `?test-write`, the voters first sync a write
//!   /page/board        this board's `BoardReport`
//! ```
//!
//! - `boards` builds the status of all boards.
//! - `stored` reads the parts that come from keys, such as those of the extensions.
//! - `key_conditions` names the keys that an extension cannot use.
//! - `collect` combines the boards and the stored parts.
//! - `metrics` exports the status to Prometheus.
//! - `alerts` runs a program when a condition persists.
//! - `anonymous_clients` finds the clients without a credential, for `/page/anonymous-clients`.

pub mod alerts;
pub(super) mod anonymous_clients;
pub mod boards;
mod collect;
pub mod key_conditions;
pub mod metrics;
mod mirrors;
pub mod stored;

use std::cell::RefCell;
use std::rc::Rc;

use serde_json::json;
use solder_auth::Need;
use solder_base::signal::Signal;
use solder_http::{Closed, Exchange, RequestClass};

pub use self::alerts::send_alerts;
pub use self::collect::conditions_with;
pub(super) use self::metrics::cluster_metrics;
pub use self::metrics::poll_after_scrapes;
use super::Api;
use super::auth::Caller;
use super::codec::query::parse_lenient;
use super::codec::text::{self, send_json};
use super::codec::{ApiError, ApiResult, Code, HandlerResult};
use super::lists::{List, ListKind};
use super::peers::BoardPoller;
use super::status::UnelectedAlert;

/// State shared by all requests: the other boards' responses, and the latest status of all boards.
#[derive(Default)]
pub struct OverviewState {
    pub peers: Rc<BoardPoller>,
    cache: boards::StatusCache,
    /// Raised by each scrape of the cluster's metrics.
    scraped: Signal,
    /// What this board tells the others about its alerts.
    unelected_alerts: RefCell<Vec<UnelectedAlert>>,
}

/// Rejects cross-origin browser requests, regardless of `--cors`.
pub fn check_origin(exchange: &Exchange<'_>) -> ApiResult {
    if exchange.is_same_origin() {
        return Ok(());
    }
    Err(ApiError::new(Code::PermissionDenied, "only this board's own page can use this address"))
}

/// Returns how an overloaded server treats a path under `/page`.
pub fn request_class(path: &str) -> RequestClass {
    match path {
        "/overview" | "/board" => RequestClass::Status,
        _ => RequestClass::Ordinary,
    }
}

/// Handles a request that no extension has claimed. `path` is what follows `/page`.
pub(super) async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    if exchange.method() != "GET" {
        return text::method_not_allowed(exchange, "GET").await;
    }

    let result = match check_origin(exchange) {
        Ok(()) => handle_get(api, caller, path, exchange).await,
        Err(error) => Err(error.into()),
    };
    text::send_if_error(api, result, exchange).await
}

/// Handles a GET request. `path` is what follows `/page`.
pub async fn handle_get(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    match path {
        "/overview" => Box::pin(send_overview(api, caller, exchange)).await,
        "/board" => send_json(exchange, json!(boards::own_report(api))).await,
        "/anonymous-clients" => Box::pin(anonymous_clients::send_all(api, caller, exchange)).await,
        _ => Ok(text::not_found(exchange).await?),
    }
}

async fn send_overview(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    api.require(caller, Need::Authenticated).await?;

    let tests_write = parse_lenient(exchange.query()).flag("test-write")?;
    let build = async {
        let status = if tests_write {
            Box::pin(collect::tested_status(api, caller)).await?
        } else {
            Box::pin(collect::available_status(api, caller)).await?
        };
        Ok(List::json_text(status.to_json()))
    };
    api.send_list(ListKind::STATUS, caller, exchange, build).await
}
