//! Reads the instances, drains and singletons of a status, as far as the client may read them.

use solder_api::Api;
use solder_api::auth::Caller;
use solder_api::overview::{key_conditions, stored};
use solder_api::status::ReadMode;
use solder_auth::Need;
use solder_base::key_limits::KeyProblem;
use solder_base::time_slice::map_in_slices;
use solder_base::types::{Bytes, Error, KeyRange};
use solder_client::rpc::Condition;
use solder_service_runtime::{Drain, SERVICES_PREFIX, SingletonState};

use super::instance::in_services_with_conditions;
use super::{InstanceStatus, ServicesStatus};
use crate::api::{catalog, singletons};

/// Returns the problems of the read. With `ReadMode::Probed`, a board that is cut off from the
/// cluster first probes the instances.
pub(super) async fn fill(
    api: &Api,
    caller: &Caller,
    mode: ReadMode<'_>,
    status: &mut ServicesStatus,
) -> Vec<Condition> {
    let mut found = Vec::new();
    if let Ok(prefixes) = api.readable_under(caller, SERVICES_PREFIX.as_bytes()).await {
        match read_instances(api, &prefixes, mode).await {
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

async fn read_instances(
    api: &Api,
    prefixes: &[Bytes],
    mode: ReadMode<'_>,
) -> Result<(Vec<InstanceStatus>, Vec<KeyProblem>), Error> {
    let may_probe = matches!(mode, ReadMode::Probed);
    let (all, problems) = catalog(api).list_with_problems(may_probe).await?;

    let mut entries = match mode {
        ReadMode::Conditions(boards) => in_services_with_conditions(&all.entries, boards),
        ReadMode::Probed | ReadMode::Latest => all.entries,
    };
    entries.retain(|entry| entry.is_under(prefixes));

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
