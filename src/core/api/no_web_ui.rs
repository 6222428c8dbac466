//! Replaces the `web_ui` module in builds without the `page` feature. It has no web UI, and serves
//! only the endpoints that `solder status` and other boards read.

use solder_http::{Closed, Exchange};

use super::auth::Caller;
use super::codec::text;
use super::{Api, overview};

pub(super) fn is_requested(_: &Exchange<'_>) -> bool {
    false
}

pub(super) fn is_public(_: &str) -> bool {
    false
}

pub(super) async fn handle(
    api: &Api,
    caller: &Caller,
    path: &str,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    if exchange.method() != "GET" {
        return text::method_not_allowed(exchange, "GET").await;
    }

    let result = match overview::check_origin(exchange) {
        Ok(()) => overview::handle_get(api, caller, path, exchange).await,
        Err(error) => Err(error.into()),
    };
    text::send_if_error(api, result, exchange).await
}
