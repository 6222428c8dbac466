//! RPC handlers for etcd's maintenance service: status, alarms, hashes, defragmentation and
//! snapshots.

use std::cell::RefCell;
use std::collections::VecDeque;

use ring::digest::{Context, SHA256};
use solder_base::types::{AlarmAction, AlarmRequest, Error, KeyRange, NodeId, Revision};
use solder_client::rpc::conditions::{ALARM_CORRUPT, ALARM_NOSPACE};
use solder_client::rpc::{self, DowngradeAction};
use solder_core::store::RevisionHash;
use solder_node::member::{SnapshotScope, Status};

use super::{
    Api, ApiError, Caller, HandlerResult, Need, Needs, StreamHandler, StreamingCall, UnaryHandler,
    UserRule, convert,
};
use crate::api::codec::text::bad_request;
use crate::api::{CLUSTER_VERSION, SERVER_VERSION};

impl UnaryHandler for rpc::StatusRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Authenticated).for_users(UserRule::Login)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::StatusResponse> {
        let status = api.member.maintenance().status();
        let conditions = api.member.health().conditions();
        // A single-member cluster reports exactly what etcd does: alarms appear in `errors`, not in
        // `notes`.
        let is_alarm = |item: &rpc::Condition| item.is(ALARM_NOSPACE) || item.is(ALARM_CORRUPT);
        let notes = conditions
            .iter()
            .filter(|item| !(is_alarm(item) && api.member.membership().is_alone()));
        Ok(rpc::StatusResponse {
            header: Some(api.header()),
            version: SERVER_VERSION.to_owned(),
            db_size: status.db_size_bytes as i64,
            leader: status.leader.map_or(0, |leader| leader.0),
            raft_index: status.raft_index,
            raft_term: status.term.0,
            raft_applied_index: status.applied_index,
            errors: alarm_errors(&status),
            db_size_in_use: status.db_in_use_bytes as i64,
            is_learner: status.is_learner,
            notes: notes.map(ToString::to_string).collect(),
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

/// Formats the alarms exactly as etcd does, including the trailing space, because tools search for
/// this text.
fn alarm_errors(status: &Status) -> Vec<String> {
    let no_leader = status.leader.is_none().then(|| Error::NoLeader.to_string());
    let alarms = status.alarms.iter().map(|&(member, kind)| {
        let name = convert::alarm_type(kind).name().unwrap_or_default();
        format!("memberID:{} alarm:{name} ", member.0)
    });
    no_leader.into_iter().chain(alarms).collect()
}

impl UnaryHandler for rpc::AlarmRequest {
    fn needs(&self) -> Needs {
        Needs::of(if self.action == rpc::AlarmAction::Get {
            Need::Authenticated
        } else {
            Need::Admin
        })
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AlarmResponse> {
        let (member, kind) = (NodeId(self.member_id), convert::alarm_kind(self.alarm));
        // Returns the alarm if the request changed it.
        let change = async |action, kind| {
            let changed =
                api.member.maintenance().change_alarm(AlarmRequest { action, member, kind }).await;
            let changed = changed.map_err(ApiError::from_write)?;
            Ok::<_, ApiError>(changed.into_iter().map(|alarm| (alarm.member, alarm.kind)).collect())
        };
        let alarms = match (self.action, kind) {
            (rpc::AlarmAction::Get, kind) => {
                let alarms =
                    api.member.maintenance().alarms().await.map_err(ApiError::from_write)?;
                alarms
                    .into_iter()
                    .filter(|&(_, raised)| kind.is_none_or(|kind| kind == raised))
                    .collect()
            }
            (rpc::AlarmAction::Activate, Some(kind)) => change(AlarmAction::Activate, kind).await?,
            (rpc::AlarmAction::Deactivate, Some(kind)) => {
                change(AlarmAction::Deactivate, kind).await?
            }
            _ => Vec::new(),
        };
        let alarms = alarms.into_iter().map(|(member, kind)| rpc::AlarmMember {
            member_id: member.0,
            alarm: convert::alarm_type(kind),
        });
        Ok(rpc::AlarmResponse { header: Some(api.header()), alarms: alarms.collect() })
    }
}

impl UnaryHandler for rpc::DefragmentRequest {
    fn needs(&self) -> Needs {
        Needs::manage().unmapped()
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::DefragmentResponse> {
        api.member.maintenance().defragment().await.map_err(ApiError::unknown)?;
        Ok(rpc::DefragmentResponse::default())
    }
}

impl UnaryHandler for rpc::HashRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Read(KeyRange::all())).for_users(UserRule::RootRole).unmapped()
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::HashResponse> {
        let hash = api.member.maintenance().hash_kv(Revision(0)).await?.hash;
        Ok(rpc::HashResponse { header: Some(api.header()), hash: client_hash(hash) })
    }
}

impl UnaryHandler for rpc::HashKVRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Read(KeyRange::all())).for_users(UserRule::RootRole).unmapped()
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::HashKVResponse> {
        let found = match api.hash_cache.find(Revision(self.revision)) {
            Some(cached) => cached,
            None => api
                .hash_cache
                .insert(api.member.maintenance().hash_kv(Revision(self.revision)).await?),
        };
        Ok(rpc::HashKVResponse {
            header: Some(api.header()),
            hash: client_hash(found.hash),
            compact_revision: found.compact_revision.0,
        })
    }
}

/// Returns the hash to report to clients. For an empty store, etcd reports the CRC-32C of its table
/// name, "key". Solder's members use 0 among themselves, but the JSON encoding would omit a 0.
fn client_hash(hash: u32) -> u32 {
    const EMPTY_STORE_HASH: u32 = 1_084_519_789;
    if hash == 0 { EMPTY_STORE_HASH } else { hash }
}

/// A cache of the most recently requested hashes, the same size as etcd's. The hash of a revision
/// never changes, so a client that compares members still gets the hash from a member that has
/// compacted in the meantime.
#[derive(Default)]
pub(crate) struct HashCache(RefCell<VecDeque<RevisionHash>>);

impl HashCache {
    const MAX: usize = 10;

