//! `queue take`: the worker. It waits for its turn, takes a job, runs it, and stores the outcome.
//!
//! Workers wait in line as for a lock. A `Turn` is a worker's place in that line, with a lease that
//! is also used to hold the job. Each job gets a new turn. If the lease is lost, other workers can
//! take the job, so the worker stops the command. `transitions` has the transactions.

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
use futures_lite::StreamExt as _;
use futures_lite::future::or;
use rustix::fs::{MemfdFlags, memfd_create};
use solder_base::input;
use solder_base::signal::{Signal, returning, sleep_until};
use solder_base::types::Bytes;
use solder_cli_base::backoff::RECONNECT;
use solder_cli_base::child::Child;
use solder_cli_base::{CliError, CliResult, ErrorCode, child, go, store, turn};
use solder_client::client::ClientError;
use solder_client::internal::Turn;

use super::job::{Job, NextJob};
use super::keys::{KeyKind, QUEUES, Queue, WORKER_LOST};

/// Linux limits an environment variable, including its name, to 128 KiB.
const VARIABLE_BYTES_MAX: usize = 100_000;

/// The longest retry delay, unless `--pause` itself is longer.
const RETRY_DELAY_MAX: Duration = Duration::from_hours(1);

/// How a worker takes and runs jobs.
pub(crate) struct WorkerOptions {
    /// Keep taking jobs until a stop signal arrives.
    pub(crate) forever: bool,
    /// How long to wait for a job.
    pub(crate) wait: Option<Duration>,
    /// The TTL of the lease that holds a job.
    pub(crate) ttl: Duration,
    /// The number of attempts after which a job has failed.
    pub(crate) tries: u32,
    /// The delay after a job's first failed attempt.
    pub(crate) pause: Duration,
    /// The program to run for each job, and its arguments.
    pub(crate) command: Vec<OsString>,
}

/// Receives the ID and the content of a job, if the worker has no command.
type Deliver<'a> = &'a dyn Fn(&[u8], &[u8]) -> CliResult;

/// Why the worker did not complete a job.
enum WorkerError {
    /// The worker received a stop signal.
    Stopped,
    /// This job was not completed, but the next job may succeed.
    Job(CliError),
    /// A transient error of the cluster, or the loss of the worker's lease.
    Cluster(ClientError),
    /// A permanent error that would affect every job.
    Fatal(CliError),
}

impl From<ClientError> for WorkerError {
    fn from(error: ClientError) -> WorkerError {
        // A lease that is not found has expired.
        let is_transient = store::is_retryable(&error)
            || store::has_code(&error, ClientError::NOT_FOUND)
            || store::has_code(&error, store::RESOURCE_EXHAUSTED);
        if is_transient { WorkerError::Cluster(error) } else { WorkerError::Fatal(error.into()) }
    }
}

struct Worker<'a> {
    queue: &'a Queue<'a>,
    options: &'a WorkerOptions,
    deliver: Deliver<'a>,
    signals: Signals,
}

/// Processes one job, or with `--forever`, one job after another.
pub(crate) async fn run(
    queue: &Queue<'_>,
    options: &WorkerOptions,
    deliver: Deliver<'_>,
) -> CliResult {
    let worker = Worker { queue, options, deliver, signals: child::stop_signals()? };
    if options.forever {
        return worker.process_forever().await;
    }

    match worker.process_one().await {
        Ok(()) => Ok(()),
        Err(WorkerError::Stopped) => {
            Err(CliError::other("stopped before a job was done").with_code(ErrorCode::Interrupted))
        }
        Err(WorkerError::Job(error) | WorkerError::Fatal(error)) => Err(error),
        Err(WorkerError::Cluster(error)) => Err(error.into()),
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
            Err(error) if store::is_retryable(&error) => {}
            result => return result,
        }
        Timer::after(backoff.next_pause()).await;
    }
}

