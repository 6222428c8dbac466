//! RPC handlers for etcd's maintenance service: status, alarms, hashes, defragmentation and snapshots.

use std::{cell::RefCell, collections::VecDeque};

use ring::digest::{Context, SHA256};
use solder_base::types::{AlarmAction, AlarmRequest, Error, KeyRange, NodeId, Revision};
use solder_client::rpc::{
    self, DowngradeAction,
    conditions::{ALARM_CORRUPT, ALARM_NOSPACE},
};
use solder_core::store::HashAt;
use solder_node::member::{Content, Status};

use super::{Api, Caller, HandlerResult, Lines, Need, Needs, OfUsers, Refusal, Serve, ServeStream, convert};
use crate::api::{CLUSTER_VERSION, SERVER_VERSION};

impl Serve for rpc::StatusRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Known).for_users(OfUsers::Login)
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::StatusResponse> {
        let (status, conditions) = (api.member.maintenance().status().await?, api.member.health().conditions());
        // A single-member cluster reports exactly what etcd does: alarms appear in `errors`, not in the notes.
        let is_alarm = |one: &rpc::Condition| one.is(ALARM_NOSPACE) || one.is(ALARM_CORRUPT);
        let notes = conditions.iter().filter(|one| !(is_alarm(one) && api.member.membership().is_alone()));
        Ok(rpc::StatusResponse {
            header: Some(api.header()),
            version: SERVER_VERSION.to_owned(),
            db_size: status.db_size_bytes as i64,
            leader: status.leader.map_or(0, |leader| leader.0),
            raft_index: status.raft_index,
            raft_term: status.term.0,
            raft_applied_index: status.applied_index,
            errors: errors(&status),
            db_size_in_use: status.db_in_use_bytes as i64,
            is_learner: status.is_learner,
            notes: notes.map(ToString::to_string).collect(),
            wear: api.wear.wear().and_then(|wear| wear.told()),
        })
    }
}

impl Serve for rpc::ConditionsRequest {
    fn needs(&self) -> Needs {
        rpc::StatusRequest {}.needs()
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::ConditionsResponse> {
        Ok(rpc::ConditionsResponse::new(api.header(), api.member.health().conditions()))
    }
}

/// Formats the alarms exactly as etcd does, including the trailing space, because tools search for this text.
fn errors(status: &Status) -> Vec<String> {
    let no_leader = status.leader.is_none().then(|| Error::NoLeader.to_string());
    let alarms = status.alarms.iter().map(|&(member, kind)| {
        let name = convert::alarm_type(kind).name().unwrap_or_default();
        format!("memberID:{} alarm:{name} ", member.0)
    });
    no_leader.into_iter().chain(alarms).collect()
}

impl Serve for rpc::AlarmRequest {
    fn needs(&self) -> Needs {
        if self.action == rpc::AlarmAction::Get { Needs::of(Need::Known) } else { Needs::of(Need::Manage) }
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AlarmResponse> {
        let (member, kind) = (NodeId(self.member_id), convert::alarm_kind(self.alarm));
        // Returns the alarm if the request changed it.
        let change = async |action, kind| {
            let touched = api.member.maintenance().change_alarm(AlarmRequest { action, member, kind }).await;
            let touched = touched.map_err(Refusal::of_write)?;
            Ok::<_, Refusal>(touched.into_iter().map(|alarm| (alarm.member, alarm.kind)).collect())
        };
        let alarms = match (self.action, kind) {
            (rpc::AlarmAction::Get, kind) => {
                let alarms = api.member.maintenance().alarms().await.map_err(Refusal::of_write)?;
                alarms.into_iter().filter(|&(_, raised)| kind.is_none_or(|kind| kind == raised)).collect()
            }
            (rpc::AlarmAction::Activate, Some(kind)) => change(AlarmAction::Activate, kind).await?,
            (rpc::AlarmAction::Deactivate, Some(kind)) => change(AlarmAction::Deactivate, kind).await?,
            _ => Vec::new(),
        };
        let alarms = alarms
            .into_iter()
            .map(|(member, kind)| rpc::AlarmMember { member_id: member.0, alarm: convert::alarm_type(kind) });
        Ok(rpc::AlarmResponse { header: Some(api.header()), alarms: alarms.collect() })
    }
}

impl Serve for rpc::DefragmentRequest {
    fn needs(&self) -> Needs {
        Needs::manage().unmapped()
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::DefragmentResponse> {
        api.member.maintenance().defragment().await.map_err(Refusal::unknown)?;
        Ok(rpc::DefragmentResponse::default())
    }
}

impl Serve for rpc::HashRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Read(KeyRange::all())).for_users(OfUsers::RoleRoot).unmapped()
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::HashResponse> {
        let hash = api.member.maintenance().hash_kv(Revision(0)).await?.hash;
        Ok(rpc::HashResponse { header: Some(api.header()), hash: told(hash) })
    }
}

impl Serve for rpc::HashKVRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Read(KeyRange::all())).for_users(OfUsers::RoleRoot).unmapped()
    }

    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::HashKVResponse> {
        let found = match api.hashes.find(Revision(self.revision)) {
            Some(known) => known,
            None => api.hashes.keep(api.member.maintenance().hash_kv(Revision(self.revision)).await?),
        };
        Ok(rpc::HashKVResponse {
            header: Some(api.header()),
            hash: told(found.hash),
            compact_revision: found.compact_revision.0,
        })
    }
}

