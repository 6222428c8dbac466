//! Reads the parts of a [`ClusterStatus`] that come from keys, as far as the client may read them.

use solder_base::key_limits::KeyProblem;
use solder_base::time_slice::map_in_slices;
use solder_base::types::{Bytes, Error, KeyRange, RangeRequest};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::STATUS_INCOMPLETE;
use solder_cluster::auth::Need;
use solder_mvcc::store::RecordRef;
use solder_service_runtime::{
    Drain, Listing, Query, SERVICES_PREFIX, SingletonState, TASK_ERRORS_PREFIX,
};

use super::{anonymous_clients, key_conditions};
use crate::auth::Caller;
use crate::rest::singletons;
use crate::status::{ClusterStatus, InstanceStatus, TaskFailure};
use crate::{Api, devices};

/// These limits keep the list of task failures to what fits on a screen.
const TASK_FAILURES_MAX: i64 = 20;
const TASK_REASON_BYTES_MAX: usize = 2000;

/// Returns a status with only the stored parts. Its conditions are the problems of the read itself.
///
/// With `may_probe`, a board that is cut off from the cluster first probes the service instances.
pub(super) async fn read_parts(
    api: &Api,
    caller: &Caller,
    may_probe: bool,
) -> Result<ClusterStatus, Error> {
    let mut status = ClusterStatus::default();
    let mut key_problems = Vec::new();

    let failures = task_failures(api).await?;
    if may_read_task_failures(api, caller).await {
        status.task_failures = Some(failures);
    }

    if let Ok(prefixes) = api.readable_under(caller, SERVICES_PREFIX.as_bytes()).await {
        match read_instances(api, &prefixes, may_probe).await {
            Ok((instances, problems)) => {
                status.services = Some(instances);
                key_problems.extend(problems);
            }
            Err(error) => status.conditions.push(incomplete(api, "services", &error)),
        }
    }
    status.drains = read_drains(api, caller).await;
    status.singletons = read_singletons(api, caller).await;

    match devices::list_statuses(api, caller).await {
        Ok((devices, problems)) => {
            status.devices = devices;
            key_problems.extend(problems);
        }
        Err(error) => status.conditions.push(incomplete(api, "devices", &error)),
    }

    status.conditions.extend(key_conditions::collect(api, caller, &key_problems).await);
    Ok(status)
}

/// Replaces the result of [`read_parts`].
pub(super) fn missing_parts(api: &Api, error: &Error) -> ClusterStatus {
    let conditions = vec![incomplete(api, "devices and services", error)];
    ClusterStatus { conditions, ..ClusterStatus::default() }
}

fn incomplete(api: &Api, missing: &str, error: &Error) -> Condition {
    let is_damaged = api.member.health().is_repairing();
    let details = match error {
        _ if is_damaged => format!("{missing} are not shown, because the storage is damaged"),
        Error::CatalogTooLarge => {
            format!("{missing} are not shown, because they exceed catalog-bytes-max")
        }
        _ => format!("{missing} are not shown, because the store cannot be read now ({error})"),
    };
    let fix = if !api.member.membership().is_alone() {
        "try again, or run `solder status` on another board"
    } else if is_damaged {
        "repair the storage first"
    } else {
        "try again"
    };
    STATUS_INCOMPLETE.with(details, fix).about_board(api.member.id(), api.member.name())
}

/// Lists the instances whose keys begin with one of the `prefixes`.
pub(crate) async fn list_under(api: &Api, prefixes: &[Bytes]) -> Result<Listing, Error> {
    let listing = api.catalog.list(&Query::default()).await?;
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
    let (all, problems) = api.catalog.list_with_problems(may_probe).await?;
    let entries = keep_under(all, prefixes).entries;
    let instances =
        map_in_slices(&entries, |entry| InstanceStatus::probed(entry, &api.catalog)).await;
    Ok((instances, problems))
}

async fn read_drains(api: &Api, caller: &Caller) -> Option<Vec<Drain>> {
    api.require(caller, Need::Read(KeyRange::prefix(SERVICES_PREFIX.as_bytes()))).await.ok()?;
    api.catalog.drains().await.ok()
}

async fn read_singletons(api: &Api, caller: &Caller) -> Option<Vec<SingletonState>> {
    singletons::authorize(api, caller).await.ok()?;
    singletons::read(api).await.ok()
}

/// Returns whether the client may read everything that the verdict depends on. The answer depends
/// only on its permissions, so it reveals nothing about the keys that it may not read.
pub(super) async fn may_read_all_parts(api: &Api, caller: &Caller) -> bool {
    let may_read = async |prefix: &str| {
        api.require(caller, Need::Read(KeyRange::prefix(prefix.as_bytes()))).await.is_ok()
    };

    may_read("devices/").await
        && may_read(SERVICES_PREFIX).await
        && singletons::authorize(api, caller).await.is_ok()
        && may_read_task_failures(api, caller).await
}

/// Returns whether the client may read task failures. Their messages may quote the value of any
/// key.
pub(crate) async fn may_read_task_failures(api: &Api, caller: &Caller) -> bool {
    let range = KeyRange::prefix(TASK_ERRORS_PREFIX.as_bytes());
    api.require(caller, Need::Read(range)).await.is_ok()
}

pub(crate) async fn task_failures(api: &Api) -> Result<Vec<TaskFailure>, Error> {
    let range = KeyRange::prefix(TASK_ERRORS_PREFIX.as_bytes());
    let request = RangeRequest { range, limit: TASK_FAILURES_MAX, ..RangeRequest::default() };
    let serializable = true;
    let reader = api.member.range(request, serializable).await?;

    let mut failures: Vec<_> = reader.filter_map(|row| Some(parse_task_failure(&row))).await?;
    failures.extend(anonymous_clients::locked_out_commands(api).await);
    Ok(failures)
}

/// A failure's key ends in `HOST/TASK`, and its value is the reason.
fn parse_task_failure(row: &RecordRef<'_>) -> TaskFailure {
    let name = String::from_utf8_lossy(&row.key[TASK_ERRORS_PREFIX.len()..]);
    let (host, task) = name.split_once('/').unwrap_or((&name, ""));
    let reason = &row.value[..row.value.len().min(TASK_REASON_BYTES_MAX)];

    TaskFailure {
        host: host.to_owned(),
        task: task.to_owned(),
        reason: String::from_utf8_lossy(reason).into_owned(),
    }
}
