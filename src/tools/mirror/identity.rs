//! Recognizes a cluster, so that a mirror never copies from the wrong source or into its own
//! source.
//!
//! Clusters that were started with the same flags have the same ID, so equal IDs prove nothing.
//! There are three further tests:
//!
//! - `random_identity` differs for each new or restored cluster, but not every cluster has one.
//! - `has_history` compares a cluster with one that was seen earlier. The mirror's checkpoint has a
//!   *mark* of the source's history: a revision, a Raft term, and a *sample* such as "the key `a/b`
//!   got a value with this checksum at revision 812". A cluster that was wiped, or restored to
//!   revision 700, fails this test.
//! - `is_same_cluster` compares two clusters that are both reachable now.
//!
//! `.on(side)` names the cluster in a request's error.

use solder_cli_base::store;
use solder_client::client::ClientError;
use solder_client::rpc::{
    ClusterIdentityRequest, LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
    ResponseHeader,
};

use super::checkpoint::{Checkpoint, HistoryMark, Sample};
use super::{MirrorError, MirrorResult, OnSide as _, Route, Side, describe_keys};

/// The TTL of the lease that `is_same_cluster` grants. The lease must outlast one request, and
/// expires if the mirror cannot revoke it.
const PROBE_LEASE_TTL_S: i64 = 60;

/// Returns the reason if the stored checkpoint does not belong to this source.
pub(super) async fn source_mismatch(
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

    let identities = random_identity(&route.source).await?.zip(stored.identity.as_ref());
    let is_replaced = identities.is_some_and(|(current, stored)| current != *stored);
    if is_replaced || !has_history(&route.source, &stored.source_mark(), now).await? {
        return Ok(Some(format!(
            "{source} was restored or replaced, and is missing changes that were copied to {target}"
        )));
    }
    Ok(None)
}

/// Returns `None` if the cluster reports no identity, for example because it runs etcd.
pub(super) async fn random_identity(side: &Side) -> MirrorResult<Option<String>> {
    let identity = match side.client.call(&ClusterIdentityRequest {}).await {
        Err(error) if !store::is_retryable(&error) => return Ok(None),
        result => result.on(side)?.identity,
    };
    Ok((identity != 0).then(|| format!("{identity:x}")))
}

/// Whether `side`, whose current header is `now`, can be the cluster whose history has `mark`.
pub(super) async fn has_history(
    side: &Side,
    mark: &HistoryMark,
    now: &ResponseHeader,
) -> MirrorResult<bool> {
    let Some(sample) = &mark.sample else { return Ok(now.revision >= mark.revision) };
    let is_rolled_back =
        now.revision < mark.revision.max(sample.revision) || now.raft_term < mark.term;
    if is_rolled_back {
        return Ok(false);
    }

    match store::get(&side.client, &sample.key(), sample.revision).await {
        // The sample cannot be checked, so this may be the cluster.
        Err(error) if store::has_code(&error, store::PERMISSION_DENIED) => Ok(true),
        Err(error) if store::has_code(&error, ClientError::OUT_OF_RANGE) => {
            may_have_had_sample(side, sample, mark).await
        }
        result => Ok(result.on(side)?.is_some_and(|kv| sample.matches(&kv))),
    }
}

/// Judges a cluster that has compacted the sample's revision.
async fn may_have_had_sample(
    side: &Side,
    sample: &Sample,
    mark: &HistoryMark,
) -> MirrorResult<bool> {
    match store::get(&side.client, &sample.key(), 0).await.on(side)? {
        Some(kv) if kv.mod_revision <= sample.revision => Ok(sample.matches(&kv)),
        // The key may have changed since. Accept the cluster, unless it has failed the test before.
        _ => Ok(!mark.is_doubted),
    }
}

pub(super) async fn reject_same_cluster(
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

pub(super) fn cluster_id(header: &ResponseHeader) -> String {
    format!("{:x}", header.cluster_id)
}