impl Worker<'_> {
    /// Processes jobs until a stop signal or a fatal error, and backs off after cluster errors.
    async fn process_forever(&self) -> CliResult {
        let mut backoff = None;
        loop {
            match self.process_one().await {
                Ok(()) => backoff = None,
                Err(WorkerError::Stopped) => return Ok(()),
                Err(WorkerError::Fatal(error)) => return Err(error),
                Err(WorkerError::Job(error)) => {
                    error.print();
                }
                Err(WorkerError::Cluster(error)) => {
                    // Report each outage once.
                    if backoff.is_none() {
                        errln!("{error}. Retrying until it succeeds");
                    }
                    let pause = backoff.get_or_insert(RECONNECT).next_pause();
                    Timer::after(pause).await;
                }
            }
        }
    }

    /// Fails when a stop signal arrives. It never succeeds, so it can be raced with any step.
    async fn stopped<T>(&self) -> Result<T, WorkerError> {
        (&self.signals).next().await;
        Err(WorkerError::Stopped)
    }

    /// Like `stopped`, but also fails at the deadline of `--wait`.
    async fn stopped_or_timed_out<T>(&self, deadline: Option<Instant>) -> Result<T, WorkerError> {
        let timed_out = async {
            sleep_until(deadline).await;
            let time = go::duration(self.options.wait.unwrap_or_default());
            let message = format!("got no job from {} within {time}", self.queue.name);
            Err(WorkerError::Job(CliError::other(message).with_code(ErrorCode::Timeout)))
        };
        or(self.stopped(), timed_out).await
    }

    /// Joins the line of workers, then claims and runs one job while the lease is renewed.
    async fn process_one(&self) -> Result<(), WorkerError> {
        let waiters = format!("{QUEUES}{}/{}", self.queue.name, KeyKind::Workers.segment());
        let ttl_s = input::ceil_seconds(self.options.ttl).max(1);
        let turn = Turn::new(self.queue.client, waiters.as_bytes(), Bytes::new(), ttl_s);
        let turn = or(self.stopped(), async { Ok(turn.await?) }).await?;

        let lease = LeaseState { turn: &turn, is_lost: Cell::new(false), changed: Signal::new() };
        let work = async {
            let lost = async { Err(lease.lost().await.into()) };
            let (job, lease_id) = or(self.claim(&turn), lost).await?;
            self.work(&job, lease_id, &lease).await
        };
        let result = or(lease.keep_alive(), work).await;

        if !lease.is_lost.get()
            && let Err(error) = turn::release(&turn, &self.signals).await
        {
            errln!(
                "Warning: cannot revoke this worker's lease: {error}. \
                 Other workers may have to wait until it expires"
            );
            if self.options.forever && error.code() == ErrorCode::Interrupted {
                return Err(WorkerError::Stopped);
            }
        }
        result
    }

    /// Waits for a job and takes it. Returns the job and the lease that holds it. A stop signal or
    /// `--wait` interrupts only the waiting, because a job that was taken must be run or released.
    ///
    /// A job that has used all its attempts, or whose ID is too long, is moved to the failed jobs
    /// instead.
    async fn claim(&self, turn: &Turn<'_>) -> Result<(Job, i64), WorkerError> {
        let deadline = self.options.wait.and_then(|wait| Instant::now().checked_add(wait));

        let first_in_line = async { Ok(turn.wait().await?) };
        let mut response = or(first_in_line, self.stopped_or_timed_out(deadline)).await?;
        // The worker's own key in the line, which carries its lease.
        let waiter = response.kvs.pop().unwrap_or_default();

        loop {
            let next = self.next_job(turn, waiter.lease);
            let mut job = match or(next, self.stopped_or_timed_out(deadline)).await? {
                Some(NextJob::Held(job)) => return Ok((job, waiter.lease)),
                Some(NextJob::Free(job)) => job,
                None => continue,
            };

            if let Some(reason) = self.reason_to_give_up(&job) {
                self.give_up(&job, reason).await?;
                continue;
            }

            match self.queue.take(&mut job, &waiter).await {
                Ok(true) => return Ok((job, waiter.lease)),
                Err(error) if !store::is_retryable(&error) => return Err(error.into()),
                // The next read tells whether it was taken.
                Ok(false) | Err(_) => {}
            }
        }
    }

    /// Waits for the next job. Returns `None` if lease renewal moves to another member. The caller
    /// must then start again, because the watched member may be hanging.
    async fn next_job(
        &self,
        turn: &Turn<'_>,
        lease_id: i64,
    ) -> Result<Option<NextJob>, WorkerError> {
        let next = async {
            let job = retry_transient(async || self.queue.next(lease_id).await).await?;
            Ok(Some(job))
        };
        let failed_over = async {
            turn.failed_over().await?;
            Ok(None)
        };
        or(next, failed_over).await
    }

    /// Returns the failure reason to record for a free job that must not be run.
    fn reason_to_give_up<'j>(&self, job: &'j Job) -> Option<&'j str> {
        if !self.queue.id_fits_keys(&job.id) {
            return Some("its ID is too long");
        }
        if job.attempts.count < self.options.tries {
            return None;
        }

        match job.attempts.reason.as_str() {
            "" => Some(WORKER_LOST),
            reason => Some(reason),
        }
    }

    /// Moves a free job to the failed jobs, and reports that.
    async fn give_up(&self, job: &Job, reason: &str) -> Result<(), ClientError> {
        let is_moved = retry_transient(async || self.queue.dead_letter(job, reason).await).await?;
        if is_moved {
            errln!("{}", self.failure_message(job, reason, None));
        }
        Ok(())
    }

    /// Runs the job and stores the outcome. `lease_id` is the lease that holds the job.
    ///
    /// - A completed job is deleted.
    /// - A failed job returns after a delay that doubles with each attempt, or moves to the failed
    ///   jobs after the last.
    /// - After a stop signal or a fatal error, the job is released and the attempt does not count.
    /// - After the loss of the lease, nothing is stored.
    async fn work(
        &self,
        job: &Job,
        lease_id: i64,
        lease: &LeaseState<'_>,
    ) -> Result<(), WorkerError> {
        let id = job.id.escape_ascii();
        match self.execute(job, lease).await {
            Ok(()) => {
                let stored = lease.retry_until_lost(async || self.queue.finish(job).await).await;
                let Err(error) = stored else { return Ok(()) };

                let message = format!(
                    "job {id} succeeded, but may run again because the result could not be \
                     stored: {error}"
                );
                Err(WorkerError::Job(CliError::other(message).caused_by(error)))
            }
            Err(WorkerError::Job(error)) => {
                let error = self.record_failure(job, lease_id, lease, &error.to_string()).await;
                Err(WorkerError::Job(error))
            }
            Err(WorkerError::Cluster(error)) => {
                let message = format!(
                    "stopped the command for job {id} and left the job to other workers: {error}"
                );
                Err(WorkerError::Job(CliError::other(message).caused_by(error)))
            }
            Err(error @ (WorkerError::Stopped | WorkerError::Fatal(_))) => {
                // If this fails, the job returns to the queue when the lease ends.
                let release = async || self.queue.release(job, lease_id).await;
                let _ = lease.retry_until_lost(release).await;
                Err(error)
            }
        }
    }

    /// Stores a failed attempt, and returns the error to show to the user.
    async fn record_failure(
        &self,
        job: &Job,
        lease_id: i64,
        lease: &LeaseState<'_>,
        reason: &str,
    ) -> CliError {
        let delay = self.retry_delay(job);
        let fail = async || self.queue.fail(job, lease_id, reason, delay).await;

        let message = match lease.retry_until_lost(fail).await {
            Ok(true) => self.failure_message(job, reason, delay),
            Ok(false) | Err(_) => format!("job {} failed ({reason})", job.id.escape_ascii()),
        };
        CliError::other(message).with_code(ErrorCode::CommandFailed)
    }

    /// The delay until the job's next attempt, or `None` if the current attempt is the last.
    fn retry_delay(&self, job: &Job) -> Option<Duration> {
        if job.attempts.count >= self.options.tries {
            return None;
        }

        let earlier_attempts = job.attempts.count.saturating_sub(1);
        let delay = self.options.pause.saturating_mul(2u32.saturating_pow(earlier_attempts));
        Some(delay.min(RETRY_DELAY_MAX).max(self.options.pause))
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

        let id = job.id.escape_ascii();
        format!("job {id} failed on try {} ({reason}). {next}", job.attempts.count)
    }

    /// Runs the command for the job, or delivers the job if there is no command.
    async fn execute(&self, job: &Job, lease: &LeaseState<'_>) -> Result<(), WorkerError> {
        if self.options.command.is_empty() {
            return (self.deliver)(&job.id, &job.stored.value).map_err(WorkerError::Fatal);
        }

        let cannot_run = |error: io::Error| {
            WorkerError::Fatal(CliError::other(format!("cannot run the command: {error}")))
        };
        let mut command = job_command(&self.options.command, job).map_err(cannot_run)?;
        let child = Child::spawn(&mut command, Some(lease.turn))
            .map_err(|error| WorkerError::Fatal(child::spawn_error(&command, &error)))?;

        let taken = self.queue.key(KeyKind::Taken, &job.id);
        let lost = or(lease.lost(), lease.turn.deleted(&taken));
        let exit = child.wait(Some(&self.signals), returning(lost, ())).await;

        if exit.was_signaled {
            return Err(WorkerError::Stopped);
        }
        if exit.was_aborted {
            return Err(WorkerError::Cluster(lease_lost_error()));
        }
        if !exit.status.success() {
            return Err(WorkerError::Job(CliError::other(go::exit_status(exit.status))));
        }
        Ok(())
    }
}

