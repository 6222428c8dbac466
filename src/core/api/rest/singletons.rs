//! `/singletons`: lists the systemd units that run on one board at a time, with their holders.

use serde_json::json;
use solder_base::types::{Error, KeyRange};
use solder_cluster::auth::Need;
use solder_cluster::member::Cluster;
use solder_http::Exchange;
use solder_service_runtime::{SingletonState, singletons};

use crate::Api;
use crate::auth::Caller;
use crate::codec::{ApiResult, HandlerResult, query};
use crate::lists::{List, ListKind};

pub(super) async fn list(api: &Api, caller: &Caller, exchange: &mut Exchange<'_>) -> HandlerResult {
    query::parse_strict(exchange.query(), &[])?;
    authorize(api, caller).await?;

    let build = async { Ok(List::json_line(json!(read(api).await?).to_string())) };
    api.send_list(ListKind::Catalog, caller, exchange, build).await
}

/// Checks that the client may read the keys of all singletons.
pub(crate) async fn authorize(api: &Api, caller: &Caller) -> ApiResult {
    api.require(caller, Need::Read(KeyRange::prefix(b"singleton/"))).await
}

/// Returns the state of all singletons, from this board's local data.
pub(crate) async fn read(api: &Api) -> Result<Vec<SingletonState>, Error> {
    singletons(&Cluster::new(&api.member)).await
}
