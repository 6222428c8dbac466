//! Decides whether a mirror may run, and from which checkpoint. It enforces two rules: each prefix
//! has a single source, and no key is deleted unless the user asked for that.
//!
//! Clusters that were bootstrapped with the same flags have the same ID, so equal IDs do not prove
//! that two clusters are the same.
//!
//! A checkpoint is a key at the target that records which source was copied, and up to which
//! revision. Its *sample* identifies the newest copied value, and is used to recognize the source's
//! history.

use solder_base::types::KeyRange;
use solder_client::client::ClientError;
use solder_client::rpc::{
    KeyValue, LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, ResponseHeader,
};
use solder_node::auth::MIRROR_PREFIX;

use super::checkpoint::{self, Checkpoint, HistoryMark, Sample};
use super::{MirrorError, MirrorResult, OnSide as _, Route, Side, describe_keys, is_copied};
use crate::{CliError, go, store};

/// What to do about keys of the target that did not come from this source.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ExistingKeys {
    Refuse,
    Overwrite,
    Merge,
}

/// Returns the checkpoint to start from, and whether it is new. If `should_warn`, prints a warning
/// for a check that cannot be made.
///
/// 1. Without `--overwrite`, a stored checkpoint that matches the source is resumed.
/// 2. Otherwise the mirror starts from scratch, which fails if source and target are the same
///    cluster.
/// 3. A checkpoint that does not match, or existing keys without a checkpoint, need `--overwrite`
///    or `--merge`.
pub(super) async fn check(
    route: &Route,
    existing: ExistingKeys,
    should_warn: bool,
) -> MirrorResult<(Checkpoint, bool)> {
    // Read the checkpoint before the source's revision. Otherwise a second mirror could advance it
    // past that revision.
    let stored = stored_checkpoint(route).await?;
    let source = route.source.header(&route.range).await?;
    let target = route.target.header(&route.range).await?;
    let (chain, upstream) =
        source_chain(route, stored.as_ref(), &source, &target, should_warn).await?;
    let obstacle = match stored.as_ref().and_then(Checkpoint::parse) {
        _ if existing == ExistingKeys::Overwrite => None,
        Some(checkpoint) => match mismatch(route, &checkpoint, &source).await? {
            None => {
                let checkpoint = Checkpoint {
                    sources: chain,
                    upstream,
                    term: source.raft_term,
                    is_doubted: false,
                    ..checkpoint
                };
                return Ok((checkpoint, false));
            }
            reason
                if existing == ExistingKeys::Refuse
                    && checkpoint.sources.first() == chain.first()
                    && !checkpoint.is_doubted =>
            {
                // The ID matches but the history does not. Record that, so that the source is still
                // rejected after it has compacted the evidence.
                let doubted =
                    Checkpoint { is_doubted: true, ..checkpoint }.txn(&route.prefix, Vec::new());
                route.target.client.txn(&doubted).await.on(&route.target)?;
                reason
            }
            reason => reason,
        },
        None => first_key(route, target.revision).await?,
    };
    if source.cluster_id == target.cluster_id && is_same_cluster(route).await? {
        let (source, target) = (&route.source.name, &route.target.name);
        let reason = format!(
            "{source} and {target} are the same cluster. Pass the URL of a different cluster"
        );
        return Err(MirrorError::Fatal(CliError::other(reason)));
    }
    if let Some(reason) = obstacle.filter(|_| existing == ExistingKeys::Refuse) {
        return Err(MirrorError::Fatal(CliError::other(format!(
            "{reason}. Nothing was changed. Pass --overwrite to delete the keys that only the \
             target has, or --merge to keep them"
        ))));
    }
    // Keys newer than `written` count as other clients' keys, which the mirror keeps. So 0 keeps
    // all existing keys.
    let written = if existing == ExistingKeys::Merge { 0 } else { target.revision };
    let stored_at = stored.map_or(0, |kv| kv.mod_revision);
    let term = source.raft_term;
    let checkpoint =
        Checkpoint { sources: chain, upstream, term, written, stored_at, ..Checkpoint::default() };
    Ok((Checkpoint { is_comparing: true, ..checkpoint }, true))
}

