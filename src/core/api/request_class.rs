//! Decides which requests an overloaded server still serves. The decision uses only a request's
//! head, and grants no permission.

use solder_client::rpc::{LeaseKeepAliveRequest, StreamCall as _};
use solder_http::{Exchange, RequestClass};

use super::codec::query;
use super::routes::Route;

pub(super) fn classify(route: &Route, exchange: &Exchange<'_>) -> RequestClass {
    match route {
        Route::Devices(_) if matches!(exchange.method(), "GET" | "HEAD") => RequestClass::Status,
        Route::Devices(_) => RequestClass::Command,
        Route::WebUi(path) if path == "/device" => RequestClass::Command,
        Route::WebUi(path) if path == "/overview" || path == "/board" => RequestClass::Status,
        Route::Probe(_) => RequestClass::Status,
        _ if may_wait(route, exchange) => RequestClass::LongWait,
        _ => RequestClass::Ordinary,
    }
}

/// Returns whether the response waits for an event that may never happen.
fn may_wait(route: &Route, exchange: &Exchange<'_>) -> bool {
    let query = query::parse_lenient(exchange.query());
    let has_value = |name| query.first(name).is_some_and(|value| !matches!(value, "" | "0"));

    match route {
        Route::Call(_) if exchange.wants_websocket() => true,
        // This stream ends with the request's body.
        Route::Call(_) if exchange.path() == LeaseKeepAliveRequest::TARGET.path => false,
        Route::Call(endpoint) => endpoint.is_long_lived(),
        Route::Key(_) => query.flag("watch").unwrap_or(false),
        Route::Consul { .. } => has_value("index") || has_value("hash"),
        Route::SelfInfo(_) | Route::Discovery(_) => query.first("wait").is_some(),
        Route::WebUi(path) => path == "/events",
        _ => false,
    }
}
