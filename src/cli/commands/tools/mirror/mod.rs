//! `solder mirror`: copies keys from one cluster to another, either continuously or once for a
//! migration.
//!
//! ```text
//!   preflight --no checkpoint--> compare --> follow --any error--> preflight
//!       '-----------checkpoint----------^--------'  history was compacted
//! ```
//!
//! - `preflight` rejects a mirror that would delete keys or form a cycle.
//! - `copy` compares the two sides, and follows the changes of the source.
//! - `writer` stores changes together with the `checkpoint`, in one transaction that succeeds only
//!   if the stored checkpoint is unchanged. So nothing is written twice, even after a lost response
//!   or with two mirrors running.
//! - `leases` copies leases for `--once`.
//! - `remote` connects to the other cluster.
//!
//! The *source* is the cluster that is read, and the *target* is the cluster that is written. The
//! checkpoint is a key at the target that records how far the copy has got.

mod checkpoint;
mod copy;
mod leases;
mod preflight;
mod remote;
mod writer;

use std::cell::Cell;
use std::ffi::OsString;

use async_io::Timer;
use clap::Args;
use futures_lite::future::or;
use solder_base::types::{AuthError, Bytes, KeyRange};
use solder_client::client::{Client, ClientError, ErrorKind, Options};
use solder_client::rpc::{RangeRequest, ResponseHeader};
use solder_edge::programs::alert::ALERTS;
use solder_edge::services::TASK_ERRORS_PREFIX;
use solder_node::auth::MIRROR_PREFIX;

use self::preflight::ExistingKeys;
use self::remote::Remote;
use self::writer::{BatchWriter, Counts};
use crate::support::backoff::{Backoff, RECONNECT};
use crate::support::problem::ProblemReporter;
use crate::{CliError, CliResult, Session, child, go, os_bytes, store};

/// The maximum size of a response. A larger page of keys is read again in smaller pages. A watch
/// message can have 2 MiB, and several times that as JSON.
const RESPONSE_BYTES_MAX: usize = 24 << 20;

/// The attempt limit for `--once`. The backoff delays add up to about half a minute.
const ATTEMPTS_MAX: u32 = 15;

#[derive(Args)]
pub(crate) struct MirrorArgs {
    #[command(flatten)]
    remote: remote::RemoteArgs,
    /// Copy only the keys that start with this prefix [default: all keys].
    #[arg(long, value_name = "KEY")]
    prefix: Option<OsString>,
    /// Reverse the direction: copy from this cluster to the other cluster.
    #[arg(long)]
    to: bool,
    /// Copy the current keys and leases, then exit. Run the command again to copy later changes.
    #[arg(long)]
    once: bool,
    /// Make the target match the source under the prefix, even if that deletes keys that this
    /// mirror did not copy.
    #[arg(long)]
    overwrite: bool,
    /// Start even if the target already has keys under the prefix. Those keys are kept, unless the
    /// source has keys with the same names.
    #[arg(long, conflicts_with = "overwrite")]
    merge: bool,
}

/// Why an attempt to mirror stopped.
enum MirrorError {
    /// A transient error. The mirror reports it and retries after a delay.
    Retry(CliError),
    /// A second mirror, or a write whose response was lost, changed the checkpoint. The mirror
    /// restarts silently.
    Conflict,
    /// A permanent error. The command exits.
    Fatal(CliError),
}

type MirrorResult<T = ()> = Result<T, MirrorError>;

/// One of the two clusters.
struct Side {
    client: Client,
    /// As in "the source (etcd:2379)".
    name: String,
    is_remote: bool,
    has_responded: Cell<bool>,
}

impl Side {
    fn new(role: &str, options: Options) -> Side {
        let name = format!("the {role} ({})", options.endpoints[0]);
        let client = Client::new(Options { answer_bytes_max: RESPONSE_BYTES_MAX, ..options })
            .for_bulk_transfers();
        Side { client, name, is_remote: false, has_responded: Cell::new(false) }
    }

