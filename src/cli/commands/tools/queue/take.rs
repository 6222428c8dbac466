//! `queue take`: the worker. It waits for its turn, takes a job, runs it, and stores the outcome.

use std::{
    cell::Cell,
    ffi::{OsStr, OsString},
    fs::File,
    future::pending,
    io,
    os::unix::{ffi::OsStrExt as _, fs::FileExt as _},
    process::Command,
    time::{Duration, Instant},
};

use async_io::Timer;
use async_signal::Signals;
use clap::Args;
use futures_lite::{
    StreamExt as _,
    future::{or, poll_once},
};
use rustix::fs::{MemfdFlags, memfd_create};
use solder_base::{
    input,
    signal::{Signal, moment},
    types::Bytes,
};
use solder_client::client::{ClientError, Turn};

use super::keys::{Job, Name, QUEUES, Queue, TAKER_LOST};
use crate::{Failure, Output, Session, child, go, store, support::backoff::RECONNECT, values};

/// Linux limits an environment variable, including its name, to 128 KiB.
const VARIABLE_BYTES_MAX: usize = 100_000;

/// The longest retry delay, unless `--pause` itself is longer.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

#[derive(Args)]
pub(crate) struct Arguments {
    /// The name of the queue.
    pub(super) name: Name,
    /// Take one job after the other, also after failures and lost connections, until this is stopped.
    #[arg(long)]
    forever: bool,
    /// Longest time to wait for a job [default: no limit].
    #[arg(long, value_name = "TIME", value_parser = values::nonzero_duration, conflicts_with = "forever")]
    wait: Option<Duration>,
    /// Time after which the job comes back if this command, or its machine, is gone.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = values::nonzero_duration)]
    ttl: Duration,
    /// A job that was tried this often is put aside as failed.
    #[arg(long, value_name = "N", default_value = "5", value_parser = values::integer::<u32>(1..=1_000_000))]
    tries: u32,
    /// Time until a job comes back after its command has failed. It doubles with each try.
    #[arg(long, value_name = "TIME", default_value = "2s", value_parser = values::duration)]
    pause: Duration,
    /// Run this command with the job on its standard input, and SOLDER_JOB_VALUE, SOLDER_JOB_ID and SOLDER_JOB_TRY set. The job is
    /// done if its exit status is 0.
    #[arg(last = true)]
    command: Vec<OsString>,
}

/// Why the worker did not complete a job.
enum Undone {
    Stopped,
    /// This job was not completed, but the next job may succeed.
    Job(String),
    Cluster(ClientError),
    /// A permanent error that would affect every job.
    Lasting(Failure),
}

impl From<ClientError> for Undone {
    fn from(error: ClientError) -> Undone {
        // A lease that is not found has expired.
        let codes = [ClientError::NOT_FOUND, store::RESOURCE_EXHAUSTED];
        let may_pass = store::may_pass(&error) || codes.iter().any(|code| store::has_code(&error, *code));
        if may_pass { Undone::Cluster(error) } else { Undone::Lasting(error.into()) }
    }
}

struct Taker<'a> {
    queue: &'a Queue<'a>,
    arguments: &'a Arguments,
    session: &'a Session,
    signals: Signals,
}

pub(super) async fn run(queue: &Queue<'_>, arguments: &Arguments, session: &Session) -> Result<(), Failure> {
    let taker = Taker { queue, arguments, session, signals: child::stop_signals()? };
    let mut backoff = None;
    loop {
        match (taker.one().await, arguments.forever) {
            (Ok(()), false) | (Err(Undone::Stopped), true) => return Ok(()),
            (Err(Undone::Stopped), false) => return Err(Failure::error("stopped before a job was done")),
            (Err(Undone::Lasting(failure)), _) => return Err(failure),
            (Err(Undone::Job(why)), false) => return Err(why.into()),
            (Err(Undone::Cluster(error)), false) => return Err(error.into()),
            (Ok(()), true) => backoff = None,
            (Err(Undone::Job(why)), true) => errln!("Error: {why}"),
            (Err(Undone::Cluster(error)), true) => {
                if backoff.is_none() {
                    errln!("{error}: trying again until it works");
                }
                Timer::after(backoff.get_or_insert(RECONNECT).next_pause()).await;
            }
        }
    }
}

