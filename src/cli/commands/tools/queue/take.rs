//! `queue take`: the worker. It waits for its turn, takes a job, runs it, and stores the outcome.
//!
//! Workers wait in line as for a lock. A `Turn` is a worker's place in that line, with a lease that
//! is also used to hold the job. Each job gets a new turn. If the lease is lost, other workers can
//! take the job, so the worker stops the command. The `keys` module has the transactions.

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::future::pending;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;
use std::process::Command;
use std::time::{Duration, Instant};

use async_io::Timer;
use async_signal::Signals;
use clap::Args;
use futures_lite::StreamExt as _;
use futures_lite::future::{or, poll_once};
use rustix::fs::{MemfdFlags, memfd_create};
use solder_base::input;
use solder_base::signal::{Signal, sleep_until};
use solder_base::types::Bytes;
use solder_client::client::{ClientError, Turn};

use super::keys::{Job, KeyKind, QUEUES, Queue, QueueName, WORKER_LOST};
use crate::support::backoff::RECONNECT;
use crate::{CliError, CliResult, Output, Session, child, go, store, values};

/// Linux limits an environment variable, including its name, to 128 KiB.
const VARIABLE_BYTES_MAX: usize = 100_000;

/// The longest retry delay, unless `--pause` itself is longer.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3600);

#[derive(Args)]
pub(crate) struct TakeArgs {
    /// The name of the queue.
    pub(super) name: QueueName,
    /// Keep taking jobs until stopped, even after failures and lost connections.
    #[arg(long)]
    forever: bool,
    /// Maximum time to wait for a job [default: no limit].
    #[arg(long, value_name = "TIME", value_parser = values::nonzero_duration, conflicts_with = "forever")]
    wait: Option<Duration>,
    /// Time until the job returns to the queue if this worker or its machine fails.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = values::nonzero_duration)]
    ttl: Duration,
    /// Mark a job as failed after this many tries.
    #[arg(long, value_name = "N", default_value = "5", value_parser = values::integer::<u32>(1..=1_000_000))]
    tries: u32,
    /// Time until a job returns to the queue after its command fails. The pause doubles with each
    /// try.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = values::duration)]
    pause: Duration,
    /// The command to run for the job. It receives the job on standard input, with
    /// SOLDER_JOB_VALUE, SOLDER_JOB_ID and SOLDER_JOB_TRY set. The job is complete if the command
    /// exits with status 0.
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// Why the worker did not complete a job.
enum WorkerError {
    Stopped,
    /// This job was not completed, but the next job may succeed.
    Job(CliError),
    Cluster(ClientError),
    /// A permanent error that would affect every job.
    Fatal(CliError),
}

impl From<ClientError> for WorkerError {
    fn from(error: ClientError) -> WorkerError {
        // A lease that is not found has expired.
        let codes = [ClientError::NOT_FOUND, store::RESOURCE_EXHAUSTED];
        let is_transient =
            store::is_retryable(&error) || codes.iter().any(|code| store::has_code(&error, *code));
        if is_transient { WorkerError::Cluster(error) } else { WorkerError::Fatal(error.into()) }
    }
}

struct Worker<'a> {
    queue: &'a Queue<'a>,
    args: &'a TakeArgs,
    session: &'a Session,
    signals: Signals,
}

/// Processes one job. With `--forever`, continues until a stop signal or a fatal error, and backs
/// off after cluster errors.
pub(super) async fn run(queue: &Queue<'_>, args: &TakeArgs, session: &Session) -> CliResult {
    let worker = Worker { queue, args, session, signals: child::stop_signals()? };
    let mut backoff = None;
    loop {
        match (worker.process_one().await, args.forever) {
            (Ok(()), false) | (Err(WorkerError::Stopped), true) => return Ok(()),
            (Err(WorkerError::Stopped), false) => {
                return Err(CliError::other("stopped before a job was done"));
            }
            (Err(WorkerError::Fatal(failure)), _) => return Err(failure),
            (Err(WorkerError::Job(error)), false) => return Err(error),
            (Err(WorkerError::Cluster(error)), false) => return Err(error.into()),
            (Ok(()), true) => backoff = None,
            (Err(WorkerError::Job(reason)), true) => errln!("Error: {reason}"),
            (Err(WorkerError::Cluster(error)), true) => {
                if backoff.is_none() {
                    errln!("{error}. Retrying until it succeeds");
                }
                Timer::after(backoff.get_or_insert(RECONNECT).next_pause()).await;
            }
        }
    }
}

/// Retries `step` while it fails with a transient error. The caller stops the retries when the
/// worker's lease is lost.
async fn retry_transient<T>(
    mut step: impl AsyncFnMut() -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let mut backoff = RECONNECT;
    loop {
        match step().await {
            Err(error) if store::is_retryable(&error) => Timer::after(backoff.next_pause()).await,
            done => return done,
        };
    }
}

