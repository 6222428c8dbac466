//! `lock NAME [COMMAND]`: holds a lock until it is stopped, or while a command runs.

use std::{
    cell::Cell,
    ffi::{OsStr, OsString},
    future::pending,
    os::unix::ffi::OsStrExt as _,
    pin::Pin,
    process::{Command, ExitStatus},
    time::{Duration, Instant},
};

use async_io::Timer;
use async_signal::Signals;
use clap::Args;
use futures_lite::{StreamExt as _, future::or};
use solder_base::{input, types::Bytes};
use solder_client::{
    client::{ClientError, Turn},
    rpc::{KeyValue, RangeResponse},
};

use crate::{Answer, Failure, Format, Output, Session, Status, bytes, child, go, values};

#[derive(Args)]
pub(crate) struct Arguments {
    /// The name of the lock.
    name: Option<OsString>,
    /// Time after which others get the lock if this command, or its machine, is gone.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = values::nonzero_duration)]
    ttl: Duration,
    /// Longest time to wait for the lock [default: no limit].
    #[arg(long, value_name = "TIME", value_parser = values::nonzero_duration)]
    wait: Option<Duration>,
    /// Run this command while the lock is held, with SOLDER_LOCK_KEY and SOLDER_LOCK_REVISION set; the revision is higher each time
    /// that the lock is taken. ETCD_LOCK_KEY and ETCD_LOCK_REV are set as by etcdctl.
    #[arg(trailing_var_arg = true)]
    command: Vec<OsString>,
}

/// The environment variables that tell the child command which lock is held for it.
pub(crate) const KEY: &str = "SOLDER_LOCK_KEY";
pub(crate) const REVISION: &str = "SOLDER_LOCK_REVISION";

/// A future that resolves when the lock or leadership is lost, as opposed to released by this process.
pub(crate) type Lost<'a> = Pin<&'a mut dyn Future<Output = ClientError>>;

pub(crate) async fn run(arguments: Arguments, session: &Session) -> Result<(), Failure> {
    let Arguments { name, ttl, wait, command } = arguments;
    let name = name.ok_or_else(|| {
        Failure::bad_arguments("lock takes a lock name argument and an optional command to execute")
    })?;
    with_turn(session, &name, Bytes::new(), (ttl, wait), async |held, lost, signals| {
        if command.is_empty() {
            show(&held, session)?;
            return hold(lost, signals).await.map(|()| None);
        }
        execute(&command, &held, lost, signals).await.map(Some)
    })
    .await
    .and_then(|status| status.map_or(Ok(()), told))
}

/// Acquires a lock or leadership, runs `usage`, and releases it immediately, whether or not `usage` succeeds.
/// `ttl` is how long it stays held if this process dies. `longest_wait` limits the wait to acquire it.
pub(crate) async fn with_turn<T>(
    session: &Session,
    name: &OsString,
    value: Bytes,
    (ttl, longest_wait): (Duration, Option<Duration>),
    usage: impl AsyncFnOnce(RangeResponse, Lost<'_>, &mut Signals) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut signals = child::stop_signals()?;
    let ttl_s = input::whole_seconds(ttl).max(1);
    let turn = or(begin(session, name, value, ttl_s, longest_wait), canceled(&mut signals)).await?;
    let is_lost = Cell::new(false);
    let mut lost: Pin<Box<dyn Future<Output = ClientError>>> = Box::pin(async {
        let error = turn.lost().await;
        is_lost.set(true);
        error
    });
    let in_vain = or(canceled(&mut signals), late(name, longest_wait));
    let done = match or(wait(&turn, lost.as_mut()), in_vain).await {
        Ok(held) => usage(held, lost.as_mut(), &mut signals).await,
        Err(failure) => Err(failure),
    };
    drop(lost);
    // The lease will expire anyway, so skip the release. Callers take the exit of this process to mean that the lock is
    // no longer held, so the exit must not be delayed.
    if is_lost.get() {
        return done;
    }
    if let Err(error) = turn.end().await {
        let name = go::quote(&bytes(name));
        errln!("Warning: others may have to wait {ttl_s} s for {name}, until its lease ends: {error}");
    }
    done
}

/// The delay between retries while the cluster has no leader.
const PAUSE: Duration = Duration::from_millis(200);

/// Grants the lease with which to queue. If `longest_wait` is set, retries transient errors for that long.
async fn begin<'a>(
    session: &'a Session,
    name: &OsString,
    value: Bytes,
    ttl_s: i64,
    longest_wait: Option<Duration>,
) -> Result<Turn<'a>, Failure> {
    let ends = longest_wait.and_then(|wait| Instant::now().checked_add(wait));
    loop {
        match session.client.turn(&bytes(name), value.clone(), ttl_s).await {
            Err(error) if error.is_transient() && ends.is_some_and(|ends| Instant::now() < ends) => {
                Timer::after(PAUSE).await;
            }
            begun => return Ok(begun?),
        }
    }
}

