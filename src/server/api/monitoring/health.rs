//! etcd's version and health endpoints: `/version`, `/health`, `/livez` and `/readyz`.

use solder_base::types::{AlarmKind, Error, KeyRange, RangeRequest};
use solder_client::rpc;
use solder_node::member::Status;

use crate::{
    api::{
        Api, CLUSTER_VERSION, SERVER_VERSION,
        calls::alarm_type,
        forms::{
            Refusal,
            query::{self, Query},
            status,
            text::{self, text_head},
        },
        routes::{Check, Page},
    },
    http::{Closed, Exchange, Head},
};

pub(crate) async fn handle(api: &Api, page: Page, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    if exchange.method() != "GET" {
        return text::method_not_allowed(exchange, "GET").await;
    }
    let query = query::lenient(exchange.query());
    match page {
        Page::Version => version(api, exchange).await,
        Page::Health => health(api, &query, exchange).await,
        Page::Livez(only) => checks(api, only, Check::LIVEZ, &query, exchange).await,
        Page::Readyz(only) => checks(api, only, Check::READYZ, &query, exchange).await,
    }
}

/// Sends exactly etcd's body, because tools compare it. Solder's own version is in a header. The cluster version is
/// "not_decided" until all members have published their feature level. Level 1 corresponds to etcd 3.5.
async fn version(api: &Api, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    let cluster = if api.member.membership().cluster_level() == 0 { "not_decided" } else { CLUSTER_VERSION };
    let body = format!(r#"{{"etcdserver":"{SERVER_VERSION}","etcdcluster":"{cluster}"}}"#);
    let headers = &[("Solder-Version", env!("CARGO_PKG_VERSION"))];
    exchange.reply(text::json_head(headers), body.as_bytes()).await
}

/// Runs etcd's health checks in etcd's order: alarms, then the leader, then a read.
async fn health(api: &Api, query: &Query, exchange: &mut Exchange<'_>) -> Result<(), Closed> {
    let serializable = query.first("serializable") == Some("true");
    let excluded: Vec<&str> = query.all("exclude").collect();
    if let Some(reason) = sickness(api, &excluded, serializable).await {
        return unhealthy(exchange, &reason).await;
    }
    let head = Head { status: status::OK, content_type: "text/plain; charset=utf-8", headers: &[] };
    exchange.reply(head, br#"{"health":"true","reason":""}"#).await
}

pub(crate) async fn unhealthy(exchange: &mut Exchange<'_>, reason: &str) -> Result<(), Closed> {
    let mut body = br#"{"health":"false","reason":"#.to_vec();
    rpc::text(&mut body, reason);
    body.extend_from_slice(b"}\n");
    exchange.reply(text_head(status::UNAVAILABLE), &body).await
}

async fn sickness(api: &Api, excluded: &[&str], serializable: bool) -> Option<String> {
    let status = match api.member.maintenance().status().await {
        Ok(status) => status,
        Err(error) => return Some(format!("RANGE ERROR:{error}")),
    };
    let mut alarms = status.alarms.iter().filter_map(|&(_, kind)| alarm_type(kind).name());
    if let Some(name) = alarms.find(|name| !excluded.contains(name)) {
        return Some(format!("ALARM {name}"));
    }
    if !serializable && status.leader.is_none() {
        return Some("RAFT NO LEADER".to_owned());
    }
    let error = read(api, serializable).await.err()?;
    Some(format!("RANGE ERROR:{error}"))
}

/// Reads a single key.
async fn read(api: &Api, serializable: bool) -> Result<(), Error> {
    let request = RangeRequest { range: KeyRange::single(b"health"), limit: 1, ..RangeRequest::default() };
    let mut reader = api.member.range(request, serializable).await?;
    reader.next().await.map(drop)
}

/// Handles /livez and /readyz, or one of their checks.
async fn checks(
    api: &Api,
    only: Option<Check>,
    all: &[Check],
    query: &Query,
    exchange: &mut Exchange<'_>,
) -> Result<(), Closed> {
    let excluded: Vec<&str> = query.all("exclude").collect();
    let asked = all.iter().copied().filter(|check| match only {
        Some(only) => *check == only,
        None => !excluded.contains(&check.name()),
    });
    let (mut list, mut good) = (String::new(), true);
    for check in asked {
        let name = check.name();
        let is_read = matches!(check, Check::SerializableRead | Check::LinearizableRead);
        let passed = match api.member.health().starting().filter(|_| is_read) {
            // The process is alive, and a restart would only repeat the startup.
            Some(_) if all == Check::LIVEZ => Ok(()),
            Some(progress) => Err(Refusal::unknown(progress)),
            None => passes(api, check).await,
        };
        match passed {
            Ok(()) => list += &format!("[+]{name} ok\n"),
            Err(refusal) => {
                good = false;
                list += &format!("[-]{name} failed: {}\n", api.explain(refusal).text());
            }
        }
    }
    if !good {
        list.push('\n');
        return exchange.reply(text_head(status::UNAVAILABLE), list.as_bytes()).await;
    }
    let verbose = query.first("verbose").is_some();
    let text = if verbose { list + "ok\n" } else { "ok\n".to_owned() };
    exchange.reply(text_head(status::OK), text.as_bytes()).await
}

async fn passes(api: &Api, check: Check) -> Result<(), Refusal> {
    let corrupt = |status: &Status| status.alarms.iter().any(|&(_, kind)| kind == AlarmKind::Corrupt);
    if check == Check::LinearizableRead
        && !api.member.health().is_current()
        && let Some(why) = api.member.health().why_stale()
    {
        return Err(Refusal::unknown(why.to_string()));
    }
    match check {
        Check::SerializableRead => Ok(read(api, true).await?),
        Check::LinearizableRead => Ok(read(api, false).await?),
        Check::DataCorruption if corrupt(&api.member.maintenance().status().await?) => {
            Err(Refusal::unknown("alarm activated: CORRUPT".to_owned()))
        }
        // If the cluster chooses its voters automatically, a learner serves every request and passes this check.
        Check::NonLearner if api.member.only_listens() => {
            Err(Refusal::unknown("not supported for learner".to_owned()))
        }
        Check::DataCorruption | Check::NonLearner => Ok(()),
    }
}