/// Returns the hash to report to clients. For an empty store, etcd reports the CRC-32C of its table name, "key".
/// Solder's members use 0 among themselves, but the JSON encoding would omit a 0.
fn told(hash: u32) -> u32 {
    const OF_NO_KEYS: u32 = 1_084_519_789;
    if hash == 0 { OF_NO_KEYS } else { hash }
}

/// A cache of the most recently requested hashes, the same size as etcd's. The hash of a revision never changes, so a
/// client that compares members still gets the hash from a member that has compacted in the meantime.
#[derive(Default)]
pub(crate) struct Hashes(RefCell<VecDeque<HashAt>>);

impl Hashes {
    const MAX: usize = 10;

    fn find(&self, revision: Revision) -> Option<HashAt> {
        self.0.borrow().iter().find(|known| known.revision == revision).copied()
    }

    fn keep(&self, hash: HashAt) -> HashAt {
        let mut hashes = self.0.borrow_mut();
        hashes.retain(|known| known.revision != hash.revision);
        if hashes.len() == Hashes::MAX {
            hashes.pop_front();
        }
        hashes.push_back(hash);
        hash
    }
}

impl Serve for rpc::MoveLeaderRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::MoveLeaderResponse> {
        api.member.maintenance().transfer_leadership(NodeId(self.target_id)).await?;
        Ok(rpc::MoveLeaderResponse::default())
    }
}

/// Validates the request as etcd does, but never downgrades: there is no older data format to return to.
impl Serve for rpc::DowngradeRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::DowngradeResponse> {
        if self.action == DowngradeAction::Cancel {
            return Err(Refusal::DOWNGRADE_NONE.into());
        }
        let parts: Option<Vec<u32>> = self.version.split('.').map(|part| part.parse().ok()).collect();
        match (parts.as_deref(), self.action) {
            (Some([3, 4, _]), DowngradeAction::Validate) => {
                Ok(rpc::DowngradeResponse { header: Some(api.header()), version: CLUSTER_VERSION.to_owned() })
            }
            (Some([3, 4, _]), _) => Err(Refusal::ABSENT.into()),
            (Some([_, _, _]), _) => Err(Refusal::DOWNGRADE_TARGET.into()),
            _ => Err(Refusal::DOWNGRADE_FORMAT.into()),
        }
    }
}

impl ServeStream for rpc::FullSnapshotRequest {
    fn needs(&self) -> Needs {
        Needs::of(Need::Everything).for_users(OfUsers::RoleRoot).unmapped()
    }

    /// Streams the whole store in chunks. The last chunk is the SHA-256 of all the others.
    async fn serve(api: &Api, caller: &Caller, lines: &mut Lines<'_, '_>) -> HandlerResult {
        let request: Self = lines.only_request().await?;
        api.check(caller, || request.needs()).await?;
        let content = if request.authority.is_empty() {
            Content::Seen
        } else {
            match api.member.maintenance().is_of_ca(&request.authority) {
                Some(true) => Content::Whole,
                Some(false) => return Err(Refusal::OTHER_CA.into()),
                None => return Err(Refusal::NO_CA_KEY.into()),
            }
        };
        let piece = |remaining_bytes, blob| rpc::SnapshotResponse { header: None, remaining_bytes, blob };
        let mut reader = api.member.maintenance().snapshot(content).await?;
        let mut digest = Context::new(&SHA256);
        while let Some(blob) = reader.next().await? {
            digest.update(&blob);
            lines.respond(piece(reader.remaining_bytes(), blob.into())).await?;
            lines.room().wait().await;
        }
        lines.respond(piece(0, digest.finish().as_ref().into())).await?;
        Ok(lines.end().await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_hashes_are_known() {
        let hashes = Hashes::default();
        let at = |revision| HashAt { hash: 7, revision: Revision(revision), compact_revision: Revision(-1) };
        for revision in 1..=11 {
            hashes.keep(at(revision));
        }
        assert_eq!(hashes.find(Revision(0)), None);
        assert_eq!(hashes.find(Revision(1)), None);
        assert_eq!(hashes.find(Revision(2)), Some(at(2)));
        // A newer hash of the same revision replaces the older entry.
        let newer = HashAt { compact_revision: Revision(5), ..at(11) };
        hashes.keep(newer);
        assert_eq!(hashes.find(Revision(11)), Some(newer));
        assert_eq!(hashes.find(Revision(2)), Some(at(2)));
    }
}
