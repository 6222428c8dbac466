//! The two ways to bring the target up to date: `compare` diffs both sides, and `follow` replays
//! the source's history.
//!
//! The source is the cluster that is read, and the target is the cluster that is written. The
//! checkpoint records the source revision that the target has reached. A *foreign* key is one that
//! another client wrote at the target.

use std::time::Duration;

use futures_lite::future::poll_once;
use solder_base::signal;
use solder_client::client::{ClientError, within};
use solder_client::rpc::{Event, EventType, KeyValue, RangeRequest, WatchResponse};

use super::checkpoint::{self, Checkpoint, Sample};
use super::writer::{BatchWriter, fits_transaction};
use super::{MirrorError, MirrorResult, OnSide as _, Route, Side, is_copied};
use crate::store::{self, RangeCursor};
use crate::{CliError, Progress, go};

/// A watch that is idle for this long has probably sent all history.
const CATCH_UP_IDLE: Duration = Duration::from_millis(300);

/// How often an idle mirror probes both sides. The source may be hanging, and the target may have
/// been restored.
const PROBE_INTERVAL: Duration = Duration::from_secs(15);

/// A transaction can change each key only once, so a repeated key normally forces a new
/// transaction. A mirror that is this many revisions behind skips the intermediate values instead.
/// Otherwise it could never catch up with a hot key.
const FAR_BEHIND: i64 = 10_000;

/// Makes the target equal to the source as it is now. Only what differs is written.
///
/// Walks both sides in key order. A key that only the target has is deleted, unless it is foreign.
/// If an earlier copy is trusted up to revision `copied`, only the newer values are read, through
/// the `changed` cursor.
pub(super) async fn compare(route: &Route, writer: &mut BatchWriter<'_>) -> MirrorResult {
    let Route { source, target, range, .. } = route;
    let revision = source.header(range).await?.revision;
    let copied = verified_revision(source, &writer.checkpoint, revision).await?;
    writer.checkpoint.is_comparing = true;
    let all = store::range_at(range.clone(), revision);
    let mut source_keys =
        RangeCursor::new(&source.client, RangeRequest { keys_only: copied > 0, ..all.clone() });
    let mut changed =
        RangeCursor::new(&source.client, RangeRequest { min_mod_revision: copied + 1, ..all });
    let mut target_keys = RangeCursor::new(&target.client, store::range_at(range.clone(), 0));
    // The number of foreign keys that were kept, and the last of them, for the warning.
    let mut kept = (0, None);
    let (progress, mut keys_read) = (Progress::start("copying keys"), 0_u64);
    loop {
        let next = source_keys.next().await.on(source)?;
        while let Some(extra) = target_keys
            .next_if(|key| next.as_ref().is_none_or(|kv| *key < kv.key))
            .await
            .on(target)?
        {
            match () {
                () if !is_copied(&extra.key) => {}
                () if writer.checkpoint.is_foreign(&extra) => kept = (kept.0 + 1, Some(extra.key)),
                () => writer.delete(extra.key).await?,
            }
        }
        let Some(kv) = next else { break };
        keys_read += 1;
        progress.set_amount(keys_read, source_keys.total.unwrap_or_default());
        // The key with its value, or `None` if the value was not read because it has not changed
        // since `copied`.
        let full = match () {
            () if copied == 0 => Some(kv.clone()),
            () if kv.mod_revision > copied => {
                changed.next_if(|key| *key == kv.key).await.on(source)?
            }
            () => None,
        };
        if !is_copied(&kv.key) {
            continue;
        }
        // If the key's lease has expired, the next iteration deletes its copy as an extra key.
        let Some(lease) = writer.lease_of(&kv).await? else { continue };
        let copy = target_keys.next_if(|key| *key == kv.key).await.on(target)?;
        // A key that another client wrote is rewritten even if its value matches, so that the
        // mirror owns it.
        let copy = copy
            .filter(|copy| writer.is_on_lease(copy, lease) && !writer.checkpoint.is_foreign(copy));
        let full = match full {
            None if kv.mod_revision <= copied && copy.is_some() => continue,
            None => store::get(&source.client, &kv.key, revision).await.on(source)?,
            full => full,
        };
        match (full, copy) {
            (Some(full), Some(copy)) if copy.value == full.value => {
                writer.checkpoint.record_value(&full)
            }
            (Some(full), _) => writer.put(full, lease).await?,
            (None, _) => {}
        }
    }
    if let (count, Some(key)) = kept {
        errln!(
            "Warning: {} has keys that other clients wrote ({count}, such as {}). The mirror \
             keeps them. Pass --overwrite to delete them",
            target.name,
            go::quote(&key)
        );
    }
    let has_leases = writer.copies_leases();
    let checkpoint = &mut writer.checkpoint;
    (checkpoint.revision, checkpoint.events, checkpoint.is_comparing, checkpoint.has_leases) =
        (revision, 0, false, has_leases);
    writer.save().await
}

