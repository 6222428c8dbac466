//! `solder mirror`: copies keys from one cluster to another, either continuously or once for a migration.
//!
//! ```text
//!   preflight --no checkpoint--> compare --> follow --any error--> preflight
//!       '-----------checkpoint----------^--------'  history was compacted
//! ```
//!
//! - `preflight` rejects a mirror that would delete keys or form a cycle.
//! - `copy` compares the two sides, and follows the changes of the source.
//! - `writer` stores changes together with the `checkpoint`, in one transaction that succeeds only if the stored
//!   checkpoint is unchanged. So nothing is written twice, even after a lost response or with two mirrors running.
//! - `leases` copies leases for `--once`.
//! - `remote` connects to the other cluster.

mod admit;
mod copy;
mod leases;
mod position;
mod remote;
mod writer;

use std::{cell::Cell, ffi::OsString};

use async_io::Timer;
use clap::Args;
use futures_lite::future::or;
use solder_base::types::{Bytes, KeyRange};
use solder_client::{
    client::{Client, ClientError, Options},
    rpc::{RangeRequest, ResponseHeader},
};
use solder_edge::{programs::alert::ALERTS, services::TROUBLES};
use solder_node::auth::MIRRORS;

use self::{
    admit::Existing,
    remote::Remote,
    writer::{Counts, Writer},
};
use crate::{
    Failure, Session, bytes, child, go, store,
    support::{
        backoff::{Backoff, RECONNECT},
        trouble::Trouble,
    },
};

/// The maximum size of a response. A larger page of keys is read again in smaller pages. A watch message can have 2
/// MiB, and several times that as JSON.
const ANSWER_BYTES_MAX: usize = 24 << 20;

/// The attempt limit for `--once`. The backoff delays add up to about half a minute.
const ATTEMPTS_MAX: u32 = 15;

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    remote: remote::Arguments,
    /// Copy the keys that begin with this [default: all keys].
    #[arg(long, value_name = "KEY")]
    prefix: Option<OsString>,
    /// Copy from this cluster to the other one.
    #[arg(long)]
    to: bool,
    /// Copy keys and leases as they are now, and end. Run it again to bring what has changed since.
    #[arg(long)]
    once: bool,
    /// Make the target's prefix equal to the source's, even if that deletes keys that this mirror did not bring.
    #[arg(long)]
    overwrite: bool,
    /// Begin although the target has keys below the prefix. They stay, unless the source has keys of the same names.
    #[arg(long, conflicts_with = "overwrite")]
    merge: bool,
}

/// Why an attempt to mirror stopped.
enum Halt {
    /// A transient error. The mirror reports it and retries after a delay.
    Retry(String),
    /// A second mirror, or a write whose response was lost, changed the checkpoint. The mirror restarts silently.
    Overtaken,
    /// A permanent error. The command exits.
    Refused(String),
}

/// One of the two clusters.
struct Side {
    client: Client,
    /// As in "the source (etcd:2379)".
    name: String,
    is_remote: bool,
    has_answered: Cell<bool>,
}

impl Side {
    fn new(role: &str, options: Options) -> Side {
        let name = format!("the {role} ({})", options.endpoints[0]);
        let client =
            Client::new(Options { answer_bytes_max: ANSWER_BYTES_MAX, ..options }).for_bulk_transfers();
        Side { client, name, is_remote: false, has_answered: Cell::new(false) }
    }

    fn halt(&self, error: ClientError) -> Halt {
        let text = error.to_string();
        let remote = if self.is_remote { &remote::ADVICE[..] } else { &[] };
        let general = [("too many operations", ": a mirror needs --max-txn-ops 128 there")];
        let at_first =
            if self.is_remote && !self.has_answered.get() { &remote::ADVICE_AT_FIRST[..] } else { &[] };
        let advice = remote.iter().chain(at_first).chain(&general).find(|(cause, _)| text.contains(cause));
        let why = format!("{}: {text}{}", self.name, advice.map_or("", |(_, advice)| advice));
        // These errors are transient: a full store may get free space, a lease can be granted again, and a new login
        // gives a new token. Code 2 (UNKNOWN) stands for any response from a proxy.
        let codes = [store::RESOURCE_EXHAUSTED, ClientError::NOT_FOUND, 2];
        let may_pass = codes.iter().any(|code| store::has_code(&error, *code))
            || ["invalid auth token", "auth store is old"].iter().any(|text| why.contains(text));
        if may_pass || store::may_pass(&error) { Halt::Retry(why) } else { Halt::Refused(why) }
    }

    /// Returns the cluster's ID and newest revision, using a linearizable read.
    async fn now(&self, range: &KeyRange) -> Result<ResponseHeader, Halt> {
        let request = RangeRequest { count_only: true, ..store::at(KeyRange::single(range.key.clone()), 0) };
        Ok(self.client.range(&request).await.at(self)?.header.unwrap_or_default())
    }
}

/// Converts a client error into a `Halt` that names the cluster it came from.
trait At<T> {
    fn at(self, side: &Side) -> Result<T, Halt>;
}

impl<T> At<T> for Result<T, ClientError> {
    fn at(self, side: &Side) -> Result<T, Halt> {
        self.inspect(|_| side.has_answered.set(true)).map_err(|error| side.halt(error))
    }
}

/// What is copied, and between which clusters.
struct Route {
    source: Side,
    target: Side,
    prefix: Bytes,
    range: KeyRange,
}

/// Mirror checkpoints, problem reports and alerts describe the cluster that stores them, so they are never copied.
fn is_copied(key: &[u8]) -> bool {
    ![MIRRORS, TROUBLES, ALERTS].iter().any(|prefix| key.starts_with(prefix.as_bytes()))
}

