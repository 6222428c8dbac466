//! Keeps a mirror's target up to date by watching the source and replaying its changes.
//!
//! The source is the cluster that is read, and the target is the cluster that is written. The
//! checkpoint records the source revision that the target has reached. A large watch response
//! arrives in *fragments*, which can end in the middle of a revision.
//!
//! Changes collect in the `BatchWriter`, which writes them together with the checkpoint. Readers of
//! the target should not see half of a source transaction, so a revision is split only if it is too
//! large for one transaction. The checkpoint then also counts events. For example, `revision: 7,
//! events: 127` means that the target has all of revision 7 and the first 127 events of revision 8.
//! A restarted mirror watches from revision 8 and skips those events.
//!
//! `.on(side)` names the cluster in a request's error.

use std::time::Duration;
use std::{mem, slice};

use futures_lite::future::poll_once;
use solder_base::signal;
use solder_cli_base::store::{self, ChangeStream};
use solder_client::client::ClientError;
use solder_client::internal::within;
use solder_client::rpc::{EventType, KeyValue, RangeRequest, WatchResponse};

use super::writer::{BatchWriter, fits_transaction};
use super::{MirrorError, MirrorResult, OnSide as _, Route, checkpoint, is_copied};

/// A watch that is idle for this long has probably sent all history.
const CATCH_UP_IDLE: Duration = Duration::from_millis(300);

/// How often an idle mirror probes both sides. The source may be hanging, and the target may have
/// been restored.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// A transaction can change each key only once, so a repeated key normally forces a new
/// transaction. A mirror that is this many revisions behind skips the intermediate values instead.
/// Otherwise it could never catch up with a hot key.
const FAR_BEHIND_REVISIONS: i64 = 10_000;

/// Why `follow` returned.
#[derive(PartialEq, Eq)]
pub(super) enum FollowOutcome {
    /// The target has all changes up to the requested revision.
    CaughtUp,
    /// The source has compacted the required history, so the mirror must compare both sides.
    Compacted,
}

/// The result of waiting for the source's watch.
enum WatchUpdate {
    Events(WatchResponse),
    Compacted,
    Idle,
}

/// Watches the source and copies its changes, up to revision `until` if given. Calls `on_synced`
/// with the source revision whenever all received changes are written.
pub(super) async fn follow(
    route: &Route,
    writer: &mut BatchWriter<'_>,
    until: Option<i64>,
    on_synced: impl Fn(i64),
) -> MirrorResult<FollowOutcome> {
    let Some(mut changes) = watch_after(route, writer.checkpoint.revision).await? else {
        return Ok(FollowOutcome::Compacted);
    };
    let mut replay = Replay { events_to_skip: writer.checkpoint.events, held_back: Vec::new() };
    let mut idle_timeout = CATCH_UP_IDLE;

    while !until.is_some_and(|until| has_reached(writer, until)) {
        match next_update(route, &mut changes, writer, idle_timeout, &on_synced).await? {
            WatchUpdate::Events(response) => replay.apply(response, writer).await?,
            WatchUpdate::Compacted => {
                writer.flush().await?;
                return Ok(FollowOutcome::Compacted);
            }
            WatchUpdate::Idle => match until {
                Some(until) => {
                    if let Some(outcome) = outcome_when_idle(route, writer, until).await? {
                        return Ok(outcome);
                    }
                    writer.renew_leases().await?;
                }
                None => {
                    probe(route, writer).await?;
                    on_synced(writer.checkpoint.revision);
                    idle_timeout = PROBE_INTERVAL;
                }
            },
        }
    }

    writer.flush().await?;
    Ok(FollowOutcome::CaughtUp)
}

/// Whether the writer has all changes up to `revision`, and is not in the middle of a revision.
fn has_reached(writer: &BatchWriter<'_>, revision: i64) -> bool {
    writer.checkpoint.revision >= revision && writer.checkpoint.events == 0
}

/// Watches the source for the changes after `revision`. Returns `None` if they were compacted.
async fn watch_after(route: &Route, revision: i64) -> MirrorResult<Option<ChangeStream>> {
    if !is_readable(route, revision).await? {
        return Ok(None);
    }

    let Route { source, range, .. } = route;
    let opening = ChangeStream::after(&source.client, slice::from_ref(range), revision);
    let changes = within(PROBE_INTERVAL, opening).await.on(source)?;
    Ok(Some(changes))
}

