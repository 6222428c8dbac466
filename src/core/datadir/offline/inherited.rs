//! What a restored cluster inherits from its predecessor: access tokens, invitations, and the CA
//! that makes them valid.
//!
//! - The old data directory or a running member provides the current tokens, so a token that was
//!   revoked since the backup stays revoked.
//! - A snapshot with its CA provides the tokens at the time of the snapshot.
//!
//! `--force-new-cluster` and `solder recover` use `carry_over_tokens` instead, which keeps access
//! tokens but no invitations.
//!
//! Tokens and invitations are keys under `/_solder/`. Each JSON value names the issuing cluster,
//! and is valid only there or in a cluster restored from it. Inheriting a key therefore means
//! rewriting that field. Token names that start with `~` are Solder's own: the boards' tokens, and
//! the browser secrets that belong to an operator's token.

use std::mem;

use serde_json::Value;
use solder_base::types::reserved::{
    ACCESS_PREFIX, BOARD_PREFIX, BROWSER_PREFIX, INVITATION_PREFIX, SETTINGS_ROW,
};
use solder_base::types::{
    Bytes, ClusterId, ClusterRow, Command, DeleteRangeRequest, KeyRange, NodeId, PutRequest,
    is_private,
};
use solder_mvcc::store::Store;
use solder_replica::snapshot::{InternalKey, InternalKeys, SnapshotError, SnapshotExtract};

/// The access tokens and invitations of one cluster.
#[derive(Clone, Debug, Default)]
pub struct InheritedTokens {
    pub(super) keys: InternalKeys,
}

impl InheritedTokens {
    pub fn from_snapshot(snapshot: &SnapshotExtract) -> InheritedTokens {
        let private_records = snapshot.keys.values().filter(|record| is_private(&record.key));
        let rows = private_records.map(|record| InternalKey {
            key: record.key.clone(),
            value: record.value.clone(),
            lease: record.lease,
        });
        let keys = InternalKeys::new(rows.collect(), snapshot.leases.clone());

        let cluster_ids = [snapshot.head.cluster, restored_from(&snapshot.members)];
        InheritedTokens::issued_by(keys, &cluster_ids)
    }

    /// Keeps only the tokens and invitations issued by the clusters in `cluster_ids`. Those of
    /// other clusters were copied along with their data and are invalid. The records of which
    /// boards used an invitation are dropped too, because the boards must join again.
    pub(super) fn issued_by(mut keys: InternalKeys, cluster_ids: &[ClusterId]) -> InheritedTokens {
        let cluster_ids: Vec<String> = cluster_ids.iter().map(ToString::to_string).collect();

        keys.rows.retain(|row| {
            let is_inheritable = row.key.starts_with(ACCESS_PREFIX.as_bytes())
                || row.key.starts_with(INVITATION_PREFIX.as_bytes());
            is_inheritable
                && issuing_cluster(&row.value).is_some_and(|cluster| cluster_ids.contains(&cluster))
        });
        InheritedTokens { keys }
    }

    /// The names of the access tokens that operators have created.
    pub fn token_names(&self) -> Vec<String> {
        let names = self.keys.rows.iter().filter_map(token_name);
        names.filter(|name| !name.starts_with(BOARD_PREFIX)).map(str::to_owned).collect()
    }

    /// The ids of invitations.
    pub fn invitations(&self) -> Vec<String> {
        self.keys.rows.iter().filter_map(invitation_id).map(str::to_owned).collect()
    }

    /// Keeps only the named access tokens. All other tokens are dropped, including those of the old
    /// cluster's boards. Invitations stay.
    pub fn retain_tokens(&mut self, names: &[String]) {
        let mut keys = mem::take(&mut self.keys);
        keys.rows.retain(|row| {
            let Some(name) = token_name(row) else { return true };
            // A browser secret is kept if its token is.
            let token = name.trim_prefix(BROWSER_PREFIX);
            names.iter().any(|kept| kept == token)
        });

        // The constructor drops the leases that no key uses anymore.
        self.keys = InternalKeys::new(keys.rows, keys.leases);
    }

    /// Keeps only the tokens and invitations that `other` also has, and the tokens named in
    /// `exempt`. A token with another secret does not count, because its name was reused.
    pub fn retain_shared(&mut self, other: &InheritedTokens, exempt: &[String]) {
        self.keys.rows.retain(|row| {
            let token = token_name(row).map(|name| name.trim_prefix(BROWSER_PREFIX));
            let is_exempt = exempt.iter().any(|name| Some(name.as_str()) == token);

            let theirs = other.keys.rows.iter().find(|theirs| theirs.key == row.key);
            theirs.map_or(is_exempt, |theirs| secret_hash(theirs) == secret_hash(row))
        });
    }

    /// Copies the named access tokens from `source`, unless a token already has that name.
    pub fn add_missing_tokens(&mut self, source: &InheritedTokens, names: &[String]) {
        let present = self.token_names();
        let missing: Vec<String> =
            names.iter().filter(|name| !present.contains(name)).cloned().collect();

        let mut added = source.clone();
        added.keys.rows.retain(|row| token_name(row).is_some());
        added.retain_tokens(&missing);

        // If a key exists on both sides, such as a browser secret, the copied key wins.
        self.keys.rows.retain(|row| added.keys.rows.iter().all(|new| new.key != row.key));
        self.keys.rows.extend(added.keys.rows);
        self.keys.rows.sort_by(|left, right| left.key.cmp(&right.key));
        self.keys.leases.extend(added.keys.leases);
    }

