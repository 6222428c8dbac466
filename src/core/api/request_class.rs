//! Decides which requests an overloaded server still serves. The decision uses only a request's
//! head, and grants no permission.

use solder_client::rpc::{LeaseKeepAliveRequest, StreamCall as _};
use solder_http::{Exchange, RequestClass};

use super::codec::query;
use super::overview;
use super::routes::Route;

pub(super) fn classify(route: &Route, exchange: &Exchange<'_>) -> RequestClass {
    match route {
        Route::Extension(_, route) => route.class,
        Route::Overview(path) => overview::request_class(path),
        Route::Probe(_) => RequestClass::Status,
        _ if may_wait(route, exchange) => RequestClass::LongWait,
        _ => RequestClass::Ordinary,
    }
}

/// Returns whether the response waits for an event that may never happen.
fn may_wait(route: &Route, exchange: &Exchange<'_>) -> bool {
    let query = query::parse_lenient(exchange.query());

    match route {
        Route::Call(_) if exchange.wants_websocket() => true,
        // This stream ends with the request's body.
        Route::Call(_) if exchange.path() == LeaseKeepAliveRequest::TARGET.path => false,
        Route::Call(endpoint) => endpoint.is_long_lived(),
        Route::Key(_) => query.flag("watch").unwrap_or(false),
        Route::Discovery(_) => query.first("wait").is_some(),
        _ => false,
    }
}
