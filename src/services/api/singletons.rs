//! `/singletons`: lists the systemd units that run on one board at a time, with their holders.

use serde_json::json;
use solder_api::Api;
use solder_api::auth::Caller;
use solder_api::codec::{ApiResult, HandlerResult, query};
use solder_api::lists::{List, ListKind};
use solder_base::types::{Error, KeyRange};
use solder_cluster::access::RunningCommand;
use solder_cluster::auth::Need;
use solder_http::Exchange;
use solder_service_runtime::{SingletonState, singletons};

use super::catalog;

pub(super) const SINGLETONS_PREFIX: &str = "singleton/";

/// How much of a command's description is certain to be announced.
const DESCRIPTION_START_CHARS: usize = 32;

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

/// Returns the units that this board holds without an announced command. A package upgrade restarts
/// every singleton except the holder.
pub(super) async fn unannounced(api: &Api, announced: &[RunningCommand]) -> Vec<String> {
    let board = api.member.name();

    let mut units = Vec::new();
    for singleton in read(api).await.unwrap_or_default() {
        let description = format!("singleton {} ", singleton.unit);
        let start: String = description.chars().take(DESCRIPTION_START_CHARS).collect();
        let is_announced = announced.iter().any(|found| found.description.starts_with(&start));
        if singleton.is_held_by(&board) && !is_announced {
            units.push(singleton.unit);
        }
    }
    units
}