/// Lets the concurrent steps of a worker check whether its lease is lost, or wait for that.
struct LeaseState<'a> {
    turn: &'a Turn<'a>,
    is_lost: Cell<bool>,
    changed: Signal,
}

impl LeaseState<'_> {
    /// Renews the lease, and signals when it is lost. Never returns.
    async fn keep_alive<T>(&self) -> T {
        self.turn.lost().await;
        self.is_lost.set(true);
        self.changed.notify();
        pending().await
    }

    /// Retries `step` after transient errors, for as long as the lease is held.
    async fn retry_until_lost<T>(
        &self,
        step: impl AsyncFnMut() -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        or(retry_transient(step), async { Err(self.lost().await) }).await
    }

    /// Waits until the lease is lost, and returns the error that reports it.
    async fn lost(&self) -> ClientError {
        if !self.is_lost.get() {
            self.changed.notified().await;
        }
        lease_lost_error()
    }
}

fn lease_lost_error() -> ClientError {
    let message = "this worker's lease was lost or could not be renewed".to_owned();
    ClientError::Refused { code: ClientError::NOT_FOUND, message }
}

/// Builds the user's command, with the job on its standard input and in its environment.
fn job_command(argv: &[OsString], job: &Job) -> io::Result<Command> {
    // Use a file rather than a pipe, so that nothing blocks if the command does not read its input.
    let input = File::from(memfd_create("job", MemfdFlags::CLOEXEC)?);
    input.write_all_at(&job.stored.value, 0)?;

    let mut command = Command::new(&argv[0]);
    command.args(&argv[1..]).stdin(input).env("SOLDER_JOB_TRY", job.attempts.count.to_string());

    for (name, value) in [("SOLDER_JOB_ID", &job.id), ("SOLDER_JOB_VALUE", &job.stored.value)] {
        let fits_variable = value.len() <= VARIABLE_BYTES_MAX && !value.contains(&0);
        if fits_variable {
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

    Ok(command)
}