    fn find(&self, revision: Revision) -> Option<RevisionHash> {
        self.0.borrow().iter().find(|cached| cached.revision == revision).copied()
    }

    fn insert(&self, hash: RevisionHash) -> RevisionHash {
        let mut hashes = self.0.borrow_mut();
        hashes.retain(|cached| cached.revision != hash.revision);
        if hashes.len() == HashCache::MAX {
            hashes.pop_front();
        }
        hashes.push_back(hash);
        hash
    }
}

impl UnaryHandler for rpc::MoveLeaderRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MoveLeaderResponse> {
        api.member.maintenance().transfer_leadership(NodeId(self.target_id)).await?;
        Ok(rpc::MoveLeaderResponse::default())
    }
}

/// Validates the request as etcd does, but never downgrades: there is no older data format to
/// return to.
impl UnaryHandler for rpc::DowngradeRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::DowngradeResponse> {
        if self.action == DowngradeAction::Cancel {
            return Err(ApiError::downgrade_none().into());
        }
        let parts: Option<Vec<u32>> =
            self.version.split('.').map(|part| part.parse().ok()).collect();
        match (parts.as_deref(), self.action) {
            (Some([3, 4, _]), DowngradeAction::Validate) => Ok(rpc::DowngradeResponse {
                header: Some(api.header()),
                version: CLUSTER_VERSION.to_owned(),
            }),
            (Some([3, 4, _]), _) => Err(ApiError::unimplemented().into()),
            (Some([_, _, _]), _) => {
                Err(bad_request("etcdserver: invalid downgrade target version").into())
            }
            _ => Err(bad_request("etcdserver: wrong downgrade target version format").into()),
        }
    }
}

impl StreamHandler for rpc::FullSnapshotRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::ReadAll).for_users(UserRule::RootRole).unmapped()
    }

    /// Streams the whole store in chunks. The last chunk is the SHA-256 of all the others.
    async fn serve(api: &Api, caller: &Caller, call: &mut StreamingCall<'_, '_>) -> HandlerResult {
        let request: Self = call.single_request().await?;
        api.authorize_with(caller, || request.needs()).await?;
        let content = if request.authority.is_empty() {
            SnapshotScope::ClientVisible
        } else {
            match api.member.maintenance().verify_ca_proof(&request.authority) {
                Some(true) => SnapshotScope::Full,
                Some(false) => return Err(ApiError::wrong_ca().into()),
                None => return Err(ApiError::no_ca_key().into()),
            }
        };
        let chunk =
            |remaining_bytes, blob| rpc::SnapshotResponse { header: None, remaining_bytes, blob };
        let mut reader = api.member.maintenance().snapshot(content).await?;
        let mut digest = Context::new(&SHA256);
        while let Some(blob) = reader.next().await? {
            digest.update(&blob);
            call.respond(chunk(reader.remaining_bytes(), blob.into())).await?;
            call.backpressure().wait().await;
        }
        call.respond(chunk(0, digest.finish().as_ref().into())).await?;
        Ok(call.finish().await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_hashes_are_known() {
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
