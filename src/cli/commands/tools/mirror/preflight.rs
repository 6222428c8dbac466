//! Decides whether a mirror may copy keys from its *source* cluster to its *target* cluster, and
//! from which checkpoint. The checkpoint is a key at the target that records which source was
//! copied, and how far.
//!
//! A mirror deletes keys that its source lacks, so a wrong setup destroys data. `check` rejects:
//!
//! - A second mirror into an overlapping prefix (`stored_checkpoint`).
//! - A cycle, such as A to B to A (`source_chain`), or A to A (`reject_same_cluster`).
//! - A source that was wiped or restored since the last run (`mismatch`), or a target that has keys
//!   of its own (`describe_existing_keys`). `--overwrite` and `--merge` allow these two.
//!
//! # Recognizing a cluster
//!
//! Clusters that were started with the same flags have the same ID, so equal IDs prove nothing. A
//! checkpoint therefore also has a *mark* of the source's history: a revision, a Raft term, and a
//! *sample* such as "the key `a/b` got a value with this checksum at revision 812". `has_history`
//! tests a cluster against a mark. A cluster that has compacted the sample gets the benefit of the
//! doubt, unless it has failed the test before (`is_doubted`).
//!
//! `.on(side)` names the cluster in a request's error.

use solder_base::types::KeyRange;
use solder_client::client::ClientError;
use solder_client::rpc::{
    KeyValue, LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, ResponseHeader,
};
use solder_node::auth::MIRROR_PREFIX;

use super::checkpoint::{self, Checkpoint, HistoryMark};
use super::{MirrorError, MirrorResult, OnSide as _, Route, Side, describe_keys, is_copied};
use crate::{go, store};

/// The TTL of the lease that `is_same_cluster` grants. The lease must outlast one request, and
/// expires if the mirror cannot revoke it.
const PROBE_LEASE_TTL_S: i64 = 60;

/// What to do about keys of the target that did not come from this source.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ExistingKeys {
    Refuse,
    Overwrite,
    Merge,
}

/// Where a mirror that has passed the check starts.
pub(super) struct Start {
    pub(super) checkpoint: Checkpoint,
    /// The mirror starts from scratch, and has not stored this checkpoint yet.
    pub(super) is_new: bool,
}

/// The clusters that the mirrored keys pass through on their way to the target.
struct SourceChain {
    /// The ID of the source, followed by the sorted IDs of the clusters that it mirrors from.
    ids: Vec<String>,
    /// The marks of the clusters that the source mirrors from.
    upstream_marks: Vec<HistoryMark>,
}

impl SourceChain {
    /// Makes `checkpoint` describe these clusters, whose source the check has accepted.
    fn record_in(self, checkpoint: Checkpoint, source: &ResponseHeader) -> Checkpoint {
        Checkpoint {
            sources: self.ids,
            upstream: self.upstream_marks,
            term: source.raft_term,
            is_doubted: false,
            ..checkpoint
        }
    }
}

/// Returns the checkpoint to start from. If `should_warn`, prints a warning for a check that cannot
/// be made.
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
) -> MirrorResult<Start> {
    // Read the checkpoint before the source's revision. Otherwise a second mirror could advance it
    // past that revision.
    let stored = stored_checkpoint(route).await?;
    let source = route.source.header(&route.range).await?;
    let target = route.target.header(&route.range).await?;
    let chain = source_chain(route, stored.as_ref(), &source, &target, should_warn).await?;

    // Resume if possible. Otherwise find out whether a new copy would affect existing keys.
    let obstacle = if existing == ExistingKeys::Overwrite {
        None
    } else if let Some(checkpoint) = stored.as_ref().and_then(Checkpoint::parse) {
        let Some(reason) = mismatch(route, &checkpoint, &source).await? else {
            return Ok(Start { checkpoint: chain.record_in(checkpoint, &source), is_new: false });
        };
        if existing == ExistingKeys::Refuse {
            record_doubt(route, checkpoint, &chain).await?;
        }
        Some(reason)
    } else {
        describe_existing_keys(route, target.revision).await?
    };

    reject_same_cluster(route, &source, &target).await?;
    if existing == ExistingKeys::Refuse
        && let Some(reason) = obstacle
    {
        return Err(MirrorError::fatal(format!(
            "{reason}. Nothing was changed. Pass --overwrite to delete the keys that only the \
             target has, or --merge to keep them"
        )));
    }

    let checkpoint = new_checkpoint(existing, stored.as_ref(), &target);
    Ok(Start { checkpoint: chain.record_in(checkpoint, &source), is_new: true })
}

