//! `check perf`: measures puts and gets on a running cluster, and adds each board's figures from
//! its `/metrics`.
//!
//! The test writes one key, which is attached to a lease and named after it. So the key disappears
//! even if the command is killed. The report has no keys, values or credentials, so that users can
//! publish it.

use std::time::{Duration, Instant};

use clap::Subcommand;
use serde::Serialize;
use serde_json::{Value, json};
use solder_base::input::natural_order;
use solder_base::signal::join_all;
use solder_client::client::ClientError;
use solder_client::rpc::{LeaseRevokeRequest, Member, PutRequest, RelayAction, ResponseHeader};

use super::targets::{self, Target, TargetError};
use crate::{CliError, CliResult, ErrorCode, Format, Output, Report, Session, Status, store};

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

/// Why a board's metrics are missing from the report. Each variant holds the explanation to print.
enum NoMetrics {
    Failed(String),
    /// The board cannot be reached from this machine, which does not fail the check.
    Skipped(String),
}

#[derive(Serialize)]
struct PerfReport {
    version: &'static str,
    /// The name of the board that served the requests.
    #[serde(rename = "through")]
    via: String,
    put: Value,
    get: Value,
    boards: Vec<Value>,
}

impl PerfReport {
    fn has_errors(&self) -> bool {
        let mut parts = [&self.put, &self.get].into_iter().chain(&self.boards);
        parts.any(|part| !part["error"].is_null())
    }
}

impl Report for PerfReport {
    fn write_text(&self, out: &mut Output, format: Format) {
        let PerfReport { version, via, put, get, boards } = self;
        out.single_line(format_args!("solder {version}, one client through {via}"));
        out.line(format_args!("put: {}\nget: {}\n", format_value(put), format_value(get)));

        let mut rows = vec![COLUMNS.map(str::to_uppercase)];
        rows.extend(boards.iter().map(|board| COLUMNS.map(|field| format_value(&board[field]))));
        out.list(&rows, format);

        for board in boards {
            if let Some(note) = board["error"].as_str().or(board["skipped"].as_str()) {
                out.single_line(note);
            }
        }
    }
}

#[derive(Subcommand)]
pub(crate) enum CheckCommand {
    /// Measure latency, disk syncs, round trips and memory
    ///
    /// Writes a temporary key 100 times and reads it 100 times, for at most 5 s each. The values
    /// have 256 bytes, and the reads are linearizable. Watchers see the puts, which stay in the
    /// history until the next compaction. If you interrupt the command, the key expires after 30 s.
    ///
    /// MODEL comes from the board's device tree, so a PC has none. RSS_KB is the server's resident
    /// memory, including shared pages, in units of 1000 bytes. SYNC_MS is the mean time to write
    /// and sync the WAL during the test. ROUND_TRIP_MS is the mean round trip to each member since
    /// the server started, so an earlier outage can raise it.
    ///
    /// Paste the output into a bug report. It contains no keys, values or credentials, but an error
    /// may contain a board's address. The exit status is 1 if a request failed or a board is
    /// unreachable.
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
    let mut list = session.client.known_members().await?;
    list.members.sort_by(|left, right| natural_order(&left.name, &right.name));
    let members = &list.members;
    let whole_cluster = true;
    let targets = targets::find(whole_cluster, session).await?;
    let scrape =
        || join_all(members.iter().map(|member| fetch_metrics(member, members, &targets, session)));

    let before = scrape().await;
    let (put, get) = measure_puts_and_gets(&prefix, session).await;
    let after = scrape().await;

    let mut boards = Vec::new();
    for ((member, before), after) in members.iter().zip(before).zip(after) {
        let name = member_name(members, member.id);
        boards.push(match after {
            Ok(metrics) => figures(&before.unwrap_or_default(), &metrics, member, members),
            Err(NoMetrics::Failed(reason)) => json!({ "name": name, "error": reason }),
            Err(NoMetrics::Skipped(reason)) => json!({ "name": name, "skipped": reason }),
        });
    }

