//! `solder queue`: job queues, where each job goes to one worker. `keys` describes how they are
//! stored.

mod keys;
mod list;
mod take;

use std::ffi::OsString;

use clap::Subcommand;
use solder_base::types::{KeyRange, hex};
use solder_node::board::random_secret;

use self::keys::{KeyKind, Queue, QueueName};
use crate::commands::keys::put;
use crate::{CliError, CliResult, Session, os_bytes, print_line, store};

/// Limits the size of a job. The transaction that moves a failed job must fit in one request, with
/// its other keys.
const JOB_BYTES_MAX: usize = 1 << 20;

#[derive(Subcommand)]
pub(crate) enum QueueCommand {
    /// Add a job to a queue and print the job's ID.
    Put {
        /// The name of the queue.
        name: QueueName,
        /// The job's content, which the worker receives [default: standard input].
        value: Option<OsString>,
    },
    /// Take the oldest job from a queue
    ///
    /// Waits for a job, then prints the job or runs a command for it.
    Take(take::TakeArgs),
    /// List all queues, or the jobs in one queue.
    #[command(visible_alias = "ls")]
    List {
        /// List the jobs in this queue.
        name: Option<QueueName>,
    },
    /// Return failed jobs to their queue.
    Retry {
        /// The name of the queue.
        name: QueueName,
        /// The ID of the job to retry [default: all failed jobs].
        id: Option<String>,
    },
}

pub(crate) async fn run(command: QueueCommand, session: &Session) -> CliResult {
    let queue = |name: QueueName| Queue { client: &session.client, name: name.0 };
    match command {
        QueueCommand::Put { name, value } => add(&queue(name), value).await,
        QueueCommand::Take(args) => take::run(&queue(args.name.clone()), &args, session).await,
        QueueCommand::List { name: Some(name) } => list::jobs(&queue(name), session).await,
        QueueCommand::List { name: None } => list::queues(session).await,
        QueueCommand::Retry { name, id } => retry(&queue(name), id).await,
    }
}

async fn add(queue: &Queue<'_>, value: Option<OsString>) -> CliResult {
    let value = value
        .map_or_else(|| put::read_value(&mut std::io::stdin()), |value| Ok(os_bytes(&value)))?;
    if value.len() > JOB_BYTES_MAX {
        return Err(CliError::other(
            "the job is larger than 1 MiB. Store the data elsewhere, and put its name in the queue",
        ));
    }
    let id = hex(&random_secret()[..8]);
    queue.client.put(&store::put_request(queue.key(KeyKind::Jobs, id.as_bytes()), value)).await?;
    print_line(id)
}

async fn retry(queue: &Queue<'_>, id: Option<String>) -> CliResult {
    let (mut count, name) = (0, &queue.name);
    for kind in [KeyKind::Failed, KeyKind::Taken] {
        let range = id
            .as_ref()
            .map_or(queue.range(kind), |id| KeyRange::single(queue.key(kind, id.as_bytes())));
        let mut keys = store::RangeCursor::new(queue.client, store::range_at(range, 0));
        while let Some(kv) = keys.next().await? {
            let is_requeued = if kind == KeyKind::Failed {
                queue.retry(kv).await
            } else {
                queue.retry_unmovable(kv).await
            };
            count += usize::from(is_requeued?);
        }
    }
    if let Some(id) = id.filter(|_| count == 0) {
        return Err(CliError::other(format!(
            "{id} is not a failed job of {name}. Run `solder queue list {name}` to see the jobs"
        )));
    }
    print_line(format!("{count} {} back in {name}", if count == 1 { "job is" } else { "jobs are" }))
}
