//! Reads the parts of the overview that come from service discovery: instances, drains and
//! singletons.

use serde_json::Value;
use solder_base::types::{Error, KeyRange};
use solder_edge::services::views::listing;
use solder_edge::services::{Listing, Query, SERVICES_PREFIX};
use solder_node::auth::Need;

use super::{Api, Caller, narrow_prefix};
use crate::api::rest::singletons;

/// Adds the parts to `overview`. A part is null if the client may not read it, or if clients have
/// written more keys than this board reads at once. The rest of the overview is still useful then.
pub(super) async fn add_to(overview: &mut Value, api: &Api, caller: &Caller) {
    overview["services"] = read_instances(api, caller).await.unwrap_or_default();
    overview["drains"] = read_drains(api, caller).await.unwrap_or_default();
    overview["singletons"] = read_singletons(api, caller).await.unwrap_or_default();
}

/// Lists the instances whose keys begin with `prefix`.
pub(crate) async fn list_under(api: &Api, prefix: &[u8]) -> Result<Listing, Error> {
    let mut listing = api.catalog.list(&Query::default()).await?;
    listing.entries.retain(|entry| entry.id.key(&entry.board).starts_with(prefix));
    Ok(listing)
}

async fn read_instances(api: &Api, caller: &Caller) -> Option<Value> {
    let prefix = narrow_prefix(caller, SERVICES_PREFIX.as_bytes())?;
    api.require(caller, Need::Read(KeyRange::prefix(&prefix))).await.ok()?;

    let entries = list_under(api, &prefix).await.ok()?.entries;
    Some(entries.iter().map(|entry| listing::overview_item(entry)).collect())
}

async fn read_drains(api: &Api, caller: &Caller) -> Option<Value> {
    api.require(caller, Need::Read(KeyRange::prefix(SERVICES_PREFIX.as_bytes()))).await.ok()?;

    let drains = api.catalog.drains().await.ok()?;
    Some(listing::drains(&drains))
}

async fn read_singletons(api: &Api, caller: &Caller) -> Option<Value> {
    singletons::authorize(api, caller).await.ok()?;
    singletons::read(api).await.ok()
}
