//! `endpoint health|status|hashkv` and `defrag`: commands that send a separate request to each
//! endpoint.
//!
//! With `--cluster`, the endpoints are the members' published URLs. Such a URL can be *misrouted*:
//! `localhost`, for example, may lead to another member. `Target::verify` detects that from the
//! member ID in the response, and `Target::relay` then reaches the member through its peers.

use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::{Args, Subcommand};
use serde::Serialize;
use solder_base::input::{SizeStyle, format_size};
use solder_base::signal::join_all;
use solder_base::system::act_as_owner;
use solder_base::types::append_reason;
use solder_client::client::ClientError;
use solder_client::rpc::conditions::FORMING;
use solder_client::rpc::{
    AlarmMember, AlarmRequest, Condition, ConditionsRequest, HashKVRequest, HashKVResponse,
    RangeRequest, RelayAction, StatusResponse,
};
use solder_datadir::offline;

use super::targets::{self, Target, TargetError};
use crate::output::print::{EndpointHealth, HealthFailure};
use crate::support::error::needs_diagnosis;
use crate::{
    CliError, CliResult, ErrorCode, Format, Output, Progress, Report, Response, Session, Status,
    progress, store,
};

#[derive(Args)]
pub(crate) struct EndpointArgs {
    /// Use all endpoints of the cluster, instead of only --endpoints.
    #[arg(long, global = true)]
    cluster: bool,
    #[command(subcommand)]
    command: EndpointCommand,
}

#[derive(Subcommand)]
enum EndpointCommand {
    /// Check that endpoints respond and can accept writes.
    Health,
    /// Show the status of endpoints.
    Status,
    /// Print a hash of the keys and their history
    ///
    /// Use the hash to compare members: all members with the same data have the same hash.
    Hashkv {
        /// Hash the history up to this revision. 0 includes all revisions.
        #[arg(long, default_value_t = 0)]
        rev: i64,
    },
}

#[derive(Args)]
pub(crate) struct DefragArgs {
    /// Defragment all endpoints of the cluster, instead of only --endpoints.
    #[arg(long)]
    cluster: bool,
    /// Defragment this data directory directly. Stop its server first.
    #[arg(long, value_name = "DIR", conflicts_with = "cluster")]
    pub(crate) data_dir: Option<PathBuf>,
}

pub(crate) async fn run(args: EndpointArgs, session: &Session) -> CliResult {
    let targets = targets::find(args.cluster, session).await?;
    match args.command {
        EndpointCommand::Health => health(&targets, session).await,
        EndpointCommand::Status => status(&targets, session).await,
        EndpointCommand::Hashkv { rev } => hash(&targets, rev, session).await,
    }
}

/// The result of `defrag`, with one item for each endpoint.
#[derive(Serialize)]
struct DefragReport(Vec<DefragmentedEndpoint>);

#[derive(Serialize)]
struct DefragmentedEndpoint {
    endpoint: String,
    /// Null if the member was defragmented.
    error: Option<String>,
}

impl Report for DefragReport {
    fn write_text(&self, output: &mut Output, _: Format) {
        for item in self.0.iter().filter(|item| item.error.is_none()) {
            output.line(format_args!("Finished defragmenting etcd member[{}]", item.endpoint));
        }
    }
}

/// The result of `defrag --data-dir`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct DefragmentedDirectory {
    data_dir: String,
    before_bytes: u64,
    after_bytes: u64,
}

impl Report for DefragmentedDirectory {
    fn write_text(&self, output: &mut Output, _: Format) {
        let before = format_size(self.before_bytes, SizeStyle::Etcdctl);
        let after = format_size(self.after_bytes, SizeStyle::Etcdctl);
        output.line(format_args!(
            "Finished defragmenting etcd data[{}]: {before} before, {after} now",
            self.data_dir
        ));
    }
}

/// The outcome of a request to one target.
struct Outcome<T> {
    /// How the output refers to the target.
    label: String,
    result: Result<T, TargetError>,
}

