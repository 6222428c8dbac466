//! Reads the parts of a [`ClusterStatus`] that come from keys, as far as the client may read them.

use solder_auth::Need;
use solder_base::types::{Error, KeyRange, RangeRequest, TASK_ERRORS_PREFIX};
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::STATUS_INCOMPLETE;
use solder_mvcc::store::RecordRef;

use super::{anonymous_clients, mirrors};
use crate::Api;
use crate::auth::Caller;
use crate::status::{ClusterStatus, ReadMode, TaskFailure};

/// These limits keep the list of task failures to what fits on a screen.
const TASK_FAILURES_MAX: i64 = 20;
const TASK_REASON_BYTES_MAX: usize = 2000;

/// Returns a status with only the stored parts. Its conditions are the problems of the read itself.
pub(super) async fn read_parts(
    api: &Api,
    caller: &Caller,
    mode: ReadMode<'_>,
) -> Result<ClusterStatus, Error> {
    let mut status = unread_status(api);

    let failures = task_failures(api).await?;
    if may_read_task_failures(api, caller).await {
        status.task_failures = Some(failures);
        status.conditions.extend(mirrors::silent(api).await?);
    }

    for part in &mut status.parts {
        status.conditions.extend(part.read(api, caller, mode).await);
    }
    Ok(status)
}

/// Replaces the result of [`read_parts`].
pub(super) fn missing_parts(api: &Api, error: &Error) -> ClusterStatus {
    let conditions = vec![incomplete(api, "devices and services", error)];
    ClusterStatus { conditions, ..unread_status(api) }
}

fn unread_status(api: &Api) -> ClusterStatus {
    let parts = api.extensions.iter().filter_map(|extension| extension.status_part()).collect();
    ClusterStatus { parts, ..ClusterStatus::default() }
}

/// Reports that a status lacks the subjects that `missing` names, such as "devices".
pub fn incomplete(api: &Api, missing: &str, error: &Error) -> Condition {
    let is_damaged = api.member.health().is_repairing();
    let details = match error {
        _ if is_damaged => format!("{missing} are not shown, because the storage is damaged"),
        Error::CatalogTooLarge => {
            format!("{missing} are not shown, because they exceed catalog-bytes-max")
        }
        _ => format!("{missing} are not shown, because the store cannot be read now ({error})"),
    };
    let fix = if !api.member.membership().is_alone() {
        STATUS_INCOMPLETE.fix()
    } else if is_damaged {
        "repair the storage first"
    } else {
        "try again"
    };
    STATUS_INCOMPLETE.with(details, fix).about_board(api.member.id(), api.member.name())
}

/// Returns whether the client may read everything that the verdict depends on. The answer depends
/// only on its permissions, so it reveals nothing about the keys that it may not read.
pub(super) async fn may_read_all(api: &Api, caller: &Caller, status: &ClusterStatus) -> bool {
    for prefix in status.parts.iter().flat_map(|part| part.prefixes()) {
        if api.require(caller, Need::Read(KeyRange::prefix(prefix.as_bytes()))).await.is_err() {
            return false;
        }
    }
    may_read_task_failures(api, caller).await
}

/// Returns whether the client may read task failures. Their messages may quote the value of any
/// key.
pub async fn may_read_task_failures(api: &Api, caller: &Caller) -> bool {
    let range = KeyRange::prefix(TASK_ERRORS_PREFIX.as_bytes());
    api.require(caller, Need::Read(range)).await.is_ok()
}

pub async fn task_failures(api: &Api) -> Result<Vec<TaskFailure>, Error> {
    let range = KeyRange::prefix(TASK_ERRORS_PREFIX.as_bytes());
    let request = RangeRequest { range, limit: TASK_FAILURES_MAX, ..RangeRequest::default() };
    let serializable = true;
    let reader = api.member.range(request, serializable).await?;

    let mut failures: Vec<_> = reader.filter_map(|row| Some(parse_task_failure(&row))).await?;
    failures.extend(anonymous_clients::locked_out_commands(api).await);
    Ok(failures)
}

/// A failure's key ends in `BOARD/TASK`, and its value is the reason.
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
