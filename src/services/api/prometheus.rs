//! `/prometheus/services` and `/prometheus/boards`: targets for Prometheus's `http_sd_configs`.

use solder_api::Api;
use solder_api::auth::Caller;
use solder_api::codec::text::send_json_line;
use solder_api::codec::{HandlerResult, query};
use solder_api::lists::List;
use solder_auth::Need;
use solder_http::Exchange;
use solder_service_runtime::Query;
use solder_service_runtime::views::prometheus::{Scraper, board_targets, service_targets};

use super::catalog;
use super::services::{authorize_read, send_instances};

/// Lists the instances of the service `name`, or of all services. An unknown service has an empty
/// list, because Prometheus keeps its previous targets after an error.
pub(super) async fn list_services(
    api: &Api,
    caller: &Caller,
    name: Option<&str>,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    let parameters = query::parse_strict(exchange.query(), &["tag"])?;
    let query = Query {
        service: authorize_read(api, caller, name).await?,
        tags: parameters.all("tag").map(str::to_owned).collect(),
        ..Query::default()
    };

    let build = async {
        let listing = catalog(api).list(&query).await?;
        Ok(List::json_line(service_targets(&listing.entries)))
    };
    send_instances(api, caller, &query, exchange, build).await
}

/// Lists the boards. Like the member list, this needs no access to keys.
pub(super) async fn list_boards(
    api: &Api,
    caller: &Caller,
    exchange: &mut Exchange<'_>,
) -> HandlerResult {
    query::parse_strict(exchange.query(), &[])?;
    api.require(caller, Need::Authenticated).await?;

    let scraper = if exchange.is_tls() {
        Scraper::Https
    } else if exchange.peer().is_loopback() && !exchange.is_forwarded() {
        Scraper::Local(api.member.id())
    } else {
        Scraper::Http
    };

    let (boards, _) = catalog(api).boards().await?;
    send_json_line(exchange, board_targets(&boards, scraper)).await
}