/// Retries `step` while it fails with a transient error. The caller stops the retries when the worker's lease is lost.
async fn insist<T>(mut step: impl AsyncFnMut() -> Result<T, ClientError>) -> Result<T, ClientError> {
    let mut backoff = RECONNECT;
    loop {
        match step().await {
            Err(error) if store::may_pass(&error) => Timer::after(backoff.next_pause()).await,
            done => return done,
        };
    }
}

impl Taker<'_> {
    async fn stopped<T>(&self) -> Result<T, Undone> {
        (&self.signals).next().await;
        Err(Undone::Stopped)
    }

    async fn one(&self) -> Result<(), Undone> {
        let line = format!("{QUEUES}{}/takers", self.queue.name);
        let ttl_s = input::whole_seconds(self.arguments.ttl).max(1);
        let turn = self.queue.client.turn(line.as_bytes(), Bytes::new(), ttl_s);
        let turn = or(self.stopped(), async { Ok(turn.await?) }).await?;
        let lease = Lease { is_lost: Cell::new(false), changed: Signal::new() };
        let work = async {
            let lost = async { Err(lease.lost().await.into()) };
            let (job, id) = or(self.claim(&turn), lost).await?;
            self.work(&job, id, &lease).await
        };
        let done = or(lease.keep(&turn), work).await;
        if !lease.is_lost.get()
            && let Err(error) = turn.end().await
        {
            errln!("Warning: other takers may have to wait until the lease of this one ends: {error}");
        }
        done
    }

    /// Waits for a job and takes it. Returns the job and the lease that holds it. A stop signal or `--wait` interrupts
    /// only the waiting, because a job that was taken must be run or released.
    async fn claim(&self, turn: &Turn<'_>) -> Result<(Job, i64), Undone> {
        let Taker { queue, arguments, .. } = self;
        let ends = arguments.wait.and_then(|wait| Instant::now().checked_add(wait));
        let in_vain = async || {
            let late = async {
                moment(ends).await;
                let time = go::duration(arguments.wait.unwrap_or_default());
                Err::<(), _>(Undone::Job(format!("got no job of {} within {time}", queue.name)))
            };
            or(self.stopped(), late).await.expect_err("both are errors")
        };
        let mut found = or(async { Ok(turn.wait().await?) }, async { Err(in_vain().await) }).await?;
        let place = found.kvs.pop().unwrap_or_default();
        loop {
            let next = async { Ok(insist(async || queue.next(place.lease).await).await.map(Some)?) };
            // Restart the watch if lease renewal moves to another member, because the watched member may be hanging.
            let moved = async { Ok(turn.elsewhere().await.map(|()| None)?) };
            let Some((mut job, is_own)) = or(or(next, moved), async { Err(in_vain().await) }).await? else {
                continue;
            };
            if is_own {
                return Ok((job, place.lease));
            }
            if job.tries.count >= arguments.tries || !queue.can_take(&job.id) {
                let why = match job.tries.why.as_str() {
                    _ if !queue.can_take(&job.id) => "its ID is too long",
                    "" => TAKER_LOST,
                    why => why,
                };
                if insist(async || queue.give_up(&job, why).await).await? {
                    errln!("{}", self.failure(&job, why, None));
                }
                continue;
            }
            match queue.take(&mut job, &place).await {
                Ok(true) => return Ok((job, place.lease)),
                Err(error) if !store::may_pass(&error) => return Err(error.into()),
                // The next read tells whether it was taken.
                _ => {}
            }
        }
    }

    async fn work(&self, job: &Job, id: i64, lease: &Lease) -> Result<(), Undone> {
        let Taker { queue, arguments, .. } = self;
        let done = self.execute(job, lease).await;
        let doubled = arguments.pause.saturating_mul(2u32.saturating_pow(job.tries.count.saturating_sub(1)));
        let pause = (job.tries.count < arguments.tries).then(|| doubled.min(PAUSE_MAX).max(arguments.pause));
        let stored = insist(async || match &done {
            Ok(()) => queue.finish(job).await,
            Err(Undone::Job(why)) => queue.fail(job, id, why, pause).await,
            Err(_) => queue.give_back(job, id).await,
        });
        let stored = match done {
            Err(Undone::Cluster(ref error)) => Err(error.clone()),
            _ => or(stored, async { Err(lease.lost().await) }).await,
        };
        let name = job.id.escape_ascii();
        match (&done, stored) {
            (Ok(()), Ok(_)) => Ok(()),
            (Ok(()), Err(error)) => Err(Undone::Job(format!(
                "job {name} was done, but may come back, because that could not be stored: {error}"
            ))),
            (Err(Undone::Job(why)), Ok(true)) => Err(Undone::Job(self.failure(job, why, pause))),
            (Err(Undone::Job(why)), _) => Err(Undone::Job(format!("job {name} failed ({why})"))),
            (Err(Undone::Cluster(error)), _) => Err(Undone::Job(format!(
                "job {name} is left to other takers, and its command was told to end: {error}"
            ))),
            (Err(Undone::Stopped), _) => Err(Undone::Stopped),
            (Err(Undone::Lasting(failure)), _) => Err(Undone::Lasting(failure.clone())),
        }
    }

    fn failure(&self, job: &Job, why: &str, pause: Option<Duration>) -> String {
        let next = match pause {
            Some(pause) => format!("it comes back in {}", go::duration(pause)),
            None => format!(
                "it was moved to the failed jobs. Run `solder queue retry {}` to try it again",
                self.queue.name
            ),
        };
        format!("job {} failed in try {} ({why}): {next}", job.id.escape_ascii(), job.tries.count)
    }

    async fn execute(&self, job: &Job, lease: &Lease) -> Result<(), Undone> {
        if self.arguments.command.is_empty() {
            Output::new().bytes(&self.session.text(&job.stored.value));
            return Ok(());
        }
        let unusable = |error: io::Error| Undone::Lasting(format!("cannot run the command: {error}").into());
        let mut signals = child::stop_signals().map_err(Undone::Lasting)?;
        let mut command = command(&self.arguments.command, job).map_err(unusable)?;
        let (process, ended) = child::start(&mut command, &mut signals).map_err(Undone::Lasting)?;
        let ending = async {
            lease.lost().await;
            child::end(process);
            pending().await
        };
        match or(ended, ending).await.map_err(unusable)? {
            _ if lease.is_lost.get() => Err(Undone::Cluster(lease.lost().await)),
            // A command that was sent a stop signal may exit with status 0 without finishing its work.
            _ if poll_once(self.stopped::<()>()).await.is_some() => Err(Undone::Stopped),
            status if status.success() => Ok(()),
            status => Err(Undone::Job(go::exit(status))),
        }
    }
}