/// Returns the result of a request to the target's endpoint. If the endpoint is misrouted, calls
/// `relay` with the reason instead.
async fn or_relayed<T>(
    direct: Result<T, TargetError>,
    relay: impl AsyncFnOnce(TargetError) -> Result<T, TargetError>,
    target: &Target,
    session: &Session,
) -> Outcome<T> {
    let label = target.label(direct.as_ref().is_err_and(TargetError::is_misrouted), session);
    let result = match direct {
        Err(reason) if reason.is_misrouted() => relay(reason).await,
        direct => direct,
    };
    Outcome { label, result }
}

pub(crate) async fn defrag(args: DefragArgs, session: &Session) -> CliResult {
    if let Some(dir) = &args.data_dir {
        return session.etcdctl_text_printer().print(&defrag_offline(dir)?);
    }

    let mut results = Vec::new();
    let mut failed = None;
    for target in targets::find(args.cluster, session).await? {
        let Outcome { label, result } = defragment(&target, session).await;
        if let Err(reason) = &result {
            target.print_error(format_args!("defragment etcd member[{label}]"), reason);
            if let TargetError::Failed(error) | TargetError::Relayed(error) = reason {
                failed = Some(error.clone());
            }
        }

        let error = result.err().map(|reason| target.describe(&reason));
        results.push(DefragmentedEndpoint { endpoint: label, error });
    }

    let has_failed = results.iter().any(|item| item.error.is_some());
    session.etcdctl_text_printer().print(&DefragReport(results))?;
    if has_failed { Err(partial_failure(failed)) } else { Ok(()) }
}

/// The error of a command that has already printed each endpoint's failure. `failed` is the last
/// error of a request. Without it, a member's URL does not lead to the member.
fn partial_failure(failed: Option<ClientError>) -> CliError {
    match failed {
        Some(error) => CliError::other(&error).caused_by(error).json_only(),
        None => CliError::silent(Status::Error).with_code(ErrorCode::Unreachable),
    }
}

async fn defragment(target: &Target, session: &Session) -> Outcome<()> {
    let _progress = Progress::start(format_args!("defragmenting {}", target.name()));

    let client = session.client.for_endpoint(&target.endpoint);
    let direct = async {
        target.check_route(&client).await?;
        client.defragment().await.map(drop).map_err(TargetError::Failed)
    };

    let request = target.relay_request(RelayAction::Defragment, session);
    let relay = async |reason| target.relay(&request, reason, session).await.map(drop);
    or_relayed(direct.await, relay, target, session).await
}

fn defrag_offline(dir: &Path) -> CliResult<DefragmentedDirectory> {
    let _owner = act_as_owner(dir).map_err(|error| CliError::file(dir, &error))?;
    let data_dir = dir.display().to_string();
    let done = progress::during("defragmenting", || offline::defragment(dir)).map_err(|error| {
        CliError::other(format!("failed to defragment etcd data[{data_dir}] ({error})"))
    })?;

    Ok(DefragmentedDirectory {
        data_dir,
        before_bytes: done.before.file_bytes,
        after_bytes: done.after.file_bytes,
    })
}

async fn health(targets: &[Target], session: &Session) -> CliResult {
    // Check all endpoints concurrently, because an unresponsive endpoint takes long to time out.
    let mut results = join_all(targets.iter().map(|target| check_health(target, session))).await;

    // Boards with a problem come first. Endpoints from `--endpoints` keep their order.
    if !session.as_etcdctl && targets.iter().any(|target| target.member.is_some()) {
        results.sort_by_key(|health| health.failure.is_none());
    }

    session.print(&Response::EndpointHealth(&results))?;
    if session.style.format == Format::Simple {
        for EndpointHealth { endpoint, failure, .. } in &results {
            match failure {
                Some(HealthFailure::Unhealthy(error)) => {
                    errln!("{endpoint} is unhealthy: failed to commit proposal: {error}");
                }
                Some(HealthFailure::Skipped(reason) | HealthFailure::Down(reason)) => {
                    errln!("{reason}")
                }
                None => {}
            }
        }
    }

    let failures = results.iter().filter_map(|health| health.failure.as_ref());
    let misrouted =
        failures.clone().filter(|failure| matches!(failure, HealthFailure::Skipped(_))).count();
    match failures.count() {
        0 => Ok(()),
        unhealthy if unhealthy == misrouted => Err(CliError::other(format!(
            "{unhealthy} of {} endpoints cannot be checked from this machine",
            results.len()
        ))),
        _ => Err(CliError::other("unhealthy cluster").with_code(ErrorCode::Unhealthy)),
    }
}

