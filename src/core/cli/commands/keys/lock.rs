//! `lock NAME [COMMAND]`: holds a lock until it is stopped, or while a command runs.
//!
//! Clients wait in line. A `Turn` is one client's place in that line: a key on a lease that this
//! process renews. The lock is lost if the lease cannot be renewed. `solder elect` shares
//! `with_lock` and `hold`.

use std::cell::Cell;
use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::os::unix::ffi::OsStrExt as _;
use std::pin::Pin;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use async_io::Timer;
use async_signal::Signals;
use clap::Args;
use futures_lite::future::or;
use solder_base::input;
use solder_base::signal::within;
use solder_base::types::Bytes;
use solder_cli_base::turn::release;
use solder_client::client::ClientError;
use solder_client::internal::Turn;
use solder_client::rpc::{KeyValue, RangeResponse};

use crate::child::Child;
use crate::{
    CliError, CliResult, ErrorCode, Output, Response, Session, child, go, os_bytes, values,
};

#[derive(Args)]
pub(crate) struct LockArgs {
    /// The name of the lock.
    name: Option<OsString>,
    /// Time until the lock expires if this process or its machine fails.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = values::nonzero_duration)]
    ttl: Duration,
    /// Maximum time to wait for the lock. If the cluster has no leader, Solder first waits up to
    /// this long for a leader. With 0, Solder tries once [default: no limit].
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    wait: Option<Duration>,
    /// The command to run while the lock is held. It receives SOLDER_LOCK_KEY and
    /// SOLDER_LOCK_REVISION, the fencing revision, which increases each time the lock is acquired.
    /// ETCD_LOCK_KEY and ETCD_LOCK_REV are also set, as in etcdctl. ETCD_LOCK_REV is not the
    /// fencing revision, but the store's revision when the lock was acquired.
    #[arg(trailing_var_arg = true)]
    command: Vec<OsString>,
}

/// The environment variables that tell the child command which lock is held for it.
pub(crate) const KEY_VAR: &str = "SOLDER_LOCK_KEY";
pub(crate) const REVISION_VAR: &str = "SOLDER_LOCK_REVISION";

/// A future that renews the lease, and so must be polled continuously. It resolves when the lock or
/// leadership is lost, or is about to be lost because renewals fail.
pub(crate) type LockLost<'a> = Pin<&'a mut dyn Future<Output = ClientError>>;

pub(crate) struct LockTimes {
    /// The TTL of the lease that holds the lock.
    pub(crate) ttl: Duration,
    /// How long to wait for the lock. `None` means no limit, and zero means one attempt.
    pub(crate) max_wait: Option<Duration>,
}

pub(crate) async fn run(args: LockArgs, session: &Session) -> CliResult {
    let LockArgs { name, ttl, wait: max_wait, command } = args;
    let name = name.ok_or_else(|| {
        CliError::usage("lock takes a lock name argument and an optional command to execute")
    })?;

    let times = LockTimes { ttl, max_wait };
    let status =
        with_lock(session, &name, Bytes::new(), times, async |held, turn, lost, signals| {
            if command.is_empty() {
                print_lock(&held, session)?;
                hold(lost, signals).await?;
                return Ok(None);
            }
            execute(&command, &held, turn, lost, signals).await.map(Some)
        })
        .await?;

    match status {
        Some(status) => exit_like_child(status),
        None => Ok(()),
    }
}

/// Acquires a lock or leadership, runs `body`, and then releases it, whether or not `body`
/// succeeds. `body` receives a read of the lock's key, and must poll `LockLost` to keep the lock.
/// `max_wait` applies separately to granting the lease and to waiting in line.
pub(crate) async fn with_lock<T>(
    session: &Session,
    name: &OsString,
    value: Bytes,
    LockTimes { ttl, max_wait }: LockTimes,
    body: impl AsyncFnOnce(RangeResponse, &Turn<'_>, LockLost<'_>, &mut Signals) -> CliResult<T>,
) -> CliResult<T> {
    let mut signals = child::stop_signals()?;
    let ttl_s = input::ceil_seconds(ttl).max(1);
    let turn = or(enqueue(session, name, value, ttl_s, max_wait), canceled(&mut signals)).await?;

    let is_lost = Cell::new(false);
    let mut lost: Pin<Box<dyn Future<Output = ClientError>>> = Box::pin(async {
        let error = turn.lost().await;
        is_lost.set(true);
        error
    });

    let aborted = or(async { Err(lost.as_mut().await.into()) }, canceled(&mut signals));
    let done = match or(acquire(&turn, name, max_wait), aborted).await {
        Ok(held) => body(held, &turn, lost.as_mut(), &mut signals).await,
        Err(failure) => Err(failure),
    };
    drop(lost);

    // The lease will expire anyway, so skip the release. Callers take the exit of this process to
    // mean that the lock is no longer held, so the exit must not be delayed.
    if is_lost.get() {
        return done;
    }

    if let Err(error) = release(&turn, &signals).await {
        let name = go::quote(&os_bytes(name));
        errln!(
            "Warning: cannot release {name}: {error}. \
             Other clients may have to wait {ttl_s} s for its lease to expire"
        );
    }
    done
}

