//! Reads the instances, drains and singletons of a status, as far as the client may read them.

use solder_api::Api;
use solder_api::auth::Caller;
use solder_api::overview::{key_conditions, stored};
use solder_auth::Need;
use solder_base::key_limits::KeyProblem;
use solder_base::time_slice::map_in_slices;
use solder_base::types::{Bytes, Error, KeyRange};
use solder_client::rpc::Condition;
use solder_service_runtime::{Drain, Listing, Query, SERVICES_PREFIX, SingletonState};

use super::{InstanceStatus, ServicesStatus};
use crate::api::{catalog, singletons};

/// Returns the problems of the read. With `may_probe`, a board that is cut off from the cluster
/// first probes the instances.
pub(super) async fn fill(
    api: &Api,
    caller: &Caller,
    may_probe: bool,
    status: &mut ServicesStatus,
) -> Vec<Condition> {
    let mut found = Vec::new();
    if let Ok(prefixes) = api.readable_under(caller, SERVICES_PREFIX.as_bytes()).await {
        match read_instances(api, &prefixes, may_probe).await {
            Ok((instances, problems)) => {
                status.services = Some(instances);
                found = key_conditions::collect(api, caller, &problems).await;
            }
            Err(error) => found.push(stored::incomplete(api, "services", &error)),
        }
    }

    status.drains = read_drains(api, caller).await;
    status.singletons = read_singletons(api, caller).await;
    found
}

/// Lists the instances whose keys begin with one of the `prefixes`.
pub async fn list_under(api: &Api, prefixes: &[Bytes]) -> Result<Listing, Error> {
    let listing = catalog(api).list(&Query::default()).await?;
    Ok(keep_under(listing, prefixes))
}

fn keep_under(mut listing: Listing, prefixes: &[Bytes]) -> Listing {
    listing.entries.retain(|entry| {
        let key = entry.id.key(&entry.board);
        prefixes.iter().any(|prefix| key.starts_with(prefix))
    });
    listing
}

async fn read_instances(
    api: &Api,
    prefixes: &[Bytes],
    may_probe: bool,
) -> Result<(Vec<InstanceStatus>, Vec<KeyProblem>), Error> {
    let (all, problems) = catalog(api).list_with_problems(may_probe).await?;
    let entries = keep_under(all, prefixes).entries;
    let instances =
        map_in_slices(&entries, |entry| InstanceStatus::probed(entry, catalog(api))).await;
    Ok((instances, problems))
}

async fn read_drains(api: &Api, caller: &Caller) -> Option<Vec<Drain>> {
    api.require(caller, Need::Read(KeyRange::prefix(SERVICES_PREFIX.as_bytes()))).await.ok()?;
    catalog(api).drains().await.ok()
}

async fn read_singletons(api: &Api, caller: &Caller) -> Option<Vec<SingletonState>> {
    singletons::authorize(api, caller).await.ok()?;
    singletons::read(api).await.ok()
}
