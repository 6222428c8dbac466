//! `check perf`: measures puts and gets on a running cluster, and adds each board's figures from
//! its `/metrics`.
//!
//! The test writes one key, which is attached to a lease and named after it. So the key disappears
//! even if the command is killed. The report has no keys, values or credentials, so that users can
//! publish it.

use std::time::{Duration, Instant};

use clap::Subcommand;
use serde_json::{Value, json};
use solder_base::signal::join_all;
use solder_client::client::ClientError;
use solder_client::rpc::{
    LeaseRevokeRequest, Member, MemberListRequest, PutRequest, ResponseHeader,
};

use super::targets::{self, Target, TargetError};
use crate::{CliError, CliResult, Format, Output, Session, Status, store};

/// The limits of each of the two measurements. A put costs every board about 8 kB of SD card
/// writes.
const REQUESTS_MAX: usize = 100;
const DURATION_MAX: Duration = Duration::from_secs(5);

/// Outlasts both measurements, even if their last requests time out.
const LEASE_TTL_S: i64 = 30;

const ROUND_TRIPS: &str = "etcd_network_peer_round_trip_time_seconds";

/// The fields of a board that the table shows.
const COLUMNS: [&str; 8] =
    ["name", "role", "version", "model", "arch", "rss_kb", "sync_ms", "round_trip_ms"];

/// A board's metrics, or its row in the report if they are not available.
type Scraped = Result<String, Value>;

#[derive(Subcommand)]
pub(crate) enum CheckCommand {
    /// Measure latency, disk syncs, round trips and memory
    ///
    /// Writes a temporary key 100 times and reads it 100 times, for at most 5 s each. Paste the
    /// output into a bug report.
    Perf {
        /// Create the temporary key under this prefix.
        #[arg(long, default_value = "solder-check-perf/")]
        prefix: String,
    },
}

pub(crate) async fn run(
    CheckCommand::Perf { prefix }: CheckCommand,
    session: &Session,
) -> CliResult {
    let list = session.client.member_list(&MemberListRequest { linearizable: false }).await?;
    let (targets, members) = (targets::find(true, session).await?, &list.members);
    let scrape =
        || join_all(members.iter().map(|member| metrics(member, members, &targets, session)));
    let before = scrape().await;
    // This client fails immediately without a leader. If it may only read, it still measures gets.
    let client = session.client.impatient();
    let lease = store::grant(&client, LEASE_TTL_S).await;
    let id = lease.clone().unwrap_or(0);
    let key = format!("{prefix}{id:x}").into_bytes();
    let request = PutRequest { lease: id, ..store::put_request(key, &[b'x'; 256]) };
    let put = measure(async || client.put(lease.clone().map(|_| &request)?).await.map(drop)).await;
    let get = measure(async || store::get(&client, &request.key, 0).await.map(drop)).await;
    if lease.is_ok() && client.lease_revoke(&LeaseRevokeRequest { id }).await.is_err() {
        errln!("Warning: cannot delete the temporary key. It expires with its lease");
    }
    let pages = members.iter().zip(before).zip(scrape().await);
    let boards = Vec::from_iter(pages.map(|((member, before), after)| {
        after.map_or_else(
            |why| why,
            |page| figures(&before.unwrap_or_default(), &page, member, members),
        )
    }));
    let (version, via) =
        (env!("CARGO_PKG_VERSION"), name(members, list.header.map_or(0, |at| at.member_id)));
    let mut out = Output::new();
    if session.style.format == Format::Json {
        out.line(
            json!({ "version": version, "through": via, "put": put, "get": get, "boards": boards }),
        );
    } else {
        out.single_line(format_args!("solder {version}, one client through {via}"));
        out.line(format_args!("put: {}\nget: {}\n", text(&put), text(&get)));
        let mut rows = vec![COLUMNS.map(str::to_uppercase)];
        rows.extend(boards.iter().map(|board| COLUMNS.map(|field| text(&board[field]))));
        out.list(&rows, session.style.format);
        let notes =
            boards.iter().filter_map(|board| board["error"].as_str().or(board["skipped"].as_str()));
        notes.for_each(|note| out.single_line(note));
    }
    let has_failed = [&put, &get].into_iter().chain(&boards).any(|part| !part["error"].is_null());
    if has_failed { Err(CliError::silent(Status::Error)) } else { Ok(()) }
}