/// Returns the next message of the watch. The batch keeps growing while messages are ready, and is
/// written before waiting for more. So nothing is left to write after `WatchUpdate::Idle`.
async fn next_update(
    route: &Route,
    changes: &mut ChangeStream,
    writer: &mut BatchWriter<'_>,
    idle_timeout: Duration,
    on_synced: &impl Fn(i64),
) -> MirrorResult<WatchUpdate> {
    let mut message = poll_once(changes.next()).await;
    if message.is_none() {
        // `stored_at`, the mod revision of the target's checkpoint key, changes only if the flush
        // had something to write.
        let stored_before = writer.checkpoint.stored_at;
        writer.flush().await?;
        if writer.checkpoint.stored_at != stored_before {
            on_synced(writer.checkpoint.revision);
        }
        message = signal::within(idle_timeout, changes.next()).await;
    }

    let Some(message) = message else { return Ok(WatchUpdate::Idle) };
    match message.on(&route.source)? {
        Some(response) => Ok(WatchUpdate::Events(response)),
        None => Ok(WatchUpdate::Compacted),
    }
}

/// Decides whether to stop following a watch that is idle before revision `until`. A watch does not
/// report revisions that changed only other keys, so it may never get there.
async fn outcome_when_idle(
    route: &Route,
    writer: &BatchWriter<'_>,
    until: i64,
) -> MirrorResult<Option<FollowOutcome>> {
    let checkpoint = &writer.checkpoint;
    if checkpoint.events == 0 && is_unchanged(route, checkpoint.revision, until).await? {
        return Ok(Some(FollowOutcome::CaughtUp));
    }
    if !is_readable(route, checkpoint.revision).await? {
        return Ok(Some(FollowOutcome::Compacted));
    }
    Ok(None)
}

/// Whether the source still has `revision`. Some versions of etcd lose the deletes of the revision
/// at which they compact, so the revision before the start of a watch must still exist.
async fn is_readable(route: &Route, revision: i64) -> MirrorResult<bool> {
    let Route { source, range, .. } = route;
    match store::get(&source.client, &range.key, revision).await {
        Err(error) if store::has_code(&error, ClientError::OUT_OF_RANGE) => Ok(false),
        result => {
            result.on(source)?;
            Ok(true)
        }
    }
}

/// Fails if the source responds only after a failover, or if the target's checkpoint was changed by
/// someone else.
async fn probe(route: &Route, writer: &BatchWriter<'_>) -> MirrorResult {
    let Route { source, target, range, prefix } = route;

    // A hanging member looks like an idle watch. `failover_count` counts the client's failovers, so
    // it grows if this read has to go to another member.
    let failovers = source.client.failover_count();
    source.header(range).await?;
    if source.client.failover_count() != failovers {
        let reason = format!("{}: the watched member is not responding", source.name);
        return Err(MirrorError::retry(reason));
    }

    let stored = store::get(&target.client, &checkpoint::key(prefix), 0).await.on(target)?;
    let is_unchanged = stored.is_some_and(|kv| kv.mod_revision == writer.checkpoint.stored_at);
    if is_unchanged { Ok(()) } else { Err(MirrorError::Conflict) }
}

/// A put or a delete at the source.
struct Change {
    kind: EventType,
    kv: KeyValue,
}

impl Change {
    fn revision(&self) -> i64 {
        self.kv.mod_revision
    }

    fn creates_leased_key(&self) -> bool {
        self.kv.lease != 0 && self.kv.create_revision == self.revision()
    }

    async fn write(&self, writer: &mut BatchWriter<'_>) -> MirrorResult {
        // Keys that describe the source cluster itself, such as its alerts, are not mirrored.
        if !is_copied(&self.kv.key) {
            return Ok(());
        }

        // `lease_of` returns the key's lease at the target, where `Some(0)` means no lease.
        match writer.lease_of(&self.kv).await? {
            Some(lease) if self.kind != EventType::Delete => {
                writer.put(self.kv.clone(), lease).await
            }
            // The key was deleted, or its lease has expired since the put.
            _ => writer.delete(self.kv.key.clone()).await,
        }
    }
}

fn total_bytes(changes: &[Change]) -> usize {
    changes.iter().map(|change| change.kv.key.len() + change.kv.value.len()).sum()
}