/// An endpoint is healthy if the expected member completes a linearizable read, no alarm is active,
/// and the cluster no longer waits for its founding boards.
async fn check_health(target: &Target, session: &Session) -> EndpointHealth {
    let client = session.client.for_endpoint(&target.endpoint);

    // A member without a leader is unhealthy now, even if it gets one soon. This client
    // fails immediately in that case.
    let request = RangeRequest { key: b"health".into(), ..RangeRequest::default() };
    let started = Instant::now();
    let read = client.failing_without_leader().range(&request).await;
    let took = started.elapsed();

    let failure = match target.verify(&client, read, |read| &read.header).await {
        Ok(_) => match client.alarm(&AlarmRequest::default()).await {
            Ok(response) if response.alarms.is_empty() => {
                forming_error(&client.conditions().await.unwrap_or_default())
            }
            Ok(response) => alarm_error(&response.alarms),
            Err(_) => Some(HealthFailure::Unhealthy("Unable to fetch the alarm list".to_owned())),
        },
        // This response required consensus, so it counts as healthy.
        Err(TargetError::Failed(error)) if store::has_code(&error, store::PERMISSION_DENIED) => {
            None
        }
        Err(TargetError::Failed(error)) => {
            let reason = if needs_diagnosis(&error) { client.why().await } else { None };
            let diagnosed = reason.map(|reason| append_reason(&error.to_string(), &reason));
            Some(HealthFailure::Unhealthy(diagnosed.unwrap_or_else(|| target.explain(&error))))
        }
        Err(misrouted) => return check_relayed_health(target, misrouted, session).await,
    };

    let is_misrouted = false;
    EndpointHealth { endpoint: target.label(is_misrouted, session), took, failure }
}

/// Has the member run the same check itself.
async fn check_relayed_health(
    target: &Target,
    misrouted: TargetError,
    session: &Session,
) -> EndpointHealth {
    let request = target.relay_request(RelayAction::Health, session);
    let started = Instant::now();
    let response = target.relay(&request, misrouted, session).await;
    let took = started.elapsed();

    let failure = match response {
        Ok(response) => {
            alarm_error(&response.alarms).or_else(|| forming_error(&response.conditions))
        }
        Err(TargetError::Misrouted(reason)) => Some(HealthFailure::Skipped(reason)),
        Err(TargetError::Down(reason)) => Some(HealthFailure::Down(reason)),
        Err(failed) => Some(HealthFailure::Unhealthy(target.describe(&failed))),
    };

    let is_misrouted = true;
    EndpointHealth { endpoint: target.label(is_misrouted, session), took, failure }
}

/// Returns the reason if the cluster accepts reads but no writes because it still waits for its
/// founding boards.
fn forming_error(conditions: &[Condition]) -> Option<HealthFailure> {
    let forming = conditions.iter().find(|condition| condition.is(FORMING))?;
    Some(HealthFailure::Unhealthy(forming.to_string()))
}

/// Returns a failure if an alarm is active.
fn alarm_error(alarms: &[AlarmMember]) -> Option<HealthFailure> {
    if alarms.is_empty() {
        return None;
    }

    let mut message = "Active Alarm(s): ".to_owned();
    for active in alarms {
        message += active.alarm.name().unwrap_or("unknown");
        message.push(' ');
    }
    Some(HealthFailure::Unhealthy(message))
}