impl Worker<'_> {
    async fn stopped<T>(&self) -> Result<T, WorkerError> {
        (&self.signals).next().await;
        Err(WorkerError::Stopped)
    }

    /// Joins the line of workers, then claims and runs one job while the lease is renewed.
    async fn process_one(&self) -> Result<(), WorkerError> {
        let waiters = format!("{QUEUES}{}/{}", self.queue.name, KeyKind::Workers.segment());
        let ttl_s = input::ceil_seconds(self.args.ttl).max(1);
        let turn = self.queue.client.turn(waiters.as_bytes(), Bytes::new(), ttl_s);
        let turn = or(self.stopped(), async { Ok(turn.await?) }).await?;
        let lease = LeaseState { is_lost: Cell::new(false), changed: Signal::new() };
        let work = async {
            let lost = async { Err(lease.lost().await.into()) };
            let (job, lease_id) = or(self.claim(&turn), lost).await?;
            self.work(&job, lease_id, &lease).await
        };
        let done = or(lease.keep_alive(&turn), work).await;
        if !lease.is_lost.get()
            && let Err(error) = turn.end().await
        {
            errln!(
                "Warning: cannot revoke this worker's lease: {error}. \
                 Other workers may have to wait until it expires"
            );
        }
        done
    }

    /// Waits for a job and takes it. Returns the job and the lease that holds it. A stop signal or
    /// `--wait` interrupts only the waiting, because a job that was taken must be run or released.
    ///
    /// A job that has used all its attempts, or whose ID is too long, is moved to the failed jobs
    /// instead.
    async fn claim(&self, turn: &Turn<'_>) -> Result<(Job, i64), WorkerError> {
        let Worker { queue, args, .. } = self;
        let deadline = args.wait.and_then(|wait| Instant::now().checked_add(wait));
        let aborted = async || {
            let timed_out = async {
                sleep_until(deadline).await;
                let time = go::duration(args.wait.unwrap_or_default());
                let message = format!("got no job from {} within {time}", queue.name);
                Err::<(), _>(WorkerError::Job(CliError::other(message)))
            };
            or(self.stopped(), timed_out).await.expect_err("both are errors")
        };
        let mut found =
            or(async { Ok(turn.wait().await?) }, async { Err(aborted().await) }).await?;
        let waiter = found.kvs.pop().unwrap_or_default();
        loop {
            let next = async {
                Ok(retry_transient(async || queue.next(waiter.lease).await).await.map(Some)?)
            };
            // Restart the watch if lease renewal moves to another member, because the watched
            // member may be hanging.
            let failed_over = async { Ok(turn.elsewhere().await.map(|()| None)?) };
            let Some((mut job, is_own)) =
                or(or(next, failed_over), async { Err(aborted().await) }).await?
            else {
                continue;
            };
            // An earlier `take` succeeded, but its response was lost.
            if is_own {
                return Ok((job, waiter.lease));
            }
            if job.attempts.count >= args.tries || !queue.can_take(&job.id) {
                let reason = match job.attempts.reason.as_str() {
                    _ if !queue.can_take(&job.id) => "its ID is too long",
                    "" => WORKER_LOST,
                    reason => reason,
                };
                if retry_transient(async || queue.dead_letter(&job, reason).await).await? {
                    errln!("{}", self.failure_message(&job, reason, None));
                }
                continue;
            }
            match queue.take(&mut job, &waiter).await {
                Ok(true) => return Ok((job, waiter.lease)),
                Err(error) if !store::is_retryable(&error) => return Err(error.into()),
                // The next read tells whether it was taken.
                _ => {}
            }
        }
    }

    /// Runs the job and stores the outcome. `lease_id` is the lease that holds the job.
    ///
    /// - A completed job is deleted.
    /// - A failed job returns after a delay that doubles with each attempt, or moves to the failed
    ///   jobs after the last.
    /// - After a stop signal or a fatal error, the job is released and the attempt does not count.
    /// - After the loss of the lease, nothing is stored.
    async fn work(&self, job: &Job, lease_id: i64, lease: &LeaseState) -> Result<(), WorkerError> {
        let Worker { queue, args, .. } = self;
        let done = self.execute(job, lease).await;
        let doubled =
            args.pause.saturating_mul(2u32.saturating_pow(job.attempts.count.saturating_sub(1)));
        let pause =
            (job.attempts.count < args.tries).then(|| doubled.min(RETRY_DELAY_MAX).max(args.pause));
        let stored = retry_transient(async || match &done {
            Ok(()) => queue.finish(job).await,
            Err(WorkerError::Job(error)) => {
                queue.fail(job, lease_id, &error.to_string(), pause).await
            }
            Err(_) => queue.release(job, lease_id).await,
        });
        let stored = match done {
            Err(WorkerError::Cluster(ref error)) => Err(error.clone()),
            _ => or(stored, async { Err(lease.lost().await) }).await,
        };
        let name = job.id.escape_ascii();
        match (&done, stored) {
            (Ok(()), Ok(_)) => Ok(()),
            (Ok(()), Err(error)) => {
                let message = format!(
                    "job {name} succeeded, but may run again because the result could not be \
                     stored: {error}"
                );
                Err(WorkerError::Job(CliError::other(message).caused_by(error)))
            }
            (Err(WorkerError::Job(error)), Ok(true)) => {
                let message = self.failure_message(job, &error.to_string(), pause);
                Err(WorkerError::Job(CliError::other(message)))
            }
            (Err(WorkerError::Job(error)), _) => {
                Err(WorkerError::Job(CliError::other(format!("job {name} failed ({error})"))))
            }
            (Err(WorkerError::Cluster(error)), _) => {
                let message = format!(
                    "stopped the command for job {name} and left the job to other workers: {error}"
                );
                Err(WorkerError::Job(CliError::other(message).caused_by(error.clone())))
            }
            (Err(WorkerError::Stopped), _) => Err(WorkerError::Stopped),
            (Err(WorkerError::Fatal(failure)), _) => Err(WorkerError::Fatal(failure.clone())),
        }
    }

    /// `pause` is the delay until the next attempt, or `None` if there is no further attempt.
    fn failure_message(&self, job: &Job, reason: &str, pause: Option<Duration>) -> String {
        let next = match pause {
            Some(pause) => format!("Retrying in {}", go::duration(pause)),
            None => format!(
                "It was moved to the failed jobs. Run `solder queue retry {}` to try it again",
                self.queue.name
            ),
        };
        format!(
            "job {} failed on try {} ({reason}). {next}",
            job.id.escape_ascii(),
            job.attempts.count
        )
    }

    /// Runs the command for the job, or prints the job if there is no command.
    async fn execute(&self, job: &Job, lease: &LeaseState) -> Result<(), WorkerError> {
        if self.args.command.is_empty() {
            Output::new().bytes(&self.session.style.line(&job.stored.value));
            return Ok(());
        }
        let unusable = |error: io::Error| {
            WorkerError::Fatal(CliError::other(format!("cannot run the command: {error}")))
        };
        let mut signals =
            child::stop_signals().map_err(|error| WorkerError::Fatal(error.into()))?;
        let mut command = command(&self.args.command, job).map_err(unusable)?;
        let (process, exit) =
            child::spawn(&mut command, &mut signals).map_err(WorkerError::Fatal)?;
        let terminate = async {
            lease.lost().await;
            child::terminate(process);
            pending().await
        };
        match or(exit, terminate).await.map_err(unusable)? {
            _ if lease.is_lost.get() => Err(WorkerError::Cluster(lease.lost().await)),
            // A command that was sent a stop signal may exit with status 0 without finishing its
            // work.
            _ if poll_once(self.stopped::<()>()).await.is_some() => Err(WorkerError::Stopped),
            status if status.success() => Ok(()),
            status => Err(WorkerError::Job(CliError::other(go::exit_status(status)))),
        }
    }
}

