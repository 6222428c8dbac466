//! `endpoint health|status|hashkv` and `defrag`: commands that send a separate request to each endpoint.

use std::{
    path::{Path, PathBuf},
    time::Instant,
};

use clap::{Args, Subcommand};
use solder_base::{signal::join_all, types::explained};
use solder_client::{
    client::{Client, ClientError},
    rpc::{AlarmRequest, HashKVRequest, RangeRequest, ResponseHeader, conditions::FORMING},
};
use solder_node::member;

use super::targets::{self, NoAnswer, Target};
use crate::{
    Answer, Failure, Format, Session, Status, go, output::print::Health, say, store,
    support::failure::is_unanswered,
};

#[derive(Args)]
pub(crate) struct Arguments {
    /// All endpoints of the cluster, not only those of --endpoints.
    #[arg(long, global = true)]
    cluster: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Check whether the endpoints answer and accept writes.
    Health,
    /// Print the status of the endpoints.
    Status,
    /// Print a hash over the keys and their history, equal on all members.
    Hashkv {
        /// Up to that revision; 0: all.
        #[arg(long, default_value_t = 0)]
        rev: i64,
    },
}

#[derive(Args)]
pub(crate) struct Defrag {
    /// All endpoints of the cluster, not only those of --endpoints.
    #[arg(long)]
    cluster: bool,
    /// Defragment this data directory directly; its server must be stopped.
    #[arg(long, value_name = "DIR", conflicts_with = "cluster")]
    pub(crate) data_dir: Option<PathBuf>,
}

pub(crate) async fn run(arguments: Arguments, session: &Session) -> Result<(), Failure> {
    let targets = targets::find(arguments.cluster, session).await?;
    match arguments.command {
        Command::Health => health(&targets, session).await,
        Command::Status => status(&targets, session).await,
        Command::Hashkv { rev } => hash(&targets, rev, session).await,
    }
}

pub(crate) async fn defrag(arguments: Defrag, session: &Session) -> Result<(), Failure> {
    if let Some(dir) = &arguments.data_dir {
        return defrag_offline(dir);
    }
    let mut failed = false;
    for target in targets::find(arguments.cluster, session).await? {
        let (client, endpoint) = (session.client.of(&target.endpoint), &target.endpoint);
        let defragment = async {
            // A response to `defrag` does not contain the member's id.
            if arguments.cluster {
                target.answer(&client, client.status().await, |status| &status.header).await?;
            }
            client.defragment().await.map_err(NoAnswer::Failed)
        };
        let done = defragment.await;
        failed |= done.is_err();
        match done {
            Ok(_) => outln!("Finished defragmenting etcd member[{endpoint}]"),
            Err(why) => target.tell(format_args!("defragment etcd member[{endpoint}]"), &why),
        }
    }
    if failed { Err(Failure::silent(Status::Error)) } else { Ok(()) }
}

fn defrag_offline(dir: &Path) -> Result<(), Failure> {
    let shown = dir.display();
    let done = member::defragment(dir)
        .map_err(|error| format!("failed to defragment etcd data[{shown}] ({error})"))?;
    let (before, after) = (go::size(done.before.file_bytes), go::size(done.after.file_bytes));
    say(format!("Finished defragmenting etcd data[{shown}]: {before} before, {after} now"))
}

async fn health(targets: &[Target], session: &Session) -> Result<(), Failure> {
    // Check all endpoints concurrently, because an unresponsive endpoint takes long to time out.
    let all = join_all(targets.iter().map(|target| check(session.client.of(&target.endpoint), target))).await;
    session.print(&Answer::Health(&all))?;
    for Health { endpoint, trouble, .. } in all.iter().filter(|_| session.style.format == Format::Simple) {
        match trouble {
            Some(NoAnswer::Failed(error)) => {
                errln!("{endpoint} is unhealthy: failed to commit proposal: {error}");
            }
            Some(NoAnswer::NotAsked(why) | NoAnswer::Down(why)) => errln!("{why}"),
            None => {}
        }
    }
    let not_asked = all.iter().filter(|health| matches!(health.trouble, Some(NoAnswer::NotAsked(_)))).count();
    match all.iter().filter(|health| health.trouble.is_some()).count() {
        0 => Ok(()),
        bad if bad == not_asked => {
            Err(format!("{bad} of {} endpoints could not be asked from here", all.len()).into())
        }
        _ => Err(Failure::error("unhealthy cluster")),
    }
}