/// Returns the revision up to which values need not be read again, or 0. The stored revision is
/// trusted only if the source still has the newest copied value. Otherwise the source may have been
/// restored from an older backup.
async fn verified_revision(
    source: &Side,
    checkpoint: &Checkpoint,
    revision: i64,
) -> MirrorResult<i64> {
    let Some(sample) = &checkpoint.sample else { return Ok(0) };
    let found = store::get(&source.client, &sample.key(), revision).await.on(source)?;
    Ok(if found.is_some_and(|kv| Sample::new(&kv) == *sample) { checkpoint.revision } else { 0 })
}

/// Watches the source and copies its changes, up to revision `until` if given. Calls `on_synced`
/// with the source revision whenever all received changes are written. Returns false if the
/// required history was compacted.
pub(super) async fn follow(
    route: &Route,
    writer: &mut BatchWriter<'_>,
    until: Option<i64>,
    on_synced: impl Fn(i64),
) -> MirrorResult<bool> {
    let Route { source, range, .. } = route;
    if !is_readable(route, writer.checkpoint.revision).await? {
        return Ok(false);
    }
    let opening = store::ChangeStream::after(
        &source.client,
        std::slice::from_ref(range),
        writer.checkpoint.revision,
    );
    let mut changes = within(PROBE_INTERVAL, opening).await.on(source)?;
    let (mut to_skip, mut partial, mut wait) =
        (writer.checkpoint.events, Vec::new(), CATCH_UP_IDLE);
    while until.is_none_or(|until| writer.checkpoint.revision < until)
        || writer.checkpoint.events > 0
    {
        // Keep batching while messages are ready. Write the batch before waiting for more.
        let stored_at = writer.checkpoint.stored_at;
        let mut message = poll_once(changes.next()).await;
        if message.is_none() {
            writer.flush().await?;
            if writer.checkpoint.stored_at != stored_at {
                on_synced(writer.checkpoint.revision);
            }
            message = signal::within(wait, changes.next()).await;
        }
        // `Some(Some(_))`: events. `Some(None)`: the history was compacted. `None`: the watch was
        // idle for `wait`.
        match (message.transpose().on(source)?, until) {
            (Some(Some(response)), _) => {
                apply_events(response, &mut to_skip, &mut partial, writer).await?
            }
            (Some(None), _) => return writer.flush().await.map(|()| false),
            // A watch does not report revisions that changed only other keys, so it may never reach
            // `until`.
            (None, Some(until))
                if writer.checkpoint.events == 0
                    && is_unchanged(route, writer.checkpoint.revision, until).await? =>
            {
                break;
            }
            (None, Some(_)) if !is_readable(route, writer.checkpoint.revision).await? => {
                return Ok(false);
            }
            (None, Some(_)) => writer.renew_leases().await?,
            (None, None) => {
                probe(route, writer).await?;
                on_synced(writer.checkpoint.revision);
                wait = PROBE_INTERVAL;
            }
        }
    }
    writer.flush().await.map(|()| true)
}

/// Whether the source still has `revision`. Older versions of etcd lose the deletes of the revision
/// at which they compact, so the revision before the start of a watch must still exist.
async fn is_readable(Route { source, range, .. }: &Route, revision: i64) -> MirrorResult<bool> {
    match store::get(&source.client, &range.key, revision).await {
        Err(error) if store::has_code(&error, ClientError::OUT_OF_RANGE) => Ok(false),
        read => read.on(source).map(|_| true),
    }
}

