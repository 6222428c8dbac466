//! The two ways to bring the target up to date: `compare` diffs both sides, and `follow` replays the source's history.

use std::time::Duration;

use futures_lite::future::poll_once;
use solder_base::signal;
use solder_client::{
    client::{ClientError, within},
    rpc::{Event, EventType, KeyValue, RangeRequest, WatchResponse},
};

use super::{
    At as _, Halt, Route, is_copied,
    position::{self, Position, Sample},
    writer::{Writer, fits_transaction},
};
use crate::{go, store};

/// A watch that is idle for this long has probably sent all history.
const SETTLED: Duration = Duration::from_millis(300);

/// How often an idle mirror probes both sides. The source may be hanging, and the target may have been restored.
const PROBE_EVERY: Duration = Duration::from_secs(15);

/// A transaction can change each key only once, so a repeated key normally forces a new transaction. A mirror that is
/// this many revisions behind skips the intermediate values instead. Otherwise it could never catch up with a hot key.
const FAR_BEHIND: i64 = 10_000;

/// Makes the target equal to the source as it is now. Only what differs is written.
pub(super) async fn compare(route: &Route, writer: &mut Writer<'_>) -> Result<(), Halt> {
    let Route { source, target, range, .. } = route;
    let revision = source.now(range).await?.revision;
    let known = known_until(route, &writer.position, revision).await?;
    writer.position.is_comparing = true;
    let all = store::at(range.clone(), revision);
    let mut wanted = store::Cursor::new(&source.client, RangeRequest { keys_only: known > 0, ..all.clone() });
    let mut changed = store::Cursor::new(&source.client, RangeRequest { min_mod_revision: known + 1, ..all });
    let mut present = store::Cursor::new(&target.client, store::at(range.clone(), 0));
    let mut kept = (0, None);
    loop {
        let next = wanted.next().await.at(source)?;
        while let Some(extra) =
            present.next_if(|key| next.as_ref().is_none_or(|kv| *key < kv.key)).await.at(target)?
        {
            match () {
                () if !is_copied(&extra.key) => {}
                () if writer.position.is_foreign(&extra) => kept = (kept.0 + 1, Some(extra.key)),
                () => writer.delete(extra.key).await?,
            }
        }
        let Some(kv) = next else { break };
        let whole = match () {
            () if known == 0 => Some(kv.clone()),
            () if kv.mod_revision > known => changed.next_if(|key| *key == kv.key).await.at(source)?,
            () => None,
        };
        if !is_copied(&kv.key) {
            continue;
        }
        // If the key's lease has expired, the next iteration deletes its copy as an extra key.
        let Some(lease) = writer.lease_of(&kv).await? else { continue };
        let copy = present.next_if(|key| *key == kv.key).await.at(target)?;
        // A key that another client wrote is rewritten even if its value matches, so that the mirror owns it.
        let copy = copy.filter(|copy| writer.is_on_lease(copy, lease) && !writer.position.is_foreign(copy));
        let whole = match whole {
            None if kv.mod_revision <= known && copy.is_some() => continue,
            None => store::get(&source.client, &kv.key, revision).await.at(source)?,
            whole => whole,
        };
        match (whole, copy) {
            (Some(whole), Some(copy)) if copy.value == whole.value => writer.position.saw(&whole),
            (Some(whole), _) => writer.put(whole, lease).await?,
            (None, _) => {}
        }
    }
    if let (count, Some(key)) = kept {
        errln!(
            "Warning: {} keeps keys that other clients wrote there ({count}, such as {}): --overwrite deletes them",
            target.name,
            go::quote(&key)
        );
    }
    let has_leases = writer.moves_leases();
    let position = &mut writer.position;
    (position.revision, position.events, position.is_comparing, position.has_leases) =
        (revision, 0, false, has_leases);
    writer.save().await
}

/// Returns the revision up to which values need not be read again, or 0. The stored revision is trusted only if the
/// source still has the newest copied value. Otherwise the source may have been restored from an older backup.
async fn known_until(Route { source, .. }: &Route, position: &Position, revision: i64) -> Result<i64, Halt> {
    let Some(sample) = &position.sample else { return Ok(0) };
    let found = store::get(&source.client, &sample.key(), revision).await.at(source)?;
    Ok(if found.is_some_and(|kv| Sample::of(&kv) == *sample) { position.revision } else { 0 })
}

