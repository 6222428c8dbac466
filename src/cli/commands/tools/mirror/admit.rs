//! Decides whether a mirror may run, and from which checkpoint. It enforces two rules: each prefix has a single source,
//! and no key is deleted unless the user asked for that.
//!
//! Clusters that were bootstrapped with the same flags have the same ID, so equal IDs do not prove that two clusters
//! are the same.

use solder_base::types::KeyRange;
use solder_client::{
    client::ClientError,
    rpc::{
        KeyValue, LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, RangeRequest, ResponseHeader,
    },
};
use solder_node::auth::MIRRORS;

use super::{
    At as _, Halt, Route, Side, is_copied, keys_of,
    position::{self, Position, Sample},
};
use crate::{go, store};

/// What to do about keys of the target that did not come from this source.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Existing {
    Refuse,
    Overwrite,
    Merge,
}

/// Returns the checkpoint to start from, and whether it is new. If `warns`, prints a warning for a check that cannot
/// be made.
pub(super) async fn admit(route: &Route, existing: Existing, warns: bool) -> Result<(Position, bool), Halt> {
    // Read the checkpoint before the source's revision. Otherwise a second mirror could advance it past that revision.
    let stored = own_position(route).await?;
    let (source, target) = (route.source.now(&route.range).await?, route.target.now(&route.range).await?);
    let sources = sources(route, &source, &target, warns).await?;
    let obstacle = match stored.as_ref().and_then(Position::read) {
        _ if existing == Existing::Overwrite => None,
        Some(position) => match mismatch(route, &position, &source).await? {
            None => {
                let position = Position { sources, term: source.raft_term, is_doubted: false, ..position };
                return Ok((position, false));
            }
            why if existing == Existing::Refuse
                && position.sources.first() == sources.first()
                && !position.is_doubted =>
            {
                let doubted = Position { is_doubted: true, ..position }.with(&route.prefix, Vec::new());
                route.target.client.txn(&doubted).await.at(&route.target)?;
                why
            }
            why => why,
        },
        None => first_key(route, target.revision).await?,
    };
    if source.cluster_id == target.cluster_id && is_one_cluster(route).await? {
        let (source, target) = (&route.source.name, &route.target.name);
        return Err(Halt::Refused(format!("{source} and {target} are the same cluster: name the other one")));
    }
    if let Some(why) = obstacle.filter(|_| existing == Existing::Refuse) {
        return Err(Halt::Refused(format!(
            "{why}. Nothing was changed. --overwrite deletes the target's keys that the source does not have, --merge keeps them"
        )));
    }
    let written = if existing == Existing::Merge { 0 } else { target.revision };
    let stored_at = stored.map_or(0, |kv| kv.mod_revision);
    let term = source.raft_term;
    Ok((Position { sources, term, is_comparing: true, written, stored_at, ..Position::default() }, true))
}

fn id(header: &ResponseHeader) -> String {
    format!("{:x}", header.cluster_id)
}

/// Reads the checkpoints of the mirrors into `side` whose prefixes overlap `prefix`. Returns `None` if the client may
/// not read any checkpoints.
async fn mirrors_into(side: &Side, prefix: &[u8]) -> Result<Option<Vec<KeyValue>>, Halt> {
    let own = position::key(prefix);
    for below in [MIRRORS.as_bytes(), &own] {
        match side.client.range(&store::at(KeyRange::prefix(below), 0)).await {
            Err(error) if store::has_code(&error, store::PERMISSION_DENIED) => {}
            found => {
                let overlaps = |kv: &KeyValue| kv.key.starts_with(&own) || own.starts_with(&kv.key);
                return Ok(Some(found.at(side)?.kvs.into_iter().filter(overlaps).collect()));
            }
        }
    }
    Ok(None)
}

fn conflict(side: &Side, other: &KeyValue, how: &str) -> Halt {
    let (keys, key) = (keys_of(other.key.get(MIRRORS.len()..).unwrap_or_default()), go::quote(&other.key));
    Halt::Refused(format!(
        "{} gets {keys} {how}, and a prefix has one home. Choose another --prefix, or stop that mirror and delete the key {key} there",
        side.name
    ))
}