fn cluster_id(header: &ResponseHeader) -> String {
    format!("{:x}", header.cluster_id)
}

/// Reads the checkpoints of the mirrors into `side` whose prefixes overlap `prefix`. Returns `None`
/// if the client may not read any checkpoints.
async fn mirrors_into(side: &Side, prefix: &[u8]) -> MirrorResult<Option<Vec<KeyValue>>> {
    let own = checkpoint::key(prefix);
    for scope in [MIRROR_PREFIX.as_bytes(), &own] {
        match side.client.range(&store::range_at(KeyRange::prefix(scope), 0)).await {
            Err(error) if store::has_code(&error, store::PERMISSION_DENIED) => {}
            found => {
                let overlaps = |kv: &KeyValue| kv.key.starts_with(&own) || own.starts_with(&kv.key);
                return Ok(Some(found.on(side)?.kvs.into_iter().filter(overlaps).collect()));
            }
        }
    }
    Ok(None)
}

fn conflict(side: &Side, other: &KeyValue, how: &str) -> MirrorError {
    let keys = describe_keys(other.key.get(MIRROR_PREFIX.len()..).unwrap_or_default());
    let key = go::quote(&other.key);
    MirrorError::Fatal(CliError::other(format!(
        "{} already receives {keys} {how}. A prefix can have only one source. \
         Choose another --prefix, or stop that mirror and delete the key {key} on that cluster",
        side.name
    )))
}

async fn stored_checkpoint(route: &Route) -> MirrorResult<Option<KeyValue>> {
    let (target, own) = (&route.target, checkpoint::key(&route.prefix));
    let mut mirrors = mirrors_into(target, &route.prefix).await?.ok_or_else(|| {
        let (keys, own) = (describe_keys(&route.prefix), go::quote(&own));
        MirrorError::Fatal(CliError::other(format!(
            "{}: permission denied. The mirror needs permission to read and write {keys} and the \
             prefix {own}",
            target.name
        )))
    })?;
    match mirrors.iter().find(|kv| kv.key != own) {
        Some(other) => Err(conflict(target, other, "from another mirror")),
        None => Ok(mirrors.pop()),
    }
}

/// Returns the IDs of the source and of the clusters that it mirrors these keys from. Fails if the
/// target is among the latter, which would be a cycle. Also returns the marks of the latter.
async fn source_chain(
    route: &Route,
    stored: Option<&KeyValue>,
    source: &ResponseHeader,
    target: &ResponseHeader,
    should_warn: bool,
) -> MirrorResult<(Vec<String>, Vec<HistoryMark>)> {
    let mirrors = mirrors_into(&route.source, &route.prefix).await?;
    if mirrors.is_none() && should_warn {
        errln!(
            "Warning: cannot check whether {} mirrors these keys from the target. \
             Permission to read {MIRROR_PREFIX} was denied",
            route.source.name
        );
    }

    let mut chain = vec![cluster_id(source)];
    let mut marks = Vec::new();
    for upstream in mirrors.iter().flatten().filter_map(Checkpoint::parse) {
        marks.extend(upstream.marks());
        chain.extend(upstream.sources);
    }
    chain[1..].sort();

    // A copy can resemble the original's history, so an accepted chain is not checked again. A
    // cycle would make the chain longer.
    if let Some(accepted) = stored.and_then(Checkpoint::parse)
        && accepted.sources == chain
        && mismatch(route, &accepted, source).await?.is_none()
    {
        return Ok((chain, marks));
    }

    for (kv, upstream) in
        mirrors.iter().flatten().filter_map(|kv| Some((kv, Checkpoint::parse(kv)?)))
    {
        if comes_from_target(route, &upstream, source, target).await? {
            return Err(conflict(
                &route.source,
                kv,
                &format!("via a mirror from {}", route.target.name),
            ));
        }
    }
    Ok((chain, marks))
}