    /// Decides whether `error` is worth a retry, and adds the cluster's name and any matching
    /// advice to its message.
    fn classify(&self, error: ClientError) -> MirrorError {
        let kind = store::error_kind(&error);
        let message = match self.advice(kind) {
            Some(advice) => format!("{}: {error}. {advice}", self.name),
            None => format!("{}: {error}", self.name),
        };

        // These errors are transient: a full store may get free space, a lease can be granted
        // again, and a new login gives a new token. UNKNOWN stands for any response from a proxy.
        let codes = [store::RESOURCE_EXHAUSTED, ClientError::NOT_FOUND, store::UNKNOWN];
        let is_transient = store::is_retryable(&error)
            || codes.iter().any(|code| store::has_code(&error, *code))
            || matches!(kind, ErrorKind::Auth(AuthError::InvalidToken | AuthError::OldRevision));

        let error = CliError::other(message).caused_by(error);
        if is_transient { MirrorError::Retry(error) } else { MirrorError::Fatal(error) }
    }

    fn advice(&self, kind: ErrorKind) -> Option<&'static str> {
        match kind {
            ErrorKind::TooManyOps => Some("That cluster needs --max-txn-ops 128"),
            _ if self.is_remote => remote::advice(kind, self.has_responded.get()),
            _ => None,
        }
    }

    /// Returns the cluster's ID and newest revision, using a linearizable read.
    async fn header(&self, range: &KeyRange) -> MirrorResult<ResponseHeader> {
        let request = RangeRequest {
            count_only: true,
            ..store::range_at(KeyRange::single(range.key.clone()), 0)
        };
        Ok(self.client.range(&request).await.on(self)?.header.unwrap_or_default())
    }
}

/// Converts a client error into a `MirrorError` that names the cluster it came from.
trait OnSide<T> {
    fn on(self, side: &Side) -> MirrorResult<T>;
}

impl<T> OnSide<T> for Result<T, ClientError> {
    fn on(self, side: &Side) -> MirrorResult<T> {
        self.inspect(|_| side.has_responded.set(true)).map_err(|error| side.classify(error))
    }
}

/// What is copied, and between which clusters.
struct Route {
    source: Side,
    target: Side,
    prefix: Bytes,
    range: KeyRange,
}

/// Mirror checkpoints, problem reports and alerts describe the cluster that stores them, so they
/// are never copied.
fn is_copied(key: &[u8]) -> bool {
    ![MIRROR_PREFIX, TASK_ERRORS_PREFIX, ALERTS]
        .iter()
        .any(|prefix| key.starts_with(prefix.as_bytes()))
}

fn describe_keys(prefix: &[u8]) -> String {
    if prefix.is_empty() { "all keys".to_owned() } else { go::quote(prefix) }
}

/// The state that lasts from one attempt to the next.
struct Mirror<'a> {
    args: &'a MirrorArgs,
    local: &'a Options,
    remote: Remote,
    prefix: Bytes,
    /// `--overwrite` and `--merge` apply only at startup, never to a source that is replaced later.
    existing: Cell<ExistingKeys>,
    backoff: Cell<Backoff>,
    /// The preflight check has passed at least once.
    has_started: Cell<bool>,
    /// The message that the mirror is up to date has been printed.
    has_synced: Cell<bool>,
    counts: Cell<Counts>,
    problem: ProblemReporter,
}

pub(crate) async fn run(args: MirrorArgs, session: &Session) -> CliResult {
    let remote = Remote::new(&args.remote, &session.globals)?;
    let prefix = args.prefix.as_ref().map(os_bytes).unwrap_or_default();
    let existing = match args {
        MirrorArgs { overwrite: true, .. } => ExistingKeys::Overwrite,
        MirrorArgs { merge: true, .. } => ExistingKeys::Merge,
        _ => ExistingKeys::Refuse,
    };
    let mirror = Mirror {
        problem: ProblemReporter::new(&format!(
            "mirror {} {}",
            remote.name(),
            prefix.escape_ascii()
        )),
        args: &args,
        local: session.client.options(),
        remote,
        prefix,
        existing: Cell::new(existing),
        backoff: Cell::new(RECONNECT),
        has_started: Cell::new(false),
        has_synced: Cell::new(false),
        counts: Cell::default(),
    };
    if args.once {
        return mirror.run().await;
    }
    let mut signals = child::stop_signals()?;
    or(
        child::wait_for_stop(&mut signals),
        or(mirror.problem.publish(&session.client), mirror.run()),
    )
    .await
}

