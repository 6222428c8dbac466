//! `queue take`: starts a worker, and prints its jobs if it has no command.

use std::ffi::OsString;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use clap::Args;
use serde::Serialize;
use solder_cli::{Format, Output, Report, Session, values};
use solder_cli_base::CliResult;

use crate::queue::take::{self, WorkerOptions};
use crate::queue::{Queue, QueueName};

#[derive(Args)]
pub(crate) struct TakeArgs {
    /// The name of the queue.
    pub(super) name: QueueName,
    /// Keep taking jobs until stopped, even after failures and lost connections.
    #[arg(long)]
    forever: bool,
    /// Maximum time to wait for a job [default: no limit].
    #[arg(
        long,
        value_name = "TIME",
        value_parser = values::nonzero_duration,
        conflicts_with = "forever"
    )]
    wait: Option<Duration>,
    /// Time until the job returns to the queue if this worker or its machine fails.
    #[arg(
        long,
        value_name = "TIME",
        default_value = "10s",
        value_parser = values::nonzero_duration
    )]
    ttl: Duration,
    /// Mark a job as failed after this many tries.
    #[arg(
        long,
        value_name = "N",
        default_value = "5",
        value_parser = values::integer::<u32>(1..=1_000_000)
    )]
    tries: u32,
    /// Time until a job returns to the queue after its command fails. The pause doubles with each
    /// try, up to an hour. Other jobs run during the pause.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = values::duration)]
    pause: Duration,
    /// The command to run for the job. It receives the job on standard input, with
    /// SOLDER_JOB_VALUE, SOLDER_JOB_ID and SOLDER_JOB_TRY set. The job is complete if the command
    /// exits with status 0.
    #[arg(last = true)]
    command: Vec<OsString>,
}

pub(super) async fn run(queue: &Queue<'_>, args: TakeArgs, session: &Session) -> CliResult {
    let TakeArgs { name: _, forever, wait, ttl, tries, pause, command } = args;
    let options = WorkerOptions { forever, wait, ttl, tries, pause, command };

    let print_job = |id: &[u8], content: &[u8]| {
        session.printer().print(&JobReport {
            queue: &queue.name,
            id: String::from_utf8_lossy(id).into_owned(),
            value: str::from_utf8(content).ok(),
            value_base64: BASE64_STANDARD.encode(content),
            line: session.style.line(content),
        })
    };
    take::run(queue, &options, &print_job).await
}

/// A job that `queue take` prints.
#[derive(Serialize)]
struct JobReport<'a> {
    queue: &'a str,
    id: String,
    /// `None` unless the content is UTF-8.
    value: Option<&'a str>,
    /// The exact content.
    value_base64: String,
    #[serde(skip)]
    line: Vec<u8>,
}

impl Report for JobReport<'_> {
    fn write_text(&self, output: &mut Output, _: Format) {
        output.bytes(&self.line);
    }
}