    // Boards with a problem come first.
    boards.sort_by_key(|board| board["error"].is_null());

    let via = member_name(members, list.header.map_or(0, |header| header.member_id));
    let report = PerfReport { version: env!("CARGO_PKG_VERSION"), via, put, get, boards };
    session.printer().print(&report)?;

    if report.has_errors() {
        return Err(CliError::silent(Status::Error).with_code(ErrorCode::Unhealthy));
    }
    Ok(())
}

async fn measure_puts_and_gets(prefix: &str, session: &Session) -> (Value, Value) {
    // This client fails immediately without a leader. If it may only read, it still measures gets.
    let client = session.client.failing_without_leader();
    let lease = store::grant(&client, LEASE_TTL_S).await;
    let id = lease.clone().unwrap_or(0);
    let key = format!("{prefix}{id:x}").into_bytes();
    let request = PutRequest { lease: id, ..store::put_request(key, &[b'x'; 256]) };

    let put = match &lease {
        Ok(_) => measure(async || client.put(&request).await.map(drop)).await,
        Err(error) => json!({ "count": 0, "error": error.to_string() }),
    };
    let get = measure(async || store::get(&client, &request.key, 0).await.map(drop)).await;

    if lease.is_ok() && client.lease_revoke(&LeaseRevokeRequest { id }).await.is_err() {
        errln!("Warning: cannot delete the temporary key. It expires with its lease");
    }
    (put, get)
}

/// Sends one request after the other, and stops at the first error.
async fn measure(request: impl AsyncFn() -> Result<(), ClientError>) -> Value {
    let started = Instant::now();
    let mut latencies_ms = Vec::new();
    let mut error = None;

    while latencies_ms.len() < REQUESTS_MAX && error.is_none() {
        let sent = Instant::now();
        match request().await {
            Ok(()) => latencies_ms.push(ms(sent.elapsed().as_secs_f64())),
            Err(failure) => error = Some(failure),
        }
        if started.elapsed() >= DURATION_MAX {
            break;
        }
    }

    latencies_ms.sort_by(f64::total_cmp);
    let mut report = json!({ "count": latencies_ms.len() });
    if let Some(&slowest) = latencies_ms.last() {
        report["median_ms"] = latencies_ms[latencies_ms.len() / 2].into();
        report["slowest_ms"] = slowest.into();
    }
    if let Some(error) = error {
        report["error"] = error.to_string().into();
    }
    report
}

/// Converts seconds to milliseconds with two decimals.
fn ms(seconds: f64) -> f64 {
    (seconds * 1e5).round() / 100.0
}

fn member_name(members: &[Member], id: u64) -> String {
    let named = members.iter().find(|member| member.id == id && !member.name.is_empty());
    named.map_or_else(|| format!("{id:x}"), |member| member.name.clone())
}

fn format_value(value: &Value) -> String {
    let field = |(name, value)| format!("{name} {}", format_value(value));
    match value {
        Value::Null => "-".to_owned(),
        Value::Object(fields) => Vec::from_iter(fields.iter().map(field)).join(", "),
        Value::String(text) => text.clone(),
        value => value.to_string(),
    }
}

/// Fetches a board's metrics from the first of its client URLs that works, or else reports why the
/// last URL failed.
async fn fetch_metrics(
    member: &Member,
    all: &[Member],
    targets: &[Target],
    session: &Session,
) -> Result<String, NoMetrics> {
    let name = member_name(all, member.id);
    let is_own = |target: &&Target| target.member.as_ref().is_some_and(|own| own.id == member.id);
    let mut failure =
        NoMetrics::Failed(format!("{name} has no client URL. Check that it has started"));

    for target in targets.iter().filter(is_own) {
        failure = match fetch_target_metrics(target, session).await {
            Ok(metrics) => return Ok(metrics),
            Err(TargetError::Down(reason)) => NoMetrics::Failed(reason),
            Err(TargetError::Misrouted(reason)) => NoMetrics::Skipped(reason),
            Err(failed) => NoMetrics::Failed(format!("{name}: {}", target.describe(&failed))),
        };
    }
    Err(failure)
}