/// Whether the target can be among the sources of `upstream`, which is a mirror into the source.
async fn comes_from_target(
    route: &Route,
    upstream: &Checkpoint,
    source: &ResponseHeader,
    target: &ResponseHeader,
) -> MirrorResult<bool> {
    let id = cluster_id(target);
    if !upstream.sources.contains(&id) {
        return Ok(false);
    }

    // The ID decides, unless several clusters are known to share it and their marks are recorded.
    let marks = upstream.marks();
    let lacks_marks = marks.len() < upstream.sources.len() && upstream.sources[1..].contains(&id);
    if source.cluster_id != target.cluster_id || lacks_marks {
        return Ok(true);
    }

    for mark in &marks {
        if has_history(&route.target, mark, target).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether `side` can be the cluster whose history has `mark`.
///
/// Its revision and term must not have gone back, and it must have the sample. If reading the
/// sample is denied, the answer is yes. If the sample's revision was compacted, the current value
/// decides if it is not newer than the sample. Otherwise the answer is yes unless an earlier check
/// has failed (`is_doubted`).
async fn has_history(side: &Side, mark: &HistoryMark, now: &ResponseHeader) -> MirrorResult<bool> {
    let Some(sample) = &mark.sample else { return Ok(now.revision >= mark.revision) };
    if now.revision < mark.revision.max(sample.revision) || now.raft_term < mark.term {
        return Ok(false);
    }
    match store::get(&side.client, &sample.key(), sample.revision).await {
        Err(error) if store::has_code(&error, store::PERMISSION_DENIED) => Ok(true),
        Err(error) if store::has_code(&error, ClientError::OUT_OF_RANGE) => {
            let newest = store::get(&side.client, &sample.key(), 0).await.on(side)?;
            Ok(match newest {
                Some(kv) if kv.mod_revision <= sample.revision => Sample::new(&kv) == *sample,
                _ => !mark.is_doubted,
            })
        }
        found => Ok(found.on(side)?.is_some_and(|kv| Sample::new(&kv) == *sample)),
    }
}

/// Returns the reason if the stored checkpoint does not belong to this source.
async fn mismatch(
    route: &Route,
    stored: &Checkpoint,
    now: &ResponseHeader,
) -> MirrorResult<Option<String>> {
    let (source, target) = (&route.source.name, &route.target.name);
    if stored.sources.first() != Some(&cluster_id(now)) {
        let keys = describe_keys(&route.prefix);
        return Ok(Some(format!(
            "{target} has a copy of {keys} from a cluster other than {source}"
        )));
    }
    let is_same = has_history(&route.source, &stored.source_mark(), now).await?;
    Ok((!is_same).then(|| {
        format!(
            "{source} was restored or replaced, and is missing changes that were copied to {target}"
        )
    }))
}

/// Returns an error message if the target already has a key in the mirrored range.
async fn first_key(route: &Route, revision: i64) -> MirrorResult<Option<String>> {
    let request = store::keys_at(route.range.clone(), revision);
    let mut keys = store::RangeCursor::new(&route.target.client, request);
    while let Some(kv) = keys.next().await.on(&route.target)? {
        if is_copied(&kv.key) {
            let (target, key) = (&route.target.name, go::quote(&kv.key));
            return Ok(Some(format!(
                "{target} already has keys in the range to copy, such as {key}"
            )));
        }
    }
    Ok(None)
}

/// Whether source and target are the same cluster. Grants a lease at the target and checks whether
/// the source sees it.
async fn is_same_cluster(Route { source, target, .. }: &Route) -> MirrorResult<bool> {
    let id = fastrand::i64(1..);
    target.client.lease_grant(&LeaseGrantRequest { ttl: 60, id }).await.on(target)?;
    let request = LeaseTimeToLiveRequest { id, keys: false };
    let known = source.client.lease_time_to_live(&request).await.on(source)?;
    target.client.lease_revoke(&LeaseRevokeRequest { id }).await.on(target)?;
    Ok(known.granted_ttl > 0)
}