    /// The keys, rewritten to belong to `cluster`.
    pub(super) fn reassigned_to(&self, cluster: ClusterId) -> InternalKeys {
        let mut keys = self.keys.clone();
        for row in &mut keys.rows {
            if let Ok(mut value) = serde_json::from_slice::<Value>(&row.value) {
                value["cluster"] = cluster.to_string().into();
                row.value = Bytes::from(value.to_string().into_bytes());
            }
        }
        keys
    }
}

/// The changes that move the access tokens of cluster `old` to the store's new cluster. Tokens that
/// are not in `kept` are deleted, and so are all invitations. Applying the changes and calling this
/// again loses nothing.
///
/// If `kept` is `None`, all tokens that operators have created are kept.
pub(super) fn carry_over_tokens(
    store: &Store,
    old: ClusterId,
    kept: Option<&[String]>,
) -> Result<Vec<Command>, SnapshotError> {
    let all = InternalKeys::from_store(store)?;
    // The new cluster is included, because an interrupted run may have moved some tokens already.
    let cluster_ids = [old, restored_from(&store.members()?), store.cluster()];

    let mut inherited = InheritedTokens::issued_by(all.clone(), &cluster_ids);
    let kept_names = match kept {
        Some(names) => names.to_vec(),
        None => inherited.token_names(),
    };
    inherited.retain_tokens(&kept_names);
    let mut kept_tokens = inherited.reassigned_to(store.cluster()).rows;
    kept_tokens.retain(|row| token_name(row).is_some());

    let mut commands = Vec::new();
    for row in all.rows {
        if let Some(token) = kept_tokens.iter().find(|token| token.key == row.key) {
            commands.push(Command::Put(PutRequest {
                key: row.key,
                value: token.value.clone(),
                lease: row.lease,
                ..PutRequest::default()
            }));
        } else if token_name(&row).is_some() || invitation_id(&row).is_some() {
            let range = KeyRange::single(row.key);
            commands.push(Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false }));
        }
    }
    Ok(commands)
}

pub(super) fn token_name(row: &InternalKey) -> Option<&str> {
    name_after_prefix(ACCESS_PREFIX, row)
}

fn invitation_id(row: &InternalKey) -> Option<&str> {
    name_after_prefix(INVITATION_PREFIX, row)
}

fn name_after_prefix<'a>(prefix: &str, row: &'a InternalKey) -> Option<&'a str> {
    str::from_utf8(row.key.strip_prefix(prefix.as_bytes())?).ok()
}

/// `None` for an invitation, whose random ID is never reused.
pub(super) fn secret_hash(row: &InternalKey) -> Option<Value> {
    let json: Value = serde_json::from_slice(&row.value).ok()?;
    json.get("hash").cloned()
}

fn issuing_cluster(value: &[u8]) -> Option<String> {
    let json: Value = serde_json::from_slice(value).ok()?;
    json.get("cluster")?.as_str().map(str::to_owned)
}

/// The cluster that this cluster was restored from, or 0.
pub(super) fn restored_from(members: &[(NodeId, Bytes)]) -> ClusterId {
    if let Some((_, row)) = members.iter().find(|(id, _)| *id == SETTINGS_ROW)
        && let Ok(settings) = ClusterRow::decode(row)
    {
        return ClusterId(settings.follows);
    }
    ClusterId(0)
}

#[cfg(test)]
mod tests {
    use solder_base::types::LeaseId;

    use super::*;

    fn row(key: &str, value: &str) -> InternalKey {
        InternalKey { key: key.into(), value: value.into(), lease: LeaseId::NONE }
    }

    #[test]
    fn inherits_only_the_named_tokens_of_its_own_cluster() {
        let rows = vec![
            row("/_solder/access/phone", r#"{"hash":"00","cluster":"7"}"#),
            row("/_solder/access/~browser.phone", r#"{"hash":"01","cluster":"7"}"#),
            row("/_solder/access/laptop", r#"{"hash":"02","cluster":"7"}"#),
            row("/_solder/access/~browser.laptop", r#"{"hash":"03","cluster":"7"}"#),
            row("/_solder/access/~1f", r#"{"hash":"04","cluster":"7"}"#),
            row("/_solder/access/stranger", r#"{"hash":"05","cluster":"8"}"#),
            row("/_solder/join/x", r#"{"public":"06","cluster":"7"}"#),
            row("/_solder/joined/x/key", "1f"),
        ];
        let keys = InternalKeys::new(rows, Vec::new());

        let mut inherited = InheritedTokens::issued_by(keys, &[ClusterId(7), ClusterId(0)]);
        assert_eq!(inherited.token_names(), ["phone", "laptop"]);

        inherited.retain_tokens(&["phone".to_owned()]);
        let keys = inherited.reassigned_to(ClusterId(9));

        let kept: Vec<String> =
            keys.rows.iter().map(|row| String::from_utf8_lossy(&row.key).into_owned()).collect();
        assert_eq!(
            kept,
            ["/_solder/access/phone", "/_solder/access/~browser.phone", "/_solder/join/x"]
        );
        assert_eq!(issuing_cluster(&keys.rows[0].value).as_deref(), Some("9"));
        assert_eq!(inherited.invitations(), ["x"]);
    }
}