/// Watches the source and copies its changes, up to revision `until` if given. Calls `works` with the source revision
/// whenever all received changes are written. Returns false if the required history was compacted.
pub(super) async fn follow(
    route: &Route,
    writer: &mut Writer<'_>,
    until: Option<i64>,
    works: impl Fn(i64),
) -> Result<bool, Halt> {
    let Route { source, range, .. } = route;
    if !is_readable(route, writer.position.revision).await? {
        return Ok(false);
    }
    let opening =
        store::Changes::after(&source.client, std::slice::from_ref(range), writer.position.revision);
    let mut changes = within(PROBE_EVERY, opening).await.at(source)?;
    let (mut repeats, mut held, mut wait) = (writer.position.events, Vec::new(), SETTLED);
    while until.is_none_or(|until| writer.position.revision < until) || writer.position.events > 0 {
        let stored_at = writer.position.stored_at;
        let mut message = poll_once(changes.next()).await;
        if message.is_none() {
            writer.flush().await?;
            if writer.position.stored_at != stored_at {
                works(writer.position.revision);
            }
            message = signal::within(wait, changes.next()).await;
        }
        match (message.transpose().at(source)?, until) {
            (Some(Some(response)), _) => collect(response, &mut repeats, &mut held, writer).await?,
            (Some(None), _) => return writer.flush().await.map(|()| false),
            // A watch does not report revisions that changed only other keys, so it may never reach `until`.
            (None, Some(until))
                if writer.position.events == 0
                    && is_unchanged(route, writer.position.revision, until).await? =>
            {
                break;
            }
            (None, Some(_)) if !is_readable(route, writer.position.revision).await? => return Ok(false),
            (None, Some(_)) => writer.keep_leases().await?,
            (None, None) => {
                probe(route, writer).await?;
                works(writer.position.revision);
                wait = PROBE_EVERY;
            }
        }
    }
    writer.flush().await.map(|()| true)
}

/// Whether the source still has `revision`. Older versions of etcd lose the deletes of the revision at which they
/// compact, so the revision before the start of a watch must still exist.
async fn is_readable(Route { source, range, .. }: &Route, revision: i64) -> Result<bool, Halt> {
    match store::get(&source.client, &range.key, revision).await {
        Err(error) if store::has_code(&error, ClientError::OUT_OF_RANGE) => Ok(false),
        read => read.at(source).map(|_| true),
    }
}

async fn probe(Route { source, target, range, prefix }: &Route, writer: &Writer<'_>) -> Result<(), Halt> {
    let moves = source.client.moves();
    source.now(range).await?;
    if source.client.moves() != moves {
        return Err(Halt::Retry(format!("{}: the member that is watched does not answer", source.name)));
    }
    let stored = store::get(&target.client, &position::key(prefix), 0).await.at(target)?;
    let is_unchanged = stored.is_some_and(|kv| kv.mod_revision == writer.position.stored_at);
    if is_unchanged { Ok(()) } else { Err(Halt::Overtaken) }
}

/// Keeps each revision of the source within one transaction if it fits. `repeats` counts the first events that the
/// target already has. `held` is the start of a revision that may continue in the next fragment.
async fn collect(
    response: WatchResponse,
    repeats: &mut usize,
    held: &mut Vec<(EventType, KeyValue)>,
    writer: &mut Writer<'_>,
) -> Result<(), Halt> {
    let newest = store::revision_of(&response.header);
    let bytes_of =
        |events: &[(EventType, KeyValue)]| events.iter().map(|(_, kv)| kv.key.len() + kv.value.len()).sum();
    let mut events = std::mem::take(held);
    events.extend(response.events.into_iter().filter_map(|Event { kind, kv, .. }| Some((kind, kv?))));
    let last_revision = events.last().map(|(_, kv)| kv.mod_revision);
    let start = events.partition_point(|(_, kv)| Some(kv.mod_revision) < last_revision);
    if response.fragment && fits_transaction(events.len() - start, bytes_of(&events[start..])) {
        *held = events.split_off(start);
    }
    for events in events.chunk_by(|one, next| one.1.mod_revision == next.1.mod_revision) {
        let revision = events[0].1.mod_revision;
        if revision - 1 > writer.position.revision {
            (writer.position.revision, writer.position.events, *repeats) = (revision - 1, 0, 0);
        }
        if newest - revision < FAR_BEHIND && events.iter().any(|(_, kv)| writer.is_collected(&kv.key)) {
            writer.flush().await?;
        }
        writer.make_room(events.len(), bytes_of(events)).await?;
        let known = events.len().min(*repeats);
        *repeats -= known;
        for (kind, kv) in &events[known..] {
            if is_copied(&kv.key) {
                match writer.lease_of(kv).await? {
                    Some(lease) if *kind != EventType::Delete => writer.put(kv.clone(), lease).await?,
                    _ => writer.delete(kv.key.clone()).await?,
                }
            }
            writer.position.events += 1;
        }
    }
    if let Some((_, last)) = events.last().filter(|_| !response.fragment || !held.is_empty()) {
        (writer.position.revision, writer.position.events, *repeats) = (last.mod_revision, 0, 0);
    }
    Ok(())
}

/// Whether the mirrored keys are the same at two revisions of the source. `later` may be 0 for the newest revision.
/// Also returns false if the history was compacted.
pub(super) async fn is_unchanged(
    Route { source, range, .. }: &Route,
    earlier: i64,
    later: i64,
) -> Result<bool, Halt> {
    let keys_at = |revision| store::at(range.clone(), revision);
    let count = |revision| RangeRequest { count_only: true, ..keys_at(revision) };
    let newer = RangeRequest { keys_only: true, limit: 1, min_mod_revision: earlier + 1, ..keys_at(later) };
    let client = &source.client;
    let compared = async {
        Ok(client.range(&count(earlier)).await?.count == client.range(&count(later)).await?.count
            && client.range(&newer).await?.kvs.is_empty())
    };
    match compared.await {
        Err(error) if store::has_code(&error, ClientError::OUT_OF_RANGE) => Ok(false),
        compared => compared.at(source),
    }
}
