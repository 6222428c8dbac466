//! `solder mirror`: copies keys from one cluster to another, either continuously or once for a
//! migration.
//!
//! Each attempt has three phases, and a transient error starts a new attempt:
//!
//! 1. `preflight` rejects a mirror that would delete keys or form a cycle.
//! 2. `compare` copies what differs between the two sides. A continuous mirror can usually skip
//!    this phase and resume from its checkpoint.
//! 3. `follow` replays the changes of the source. If they were compacted, the mirror compares
//!    again.
//!
//! The other modules support these phases:
//!
//! - `writer` stores changes together with the `checkpoint`, in one transaction that succeeds only
//!   if the stored checkpoint is unchanged. So nothing is written twice, even after a lost response
//!   or with two mirrors running.
//! - `identity` recognizes a cluster, and `topology` finds other mirrors of the same keys.
//! - `leases` copies leases for `--once`, and `order` keeps the order of their keys.
//! - `remote` connects to the other cluster, and `route` holds the clients of both clusters.
//!
//! The *source* is the cluster that is read, and the *target* is the cluster that is written. The
//! checkpoint is a key at the target that records how far the copy has got.

mod checkpoint;
mod compare;
mod follow;
mod identity;
mod leases;
mod order;
mod preflight;
mod remote;
mod report;
mod route;
mod topology;
mod writer;

use std::cell::Cell;
use std::ffi::OsString;

use async_io::Timer;
use clap::Args;
use futures_lite::future::or;
use solder_base::types::{Bytes, KeyRange};
use solder_client::client::Options;
use solder_cluster::auth::MIRROR_PREFIX;
use solder_programs::alert::ALERTS;
use solder_services::TASK_ERRORS_PREFIX;

use self::compare::compare;
use self::follow::{FollowOutcome, follow, is_unchanged};
use self::preflight::{ExistingKeys, Start};
use self::remote::Remote;
use self::report::{MirrorEvent, MirrorReport};
use self::route::{MirrorError, MirrorResult, OnSide, Route, Side};
use self::writer::{BatchWriter, Counts};
use crate::support::backoff::{Backoff, RECONNECT};
use crate::support::problem::ProblemReporter;
use crate::{CliError, CliResult, ErrorCode, Printer, Session, child, go, os_bytes};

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
    /// Each run copies one consistent state, and warns if the source has changed since.
    #[arg(long)]
    once: bool,
    /// Make the target match the source under the prefix, even if that deletes keys that this
    /// mirror did not copy. Do not use this in a service, which would apply it at every start.
    #[arg(long)]
    overwrite: bool,
    /// Start even if the target already has keys under the prefix. Those keys are kept, unless the
    /// source has keys with the same names.
    #[arg(long, conflicts_with = "overwrite")]
    merge: bool,
}

impl MirrorArgs {
    fn existing_keys(&self) -> ExistingKeys {
        if self.overwrite {
            ExistingKeys::Overwrite
        } else if self.merge {
            ExistingKeys::Merge
        } else {
            ExistingKeys::Refuse
        }
    }
}

/// Mirror checkpoints, problem reports and alerts describe the cluster that stores them, so they
/// are never copied.
fn is_copied(key: &[u8]) -> bool {
    let local_prefixes = [MIRROR_PREFIX, TASK_ERRORS_PREFIX, ALERTS];
    !local_prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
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
    printer: Printer,
}

pub(crate) async fn run(args: MirrorArgs, session: &Session) -> CliResult {
    let remote = Remote::new(&args.remote, &session.globals)?;
    let prefix = args.prefix.as_ref().map(os_bytes).unwrap_or_default();
    let task_name = format!("mirror {} {}", remote.name(), prefix.escape_ascii());
    let mirror = Mirror {
        problem: ProblemReporter::new(&task_name),
        printer: session.printer(),
        args: &args,
        local: session.client.options(),
        remote,
        prefix,
        existing: Cell::new(args.existing_keys()),
        backoff: Cell::new(RECONNECT),
        has_started: Cell::new(false),
        has_synced: Cell::new(false),
        counts: Cell::default(),
    };

    if args.once {
        return mirror.run().await;
    }

    let mut signals = child::stop_signals()?;
    let work = or(mirror.problem.publish(&session.client), mirror.run());
    or(child::wait_for_stop(&mut signals), work).await
}

