//! RPC handlers for etcd's maintenance service: status, alarms, hashes, defragmentation, leadership
//! transfer, downgrade and snapshots.
//!
//! A condition is a problem that this member currently has. An alarm is etcd's replicated flag for
//! a full or corrupt store.
//!
//! Each handler's `needs` gives the permission that an access token must have, and `for_users` adds
//! etcd's rule for users with passwords. A handler without `needs` is for operators only.

use std::cell::RefCell;
use std::collections::VecDeque;

use ring::digest::{Context, SHA256};
use solder_auth::CONSOLE;
use solder_base::time_slice::TimeSlice;
use solder_base::types::{
    AlarmAction, AlarmKind, AlarmRequest, Bytes, Error, KeyRange, NodeId, Revision,
};
use solder_client::rpc::{self, DowngradeAction};
use solder_member::Status;
use solder_mvcc::store::RevisionHash;
use solder_replica::snapshot::SnapshotScope;

use super::{
    Api, ApiError, ApiResult, Caller, HandlerResult, Need, Needs, StreamHandler, StreamingCall,
    UnaryHandler, UserRule, convert,
};
use crate::codec::text::bad_request;
use crate::{API_VERSION, CLUSTER_VERSION, SERVER_VERSION};

impl UnaryHandler for rpc::StatusRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated).for_users(UserRule::Login)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::StatusResponse> {
        let status = api.member.maintenance().status();

        Ok(rpc::StatusResponse {
            header: Some(api.header()),
            version: SERVER_VERSION.to_owned(),
            db_size: status.db_size_bytes as i64,
            leader: status.leader.map_or(0, |leader| leader.0),
            raft_index: status.raft_index,
            raft_term: status.term.0,
            raft_applied_index: status.applied_index,
            errors: status_errors(&status),
            db_size_in_use: status.db_in_use_bytes as i64,
            is_learner: status.is_learner,
            storage_version: CLUSTER_VERSION.to_owned(),
            db_size_quota: i64::try_from(status.quota_bytes).unwrap_or(i64::MAX),
            downgrade_info: Some(rpc::DowngradeInfo::default()),
            wear: api.wear.measure().and_then(|wear| wear.to_rpc()),
        })
    }
}

impl UnaryHandler for rpc::ConditionsRequest {
    fn needs(&self) -> Needs {
        rpc::StatusRequest {}.needs()
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::ConditionsResponse> {
        Ok(rpc::ConditionsResponse::new(api.header(), api.member.health().conditions()))
    }
}

/// Describes a missing leader and the alarms exactly as etcd does, including the trailing space,
/// because tools search for this text.
fn status_errors(status: &Status) -> Vec<String> {
    let mut errors = Vec::new();
    if status.leader.is_none() {
        errors.push(Error::NoLeader.to_string());
    }

    for &(member, kind) in &status.alarms {
        let name = convert::alarm_type(kind).name().unwrap_or_default();
        errors.push(format!("memberID:{} alarm:{name} ", member.0));
    }
    errors
}

impl UnaryHandler for rpc::AlarmRequest {
    fn needs(&self) -> Needs {
        match self.action {
            rpc::AlarmAction::Get => Needs::of(Need::Authenticated),
            _ => Needs::of(Need::Admin),
        }
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AlarmResponse> {
        let member = NodeId(self.member_id);
        let kind = convert::alarm_kind(self.alarm);

        let alarms = match (self.action, kind) {
            _ if matches!(self.alarm, rpc::AlarmType::Unknown(_)) => Vec::new(),
            (rpc::AlarmAction::Get, kind) => list_alarms(api, kind).await?,
            (rpc::AlarmAction::Activate, Some(kind)) => {
                let request = AlarmRequest { action: AlarmAction::Activate, member, kind };
                change_alarm(api, request).await?
            }
            (rpc::AlarmAction::Deactivate, Some(kind)) => {
                let request = AlarmRequest { action: AlarmAction::Deactivate, member, kind };
                change_alarm(api, request).await?
            }
            // An unknown action, or one without an alarm type, changes nothing.
            _ => Vec::new(),
        };

        Ok(rpc::AlarmResponse { header: Some(api.header()), alarms })
    }
}

/// Returns the active alarms of one kind, or all of them if `only` is `None`.
async fn list_alarms(api: &Api, only: Option<AlarmKind>) -> ApiResult<Vec<rpc::AlarmMember>> {
    let active = api.member.maintenance().alarms().await.map_err(|error| match error {
        // etcd proposes even this read, so its timeout has the message of a write.
        Error::Timeout => ApiError::deadline_exceeded(),
        error => error.into(),
    })?;

    let mut alarms = Vec::new();
    for (member, kind) in active {
        if only.is_none_or(|only| only == kind) {
            alarms.push(to_rpc_alarm(member, kind));
        }
    }
    Ok(alarms)
}

/// Activates or deactivates an alarm. Returns the alarm if the request changed it.
async fn change_alarm(api: &Api, request: AlarmRequest) -> ApiResult<Vec<rpc::AlarmMember>> {
    match api.member.maintenance().change_alarm(request).await {
        Ok(Some(alarm)) => Ok(vec![to_rpc_alarm(alarm.member, alarm.kind)]),
        Ok(None) => Ok(Vec::new()),
        Err(error) => Err(ApiError::from_write(error)),
    }
}

fn to_rpc_alarm(member: NodeId, kind: AlarmKind) -> rpc::AlarmMember {
    rpc::AlarmMember { member_id: member.0, alarm: convert::alarm_type(kind) }
}

impl UnaryHandler for rpc::DefragmentRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::DefragmentResponse> {
        api.member.maintenance().defragment().await.map_err(ApiError::unknown)?;
        Ok(rpc::DefragmentResponse::default())
    }
}

impl UnaryHandler for rpc::HashRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Read(KeyRange::all())).for_users(UserRule::RootRole)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::HashResponse> {
        // etcd's Hash covers its whole database, so this is the call that reads all of the store.
        let hash = api.member.maintenance().check_and_hash().await?.hash;
        Ok(rpc::HashResponse { header: Some(api.header()), hash: client_hash(hash) })
    }
}

