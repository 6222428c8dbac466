//! Reads the parts of the overview that come from service discovery: instances, drains and
//! singletons.

use serde_json::Value;
use solder_base::key_limits::KeyProblem;
use solder_base::time_slice::map_in_slices;
use solder_base::types::{Error, KeyRange};
use solder_cluster::auth::Need;
use solder_services::views::listing;
use solder_services::{Listing, Query, SERVICES_PREFIX};

use super::{Api, Caller, narrow_prefix};
use crate::rest::singletons;

/// Adds the parts to `overview`. A part is null if the client may not read it. Returns the
/// keys that cannot be used.
///
/// With `may_probe`, a board that is cut off from the cluster first probes the instances.
pub(super) async fn add_to(
    overview: &mut Value,
    api: &Api,
    caller: &Caller,
    may_probe: bool,
) -> Vec<KeyProblem> {
    let (instances, problems) = read_instances(api, caller, may_probe).await.unwrap_or_default();
    overview["services"] = instances;
    overview["drains"] = read_drains(api, caller).await.unwrap_or_default();
    overview["singletons"] = read_singletons(api, caller).await.unwrap_or_default();
    problems
}

/// Lists the instances whose keys begin with `prefix`.
pub(crate) async fn list_under(api: &Api, prefix: &[u8]) -> Result<Listing, Error> {
    let listing = api.catalog.list(&Query::default()).await?;
    Ok(keep_under(listing, prefix))
}

fn keep_under(mut listing: Listing, prefix: &[u8]) -> Listing {
    listing.entries.retain(|entry| entry.id.key(&entry.board).starts_with(prefix));
    listing
}

async fn read_instances(
    api: &Api,
    caller: &Caller,
    may_probe: bool,
) -> Option<(Value, Vec<KeyProblem>)> {
    let prefix = narrow_prefix(caller, SERVICES_PREFIX.as_bytes())?;
    api.require(caller, Need::Read(KeyRange::prefix(&prefix))).await.ok()?;

    let (all, problems) = api.catalog.list_with_problems(may_probe).await.ok()?;
    let entries = keep_under(all, &prefix).entries;
    let instances = map_in_slices(&entries, |entry| listing::overview_item(entry)).await;
    Some((instances.into(), problems))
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