/// Passes the events of one watch to the writer. It keeps each revision of the source within one
/// transaction if the revision fits.
struct Replay {
    /// How many of the next events the target already has, from an interrupted run.
    events_to_skip: usize,
    /// The start of a revision that may continue in the next fragment.
    held_back: Vec<Change>,
}

impl Replay {
    async fn apply(
        &mut self,
        response: WatchResponse,
        writer: &mut BatchWriter<'_>,
    ) -> MirrorResult {
        let mut changes = mem::take(&mut self.held_back);
        for event in response.events {
            if let Some(kv) = event.kv {
                changes.push(Change { kind: event.kind, kv });
            }
        }
        if response.fragment {
            self.hold_back_last_revision(&mut changes);
        }

        let newest_revision = store::revision_of(&response.header);
        for group in changes.chunk_by(|a, b| a.revision() == b.revision()) {
            self.apply_revision(group, newest_revision, writer).await?;
        }

        // The last revision applied is complete if this is the final fragment, or if a later
        // revision was held back.
        let is_complete = !response.fragment || !self.held_back.is_empty();
        if is_complete && let Some(last) = changes.last() {
            self.complete_revision(last.revision(), writer);
        }
        Ok(())
    }

    /// Keeps the last revision of `changes` until the next fragment arrives, unless it is already
    /// too large for one transaction.
    fn hold_back_last_revision(&mut self, changes: &mut Vec<Change>) {
        let Some(last) = changes.last() else { return };
        let start = changes.partition_point(|change| change.revision() < last.revision());

        let last_revision = &changes[start..];
        if fits_transaction(last_revision.len(), total_bytes(last_revision)) {
            self.held_back = changes.split_off(start);
        }
    }

    /// Writes `changes`, which all belong to the same revision.
    async fn apply_revision(
        &mut self,
        changes: &[Change],
        newest_revision: i64,
        writer: &mut BatchWriter<'_>,
    ) -> MirrorResult {
        // Events arrive in order, so all earlier revisions are complete.
        let revision = changes[0].revision();
        if revision - 1 > writer.checkpoint.revision {
            self.complete_revision(revision - 1, writer);
        }

        let keeps_every_value = newest_revision - revision < FAR_BEHIND_REVISIONS;
        if keeps_every_value && changes.iter().any(|change| writer.is_pending(&change.kv.key)) {
            writer.flush().await?;
        }
        // Locks and elections depend on the order in which their leased keys were created.
        if writer.copies_leases() && changes.iter().any(Change::creates_leased_key) {
            writer.flush().await?;
        }
        // Start a new transaction unless the whole revision fits into the current one.
        writer.reserve(changes.len(), total_bytes(changes)).await?;

        let skipped = changes.len().min(self.events_to_skip);
        self.events_to_skip -= skipped;
        for change in &changes[skipped..] {
            change.write(writer).await?;
            writer.checkpoint.events += 1;
        }
        Ok(())
    }

    fn complete_revision(&mut self, revision: i64, writer: &mut BatchWriter<'_>) {
        writer.checkpoint.complete_revision(revision);
        self.events_to_skip = 0;
    }
}

/// Whether the mirrored keys are the same at two revisions of the source. `later` may be 0 for the
/// newest revision. Also returns false if the history was compacted.
pub(super) async fn is_unchanged(route: &Route, earlier: i64, later: i64) -> MirrorResult<bool> {
    let Route { source, range, .. } = route;
    let range_at = |revision| store::range_at(range.clone(), revision);
    let count_at = |revision| RangeRequest { count_only: true, ..range_at(revision) };
    let first_modified = RangeRequest {
        keys_only: true,
        limit: 1,
        min_mod_revision: earlier + 1,
        ..range_at(later)
    };

    // A put leaves a newer mod revision. Without a put, any delete lowers the count.
    let compared = async {
        let earlier_count = source.client.range(&count_at(earlier)).await?.count;
        let later_count = source.client.range(&count_at(later)).await?.count;
        if earlier_count != later_count {
            return Ok(false);
        }
        Ok(source.client.range(&first_modified).await?.kvs.is_empty())
    };

    match compared.await {
        Err(error) if store::has_code(&error, ClientError::OUT_OF_RANGE) => Ok(false),
        compared => compared.on(source),
    }
}