fn keys_of(prefix: &[u8]) -> String {
    if prefix.is_empty() { "all keys".to_owned() } else { go::quote(prefix) }
}

/// The state that lasts from one attempt to the next.
struct Mirror<'a> {
    arguments: &'a Arguments,
    own: &'a Options,
    remote: Remote,
    prefix: Bytes,
    /// `--overwrite` and `--merge` apply only at startup, never to a source that is replaced later.
    existing: Cell<Existing>,
    backoff: Cell<Backoff>,
    has_begun: Cell<bool>,
    has_worked: Cell<bool>,
    counts: Cell<Counts>,
    trouble: Trouble,
}

pub(crate) async fn run(arguments: Arguments, session: &Session) -> Result<(), Failure> {
    let remote = Remote::new(&arguments.remote, &session.globals)?;
    let prefix = arguments.prefix.as_ref().map(bytes).unwrap_or_default();
    let existing = match arguments {
        Arguments { overwrite: true, .. } => Existing::Overwrite,
        Arguments { merge: true, .. } => Existing::Merge,
        _ => Existing::Refuse,
    };
    let mirror = Mirror {
        trouble: Trouble::new(&format!("mirror {} {}", remote.name(), prefix.escape_ascii())),
        arguments: &arguments,
        own: session.client.options(),
        remote,
        prefix,
        existing: Cell::new(existing),
        backoff: Cell::new(RECONNECT),
        has_begun: Cell::new(false),
        has_worked: Cell::new(false),
        counts: Cell::default(),
    };
    if arguments.once {
        return mirror.run().await;
    }
    let mut signals = child::stop_signals()?;
    or(child::stopped(&mut signals), or(mirror.trouble.publish(&session.client), mirror.run())).await
}

impl Mirror<'_> {
    async fn run(&self) -> Result<(), Failure> {
        let mut attempts: u32 = 0;
        loop {
            attempts = attempts.saturating_add(1);
            let is_last = self.arguments.once && attempts >= ATTEMPTS_MAX;
            match self.attempt().await {
                Ok(()) => return Ok(()),
                Err(Halt::Refused(why)) => return Err(why.into()),
                Err(Halt::Retry(why)) if self.arguments.once && !self.has_begun.get() => {
                    return Err(why.into());
                }
                Err(Halt::Retry(why)) if is_last => {
                    return Err(
                        format!("{why}: the copy is not complete. The same command continues it").into()
                    );
                }
                Err(Halt::Overtaken) if is_last => {
                    return Err(Failure::error("another mirror writes the same keys: stop it first"));
                }
                Err(Halt::Retry(why)) => {
                    let keys = keys_of(&self.prefix);
                    self.trouble
                        .set(format!("the mirror of {keys} is interrupted: {why}. It is tried again"));
                }
                Err(Halt::Overtaken) => {}
            }
            let mut backoff = self.backoff.get();
            Timer::after(backoff.next_pause()).await;
            self.backoff.set(backoff);
        }
    }

    async fn route(&self) -> Result<Route, Halt> {
        let (source, target) = match self.arguments.to {
            true => (Side::new("source", self.own.clone()), self.remote.connect("target").await?),
            false => (self.remote.connect("source").await?, Side::new("target", self.own.clone())),
        };
        Ok(Route { source, target, prefix: self.prefix.clone(), range: KeyRange::prefix(&self.prefix) })
    }

    async fn attempt(&self) -> Result<(), Halt> {
        let (route, once) = (self.route().await?, self.arguments.once);
        let (position, is_new) = admit::admit(&route, self.existing.get(), !self.has_begun.get()).await?;
        let mut writer = Writer::new(&route, position, once, &self.counts);
        if is_new {
            writer.save().await?;
            // Check again, because a mirror in the opposite direction may have started at the same moment.
            admit::admit(&route, Existing::Refuse, false).await?;
        }
        self.existing.set(Existing::Refuse);
        self.has_begun.set(true);
        if once {
            return self.move_in(&route, &mut writer).await;
        }
        let (keys, source, target) = (keys_of(&route.prefix), &route.source.name, &route.target.name);
        let works = |revision: i64| {
            self.backoff.set(RECONNECT);
            if self.trouble.end() | !self.has_worked.replace(true) {
                errln!("mirroring {keys} from {source} to {target}: at revision {revision}");
            }
        };
        // Keys that `--once` has put on leases may have expired.
        let mut must_compare = writer.position.is_comparing || writer.position.has_leases;
        loop {
            if must_compare {
                self.counts.take();
                copy::compare(&route, &mut writer).await?;
                errln!("compared {keys} at revision {}: {}", writer.position.revision, self.counts.get());
            }
            must_compare = !copy::follow(&route, &mut writer, None, works).await?;
        }
    }

    async fn move_in(&self, route: &Route, writer: &mut Writer<'_>) -> Result<(), Halt> {
        loop {
            copy::compare(route, writer).await?;
            let newest = route.source.now(&route.range).await?.revision;
            if copy::follow(route, writer, Some(newest), drop).await? {
                break;
            }
        }
        let (revision, source) = (writer.position.revision, &route.source.name);
        let is_current = copy::is_unchanged(route, revision, 0).await?;
        let leases = writer.hand_over_leases().await?;
        let (keys, counts) = (keys_of(&route.prefix), self.counts.get());
        outln!("copied {keys} as of revision {revision} of {source}: {counts}; leases: {leases}");
        if !is_current {
            errln!(
                "Warning: {source} has changed since: stop its clients and run this again, which brings the rest"
            );
        }
        Ok(())
    }
}