impl Mirror<'_> {
    /// Repeats `attempt` with backoff until it succeeds or the mirror gives up.
    async fn run(&self) -> CliResult {
        let mut attempts: u32 = 0;
        loop {
            attempts = attempts.saturating_add(1);
            match self.attempt().await {
                Ok(()) => return Ok(()),
                Err(error) => self.retry_or_give_up(error, attempts)?,
            }

            let mut backoff = self.backoff.get();
            Timer::after(backoff.next_pause()).await;
            self.backoff.set(backoff);
        }
    }

    /// Handles a failed attempt, and returns `Ok` if another should follow. A fatal error always
    /// ends the mirror. `--once` also gives up after `ATTEMPTS_MAX` attempts, or on a transient
    /// error before the first preflight check has passed.
    fn retry_or_give_up(&self, error: MirrorError, attempts: u32) -> CliResult {
        let is_last = self.args.once && attempts >= ATTEMPTS_MAX;
        match error {
            MirrorError::Fatal(error) => Err(error),
            MirrorError::Retry(error) if self.args.once && !self.has_started.get() => Err(error),
            MirrorError::Retry(error) if is_last => {
                let advice = "The copy is incomplete. Run the command again to resume";
                Err(error.map_message(|message| format!("{message}. {advice}")))
            }
            MirrorError::Retry(reason) => {
                let keys = describe_keys(&self.prefix);
                let message = format!("the mirror of {keys} is interrupted: {reason}. Retrying");
                self.problem.set(message);
                Ok(())
            }
            MirrorError::Conflict if is_last => {
                Err(CliError::other("another mirror is writing the same keys. Stop it first")
                    .with_code(ErrorCode::Rejected))
            }
            MirrorError::Conflict => Ok(()),
        }
    }

    async fn connect(&self) -> MirrorResult<Route> {
        let source;
        let target;
        if self.args.to {
            source = Side::new("source", self.local.clone());
            target = self.remote.connect("target").await?;
        } else {
            source = self.remote.connect("source").await?;
            target = Side::new("target", self.local.clone());
        }

        let range = KeyRange::prefix(&self.prefix);
        Ok(Route { source, target, prefix: self.prefix.clone(), range })
    }

    /// Connects, runs the preflight check, and copies. Without `--once`, returns only with an
    /// error.
    async fn attempt(&self) -> MirrorResult {
        let route = self.connect().await?;
        let should_warn = !self.has_started.get();
        let Start { checkpoint, is_new } =
            preflight::check(&route, self.existing.get(), should_warn).await?;

        let mut writer = BatchWriter::new(&route, checkpoint, self.args.once, &self.counts);
        if is_new {
            writer.save().await?;
            // Check again, because a mirror in the opposite direction may have started at the same
            // moment.
            preflight::check(&route, ExistingKeys::Refuse, false).await?;
        }
        self.existing.set(ExistingKeys::Refuse);
        self.has_started.set(true);

        if self.args.once {
            self.copy_once(&route, &mut writer).await
        } else {
            self.copy_continuously(&route, &mut writer).await
        }
    }

    async fn copy_continuously(&self, route: &Route, writer: &mut BatchWriter<'_>) -> MirrorResult {
        // Compare if an earlier comparison is unfinished, or if `--once` has put keys on leases,
        // which may have expired.
        let mut must_compare = writer.checkpoint.is_comparing || writer.checkpoint.has_leases;
        loop {
            if must_compare {
                self.counts.set(Counts::default());
                compare(route, writer, !self.args.merge).await?;

                let compared = MirrorEvent::Compared(self.counts.get());
                self.report(compared, route, writer.checkpoint.revision);
            }

            let on_synced = |revision| self.report_synced(route, revision);
            let outcome = follow(route, writer, None, on_synced).await?;
            must_compare = outcome == FollowOutcome::Compacted;
        }
    }

    /// Notes that the target is up to date. Prints a message the first time, and after a problem.
    fn report_synced(&self, route: &Route, revision: i64) {
        self.backoff.set(RECONNECT);
        let had_problem = self.problem.clear();

        if had_problem || !self.has_synced.get() {
            self.report(MirrorEvent::Synced, route, revision);
        }
        self.has_synced.set(true);
    }

    /// Compares, then follows the changes made during the comparison. Restarts after a compaction.
    async fn copy_once(&self, route: &Route, writer: &mut BatchWriter<'_>) -> MirrorResult {
        loop {
            compare(route, writer, !self.args.merge).await?;
            let newest = route.source.header(&route.range).await?.revision;
            let outcome = follow(route, writer, Some(newest), |_| {}).await?;
            if outcome == FollowOutcome::CaughtUp {
                break;
            }
        }

        let revision = writer.checkpoint.revision;
        // 0 stands for the source's newest revision.
        let is_current = is_unchanged(route, revision, 0).await?;
        let leases = writer.finish_leases().await?;

        let copied = MirrorEvent::Copied { counts: self.counts.get(), leases, current: is_current };
        self.report(copied, route, revision);
        if !is_current {
            errln!(
                "Warning: {} has changed since that revision. \
                 Stop its clients, then run this command again to copy the remaining changes",
                route.source.name
            );
        }
        Ok(())
    }

    fn report(&self, event: MirrorEvent, route: &Route, revision: i64) {
        if let Err(error) = self.printer.print(&MirrorReport::new(event, route, revision)) {
            error.print();
        }
    }
}
