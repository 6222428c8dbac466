//! `/singletons`: lists the systemd units that run on one board at a time, with their holders.

use serde_json::json;
use solder_api::Api;
use solder_api::auth::Caller;
use solder_api::codec::{ApiResult, HandlerResult, query};
use solder_api::lists::{List, ListKind};
use solder_auth::Need;
use solder_base::types::{Error, KeyRange};
use solder_http::Exchange;
use solder_service_runtime::{SingletonState, singletons};

use super::catalog;

pub(super) const SINGLETONS_PREFIX: &str = "singleton/";

pub(super) async fn list(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    query::parse_strict(exchange.query(), &[])?;
    authorize(api, caller).await?;

    let build = async { Ok(List::json_line(json!(read(api).await?).to_string())) };
    api.send_list(ListKind::CATALOG, caller, exchange, build).await
}

/// Checks that the client may read the keys of all singletons.
pub async fn authorize(api: &Api, caller: &Caller) -> ApiResult {
    api.require(caller, Need::Read(KeyRange::prefix(SINGLETONS_PREFIX.as_bytes()))).await
}

/// Returns the state of all singletons, from this board's local data.
pub async fn read(api: &Api) -> Result<Vec<SingletonState>, Error> {
    singletons(catalog(api).cluster()).await
}