async fn own_position(route: &Route) -> Result<Option<KeyValue>, Halt> {
    let (target, own) = (&route.target, position::key(&route.prefix));
    let mut mirrors = mirrors_into(target, &route.prefix).await?.ok_or_else(|| {
        let (keys, own) = (keys_of(&route.prefix), go::quote(&own));
        Halt::Refused(format!(
            "{}: permission denied: a mirror must read and write {keys} and the prefix {own} there",
            target.name
        ))
    })?;
    match mirrors.iter().find(|kv| kv.key != own) {
        Some(other) => Err(conflict(target, other, "from another mirror")),
        None => Ok(mirrors.pop()),
    }
}

/// Returns the IDs of the source and of the clusters that it mirrors these keys from. Fails if the target is among the
/// latter, which would be a cycle.
async fn sources(
    route: &Route,
    source: &ResponseHeader,
    target: &ResponseHeader,
    warns: bool,
) -> Result<Vec<String>, Halt> {
    let mirrors = mirrors_into(&route.source, &route.prefix).await?;
    if mirrors.is_none() && warns {
        errln!(
            "Warning: not checked whether {} mirrors these keys from the target: it denies reading {MIRRORS}",
            route.source.name
        );
    }
    let mut sources = vec![id(source)];
    for (kv, upstream) in mirrors.iter().flatten().filter_map(|kv| Some((kv, Position::read(kv)?))) {
        let Some((direct, further)) = upstream.sources.split_first() else { continue };
        let is_twin =
            source.cluster_id == target.cluster_id && !has_history(&route.target, &upstream, target).await?;
        if (*direct == id(target) && !is_twin) || further.contains(&id(target)) {
            return Err(conflict(&route.source, kv, &format!("by a mirror from {}", route.target.name)));
        }
        sources.extend(upstream.sources);
    }
    sources[1..].sort();
    Ok(sources)
}

/// Whether `side` can be the cluster whose history `position` was copied from.
async fn has_history(side: &Side, position: &Position, now: &ResponseHeader) -> Result<bool, Halt> {
    let Some(sample) = &position.sample else { return Ok(now.revision >= position.revision) };
    if now.revision < position.revision.max(sample.revision) || now.raft_term < position.term {
        return Ok(false);
    }
    match store::get(&side.client, &sample.key(), sample.revision).await {
        Err(error) if store::has_code(&error, store::PERMISSION_DENIED) => Ok(true),
        Err(error) if store::has_code(&error, ClientError::OUT_OF_RANGE) => {
            let newest = store::get(&side.client, &sample.key(), 0).await.at(side)?;
            Ok(match newest {
                Some(kv) if kv.mod_revision <= sample.revision => Sample::of(&kv) == *sample,
                _ => !position.is_doubted,
            })
        }
        found => Ok(found.at(side)?.is_some_and(|kv| Sample::of(&kv) == *sample)),
    }
}

/// Returns the reason if the stored checkpoint does not belong to this source.
async fn mismatch(route: &Route, position: &Position, now: &ResponseHeader) -> Result<Option<String>, Halt> {
    let (source, target) = (&route.source.name, &route.target.name);
    if position.sources.first() != Some(&id(now)) {
        let keys = keys_of(&route.prefix);
        return Ok(Some(format!("{target} has a copy of {keys} from another cluster than {source}")));
    }
    let is_same = has_history(&route.source, position, now).await?;
    Ok((!is_same)
        .then(|| format!("{source} was restored or replaced: it lacks changes that were copied to {target}")))
}

/// Returns an error message if the target already has a key in the mirrored range.
async fn first_key(route: &Route, revision: i64) -> Result<Option<String>, Halt> {
    let request = RangeRequest { keys_only: true, ..store::at(route.range.clone(), revision) };
    let mut keys = store::Cursor::new(&route.target.client, request);
    while let Some(kv) = keys.next().await.at(&route.target)? {
        if is_copied(&kv.key) {
            let (target, key) = (&route.target.name, go::quote(&kv.key));
            return Ok(Some(format!("{target} has keys already where the copy would go, such as {key}")));
        }
    }
    Ok(None)
}

/// Whether source and target are the same cluster. Grants a lease at the target and checks whether the source sees it.
async fn is_one_cluster(Route { source, target, .. }: &Route) -> Result<bool, Halt> {
    let id = fastrand::i64(1..);
    target.client.lease_grant(&LeaseGrantRequest { ttl: 60, id }).await.at(target)?;
    let known =
        source.client.lease_time_to_live(&LeaseTimeToLiveRequest { id, keys: false }).await.at(source)?;
    target.client.lease_revoke(&LeaseRevokeRequest { id }).await.at(target)?;
    Ok(known.granted_ttl > 0)
}
