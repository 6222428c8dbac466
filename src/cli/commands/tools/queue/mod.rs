//! `solder queue`: job queues, where each job goes to one worker. `keys` describes how they are stored.

mod keys;
mod list;
mod take;

use std::ffi::OsString;

use clap::Subcommand;
use solder_base::types::{KeyRange, hex};
use solder_node::member::draw;

use self::keys::{Name, Queue};
use crate::{Failure, Session, bytes, commands::keys::put, say, store};

/// Limits the size of a job. The transaction that moves a failed job must fit in one request, with its other keys.
const JOB_BYTES_MAX: usize = 1 << 20;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Add a job to a queue, and print its ID.
    Put {
        /// The name of the queue.
        name: Name,
        /// What the taker gets [default: standard input].
        value: Option<OsString>,
    },
    /// Wait for the oldest job of a queue, and print it or run a command for it.
    Take(take::Arguments),
    /// List the jobs of a queue, or all queues.
    #[command(alias = "ls")]
    List {
        /// The name of the queue.
        name: Option<Name>,
    },
    /// Put failed jobs back into their queue.
    Retry {
        /// The name of the queue.
        name: Name,
        /// One job [default: all that have failed].
        id: Option<String>,
    },
}

pub(crate) async fn run(command: Command, session: &Session) -> Result<(), Failure> {
    let queue = |name: Name| Queue { client: &session.client, name: name.0 };
    match command {
        Command::Put { name, value } => add(&queue(name), value).await,
        Command::Take(arguments) => take::run(&queue(arguments.name.clone()), &arguments, session).await,
        Command::List { name: Some(name) } => list::jobs(&queue(name), session).await,
        Command::List { name: None } => list::queues(session).await,
        Command::Retry { name, id } => retry(&queue(name), id).await,
    }
}

async fn add(queue: &Queue<'_>, value: Option<OsString>) -> Result<(), Failure> {
    let value = value.map_or_else(|| put::read_value(&mut std::io::stdin()), |value| Ok(bytes(&value)))?;
    if value.len() > JOB_BYTES_MAX {
        return Err(Failure::error(
            "a job has at most 1 MiB: keep the data elsewhere, and put its name into the queue",
        ));
    }
    let id = hex(&draw()[..8]);
    queue.client.put(&store::put_request(queue.key("jobs", id.as_bytes()), value)).await?;
    say(id)
}

async fn retry(queue: &Queue<'_>, id: Option<String>) -> Result<(), Failure> {
    let (mut count, name) = (0, &queue.name);
    for kind in ["failed", "taken"] {
        let range = match &id {
            Some(id) => KeyRange::single(queue.key(kind, id.as_bytes())),
            None => queue.all(kind),
        };
        let mut keys = store::Cursor::new(queue.client, store::at(range, 0));
        while let Some(kv) = keys.next().await? {
            let is_back =
                if kind == "failed" { queue.retry(kv).await } else { queue.retry_unmovable(kv).await };
            count += usize::from(is_back?);
        }
    }
    if let Some(id) = id.filter(|_| count == 0) {
        return Err(Failure::error(format!(
            "{id} is not a failed job of {name}. Run `solder queue list {name}` to see the jobs"
        )));
    }
    say(format!("{count} {} back in {name}", if count == 1 { "job is" } else { "jobs are" }))
}
