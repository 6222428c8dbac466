//! RPC handlers that create, list and revoke access tokens, the credentials that other machines
//! use.
//!
//! The API calls an access token an "access". A wire makes an input switch an output. Wires and
//! schedules keep running after the token that created them is revoked.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_base::types::{Command, DeleteRangeRequest, KeyRange, NodeId, limits};
use solder_client::rpc;
use solder_node::access::AccessTokenInfo;
use solder_node::auth::Rights;

use super::{Api, ApiError, Caller, Code, HandlerResult, UnaryHandler};
use crate::api::key_rules;

/// How long to wait for the leader to find out which boards are unreachable, and how often to poll.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl UnaryHandler for rpc::AccessNewRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AccessNewResponse> {
        if !(0..=limits::LEASE_TTL_MAX_S).contains(&self.ttl) {
            let reason = "invalid TTL. Give a number of seconds, or 0 for an access token that never expires";
            return Err(ApiError::new(Code::InvalidArgument, reason).into());
        }
        let rights = Rights { read_only: self.read_only, prefix: self.prefix };
        let created = api.member.auth().create_token(&self.name, rights, self.ttl).await?;
        Ok(rpc::AccessNewResponse {
            header: Some(api.header()),
            url: created.url,
            ttl: created.ttl_s,
            page: created.web_ui_url,
        })
    }
}

impl UnaryHandler for rpc::AccessListRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AccessListResponse> {
        let accesses = api.member.auth().list_tokens().await?.into_iter().map(to_status).collect();
        Ok(rpc::AccessListResponse { header: Some(api.header()), accesses })
    }
}

/// A TTL of -1 means that the token does not expire.
fn to_status(info: AccessTokenInfo) -> rpc::AccessStatus {
    let AccessTokenInfo { name, rights: Rights { read_only, prefix }, remaining_s } = info;
    rpc::AccessStatus { name, read_only, prefix, ttl: remaining_s.unwrap_or(-1) }
}

/// Revokes a token. If the token could write only under a prefix, the response lists the wires and
/// schedules under that prefix, and `wires` also deletes them. `unaware` names the boards that miss
/// the revocation for now.
impl UnaryHandler for rpc::AccessEndRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AccessEndResponse> {
        let rights = api.member.auth().token_rights(&self.name).await?.ok_or_else(|| {
            let reason =
                format!("there is no access token {:?}. See `solder access list`", self.name);
            ApiError::new(Code::NotFound, reason)
        })?;
        if self.wires && rights.prefix.is_empty() {
            let reason = format!(
                "access token {} was not revoked. It covers all keys, so Solder cannot tell which wires it \
                 created. Revoke it without --wires, and remove wires with `solder gpio wire INPUT OUTPUT \
                 --remove`",
                self.name
            );
            return Err(ApiError::new(Code::InvalidArgument, reason).into());
        }
        api.member.auth().revoke_token(&self.name).await.map_err(ApiError::from_write)?;
        // The token stays revoked even if one of the following steps fails.
        let after_revoke = |error: ApiError| {
            let reason = format!(
                "access token {} was revoked, but Solder could not look up or remove all of its wires. See \
                 `solder gpio list`",
                self.name
            );
            error.because(reason)
        };
        // List the wires only after the revocation, so that the token cannot create another wire in
        // between.
        let wires = if rights.is_limited_writer() {
            key_rules::automations_under(api, &rights.prefix).await.map_err(after_revoke)?
        } else {
            Vec::new()
        };
        if self.wires {
            for (key, _) in &wires {
                let range = KeyRange::single(key.clone());
                let delete = Command::DeleteRange(DeleteRangeRequest { range, prev_kv: false });
                api.member
                    .propose(delete)
                    .await
                    .map_err(ApiError::from_write)
                    .map_err(after_revoke)?;
            }
        }
        Ok(rpc::AccessEndResponse {
            header: Some(api.header()),
            wires: wires.into_iter().map(|(_, ends)| ends).collect(),
            unaware: unreachable_boards(api).await,
        })
    }
}

/// Returns the names of the boards that miss a change because they are offline or not current.
/// The list is also empty if this board cannot find that out.
async fn unreachable_boards(api: &Api) -> Vec<String> {
    let started = Instant::now();
    let mut roles = api.member.membership().contacts().await.unwrap_or_default();
    // A newly elected leader first has to try to contact the members.
    while !api.member.health().undecided(&roles).is_empty() && started.elapsed() < CONTACT_TIMEOUT {
        Timer::after(POLL_INTERVAL).await;
        roles = api.member.membership().contacts().await.unwrap_or_default();
    }
    let mut missing: BTreeSet<NodeId> =
        api.member.health().unreachable_members(&roles).into_iter().collect();
    let stale = api
        .member
        .health()
        .cluster_conditions()
        .await
        .into_iter()
        .filter(rpc::Condition::makes_stale);
    let stale = stale.filter_map(|item| u64::from_str_radix(&item.member, 16).ok()).map(NodeId);
    // This board has just applied the change.
    missing.extend(stale.filter(|id| *id != api.member.id()));
    let names = api.member.membership().names_by_id();
    let name = |id: NodeId| names.get(&id).filter(|name| !name.is_empty()).cloned();
    missing.into_iter().map(|id| name(id).unwrap_or_else(|| format!("member {id}"))).collect()
}

/// Returns the URL of the token with which this board calls other boards. It is empty if there is
/// no such token.
impl UnaryHandler for rpc::AccessOwnRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AccessOwnResponse> {
        let url = api.member.auth().own_token_url().unwrap_or_default();
        Ok(rpc::AccessOwnResponse { header: Some(api.header()), url })
    }
}