/// Sends one request after the other, and stops at the first error.
async fn measure(request: impl AsyncFn() -> Result<(), ClientError>) -> Value {
    let (started, mut sorted, mut report) = (Instant::now(), Vec::new(), json!({ "count": 0 }));
    while sorted.len() < REQUESTS_MAX && (sorted.is_empty() || started.elapsed() < DURATION_MAX) {
        let sent = Instant::now();
        if let Err(error) = request().await {
            report["error"] = error.to_string().into();
            break;
        }
        let took = ms(sent.elapsed().as_secs_f64());
        sorted.insert(sorted.partition_point(|other| *other < took), took);
        report = json!({ "count": sorted.len(), "median_ms": sorted[sorted.len() / 2], "slowest_ms": sorted.last() });
    }
    report
}

/// Converts seconds to milliseconds with two decimals.
fn ms(seconds: f64) -> f64 {
    (seconds * 1e5).round() / 100.0
}

fn name(members: &[Member], id: u64) -> String {
    let named = members.iter().find(|member| member.id == id && !member.name.is_empty());
    named.map_or_else(|| format!("{id:x}"), |member| member.name.clone())
}

fn text(value: &Value) -> String {
    let field = |(name, value)| format!("{name} {}", text(value));
    match value {
        Value::Null => "-".to_owned(),
        Value::Object(fields) => Vec::from_iter(fields.iter().map(field)).join(", "),
        value => value.as_str().map_or_else(|| value.to_string(), str::to_owned),
    }
}

/// Fetches a board's metrics from the first of its client URLs that works, or else reports why the
/// last URL failed.
async fn metrics(
    member: &Member,
    all: &[Member],
    targets: &[Target],
    session: &Session,
) -> Scraped {
    let name = name(all, member.id);
    let (mut field, mut why) =
        ("error", format!("{name} has no client URL. Check that it has started"));
    for target in
        targets.iter().filter(|target| target.member.as_ref().is_some_and(|m| m.id == member.id))
    {
        let client = session.client.of(&target.endpoint);
        let page = client.page("GET", "/metrics").await.map(|page| (responder(&page), page));
        (field, why) = match target.verify(&client, page, |(header, _)| header).await {
            Ok((_, page)) => return Ok(page),
            Err(TargetError::Failed(error)) => {
                ("error", format!("{name}: {}", target.explain(&error)))
            }
            Err(TargetError::Down(why)) => ("error", why),
            Err(TargetError::Misrouted(why)) => ("skipped", why),
        };
    }
    Err(json!({ "name": name, field: why }))
}

/// The value of a label in the first sample of a metric. An empty value counts as absent.
fn label<'a>(page: &'a str, metric: &str, label: &str) -> Option<&'a str> {
    let sample = page.lines().find(|line| line.starts_with(metric))?;
    sample.split_once(&format!("{label}=\""))?.1.split('"').next().filter(|value| !value.is_empty())
}

fn responder(page: &str) -> Option<ResponseHeader> {
    let member_id = u64::from_str_radix(label(page, "etcd_server_id", "server_id")?, 16).ok()?;
    Some(ResponseHeader { member_id, ..ResponseHeader::default() })
}

/// Extracts a board's figures from its metrics before and after the test. A figure that it does not
/// report is null.
fn figures(before: &str, page: &str, member: &Member, members: &[Member]) -> Value {
    let sample = |page: &str, name: &str| -> Option<f64> {
        page.lines().find_map(|row| row.strip_prefix(name)?.trim().parse().ok())
    };
    let mean_ms = |since: &str, name: &str, labels: &str| {
        let growth =
            |name: String| Some(sample(page, &name)? - sample(since, &name).unwrap_or(0.0));
        let count = growth(format!("{name}_count{labels}")).filter(|count| *count > 0.0)?;
        Some(ms(growth(format!("{name}_sum{labels}"))? / count))
    };
    // Members measure round trips too rarely for a mean over the test.
    let round_trip = |id| mean_ms("", ROUND_TRIPS, &format!("{{To=\"{id:x}\"}}"));
    let round_trips =
        members.iter().filter_map(|peer| Some((name(members, peer.id), round_trip(peer.id)?)));
    let role = if member.is_learner { "learner" } else { "voter" };
    json!({
        "name": name(members, member.id),
        "role": if sample(page, "etcd_server_is_leader") == Some(1.0) { "leader" } else { role },
        "version": label(page, "solder_build_info", "version"),
        "model": label(page, "solder_board_info", "model"),
        "arch": label(page, "solder_board_info", "arch"),
        "rss_kb": sample(page, "process_resident_memory_bytes").map(|bytes| bytes as u64 / 1000),
        "sync_ms": mean_ms(before, "etcd_disk_wal_fsync_duration_seconds", ""),
        "round_trip_ms": Value::from_iter(round_trips),
    })
}