/// Fails if the source responds only after a failover, or if the target's checkpoint was changed by
/// someone else.
async fn probe(route: &Route, writer: &BatchWriter<'_>) -> MirrorResult {
    let Route { source, target, range, prefix } = route;
    let failovers = source.client.moves();
    source.header(range).await?;
    if source.client.moves() != failovers {
        let reason = format!("{}: the watched member is not responding", source.name);
        return Err(MirrorError::Retry(CliError::other(reason)));
    }
    let stored = store::get(&target.client, &checkpoint::key(prefix), 0).await.on(target)?;
    let is_unchanged = stored.is_some_and(|kv| kv.mod_revision == writer.checkpoint.stored_at);
    if is_unchanged { Ok(()) } else { Err(MirrorError::Conflict) }
}

/// Keeps each revision of the source within one transaction if it fits. `to_skip` counts the first
/// events that the target already has. `partial` is the start of a revision that may continue in
/// the next fragment.
async fn apply_events(
    response: WatchResponse,
    to_skip: &mut usize,
    partial: &mut Vec<(EventType, KeyValue)>,
    writer: &mut BatchWriter<'_>,
) -> MirrorResult {
    let newest = store::revision_of(&response.header);
    let bytes_of = |events: &[(EventType, KeyValue)]| {
        events.iter().map(|(_, kv)| kv.key.len() + kv.value.len()).sum()
    };
    let mut events = std::mem::take(partial);
    events
        .extend(response.events.into_iter().filter_map(|Event { kind, kv, .. }| Some((kind, kv?))));
    // Hold back the last revision if it may continue in the next fragment and still fits into one
    // transaction.
    let last_revision = events.last().map(|(_, kv)| kv.mod_revision);
    let start = events.partition_point(|(_, kv)| Some(kv.mod_revision) < last_revision);
    if response.fragment && fits_transaction(events.len() - start, bytes_of(&events[start..])) {
        *partial = events.split_off(start);
    }
    for events in events.chunk_by(|one, next| one.1.mod_revision == next.1.mod_revision) {
        let revision = events[0].1.mod_revision;
        // Events arrive in order, so all earlier revisions are complete.
        if revision - 1 > writer.checkpoint.revision {
            (writer.checkpoint.revision, writer.checkpoint.events, *to_skip) = (revision - 1, 0, 0);
        }
        if newest - revision < FAR_BEHIND && events.iter().any(|(_, kv)| writer.is_pending(&kv.key))
        {
            writer.flush().await?;
        }
        writer.reserve(events.len(), bytes_of(events)).await?;
        let copied = events.len().min(*to_skip);
        *to_skip -= copied;
        for (kind, kv) in &events[copied..] {
            if is_copied(&kv.key) {
                match writer.lease_of(kv).await? {
                    Some(lease) if *kind != EventType::Delete => {
                        writer.put(kv.clone(), lease).await?
                    }
                    _ => writer.delete(kv.key.clone()).await?,
                }
            }
            writer.checkpoint.events += 1;
        }
    }
    // The last revision applied is complete if this is the final fragment, or if a later revision
    // was held back.
    if let Some((_, last)) = events.last().filter(|_| !response.fragment || !partial.is_empty()) {
        (writer.checkpoint.revision, writer.checkpoint.events, *to_skip) =
            (last.mod_revision, 0, 0);
    }
    Ok(())
}

/// Whether the mirrored keys are the same at two revisions of the source. `later` may be 0 for the
/// newest revision. Also returns false if the history was compacted.
pub(super) async fn is_unchanged(route: &Route, earlier: i64, later: i64) -> MirrorResult<bool> {
    let Route { source, range, .. } = route;
    let keys_at = |revision| store::range_at(range.clone(), revision);
    let count = |revision| RangeRequest { count_only: true, ..keys_at(revision) };
    let newer =
        RangeRequest { keys_only: true, limit: 1, min_mod_revision: earlier + 1, ..keys_at(later) };
    let client = &source.client;
    let compared = async {
        Ok(client.range(&count(earlier)).await?.count == client.range(&count(later)).await?.count
            && client.range(&newer).await?.kvs.is_empty())
    };
    match compared.await {
        Err(error) if store::has_code(&error, ClientError::OUT_OF_RANGE) => Ok(false),
        compared => compared.on(source),
    }
}