/// Lets the concurrent steps of a worker check whether its lease is lost, or wait for that.
struct LeaseState {
    is_lost: Cell<bool>,
    changed: Signal,
}

impl LeaseState {
    /// Renews the lease, and signals when it is lost. Never returns.
    async fn keep_alive<T>(&self, turn: &Turn<'_>) -> T {
        turn.lost().await;
        self.is_lost.set(true);
        self.changed.notify();
        pending().await
    }

    async fn lost(&self) -> ClientError {
        if !self.is_lost.get() {
            self.changed.notified().await;
        }
        let message = "this worker's lease was lost or could not be renewed".to_owned();
        ClientError::Refused { code: ClientError::NOT_FOUND, message }
    }
}

fn command(argv: &[OsString], job: &Job) -> io::Result<Command> {
    // Use a file rather than a pipe, so that nothing blocks if the command does not read its input.
    let input = File::from(memfd_create("job", MemfdFlags::CLOEXEC)?);
    input.write_all_at(&job.stored.value, 0)?;
    let mut command = Command::new(&argv[0]);
    command.args(&argv[1..]).stdin(input).env("SOLDER_JOB_TRY", job.attempts.count.to_string());
    for (name, value) in [("SOLDER_JOB_ID", &job.id), ("SOLDER_JOB_VALUE", &job.stored.value)] {
        if value.len() <= VARIABLE_BYTES_MAX && !value.contains(&0) {
            command.env(name, OsStr::from_bytes(value));
        } else {
            let id = job.id.escape_ascii();
            errln!(
                "{name} is not set for job {id}, because the text is too long or contains a NUL \
                 byte"
            );
            command.env_remove(name);
        }
    }
    child::kill_with_parent(&mut command);
    Ok(command)
}
