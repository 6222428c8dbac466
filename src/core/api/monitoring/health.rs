//! etcd's version and health endpoints: `/version`, `/debug/vars`, `/health`, `/livez` and
//! `/readyz`.
//!
//! A supervisor restarts a process whose `/livez` fails, and a load balancer avoids a server whose
//! `/readyz` fails. Both run a list of named checks. `/readyz/NAME` runs only one check, and
//! `?exclude=NAME` skips one.

use rustix::process::{Resource, getrlimit};
use solder_base::types::{AlarmKind, Error, KeyRange, RangeRequest};
use solder_client::rpc;
use solder_http::{Closed, Exchange, ResponseHead};

use crate::calls::alarm_type;
use crate::codec::query::{self, Query};
use crate::codec::text::{self, text_head};
use crate::codec::{ApiError, ApiResult, status};
use crate::routes::{Probe, ProbeCheck};
use crate::{Api, CLUSTER_VERSION, SERVER_VERSION};

pub(crate) async fn handle(
    api: &Api,
    probe: Probe,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    if exchange.method() != "GET" {
        return text::method_not_allowed(exchange, "GET").await;
    }

    let query = query::parse_lenient(exchange.query());
    match probe {
        Probe::Version => version(api, exchange).await,
        Probe::DebugVars => debug_vars(exchange).await,
        Probe::Health => health(api, &query, exchange).await,
        Probe::Livez(only) => run_checks(api, only, ProbeCheck::LIVEZ, &query, exchange).await,
        Probe::Readyz(only) => run_checks(api, only, ProbeCheck::READYZ, &query, exchange).await,
    }
}

/// Sends exactly etcd's body, because tools compare it. Solder's own version is in a header. The
/// cluster version is "not_decided" until all members have published their feature level, the
/// version of Solder's protocol that they support. After that it is always `CLUSTER_VERSION`.
async fn version(api: &Api, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    let is_decided = api.member.membership().cluster_level() > 0;
    let cluster = if is_decided { CLUSTER_VERSION } else { "not_decided" };
    let body = format!(
        r#"{{"etcdserver":"{SERVER_VERSION}","etcdcluster":"{cluster}","storage":"{CLUSTER_VERSION}"}}"#
    );

    let headers = &[("Solder-Version", env!("CARGO_PKG_VERSION"))];
    exchange.reply(text::json_head(headers), body.as_bytes()).await
}