/// Lets the concurrent steps of a worker check whether its lease is lost, or wait for that.
struct Lease {
    is_lost: Cell<bool>,
    changed: Signal,
}

impl Lease {
    /// Renews the lease, and signals when it is lost. Never returns.
    async fn keep<T>(&self, turn: &Turn<'_>) -> T {
        turn.lost().await;
        self.is_lost.set(true);
        self.changed.raise();
        pending().await
    }

    async fn lost(&self) -> ClientError {
        if !self.is_lost.get() {
            self.changed.raised().await;
        }
        let message = "the lease of this taker has ended or could not be renewed".to_owned();
        ClientError::Refused { code: ClientError::NOT_FOUND, message }
    }
}

fn command(words: &[OsString], job: &Job) -> io::Result<Command> {
    // Use a file rather than a pipe, so that nothing blocks if the command does not read its input.
    let input = File::from(memfd_create("job", MemfdFlags::CLOEXEC)?);
    input.write_all_at(&job.stored.value, 0)?;
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).stdin(input).env("SOLDER_JOB_TRY", job.tries.count.to_string());
    for (name, value) in [("SOLDER_JOB_ID", &job.id), ("SOLDER_JOB_VALUE", &job.stored.value)] {
        if value.len() <= VARIABLE_BYTES_MAX && !value.contains(&0) {
            command.env(name, OsStr::from_bytes(value));
        } else {
            let id = job.id.escape_ascii();
            errln!("{name} is not set for job {id}: a variable holds no zero bytes and no long texts");
            command.env_remove(name);
        }
    }
    child::dies_with_parent(&mut command);
    Ok(command)
}
