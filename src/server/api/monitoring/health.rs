//! etcd's version and health endpoints: `/version`, `/health`, `/livez` and `/readyz`.

use solder_base::types::{AlarmKind, Error, KeyRange, RangeRequest};
use solder_client::rpc;
use solder_node::member::Status;

use crate::api::calls::alarm_type;
use crate::api::codec::query::{self, Query};
use crate::api::codec::text::{self, text_head};
use crate::api::codec::{ApiError, ApiResult, status};
use crate::api::routes::{Probe, ProbeCheck};
use crate::api::{Api, CLUSTER_VERSION, SERVER_VERSION};
use crate::http::{Closed, Exchange, ResponseHead};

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
        Probe::Health => health(api, &query, exchange).await,
        Probe::Livez(only) => run_checks(api, only, ProbeCheck::LIVEZ, &query, exchange).await,
        Probe::Readyz(only) => run_checks(api, only, ProbeCheck::READYZ, &query, exchange).await,
    }
}

/// Sends exactly etcd's body, because tools compare it. Solder's own version is in a header. The
/// cluster version is "not_decided" until all members have published their feature level. Level 1
/// corresponds to etcd 3.5.
async fn version(api: &Api, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    let cluster =
        if api.member.membership().cluster_level() == 0 { "not_decided" } else { CLUSTER_VERSION };
    let body = format!(r#"{{"etcdserver":"{SERVER_VERSION}","etcdcluster":"{cluster}"}}"#);
    let headers = &[("Solder-Version", env!("CARGO_PKG_VERSION"))];
    exchange.reply(text::json_head(headers), body.as_bytes()).await
}

/// Runs etcd's health checks in etcd's order: alarms, then the leader, then a read.
async fn health(api: &Api, query: &Query, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    let serializable = query.first("serializable") == Some("true");
    let excluded: Vec<&str> = query.all("exclude").collect();
    if let Some(reason) = failure_reason(api, &excluded, serializable).await {
        return unhealthy(exchange, &reason).await;
    }
    let head = ResponseHead {
        status: status::OK,
        content_type: "text/plain; charset=utf-8",
        headers: &[],
    };
    exchange.reply(head, br#"{"health":"true","reason":""}"#).await
}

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
    let error = probe_read(api, serializable).await.err()?;
    Some(format!("RANGE ERROR:{error}"))
}

/// Reads a single key.
async fn probe_read(api: &Api, serializable: bool) -> Result<(), Error> {
    let request =
        RangeRequest { range: KeyRange::single(b"health"), limit: 1, ..RangeRequest::default() };
    let mut reader = api.member.range(request, serializable).await?;
    reader.next().await.map(drop)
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
    let (mut report, mut is_healthy) = (String::new(), true);
    for check in selected {
        let name = check.name();
        let is_read = matches!(check, ProbeCheck::SerializableRead | ProbeCheck::LinearizableRead);
        // While the member is still replaying its log at startup, read checks pass for /livez and
        // fail for /readyz.
        let passed = match api.member.health().replay_status().filter(|_| is_read) {
            // The process is alive, and a restart would only repeat the startup.
            Some(_) if all == ProbeCheck::LIVEZ => Ok(()),
            Some(progress) => Err(ApiError::unknown(progress)),
            None => run_check(api, check).await,
        };
        match passed {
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

async fn run_check(api: &Api, check: ProbeCheck) -> ApiResult {
    let corrupt =
        |status: &Status| status.alarms.iter().any(|&(_, kind)| kind == AlarmKind::Corrupt);
    // If this member is known to be missing the cluster's changes, report why instead of attempting
    // the read.
    if check == ProbeCheck::LinearizableRead
        && !api.member.health().is_current()
        && let Some(reason) = api.member.health().explain_stale()
    {
        return Err(ApiError::unknown(reason));
    }
    let serializable = check == ProbeCheck::SerializableRead;
    match check {
        ProbeCheck::SerializableRead | ProbeCheck::LinearizableRead => {
            Ok(probe_read(api, serializable).await?)
        }
        ProbeCheck::DataCorruption if corrupt(&api.member.maintenance().status()) => {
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
