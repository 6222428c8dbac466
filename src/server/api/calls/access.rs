//! RPC handlers that create, list and revoke access tokens, the credentials that other machines use.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use async_io::Timer;
use solder_base::types::{Command, DeleteRangeRequest, KeyRange, NodeId, limits};
use solder_client::rpc;
use solder_node::{auth::Rights, member::AccessInfo};

use super::{Api, Caller, Code, HandlerResult, Refusal, Serve};
use crate::api::key_rules;

/// How long to wait for the leader to find out which boards are unreachable, and how often to poll.
const TRIED_WITHIN: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(100);

impl Serve for rpc::AccessNewRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AccessNewResponse> {
        if !(0..=limits::LEASE_TTL_MAX_S).contains(&self.ttl) {
            let why = "TTL: give seconds, or 0 for an access that does not end";
            return Err(Refusal::told(Code::InvalidArgument, why).into());
        }
        let rights = Rights { read_only: self.read_only, prefix: self.prefix };
        let made = api.member.auth().access_new(&self.name, rights, self.ttl).await?;
        Ok(rpc::AccessNewResponse {
            header: Some(api.header()),
            url: made.url,
            ttl: made.ttl_s,
            page: made.page_url,
        })
    }
}

impl Serve for rpc::AccessListRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AccessListResponse> {
        let accesses = api.member.auth().accesses().await?.into_iter().map(status).collect();
        Ok(rpc::AccessListResponse { header: Some(api.header()), accesses })
    }
}

fn status(info: AccessInfo) -> rpc::AccessStatus {
    let AccessInfo { name, rights: Rights { read_only, prefix }, left_s } = info;
    rpc::AccessStatus { name, read_only, prefix, ttl: left_s.unwrap_or(-1) }
}

impl Serve for rpc::AccessEndRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AccessEndResponse> {
        let rights = api.member.auth().access_rights(&self.name).await?.ok_or_else(|| {
            let why = format!("there is no access {:?}: see `solder access list`", self.name);
            Refusal::told(Code::NotFound, why)
        })?;
        if self.wires && rights.prefix.is_empty() {
            let why = format!(
                "the access {} was for all keys, so any wire may be its: it is not revoked. Revoke it without --wires, and remove wires with \
                 `solder gpio wire INPUT OUTPUT --remove`",
                self.name
            );
            return Err(Refusal::told(Code::InvalidArgument, why).into());
        }
        api.member.auth().access_revoke(&self.name).await.map_err(Refusal::of_write)?;
        // The token stays revoked even if one of the following steps fails.
        let but_revoked = |refusal: Refusal| {
            let why = format!(
                "the access {} is revoked, but its wires were not all looked up or removed: see `solder gpio list`",
                self.name
            );
            refusal.because(why)
        };
        // List the wires only after the revocation, so that the token cannot create another wire in between.
        let wires = if rights.is_limited_writer() {
            key_rules::automations_under(api, &rights.prefix).await.map_err(but_revoked)?
        } else {
            Vec::new()
        };
        if self.wires {
            for (key, _) in &wires {
                let range = KeyRange::single(key.clone());
                let delete = Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false });
                api.member.propose(delete).await.map_err(|error| but_revoked(Refusal::of_write(error)))?;
            }
        }
        Ok(rpc::AccessEndResponse {
            header: Some(api.header()),
            wires: wires.into_iter().map(|(_, ends)| ends).collect(),
            unaware: unreached(api).await,
        })
    }
}

/// Returns the names of the boards that miss a change because they are offline or not current.
/// The list is also empty if this board cannot find that out.
async fn unreached(api: &Api) -> Vec<String> {
    let begun = Instant::now();
    let mut roles = api.member.membership().roles().await.unwrap_or_default();
    // A newly elected leader first has to try to contact the members.
    while !api.member.health().awaited(&roles).is_empty() && begun.elapsed() < TRIED_WITHIN {
        Timer::after(PAUSE).await;
        roles = api.member.membership().roles().await.unwrap_or_default();
    }
    let mut lost: BTreeSet<NodeId> = api.member.health().unreached(&roles).into_iter().collect();
    let stale = api.member.health().cluster_conditions().await.into_iter().filter(rpc::Condition::makes_stale);
    let stale = stale.filter_map(|one| u64::from_str_radix(&one.member, 16).ok()).map(NodeId);
    // This board has just applied the change.
    lost.extend(stale.filter(|id| *id != api.member.id()));
    let names = api.member.membership().named_members();
    let name = |id: NodeId| names.get(&id).filter(|name| !name.is_empty()).cloned();
    lost.into_iter().map(|id| name(id).unwrap_or_else(|| format!("member {id}"))).collect()
}

impl Serve for rpc::AccessOwnRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AccessOwnResponse> {
        let url = api.member.auth().own_access().unwrap_or_default();
        Ok(rpc::AccessOwnResponse { header: Some(api.header()), url })
    }
}