async fn wait(turn: &Turn<'_>, lost: Lost<'_>) -> Result<RangeResponse, Failure> {
    let held = async { turn.wait().await.map_err(Failure::from) };
    or(held, async { Err(lost.await.into()) }).await
}

async fn late<T>(name: &OsString, longest_wait: Option<Duration>) -> Result<T, Failure> {
    longest_wait.map_or_else(Timer::never, Timer::after).await;
    let (name, time) = (go::quote(&bytes(name)), go::duration(longest_wait.unwrap_or_default()));
    Err(Failure::error(format!("did not get the lock {name} within {time}")))
}

/// Waits for a stop signal, then fails with the message that etcdctl prints when it is interrupted while waiting.
async fn canceled<T>(signals: &mut Signals) -> Result<T, Failure> {
    child::stopped(signals).await?;
    Err(Failure::error("context canceled"))
}

/// Waits for a stop signal. Fails if the lock or leadership is lost first.
pub(crate) async fn hold(lost: Lost<'_>, signals: &mut Signals) -> Result<(), Failure> {
    let lost = async {
        let error = lost.await;
        Err(Failure::error(format!(
            "{error}: the lease has ended or could not be renewed, so others can have their turn soon"
        )))
    };
    or(child::stopped(signals), lost).await
}

/// Prints the lock's key as `get` does. Prints the fencing revision where etcdctl's `lock` prints an empty value.
fn show(held: &RangeResponse, session: &Session) -> Result<(), Failure> {
    match held.kvs.first() {
        Some(kv) if session.style.format == Format::Simple && !session.as_etcdctl => {
            let mut output = Output::new();
            output.bytes(&session.text(&kv.key));
            output.line(kv.create_revision);
            Ok(())
        }
        _ => session.print(&Answer::Get(held)),
    }
}

/// Runs the command until it exits. Sends it SIGTERM if the lock is lost, because another client may now hold the lock.
async fn execute(
    words: &[OsString],
    held: &RangeResponse,
    lost: Lost<'_>,
    signals: &mut Signals,
) -> Result<ExitStatus, Failure> {
    let (id, ended) = child::start(&mut command(words, held), signals)?;
    let is_lost = Cell::new(false);
    let ending = async {
        let error = lost.await;
        errln!("Error: {error}: others can have the lock soon, so the command is told to end");
        is_lost.set(true);
        child::end(id);
        pending().await
    };
    match or(ended, ending).await {
        Err(error) => Err(Failure::error(format!("{}: {}", words[0].display(), go::reason(&error)))),
        Ok(_) if is_lost.get() => Err(Failure::silent(Status::Error)),
        Ok(status) => Ok(status),
    }
}

fn command(words: &[OsString], held: &RangeResponse) -> Command {
    let KeyValue { key, create_revision, .. } = held.kvs.first().cloned().unwrap_or_default();
    let key = OsStr::from_bytes(&key);
    let revision = held.header.as_ref().map_or(0, |header| header.revision);
    let mut command = Command::new(&words[0]);
    command
        .args(&words[1..])
        .env(KEY, key)
        .env(REVISION, create_revision.to_string())
        .env("ETCD_LOCK_KEY", key)
        .env("ETCD_LOCK_REV", revision.to_string());
    command
}

/// Exits with the child command's status, as etcdctl does.
fn told(status: ExitStatus) -> Result<(), Failure> {
    if status.success() {
        return Ok(());
    }
    errln!("Error: {}", go::exit(status));
    std::process::exit(status.code().unwrap_or(KILLED))
}

/// etcdctl's exit status when the child command was killed by a signal.
const KILLED: i32 = 255;