impl Mirror<'_> {
    /// Repeats `attempt` with backoff until it succeeds or fails fatally. `--once` also gives up
    /// after `ATTEMPTS_MAX` attempts, or on a transient error before the first preflight check has
    /// passed.
    async fn run(&self) -> CliResult {
        let mut attempts: u32 = 0;
        loop {
            attempts = attempts.saturating_add(1);
            let is_last = self.args.once && attempts >= ATTEMPTS_MAX;
            match self.attempt().await {
                Ok(()) => return Ok(()),
                Err(MirrorError::Fatal(error)) => return Err(error),
                Err(MirrorError::Retry(error)) if self.args.once && !self.has_started.get() => {
                    return Err(error);
                }
                Err(MirrorError::Retry(error)) if is_last => {
                    let advice = "The copy is incomplete. Run the command again to resume";
                    return Err(error.map_message(|message| format!("{message}. {advice}")));
                }
                Err(MirrorError::Conflict) if is_last => {
                    return Err(CliError::other(
                        "another mirror is writing the same keys. Stop it first",
                    ));
                }
                Err(MirrorError::Retry(reason)) => {
                    let keys = describe_keys(&self.prefix);
                    self.problem
                        .set(format!("the mirror of {keys} is interrupted: {reason}. Retrying"));
                }
                Err(MirrorError::Conflict) => {}
            }
            let mut backoff = self.backoff.get();
            Timer::after(backoff.next_pause()).await;
            self.backoff.set(backoff);
        }
    }

    async fn route(&self) -> MirrorResult<Route> {
        let (source, target) = match self.args.to {
            true => (Side::new("source", self.local.clone()), self.remote.connect("target").await?),
            false => {
                (self.remote.connect("source").await?, Side::new("target", self.local.clone()))
            }
        };
        Ok(Route {
            source,
            target,
            prefix: self.prefix.clone(),
            range: KeyRange::prefix(&self.prefix),
        })
    }

    /// Connects, runs the preflight check, and copies. Without `--once`, returns only with an
    /// error.
    async fn attempt(&self) -> MirrorResult {
        let (route, once) = (self.route().await?, self.args.once);
        let (checkpoint, is_new) =
            preflight::check(&route, self.existing.get(), !self.has_started.get()).await?;
        let mut writer = BatchWriter::new(&route, checkpoint, once, &self.counts);
        if is_new {
            writer.save().await?;
            // Check again, because a mirror in the opposite direction may have started at the same
            // moment.
            preflight::check(&route, ExistingKeys::Refuse, false).await?;
        }
        self.existing.set(ExistingKeys::Refuse);
        self.has_started.set(true);
        if once {
            return self.copy_once(&route, &mut writer).await;
        }
        let (keys, source, target) =
            (describe_keys(&route.prefix), &route.source.name, &route.target.name);
        let on_synced = |revision: i64| {
            self.backoff.set(RECONNECT);
            // Print after a problem and on the first sync. `|` makes both updates run.
            if self.problem.clear() | !self.has_synced.replace(true) {
                errln!("mirroring {keys} from {source} to {target}: at revision {revision}");
            }
        };
        // Keys that `--once` has put on leases may have expired.
        let mut must_compare = writer.checkpoint.is_comparing || writer.checkpoint.has_leases;
        loop {
            if must_compare {
                self.counts.take();
                copy::compare(&route, &mut writer).await?;
                errln!(
                    "compared {keys} at revision {}: {}",
                    writer.checkpoint.revision,
                    self.counts.get()
                );
            }
            // `follow` returns false if the history that it needs was compacted.
            must_compare = !copy::follow(&route, &mut writer, None, on_synced).await?;
        }
    }

    /// Compares, then follows the changes made during the comparison. Restarts after a compaction.
    async fn copy_once(&self, route: &Route, writer: &mut BatchWriter<'_>) -> MirrorResult {
        loop {
            copy::compare(route, writer).await?;
            let newest = route.source.header(&route.range).await?.revision;
            if copy::follow(route, writer, Some(newest), drop).await? {
                break;
            }
        }
        let (revision, source) = (writer.checkpoint.revision, &route.source.name);
        let is_current = copy::is_unchanged(route, revision, 0).await?;
        let leases = writer.finish_leases().await?;
        let (keys, counts) = (describe_keys(&route.prefix), self.counts.get());
        let leases = match leases {
            0 => String::new(),
            1 => ", 1 lease copied".to_owned(),
            _ => format!(", {leases} leases copied"),
        };
        outln!("copied {keys} as of revision {revision} of {source}: {counts}{leases}");
        if !is_current {
            errln!(
                "Warning: {source} has changed since that revision. \
                 Stop its clients, then run this command again to copy the remaining changes"
            );
        }
        Ok(())
    }
}