/// Fetches the metrics from the target's endpoint, or through its peers if the endpoint leads to
/// another board.
async fn fetch_target_metrics(target: &Target, session: &Session) -> Result<String, TargetError> {
    let client = session.client.for_endpoint(&target.endpoint);
    let direct = async {
        // Otherwise the local board would collect its metrics once for every member.
        if target.is_ambiguous() {
            target.check_route(&client).await?;
        }
        let page = client.request_text("GET", "/metrics").await;
        let page = page.map(|metrics| (responder_header(&metrics), metrics));
        target.verify(&client, page, |(header, _)| header).await
    };

    match direct.await {
        Ok((_, metrics)) => Ok(metrics),
        Err(reason) if reason.is_misrouted() => {
            let request = target.relay_request(RelayAction::Metrics, session);
            Ok(target.relay(&request, reason, session).await?.metrics)
        }
        Err(reason) => Err(reason),
    }
}

/// The value of a label in the first sample of a metric. An empty value counts as absent.
fn label<'a>(metrics: &'a str, metric: &str, label: &str) -> Option<&'a str> {
    let sample = metrics.lines().find(|line| line.starts_with(metric))?;
    let (_, rest) = sample.split_once(&format!("{label}=\""))?;
    rest.split('"').next().filter(|value| !value.is_empty())
}

/// Builds the header from which `Target::verify` learns who responded. A published URL such as
/// `localhost` can lead to another board.
fn responder_header(metrics: &str) -> Option<ResponseHeader> {
    let member_id = u64::from_str_radix(label(metrics, "etcd_server_id", "server_id")?, 16).ok()?;
    Some(ResponseHeader { member_id, ..ResponseHeader::default() })
}

/// Returns the value on the line of `series`, which is a metric's name with its labels.
fn sample(metrics: &str, series: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(series)?.trim().parse().ok())
}

/// Returns the mean of the durations that a histogram has recorded between two readings of
/// `/metrics`, or `None` if it has recorded none. Its `_sum` and `_count` are running totals.
fn mean_ms(before: &str, after: &str, histogram: &str, labels: &str) -> Option<f64> {
    let growth = |suffix: &str| {
        let series = format!("{histogram}_{suffix}{labels}");
        Some(sample(after, &series)? - sample(before, &series).unwrap_or(0.0))
    };

    let count = growth("count").filter(|count| *count > 0.0)?;
    Some(ms(growth("sum")? / count))
}

/// Extracts a board's figures from its metrics before and after the test. A figure that it does not
/// report is null.
fn figures(before: &str, after: &str, member: &Member, members: &[Member]) -> Value {
    // Members measure round trips too rarely for a mean over the test. An empty first reading gives
    // the mean since the member started.
    let round_trip = |id| mean_ms("", after, ROUND_TRIPS, &format!("{{To=\"{id:x}\"}}"));
    let round_trips = members
        .iter()
        .filter_map(|peer| Some((member_name(members, peer.id), round_trip(peer.id)?)));

    let role = if member.is_learner { "learner" } else { "voter" };
    json!({
        "name": member_name(members, member.id),
        "role": if sample(after, "etcd_server_is_leader") == Some(1.0) { "leader" } else { role },
        "version": label(after, "solder_build_info", "version"),
        "model": label(after, "solder_board_info", "model"),
        "arch": label(after, "solder_board_info", "arch"),
        "rss_kb": sample(after, "process_resident_memory_bytes").map(|bytes| bytes as u64 / 1000),
        "sync_ms": mean_ms(before, after, "etcd_disk_wal_fsync_duration_seconds", ""),
        "round_trip_ms": Value::from_iter(round_trips),
    })
}
