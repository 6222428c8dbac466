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
//! - `presence` lets the target notice a mirror that has gone silent.
//! - `remote` connects to the other cluster, and `route` holds the clients of both clusters.
//!
//! The *source* is the cluster that is read, and the *target* is the cluster that is written. The
//! checkpoint is a key at the target that records how far the copy has got.

mod checkpoint;
pub(crate) mod command;
mod compare;
mod follow;
mod identity;
mod leases;
mod legacy;
mod order;
mod preflight;
mod presence;
mod remote;
mod report;
mod route;
mod topology;
mod writer;

use std::cell::Cell;

use async_io::Timer;
use futures_lite::future::or;
use solder_base::types::reserved::MIRROR_PREFIX;
use solder_base::types::{Bytes, KeyRange, TASK_ERRORS_PREFIX};
use solder_cli_base::backoff::{Backoff, RECONNECT};
use solder_cli_base::problem::ProblemReporter;
use solder_cli_base::{CliError, CliResult, ErrorCode, child, go};
use solder_client::client::{Client, Options};
use solder_program_runner::alert::ALERTS;

use self::compare::compare;
use self::follow::{FollowOutcome, follow, is_unchanged};
pub(crate) use self::preflight::ExistingKeys;
use self::preflight::Start;
pub(crate) use self::remote::Remote;
pub(crate) use self::report::{MirrorEvent, MirrorReport};
use self::route::{MirrorError, MirrorResult, OnSide, Route, Side};
use self::writer::{BatchWriter, Counts};

/// The attempt limit for `--once`. The backoff delays add up to about half a minute.
const ATTEMPTS_MAX: u32 = 15;

/// What to copy, and how.
pub(crate) struct MirrorOptions {
    pub(crate) remote: Remote,
    pub(crate) prefix: Bytes,
    /// The remote cluster is the target, and not the source.
    pub(crate) to_remote: bool,
    /// Copy the current keys and leases, and then return.
    pub(crate) once: bool,
    pub(crate) existing: ExistingKeys,
}

/// Mirror checkpoints, problem reports and alerts describe the cluster that stores them, so they
/// are never copied.
fn is_copied(key: &[u8]) -> bool {
    let local_prefixes = [MIRROR_PREFIX, TASK_ERRORS_PREFIX, ALERTS];
    !local_prefixes.iter().any(|prefix| key.starts_with(prefix.as_bytes()))
}

/// Names the keys under a prefix, for messages.
pub(crate) fn describe_keys(prefix: &[u8]) -> String {
    if prefix.is_empty() { "all keys".to_owned() } else { go::quote(prefix) }
}

/// The state that lasts from one attempt to the next.
struct Mirror<'a> {
    options: &'a MirrorOptions,
    local: &'a Options,
    /// `--overwrite` and `--merge` apply only at startup, never to a source that is replaced later.
    existing: Cell<ExistingKeys>,
    backoff: Cell<Backoff>,
    /// The preflight check has passed at least once.
    has_started: Cell<bool>,
    /// The message that the mirror is up to date has been printed.
    has_synced: Cell<bool>,
    counts: Cell<Counts>,
    problem: ProblemReporter,
    on_report: &'a dyn Fn(&MirrorReport<'_>) -> CliResult,
}

/// Mirrors between the cluster of `client` and the remote cluster.
pub(crate) async fn run(
    options: &MirrorOptions,
    client: &Client,
    on_report: &dyn Fn(&MirrorReport<'_>) -> CliResult,
) -> CliResult {
    let task_name = format!("mirror {} {}", options.remote.name(), options.prefix.escape_ascii());
    let mirror = Mirror {
        problem: ProblemReporter::new(&task_name),
        on_report,
        options,
        local: client.options(),
        existing: Cell::new(options.existing),
        backoff: Cell::new(RECONNECT),
        has_started: Cell::new(false),
        has_synced: Cell::new(false),
        counts: Cell::default(),
    };

    if options.once {
        return mirror.run().await;
    }

    let mut signals = child::stop_signals()?;
    let work = or(mirror.problem.publish(client), mirror.run());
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
        let is_last = self.options.once && attempts >= ATTEMPTS_MAX;
        match error {
            MirrorError::Fatal(error) => Err(error),
            MirrorError::Retry(error) if self.options.once && !self.has_started.get() => Err(error),
            MirrorError::Retry(error) if is_last => {
                let advice = "The copy is incomplete. Run the command again to resume";
                Err(error.map_message(|message| format!("{message}. {advice}")))
            }
            MirrorError::Retry(reason) => {
                let keys = describe_keys(&self.options.prefix);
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
        if self.options.to_remote {
            source = Side::new("source", self.local.clone());
            target = self.options.remote.connect("target").await?;
        } else {
            source = self.options.remote.connect("source").await?;
            target = Side::new("target", self.local.clone());
        }

        let range = KeyRange::prefix(&self.options.prefix);
        Ok(Route { source, target, prefix: self.options.prefix.clone(), range })
    }

    /// Connects, runs the preflight check, and copies. Without `--once`, returns only with an
    /// error.
    async fn attempt(&self) -> MirrorResult {
        let route = self.connect().await?;
        let should_warn = !self.has_started.get();
        let Start { mut checkpoint, is_new } =
            preflight::check(&route, self.existing.get(), should_warn).await?;

        let lease = match checkpoint.lease {
            _ if self.options.once => None,
            Some(lease) => Some(lease),
            None => Some(presence::grant(&route.target).await?),
        };
        let is_lease_changed = checkpoint.lease != lease;
        checkpoint.lease = lease;

        let mut writer = BatchWriter::new(&route, checkpoint, self.options.once, &self.counts);
        if is_new || is_lease_changed {
            writer.save().await?;
        }
        if is_new {
            // Check again, because a mirror in the opposite direction may have started at the same
            // moment.
            preflight::check(&route, ExistingKeys::Refuse, false).await?;
        }
        self.existing.set(ExistingKeys::Refuse);
        self.has_started.set(true);

        let Some(lease) = lease else { return self.copy_once(&route, &mut writer).await };
        let copying = self.copy_continuously(&route, &mut writer);
        or(copying, presence::keep_alive(&route.target, lease)).await
    }

    async fn copy_continuously(&self, route: &Route, writer: &mut BatchWriter<'_>) -> MirrorResult {
        // Compare if an earlier comparison is unfinished, or if `--once` has put keys on leases,
        // which may have expired.
        let mut must_compare = writer.checkpoint.is_comparing || writer.checkpoint.has_leases;
        loop {
            if must_compare {
                self.counts.set(Counts::default());
                compare(route, writer, self.options.existing != ExistingKeys::Merge).await?;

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
            compare(route, writer, self.options.existing != ExistingKeys::Merge).await?;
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
        let Route { source, target, prefix, .. } = route;
        let report =
            MirrorReport { event, source: &source.name, target: &target.name, revision, prefix };
        if let Err(error) = (self.on_report)(&report) {
            error.print();
        }
    }
}