impl UnaryHandler for rpc::HashKVRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Read(KeyRange::all())).for_users(UserRule::RootRole)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::HashKVResponse> {
        let revision = Revision(self.revision);
        let found = match api.hash_cache.find(revision) {
            Some(cached) => cached,
            None => {
                let computed = api.member.maintenance().hash_kv(revision).await?;
                api.hash_cache.insert(computed);
                computed
            }
        };

        Ok(rpc::HashKVResponse {
            header: Some(api.header()),
            hash: client_hash(found.hash),
            compact_revision: found.compact_revision.0,
            hash_revision: found.revision.0,
        })
    }
}

/// Returns the hash to report to clients. For an empty store, etcd reports the CRC-32C of its table
/// name, "key". Solder's members use 0 among themselves, but the JSON encoding would omit a 0.
fn client_hash(hash: u32) -> u32 {
    const EMPTY_STORE_HASH: u32 = 1_084_519_789;
    if hash == 0 { EMPTY_STORE_HASH } else { hash }
}

/// A cache of the most recently computed hashes, the same size as etcd's. A client that compares
/// members still gets the hash from a member that has compacted in the meantime. A hash depends on
/// the compacted revision, so that is cached with it.
#[derive(Default)]
pub(crate) struct HashCache(RefCell<VecDeque<RevisionHash>>);

impl HashCache {
    const CAPACITY: usize = 10;

    fn find(&self, revision: Revision) -> Option<RevisionHash> {
        self.0.borrow().iter().find(|cached| cached.revision == revision).copied()
    }

    fn insert(&self, hash: RevisionHash) {
        let mut hashes = self.0.borrow_mut();
        hashes.retain(|cached| cached.revision != hash.revision);

        if hashes.len() == HashCache::CAPACITY {
            hashes.pop_front();
        }
        hashes.push_back(hash);
    }
}

impl UnaryHandler for rpc::MoveLeaderRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MoveLeaderResponse> {
        api.member.maintenance().transfer_leadership(NodeId(self.target_id)).await?;
        Ok(rpc::MoveLeaderResponse::default())
    }
}

/// The only major and minor version that etcd 3.6 can be downgraded to.
const DOWNGRADE_TARGET: [u32; 2] = [3, 5];

/// Validates the request as etcd does, but never downgrades: there is no older data format to
/// return to.
impl UnaryHandler for rpc::DowngradeRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::DowngradeResponse> {
        match self.action {
            DowngradeAction::Validate => check_downgrade_target(&self.version)?,
            // As in etcd, this succeeds even though there is no downgrade to cancel.
            DowngradeAction::Cancel => {}
            DowngradeAction::Enable | DowngradeAction::Unknown(_) => {
                check_downgrade_target(&self.version)?;
                return Err(ApiError::unimplemented().into());
            }
        }
        Ok(rpc::DowngradeResponse { header: Some(api.header()), version: API_VERSION.to_owned() })
    }
}

