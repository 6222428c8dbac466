//! `queue`: the arguments and output of [`crate::queue`].

mod list;
mod take;

use std::ffi::OsString;
use std::io;

use clap::Subcommand;
use serde::Serialize;
use solder_cli::{
    ClientNeeds, Format, LongRunning, Output, Printer, Report, Session, os_bytes, read_value,
};
use solder_cli_base::{CliError, CliResult, ErrorCode};

use crate::queue::{self, Queue, QueueName, RetryCounts, requeue_failed};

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
    /// Waits for a job, then prints the job or runs a command for it. Without --forever, the worker
    /// exits after one job. The exit status is 1 if the job failed, or if no job arrived within
    /// --wait.
    ///
    /// If the worker is stopped or the command cannot start, the job returns to the queue
    /// immediately, and the try does not count. If the worker loses its connection, the command
    /// gets SIGTERM before the job returns. If the worker is killed, the command and its
    /// descendants are stopped too.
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

impl QueueCommand {
    pub(crate) fn needs(&self) -> ClientNeeds {
        match self {
            QueueCommand::Take(_) => LongRunning::new("queue take").into(),
            _ => ClientNeeds::SERVER,
        }
    }
}

pub(crate) async fn run(command: QueueCommand, session: &Session) -> CliResult {
    let queue = |name: QueueName| Queue { client: &session.client, name: name.0 };
    match command {
        QueueCommand::Put { name, value } => add(&queue(name), value, session.printer()).await,
        QueueCommand::Take(args) => take::run(&queue(args.name.clone()), args, session).await,
        QueueCommand::List { name: Some(name) } => list::jobs(&queue(name), session).await,
        QueueCommand::List { name: None } => list::queues(session).await,
        QueueCommand::Retry { name, id } => retry(&queue(name), id, session.printer()).await,
    }
}

#[derive(Serialize)]
struct JobAdded<'a> {
    queue: &'a str,
    id: String,
}

impl Report for JobAdded<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.line(&self.id);
    }
}

async fn add(queue: &Queue<'_>, value: Option<OsString>, printer: Printer) -> CliResult {
    let value = match value {
        Some(value) => os_bytes(&value),
        None => read_value(&mut io::stdin())?,
    };
    let id = queue::add(queue, value).await?;
    printer.print(&JobAdded { queue: &queue.name, id })
}

#[derive(Serialize)]
struct JobsRetried<'a> {
    queue: &'a str,
    retried: usize,
}

impl Report for JobsRetried<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        let queue = self.queue;
        match self.retried {
            1 => output.line(format_args!("1 job is back in {queue}")),
            count => output.line(format_args!("{count} jobs are back in {queue}")),
        }
    }
}

async fn retry(queue: &Queue<'_>, id: Option<String>, printer: Printer) -> CliResult {
    let name = &queue.name;
    let RetryCounts { retried, paused } = requeue_failed(queue, id.as_deref()).await?;

    match (retried, id) {
        (0, Some(id)) if paused > 0 => Err(CliError::other(format!(
            "{id} is paused after a failed try, and has tries left. It returns to {name} \
             automatically when its pause ends"
        ))
        .with_code(ErrorCode::NotFound)),
        (0, Some(id)) => Err(CliError::other(format!(
            "{id} is not a failed job of {name}. Run `solder queue list {name}` to see the jobs"
        ))
        .with_code(ErrorCode::NotFound)),
        _ => {
            printer.print(&JobsRetried { queue: name, retried })?;
            if paused > 0 {
                errln!(
                    "Note: {name} has paused jobs, which have tries left. They return \
                     automatically when their pause ends."
                );
            }
            Ok(())
        }
    }
}