/// The delay between retries while the cluster has no leader.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Grants the lease with which to queue. If `max_wait` is set, retries transient errors for that
/// long.
async fn enqueue<'a>(
    session: &'a Session,
    name: &OsString,
    value: Bytes,
    ttl_s: i64,
    max_wait: Option<Duration>,
) -> CliResult<Turn<'a>> {
    let deadline = max_wait.and_then(|wait| Instant::now().checked_add(wait));
    loop {
        match Turn::new(&session.client, &os_bytes(name), value.clone(), ttl_s).await {
            Err(error)
                if error.is_transient() && deadline.is_some_and(|at| Instant::now() < at) =>
            {
                Timer::after(RETRY_DELAY).await;
            }
            result => return Ok(result?),
        }
    }
}

async fn acquire(
    turn: &Turn<'_>,
    name: &OsString,
    max_wait: Option<Duration>,
) -> CliResult<RangeResponse> {
    let Some(max_wait) = max_wait else { return Ok(turn.wait().await?) };
    let name = go::quote(&os_bytes(name));

    let held = if max_wait.is_zero() {
        turn.try_acquire().await?.ok_or_else(|| format!("another client holds the lock {name}"))
    } else {
        let held = within(max_wait, turn.wait()).await.transpose()?;
        held.ok_or_else(|| format!("did not get the lock {name} within {}", go::duration(max_wait)))
    };
    held.map_err(|message| CliError::other(message).with_code(ErrorCode::Timeout))
}

/// Waits for a stop signal, then fails with the message that etcdctl prints when it is interrupted
/// while waiting.
async fn canceled<T>(signals: &mut Signals) -> CliResult<T> {
    child::wait_for_stop(signals).await?;
    Err(CliError::other("context canceled").with_code(ErrorCode::Interrupted))
}

/// Waits for a stop signal. Fails if the lock or leadership is lost first.
pub(crate) async fn hold(lost: LockLost<'_>, signals: &mut Signals) -> CliResult {
    let lost = async {
        let error = lost.await;
        let message = format!(
            "{error}. The lease was lost or could not be renewed, so another client may take over \
             soon"
        );
        Err(CliError::other(message).caused_by(error).with_code(ErrorCode::LockLost))
    };
    or(child::wait_for_stop(signals), lost).await
}

/// Prints the lock's key as `get` does. Prints the fencing revision where etcdctl's `lock` prints
/// an empty value.
fn print_lock(held: &RangeResponse, session: &Session) -> CliResult {
    match held.kvs.first() {
        Some(kv) if session.prints_plain_text() && !session.as_etcdctl => {
            let mut output = Output::stdout();
            output.bytes(&session.style.line(&kv.key));
            output.line(kv.create_revision);
            Ok(())
        }
        _ => session.print(&Response::Get(held)),
    }
}

/// Runs the command until it exits. Aborts it if the lock is lost.
async fn execute(
    argv: &[OsString],
    held: &RangeResponse,
    turn: &Turn<'_>,
    lost: LockLost<'_>,
    signals: &Signals,
) -> CliResult<ExitStatus> {
    let mut command = command(argv, held);
    let child = Child::spawn(&mut command, Some(turn))
        .map_err(|error| child::spawn_error(&command, &error))?;

    let key = held.kvs.first().map(|kv| kv.key.clone()).unwrap_or_default();
    let mut loss = None;
    let abort = async {
        let error = or(lost, turn.deleted(&key)).await;
        loss = Some(loss_error(error).print());
    };

    let exit = child.wait(Some(signals), abort).await;
    if exit.was_aborted {
        return Err(loss.unwrap_or_else(|| loss_error("the lease was renewed too late")));
    }
    Ok(exit.status)
}

fn loss_error(cause: impl Display) -> CliError {
    let message =
        format!("{cause}. Stopping the command, because another client may get the lock soon");
    CliError::other(message).with_code(ErrorCode::LockLost)
}

fn command(argv: &[OsString], held: &RangeResponse) -> Command {
    let KeyValue { key, create_revision, .. } = held.kvs.first().cloned().unwrap_or_default();
    let key = OsStr::from_bytes(&key);
    let revision = held.header.as_ref().map_or(0, |header| header.revision);

    let mut command = Command::new(&argv[0]);
    command
        .args(&argv[1..])
        .env(KEY_VAR, key)
        .env(REVISION_VAR, create_revision.to_string())
        .env("ETCD_LOCK_KEY", key)
        .env("ETCD_LOCK_REV", revision.to_string());
    command
}

/// Exits with the child command's status, as etcdctl does.
fn exit_like_child(status: ExitStatus) -> CliResult {
    if status.success() {
        return Ok(());
    }

    let error = CliError::other(go::exit_status(status)).with_code(ErrorCode::CommandFailed);
    error.exit_with(status.code().unwrap_or(KILLED_STATUS))
}

/// etcdctl's exit status when the child command was killed by a signal.
const KILLED_STATUS: i32 = 255;