/// The checkpoint of a mirror that starts from scratch, and that replaces `stored`.
fn new_checkpoint(
    existing: ExistingKeys,
    stored: Option<&KeyValue>,
    target: &ResponseHeader,
) -> Checkpoint {
    // Keys newer than `written` count as other clients' keys, which the mirror keeps. So 0 keeps
    // all existing keys.
    let written = if existing == ExistingKeys::Merge { 0 } else { target.revision };
    let stored_at = stored.map_or(0, |kv| kv.mod_revision);
    Checkpoint { is_comparing: true, written, stored_at, ..Checkpoint::default() }
}

/// Called for a source that does not match `checkpoint`. If only its history differs, and not its
/// ID, stores that finding. The source is then still rejected after it has compacted the evidence.
async fn record_doubt(
    route: &Route,
    mut checkpoint: Checkpoint,
    chain: &SourceChain,
) -> MirrorResult {
    let has_same_id = checkpoint.sources.first() == chain.ids.first();
    if has_same_id && !checkpoint.is_doubted {
        checkpoint.is_doubted = true;
        let request = checkpoint.txn(&route.prefix, Vec::new());
        route.target.client.txn(&request).await.on(&route.target)?;
    }
    Ok(())
}

fn cluster_id(header: &ResponseHeader) -> String {
    format!("{:x}", header.cluster_id)
}

/// Reads the checkpoints of the mirrors into `side` whose prefixes overlap `prefix`. Returns `None`
/// if the client may not read any checkpoints.
async fn mirrors_into(side: &Side, prefix: &[u8]) -> MirrorResult<Option<Vec<KeyValue>>> {
    let own_key = checkpoint::key(prefix);
    let overlaps = |kv: &KeyValue| kv.key.starts_with(&own_key) || own_key.starts_with(&kv.key);

    // A client that may not read all checkpoints may still read those under its own prefix.
    for scope in [MIRROR_PREFIX.as_bytes(), &own_key] {
        let request = store::range_at(KeyRange::prefix(scope), 0);
        let mut checkpoints = match side.client.range(&request).await {
            Err(error) if store::has_code(&error, store::PERMISSION_DENIED) => continue,
            result => result.on(side)?.kvs,
        };
        checkpoints.retain(overlaps);
        return Ok(Some(checkpoints));
    }
    Ok(None)
}

/// The error for keys that `side` already receives from the mirror with the checkpoint `other`.
fn second_source_error(side: &Side, other: &KeyValue, origin: &str) -> MirrorError {
    let keys = describe_keys(other.key.get(MIRROR_PREFIX.len()..).unwrap_or_default());
    let key = go::quote(&other.key);
    MirrorError::fatal(format!(
        "{} already receives {keys} {origin}. A prefix can have only one source. \
         Choose another --prefix, or stop that mirror and delete the key {key} on that cluster",
        side.name
    ))
}

/// Reads this mirror's checkpoint. Fails if another mirror writes an overlapping prefix.
async fn stored_checkpoint(route: &Route) -> MirrorResult<Option<KeyValue>> {
    let target = &route.target;
    let own_key = checkpoint::key(&route.prefix);
    let Some(mut mirrors) = mirrors_into(target, &route.prefix).await? else {
        return Err(MirrorError::fatal(format!(
            "{}: permission denied. The mirror needs permission to read and write {} and the \
             prefix {}",
            target.name,
            describe_keys(&route.prefix),
            go::quote(&own_key)
        )));
    };

    match mirrors.iter().find(|kv| kv.key != own_key) {
        Some(other) => Err(second_source_error(target, other, "from another mirror")),
        None => Ok(mirrors.pop()),
    }
}

/// Finds the clusters that the source mirrors these keys from. Fails if the target is among them,
/// which would be a cycle.
async fn source_chain(
    route: &Route,
    stored: Option<&KeyValue>,
    source: &ResponseHeader,
    target: &ResponseHeader,
    should_warn: bool,
) -> MirrorResult<SourceChain> {
    let mirrors = mirrors_into(&route.source, &route.prefix).await?;
    if mirrors.is_none() && should_warn {
        errln!(
            "Warning: cannot check whether {} mirrors these keys from the target. \
             Permission to read {MIRROR_PREFIX} was denied",
            route.source.name
        );
    }
    let mirrors = mirrors.unwrap_or_default();

    let mut chain = SourceChain { ids: vec![cluster_id(source)], upstream_marks: Vec::new() };
    for upstream in mirrors.iter().filter_map(Checkpoint::parse) {
        chain.upstream_marks.extend(upstream.marks());
        chain.ids.extend(upstream.sources);
    }
    chain.ids[1..].sort();

    // Skip the search for a cycle if an earlier run has accepted this same chain. With mirrors from
    // A to B to C, the target C by now holds A's values, possibly at the same revisions, and could
    // be mistaken for A. A cycle that was added since would have made the chain longer.
    if let Some(accepted) = stored.and_then(Checkpoint::parse)
        && accepted.sources == chain.ids
        && mismatch(route, &accepted, source).await?.is_none()
    {
        return Ok(chain);
    }

    for kv in &mirrors {
        let Some(upstream) = Checkpoint::parse(kv) else { continue };
        if comes_from_target(route, &upstream, source, target).await? {
            let origin = format!("via a mirror from {}", route.target.name);
            return Err(second_source_error(&route.source, kv, &origin));
        }
    }
    Ok(chain)
}