async fn check(client: Client, target: &Target) -> Health {
    let started = Instant::now();
    // A member without a leader is unhealthy now, even if it gets one soon.
    let read =
        client.impatient().range(&RangeRequest { key: b"health".into(), ..RangeRequest::default() }).await;
    let took = started.elapsed();
    let trouble = match target.answer(&client, read, |read| &read.header).await {
        Ok(_) => match alarms(&client).await {
            None => founding(&client).await.map(NoAnswer::Failed),
            error => error.map(NoAnswer::Failed),
        },
        // This response required consensus, so it counts as healthy.
        Err(NoAnswer::Failed(error)) if store::has_code(&error, store::PERMISSION_DENIED) => None,
        Err(NoAnswer::Failed(error)) => {
            let why = if is_unanswered(&error) { client.why().await } else { None };
            let told = why.map(|why| explained(&error.to_string(), &why));
            Some(NoAnswer::Failed(told.unwrap_or_else(|| target.explain(&error))))
        }
        Err(NoAnswer::NotAsked(why)) => Some(NoAnswer::NotAsked(why)),
        Err(NoAnswer::Down(why)) => Some(NoAnswer::Down(why)),
    };
    Health { endpoint: target.endpoint.to_string(), took, trouble }
}

/// Returns the reason if the cluster accepts reads but no writes because it still waits for its founding boards.
async fn founding(client: &Client) -> Option<String> {
    let conditions = client.conditions().await.ok()?;
    conditions.iter().find(|condition| condition.is(FORMING)).map(ToString::to_string)
}

/// Returns an error message if an alarm is active, or if the alarms cannot be listed.
async fn alarms(client: &Client) -> Option<String> {
    let Ok(alarms) = client.alarm(&AlarmRequest::default()).await.map(|response| response.alarms) else {
        return Some("Unable to fetch the alarm list".to_owned());
    };
    let names = alarms.iter().map(|alarm| format!("{} ", alarm.alarm.name().unwrap_or("unknown")));
    (!alarms.is_empty()).then(|| format!("Active Alarm(s): {}", names.collect::<String>()))
}

/// Queries the targets in turn and prints each failure. Returns the responses, and the last error from a request that
/// was actually sent.
async fn one_by_one<T>(
    targets: &[Target],
    session: &Session,
    what: &str,
    ask: impl AsyncFn(&Client) -> Result<T, ClientError>,
    header: impl Fn(&T) -> &Option<ResponseHeader>,
) -> (Vec<(String, T)>, Option<ClientError>) {
    let (mut all, mut failed) = (Vec::new(), None);
    for target in targets {
        let endpoint = &target.endpoint;
        let client = session.client.of(endpoint);
        match target.answer(&client, ask(&client).await, &header).await {
            Ok(answer) => all.push((endpoint.to_string(), answer)),
            Err(why) => {
                target.tell(format_args!("get the {what} of endpoint {endpoint}"), &why);
                if let NoAnswer::Failed(error) = why {
                    failed = Some(error);
                }
            }
        }
    }
    (all, failed)
}

async fn status(targets: &[Target], session: &Session) -> Result<(), Failure> {
    let ask = async |client: &Client| client.status().await;
    let (all, _) = one_by_one(targets, session, "status", ask, |status| &status.header).await;
    session.print(&Answer::Status(&all))?;
    let is_for_people = !session.as_etcdctl && matches!(session.style.format, Format::Simple | Format::Table);
    for (endpoint, status) in &all {
        let wear = status.wear.iter().filter(|_| is_for_people).map(|wear| &wear.text);
        status.notes.iter().chain(wear).for_each(|note| errln!("{endpoint}: {note}"));
    }
    if all.len() == targets.len() { Ok(()) } else { Err(Failure::silent(Status::Error)) }
}

async fn hash(targets: &[Target], revision: i64, session: &Session) -> Result<(), Failure> {
    let ask = async |client: &Client| client.hash_kv(&HashKVRequest { revision }).await;
    let (all, failed) = one_by_one(targets, session, "hash", ask, |hash| &hash.header).await;
    session.print(&Answer::Hashes(&all))?;
    match failed {
        Some(error) => Err(error.into()),
        None if all.len() < targets.len() => Err(Failure::silent(Status::Error)),
        None => Ok(()),
    }
}