/// Queries the targets in turn and prints each failure. Returns the responses, and the last error
/// from a request that was actually sent.
async fn query_each<T>(
    targets: &[Target],
    what: &str,
    query: impl AsyncFn(&Target) -> Outcome<T>,
) -> (Vec<(String, T)>, Option<ClientError>) {
    let mut results = Vec::new();
    let mut failed = None;

    for target in targets {
        let Outcome { label, result } = query(target).await;
        match result {
            Ok(response) => results.push((label, response)),
            Err(reason) => {
                target.print_error(format_args!("get the {what} of endpoint {label}"), &reason);
                if let TargetError::Failed(error) | TargetError::Relayed(error) = reason {
                    failed = Some(error);
                }
            }
        }
    }
    (results, failed)
}

/// Returns a member's status and its conditions.
async fn query_status(
    target: &Target,
    session: &Session,
) -> Outcome<(StatusResponse, Vec<Condition>)> {
    let client = session.client.for_endpoint(&target.endpoint);
    let direct = async {
        let status = target.verify(&client, client.status().await, |status| &status.header).await?;
        if session.as_etcdctl {
            return Ok((status, Vec::new()));
        }

        // etcd has no such call.
        let response = client.call(&ConditionsRequest::default()).await.unwrap_or_default();
        Ok((status, response.conditions))
    };

    let request = target.relay_request(RelayAction::Status, session);
    let relay = async |reason| {
        let response = target.relay(&request, reason, session).await?;
        let conditions = if session.as_etcdctl { Vec::new() } else { response.conditions };
        Ok((response.status.unwrap_or_default(), conditions))
    };
    or_relayed(direct.await, relay, target, session).await
}

async fn query_hash(target: &Target, revision: i64, session: &Session) -> Outcome<HashKVResponse> {
    let client = session.client.for_endpoint(&target.endpoint);
    let direct = async {
        // Otherwise the local board would hash its keys once for every member.
        if target.is_ambiguous() {
            target.check_route(&client).await?;
        }
        let hash = client.hash_kv(&HashKVRequest { revision }).await;
        target.verify(&client, hash, |hash| &hash.header).await
    };

    let mut request = target.relay_request(RelayAction::HashKv, session);
    request.revision = revision;
    let relay = async |reason| {
        let response = target.relay(&request, reason, session).await;
        response.map(|response| response.hash.unwrap_or_default())
    };
    or_relayed(direct.await, relay, target, session).await
}

async fn status(targets: &[Target], session: &Session) -> CliResult {
    let query = async |target: &Target| query_status(target, session).await;
    let (results, failed) = query_each(targets, "status", query).await;
    let (statuses, conditions): (Vec<_>, Vec<_>) = results
        .into_iter()
        .map(|(endpoint, (status, conditions))| ((endpoint, status), conditions))
        .unzip();
    session.print(&Response::Status(&statuses))?;

    let shows_wear =
        !session.as_etcdctl && matches!(session.style.format, Format::Simple | Format::Table);
    for ((endpoint, status), conditions) in statuses.iter().zip(conditions) {
        for condition in conditions {
            errln!("{endpoint}: {condition}");
        }
        if shows_wear && let Some(wear) = &status.wear {
            errln!("{endpoint}: {}", wear.text);
        }
    }

    if statuses.len() == targets.len() { Ok(()) } else { Err(partial_failure(failed)) }
}

async fn hash(targets: &[Target], revision: i64, session: &Session) -> CliResult {
    let query = async |target: &Target| query_hash(target, revision, session).await;
    let (results, failed) = query_each(targets, "hash", query).await;
    session.print(&Response::Hashes(&results))?;

    match failed {
        Some(error) => Err(error.into()),
        None if results.len() < targets.len() => Err(partial_failure(None)),
        None => Ok(()),
    }
}
