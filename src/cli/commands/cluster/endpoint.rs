//! `endpoint health|status|hashkv` and `defrag`: commands that send a separate request to each
//! endpoint.
//!
//! With `--cluster`, the endpoints are the members' published URLs. Such a URL can be *misrouted*:
//! `localhost`, for example, may lead to another member. `Target::verify` detects that from the
//! member ID in the response.

use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::{Args, Subcommand};
use solder_base::input::{SizeStyle, format_size};
use solder_base::signal::join_all;
use solder_base::types::append_reason;
use solder_client::client::{Client, ClientError};
use solder_client::rpc::conditions::FORMING;
use solder_client::rpc::{AlarmRequest, HashKVRequest, RangeRequest, ResponseHeader};
use solder_node::startup;

use super::targets::{self, Target, TargetError};
use crate::output::print::{EndpointHealth, HealthFailure};
use crate::support::error::needs_diagnosis;
use crate::{
    CliError, CliResult, Format, Progress, Response, Session, Status, print_line, progress, store,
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

pub(crate) async fn defrag(args: DefragArgs, session: &Session) -> CliResult {
    if let Some(dir) = &args.data_dir {
        return defrag_offline(dir);
    }

    let mut failed = false;
    for target in targets::find(args.cluster, session).await? {
        let endpoint = &target.endpoint;
        let client = session.client.of(endpoint);
        let defragment = async {
            let _progress = Progress::start(format_args!("defragmenting {endpoint}"));
            // A response to `defrag` does not contain the member's id.
            if args.cluster {
                target.verify(&client, client.status().await, |status| &status.header).await?;
            }
            client.defragment().await.map_err(TargetError::Failed)
        };

        match defragment.await {
            Ok(_) => outln!("Finished defragmenting etcd member[{endpoint}]"),
            Err(reason) => {
                target.print_error(format_args!("defragment etcd member[{endpoint}]"), &reason);
                failed = true;
            }
        }
    }

    if failed { Err(CliError::silent(Status::Error)) } else { Ok(()) }
}

fn defrag_offline(dir: &Path) -> CliResult {
    let path = dir.display();
    let done = progress::during("defragmenting", || startup::defragment(dir)).map_err(|error| {
        CliError::other(format!("failed to defragment etcd data[{path}] ({error})"))
    })?;

    let before = format_size(done.before.file_bytes, SizeStyle::Etcdctl);
    let after = format_size(done.after.file_bytes, SizeStyle::Etcdctl);
    print_line(format!("Finished defragmenting etcd data[{path}]: {before} before, {after} now"))
}

async fn health(targets: &[Target], session: &Session) -> CliResult {
    // Check all endpoints concurrently, because an unresponsive endpoint takes long to time out.
    let checks =
        targets.iter().map(|target| check_health(session.client.of(&target.endpoint), target));
    let results = join_all(checks).await;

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
        _ => Err(CliError::other("unhealthy cluster")),
    }
}

/// An endpoint is healthy if the expected member completes a linearizable read, no alarm is active,
/// and the cluster no longer waits for its founding boards.
async fn check_health(client: Client, target: &Target) -> EndpointHealth {
    // A member without a leader is unhealthy now, even if it gets one soon. An `impatient` client
    // fails immediately in that case.
    let request = RangeRequest { key: b"health".into(), ..RangeRequest::default() };
    let started = Instant::now();
    let read = client.impatient().range(&request).await;
    let took = started.elapsed();

    let failure = match target.verify(&client, read, |read| &read.header).await {
        Ok(_) => match alarm_error(&client).await {
            None => forming_error(&client).await,
            failure => failure,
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
        Err(TargetError::Misrouted(reason)) => Some(HealthFailure::Skipped(reason)),
        Err(TargetError::Down(reason)) => Some(HealthFailure::Down(reason)),
    };
    EndpointHealth { endpoint: target.endpoint.to_string(), took, failure }
}

/// Returns the reason if the cluster accepts reads but no writes because it still waits for its
/// founding boards.
async fn forming_error(client: &Client) -> Option<HealthFailure> {
    let conditions = client.conditions().await.ok()?;
    let forming = conditions.iter().find(|condition| condition.is(FORMING))?;
    Some(HealthFailure::Unhealthy(forming.to_string()))
}

/// Returns a failure if an alarm is active, or if the alarms cannot be listed.
async fn alarm_error(client: &Client) -> Option<HealthFailure> {
    let Ok(response) = client.alarm(&AlarmRequest::default()).await else {
        return Some(HealthFailure::Unhealthy("Unable to fetch the alarm list".to_owned()));
    };
    if response.alarms.is_empty() {
        return None;
    }

    let mut message = "Active Alarm(s): ".to_owned();
    for active in response.alarms {
        message += active.alarm.name().unwrap_or("unknown");
        message.push(' ');
    }
    Some(HealthFailure::Unhealthy(message))
}

/// Queries the targets in turn and prints each failure. Returns the responses, and the last error
/// from a request that was actually sent.
async fn query_each<T>(
    targets: &[Target],
    session: &Session,
    what: &str,
    query: impl AsyncFn(&Client) -> Result<T, ClientError>,
    header: impl Fn(&T) -> &Option<ResponseHeader>,
) -> (Vec<(String, T)>, Option<ClientError>) {
    let mut results = Vec::new();
    let mut failed = None;

    for target in targets {
        let endpoint = &target.endpoint;
        let client = session.client.of(endpoint);
        match target.verify(&client, query(&client).await, &header).await {
            Ok(response) => results.push((endpoint.to_string(), response)),
            Err(reason) => {
                target.print_error(format_args!("get the {what} of endpoint {endpoint}"), &reason);
                if let TargetError::Failed(error) = reason {
                    failed = Some(error);
                }
            }
        }
    }
    (results, failed)
}

async fn status(targets: &[Target], session: &Session) -> CliResult {
    let query = async |client: &Client| client.status().await;
    let (results, _) = query_each(targets, session, "status", query, |status| &status.header).await;
    session.print(&Response::Status(&results))?;

    let shows_wear =
        !session.as_etcdctl && matches!(session.style.format, Format::Simple | Format::Table);
    for (endpoint, status) in &results {
        for note in &status.notes {
            errln!("{endpoint}: {note}");
        }
        if shows_wear && let Some(wear) = &status.wear {
            errln!("{endpoint}: {}", wear.text);
        }
    }

    if results.len() == targets.len() { Ok(()) } else { Err(CliError::silent(Status::Error)) }
}

async fn hash(targets: &[Target], revision: i64, session: &Session) -> CliResult {
    let query = async |client: &Client| client.hash_kv(&HashKVRequest { revision }).await;
    let (results, failed) = query_each(targets, session, "hash", query, |hash| &hash.header).await;
    session.print(&Response::Hashes(&results))?;

    match failed {
        Some(error) => Err(error.into()),
        None if results.len() < targets.len() => Err(CliError::silent(Status::Error)),
        None => Ok(()),
    }
}