/// Whether the keys that the source receives may come from the target. `upstream` is the checkpoint
/// of a mirror into the source.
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

    // The source receives keys from a cluster with the target's ID. Take that for a cycle, unless
    // the source has this ID too, which shows that IDs do not tell these clusters apart.
    if source.cluster_id != target.cluster_id {
        return Ok(true);
    }

    // Older versions recorded a mark only for the first of `sources`. If one of the others has the
    // target's ID, nothing can rule out a cycle.
    let marks = upstream.marks();
    let lacks_marks = marks.len() < upstream.sources.len();
    if lacks_marks && upstream.sources[1..].contains(&id) {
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
/// Its revision and term in the header `now` must not have gone back, and it must have the sample.
async fn has_history(side: &Side, mark: &HistoryMark, now: &ResponseHeader) -> MirrorResult<bool> {
    let Some(sample) = &mark.sample else { return Ok(now.revision >= mark.revision) };
    if now.revision < mark.revision.max(sample.revision) || now.raft_term < mark.term {
        return Ok(false);
    }

    match store::get(&side.client, &sample.key(), sample.revision).await {
        // The sample cannot be checked, so this may be the cluster.
        Err(error) if store::has_code(&error, store::PERMISSION_DENIED) => Ok(true),
        // The sample's revision was compacted. The current value decides if it is not newer than
        // the sample. Otherwise this may be the cluster, unless an earlier check has failed.
        Err(error) if store::has_code(&error, ClientError::OUT_OF_RANGE) => {
            match store::get(&side.client, &sample.key(), 0).await.on(side)? {
                Some(kv) if kv.mod_revision <= sample.revision => Ok(sample.matches(&kv)),
                _ => Ok(!mark.is_doubted),
            }
        }
        result => Ok(result.on(side)?.is_some_and(|kv| sample.matches(&kv))),
    }
}

/// Returns the reason if the stored checkpoint does not belong to this source.
async fn mismatch(
    route: &Route,
    stored: &Checkpoint,
    now: &ResponseHeader,
) -> MirrorResult<Option<String>> {
    let source = &route.source.name;
    let target = &route.target.name;

    if stored.sources.first() != Some(&cluster_id(now)) {
        let keys = describe_keys(&route.prefix);
        return Ok(Some(format!(
            "{target} has a copy of {keys} from a cluster other than {source}"
        )));
    }

    if !has_history(&route.source, &stored.source_mark(), now).await? {
        return Ok(Some(format!(
            "{source} was restored or replaced, and is missing changes that were copied to {target}"
        )));
    }
    Ok(None)
}

/// Returns an error message if the target already has a key in the mirrored range.
async fn describe_existing_keys(route: &Route, revision: i64) -> MirrorResult<Option<String>> {
    let request = store::keys_at(route.range.clone(), revision);
    let mut keys = store::RangeCursor::new(&route.target.client, request);

    while let Some(kv) = keys.next().await.on(&route.target)? {
        if is_copied(&kv.key) {
            let target = &route.target.name;
            let key = go::quote(&kv.key);
            return Ok(Some(format!(
                "{target} already has keys in the range to copy, such as {key}"
            )));
        }
    }
    Ok(None)
}

async fn reject_same_cluster(
    route: &Route,
    source: &ResponseHeader,
    target: &ResponseHeader,
) -> MirrorResult {
    if source.cluster_id == target.cluster_id && is_same_cluster(route).await? {
        return Err(MirrorError::fatal(format!(
            "{} and {} are the same cluster. Pass the URL of a different cluster",
            route.source.name, route.target.name
        )));
    }
    Ok(())
}

/// Whether source and target are the same cluster. Grants a lease at the target and checks whether
/// the source sees it.
async fn is_same_cluster(route: &Route) -> MirrorResult<bool> {
    let Route { source, target, .. } = route;
    let id = fastrand::i64(1..);
    target
        .client
        .lease_grant(&LeaseGrantRequest { ttl: PROBE_LEASE_TTL_S, id })
        .await
        .on(target)?;

    let request = LeaseTimeToLiveRequest { id, keys: false };
    let at_source = source.client.lease_time_to_live(&request).await.on(source)?;

    target.client.lease_revoke(&LeaseRevokeRequest { id }).await.on(target)?;
    Ok(at_source.granted_ttl > 0)
}