/// Unlike etcd, omits the command line, which can contain an invitation or a password.
async fn debug_vars(exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let body = format!(r#"{{"file_descriptor_limit":{limit}}}"#);
    exchange.reply(text::json_head(&[]), body.as_bytes()).await
}

/// Runs etcd's health checks in etcd's order: alarms, then the leader, then a read.
async fn health(api: &Api, query: &Query, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    let serializable = query.first("serializable") == Some("true");
    let excluded: Vec<&str> = query.all("exclude").collect();
    let failure = failure_reason(api, &excluded, serializable).await;
    api.probe_counters.count_health(failure.is_none());
    if let Some(reason) = failure {
        return unhealthy(exchange, &reason).await;
    }

    let head = ResponseHead {
        status: status::OK,
        content_type: "text/plain; charset=utf-8",
        headers: &[],
    };
    exchange.reply(head, br#"{"health":"true","reason":""}"#).await
}

/// Sends the response of a failed `/health`.
pub(crate) async fn unhealthy(exchange: &mut Exchange<'_>, reason: &str) -> Result<(), Closed> {
    let mut body = br#"{"health":"false","reason":"#.to_vec();
    rpc::text(&mut body, reason);
    body.extend_from_slice(b"}\n");
    exchange.reply(text_head(status::UNAVAILABLE), &body).await
}

async fn failure_reason(api: &Api, excluded: &[&str], serializable: bool) -> Option<String> {
    let status = api.member.maintenance().status();
    let mut alarms = status.alarms.iter().filter_map(|&(_, kind)| alarm_type(kind).name());
    if let Some(name) = alarms.find(|name| !excluded.contains(name)) {
        return Some(format!("ALARM {name}"));
    }

    if !serializable && status.leader.is_none() {
        return Some("RAFT NO LEADER".to_owned());
    }

    if !serializable && let Some(condition) = api.member.health().hung_disk_condition() {
        return Some(condition.details);
    }

    match probe_read(api, serializable).await {
        Ok(()) => None,
        Err(error) => Some(format!("RANGE ERROR:{error}")),
    }
}

/// Reads a single key. `keys_only` bypasses the cache of hot keys, which would hide a stuck store.
async fn probe_read(api: &Api, serializable: bool) -> Result<(), Error> {
    let request = RangeRequest {
        range: KeyRange::single(b"health"),
        keys_only: true,
        ..RangeRequest::default()
    };
    let mut reader = api.member.range(request, serializable).await?;
    reader.next().await?;
    Ok(())
}

/// Handles /livez and /readyz, or one of their checks.
async fn run_checks(
    api: &Api,
    only: Option<ProbeCheck>,
    all: &[ProbeCheck],
    query: &Query,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    let excluded: Vec<&str> = query.all("exclude").collect();
    let selected = all.iter().copied().filter(|check| match only {
        Some(only) => *check == only,
        None => !excluded.contains(&check.name()),
    });
    let is_livez = all == ProbeCheck::LIVEZ;
    let probe = if is_livez { "livez" } else { "readyz" };

    let mut report = String::new();
    let mut is_healthy = true;
    for check in selected {
        let name = check.name();
        let result = run_check(api, check, is_livez).await;
        api.probe_counters.count_check(probe, name, result.is_ok());

        match result {
            Ok(()) => report += &format!("[+]{name} ok\n"),
            Err(error) => {
                is_healthy = false;
                report += &format!("[-]{name} failed: {}\n", api.explain(error).text());
            }
        }
    }

    if !is_healthy {
        report.push('\n');
        return exchange.reply(text_head(status::UNAVAILABLE), report.as_bytes()).await;
    }

    let verbose = query.first("verbose").is_some();
    let text = if verbose { report + "ok\n" } else { "ok\n".to_owned() };
    exchange.reply(text_head(status::OK), text.as_bytes()).await
}

async fn run_check(api: &Api, check: ProbeCheck, is_livez: bool) -> ApiResult {
    match check {
        ProbeCheck::SerializableRead | ProbeCheck::LinearizableRead => {
            let serializable = check == ProbeCheck::SerializableRead;
            check_read(api, serializable, is_livez).await
        }
        ProbeCheck::DataCorruption if api.member.health().is_repairing() => {
            Err(Error::NotReady.into())
        }
        ProbeCheck::DataCorruption if has_corruption_alarm(api) => {
            Err(ApiError::unknown("alarm activated: CORRUPT"))
        }
        // If the cluster chooses its voters automatically, a learner serves every request and
        // passes this check.
        ProbeCheck::NonLearner if api.member.rejects_clients() => {
            Err(ApiError::unknown("not supported for learner"))
        }
        ProbeCheck::DataCorruption | ProbeCheck::NonLearner => Ok(()),
    }
}

async fn check_read(api: &Api, serializable: bool, is_livez: bool) -> ApiResult {
    // A restart does not repair a store, and would interrupt this board's devices.
    if is_livez && api.member.health().is_repairing() {
        return Ok(());
    }

    // While the member replays its WAL at startup, it is alive but not ready. A restart would only
    // repeat the replay.
    if let Some(progress) = api.member.health().replay_status() {
        return if is_livez { Ok(()) } else { Err(ApiError::unknown(progress)) };
    }

    // If this member is known to be missing the cluster's changes, report why instead of attempting
    // the read.
    if !serializable
        && !api.member.health().is_current()
        && let Some(reason) = api.member.health().explain_stale()
    {
        return Err(ApiError::unknown(reason));
    }

    Ok(probe_read(api, serializable).await?)
}

fn has_corruption_alarm(api: &Api) -> bool {
    let status = api.member.maintenance().status();
    status.alarms.iter().any(|&(_, kind)| kind == AlarmKind::Corrupt)
}