/// Accepts `DOWNGRADE_TARGET`, with or without a patch number.
fn check_downgrade_target(version: &str) -> ApiResult {
    let numbers: Option<Vec<u32>> = version.split('.').map(|number| number.parse().ok()).collect();
    let Some(&[major, minor] | &[major, minor, _]) = numbers.as_deref() else {
        return Err(bad_request("etcdserver: wrong downgrade target version format"));
    };

    if [major, minor] != DOWNGRADE_TARGET {
        return Err(bad_request("etcdserver: invalid downgrade target version"));
    }
    Ok(())
}

/// The most snapshot data in one response, as in etcd.
const BLOB_BYTES: usize = 32 << 10;

impl StreamHandler for rpc::SnapshotRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::ReadAll).for_users(UserRule::RootRole)
    }

    /// Streams the whole store in chunks. The last chunk is the SHA-256 of all the others.
    async fn serve(api: &Api, caller: &Caller, call: &mut StreamingCall<'_, '_>) -> HandlerResult {
        let request: Self = call.single_request().await?;
        let scope = if has_console_proof(api, &request).await {
            SnapshotScope::Full
        } else {
            let authorized = api.authorize_with(caller, || request.needs()).await;
            authorized.map_err(|error| match caller.access_token() {
                // etcd has no access tokens, so their errors can have extra fields.
                Some(_) => error,
                None => error.without_explanation(),
            })?;
            snapshot_scope(api, &request)?
        };

        let mut reader = api.member.maintenance().snapshot(scope).await?;
        let mut digest = Context::new(&SHA256);
        while let Some(chunk) = reader.next().await? {
            let mut remaining_bytes = reader.remaining_bytes() + chunk.len() as u64;
            let mut slice = TimeSlice::start();
            for blob in chunk.chunks(BLOB_BYTES) {
                digest.update(blob);
                remaining_bytes -= blob.len() as u64;
                call.respond(snapshot_chunk(blob.into(), remaining_bytes)).await?;
                call.backpressure().wait().await;
                slice.yield_if_over().await;
            }
        }

        let checksum = Bytes::from(digest.finish().as_ref());
        call.respond(snapshot_chunk(checksum, 0)).await?;
        Ok(call.finish().await?)
    }
}

/// Whether the request's `authority` proves access to this board's data directory. Such a client
/// could read the whole store from the disk, so it needs neither a login nor the CA key.
async fn has_console_proof(api: &Api, request: &rpc::SnapshotRequest) -> bool {
    match request.authority.strip_prefix(CONSOLE.as_bytes()) {
        Some(proof) => api.member.auth().verify_console_proof(proof.trim_ascii()).await,
        None => false,
    }
}

/// Decides what a snapshot contains. It includes the cluster's internal data, such as invitations,
/// only if the request's `authority` proves that the client has the cluster's CA key.
fn snapshot_scope(api: &Api, request: &rpc::SnapshotRequest) -> ApiResult<SnapshotScope> {
    if request.authority.is_empty() {
        return Ok(SnapshotScope::ClientVisible);
    }

    match api.member.maintenance().verify_ca_proof(&request.authority) {
        Some(true) => Ok(SnapshotScope::Full),
        Some(false) => Err(ApiError::wrong_ca()),
        None => Err(ApiError::no_ca_key()),
    }
}

fn snapshot_chunk(blob: Bytes, remaining_bytes: u64) -> rpc::SnapshotResponse {
    rpc::SnapshotResponse {
        header: None,
        remaining_bytes,
        blob,
        version: CLUSTER_VERSION.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cache_keeps_the_ten_most_recent_hashes() {
        let hashes = HashCache::default();
        let at = |revision| RevisionHash {
            hash: 7,
            revision: Revision(revision),
            compact_revision: Revision(-1),
        };

        for revision in 1..=11 {
            hashes.insert(at(revision));
        }

        assert_eq!(hashes.find(Revision(0)), None);
        assert_eq!(hashes.find(Revision(1)), None);
        assert_eq!(hashes.find(Revision(2)), Some(at(2)));

        // A newer hash of the same revision replaces the older entry.
        let newer = RevisionHash { compact_revision: Revision(5), ..at(11) };
        hashes.insert(newer);

        assert_eq!(hashes.find(Revision(11)), Some(newer));
        assert_eq!(hashes.find(Revision(2)), Some(at(2)));
    }
}
