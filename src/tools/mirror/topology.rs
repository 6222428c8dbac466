//! Checks a mirror against the other mirrors: a prefix has only one source, and keys must not flow
//! in a cycle.
//!
//! Each mirror keeps a checkpoint key at its target, which lists all clusters that its keys come
//! from. With mirrors from A to B and from B to C, the checkpoint at C lists B and A. So:
//!
//! - A new mirror from D to C with an overlapping prefix finds that checkpoint at its target, and
//!   is rejected (`stored_checkpoint`).
//! - A new mirror from C to A finds that checkpoint at its source, sees its own target in the list,
//!   and is rejected (`source_chain`).
//!
//! `.on(side)` names the cluster in a request's error.

use solder_base::types::KeyRange;
use solder_base::types::reserved::MIRROR_PREFIX;
use solder_cli_base::{go, store};
use solder_client::rpc::{KeyValue, ResponseHeader};

use super::checkpoint::{self, Checkpoint, HistoryMark};
use super::identity::{cluster_id, has_history, source_mismatch};
use super::legacy;
use super::{MirrorError, MirrorResult, OnSide as _, Route, Side, describe_keys};

/// Reads this mirror's checkpoint. Fails if another mirror writes an overlapping prefix.
pub(super) async fn stored_checkpoint(route: &Route) -> MirrorResult<Option<KeyValue>> {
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

/// The clusters that the mirrored keys pass through on their way to the target.
pub(super) struct SourceChain {
    /// The ID of the source, followed by the sorted IDs of the clusters that it mirrors from.
    ids: Vec<String>,
    /// The marks of the clusters that the source mirrors from.
    upstream_marks: Vec<HistoryMark>,
}

impl SourceChain {
    /// `mirrors` are the checkpoints of the mirrors into the source.
    fn new(source: &ResponseHeader, mirrors: &[KeyValue]) -> SourceChain {
        let mut chain = SourceChain { ids: vec![cluster_id(source)], upstream_marks: Vec::new() };
        for upstream in mirrors.iter().filter_map(Checkpoint::parse) {
            chain.upstream_marks.extend(upstream.marks());
            chain.ids.extend(upstream.sources);
        }
        chain.ids[1..].sort();
        chain
    }

    /// Makes `checkpoint` describe these clusters, whose source the check has accepted.
    pub(super) fn record_in(self, checkpoint: Checkpoint, source: &ResponseHeader) -> Checkpoint {
        Checkpoint {
            sources: self.ids,
            upstream: self.upstream_marks,
            term: source.raft_term,
            is_doubted: false,
            ..checkpoint
        }
    }
}

/// Finds the clusters that the source mirrors these keys from. Fails if the target is among them,
/// which would be a cycle.
pub(super) async fn source_chain(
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
    let chain = SourceChain::new(source, &mirrors);

    // Skip the search for a cycle if an earlier run has accepted this same chain. With mirrors from
    // A to B to C, the target C by now holds A's values, possibly at the same revisions, and could
    // be mistaken for A. A cycle that was added since would have made the chain longer.
    if let Some(accepted) = stored.and_then(Checkpoint::parse)
        && accepted.sources == chain.ids
        && source_mismatch(route, &accepted, source).await?.is_none()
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

    // Without its mark, nothing can rule out that a cluster with the target's ID is the target.
    if legacy::may_lack_mark(upstream, &id) {
        return Ok(true);
    }

    for mark in &upstream.marks() {
        if has_history(&route.target, mark, target).await? {
            return Ok(true);
        }
    }
    Ok(false)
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
