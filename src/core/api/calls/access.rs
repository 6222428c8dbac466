//! RPC handlers that create, list and revoke access tokens, the credentials that other machines
//! use.
//!
//! The API calls an access token an "access". A wire makes an input switch an output. Wires and
//! schedules keep running after the token that created them is revoked.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use async_io::Timer;
use solder_auth::{AccessTokenInfo, Rights, Scope};
use solder_base::types::{Bytes, Command, DeleteRangeRequest, KeyRange, NodeId, limits};
use solder_client::rpc;

use super::{Api, ApiError, ApiResult, Caller, Code, HandlerResult, UnaryHandler};
use crate::codec::text::bad_request;

/// How often to ask whether the leader has found out which boards are unreachable.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl UnaryHandler for rpc::AccessNewRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AccessNewResponse> {
        let rights = Rights::decode(self.read_only, &self.prefix)
            .ok_or_else(|| bad_request("this prefix is reserved. Choose another prefix"))?;
        create(api, &self.name, rights, self.ttl).await
    }
}

impl UnaryHandler for rpc::AccessScopedRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AccessNewResponse> {
        let Self { name, write_prefixes, read_prefixes, switch_devices, ttl } = self;
        if write_prefixes.iter().any(String::is_empty) {
            let reason = "a writable prefix is empty, so the token would have no limits. To allow \
                          that, use /v3/cluster/access";
            return Err(bad_request(reason).into());
        }

        let scope = Scope { write_prefixes, read_prefixes, switch_devices };
        let rights = Rights::try_from(scope).map_err(bad_request)?;
        create(api, &name, rights, ttl).await
    }
}

async fn create(
    api: &Api,
    name: &str,
    rights: Rights,
    ttl_s: i64,
) -> HandlerResult<rpc::AccessNewResponse> {
    if !(0..=limits::LEASE_TTL_MAX_S).contains(&ttl_s) {
        let reason =
            "invalid TTL. Give a number of seconds, or 0 for an access token that never expires";
        return Err(ApiError::new(Code::InvalidArgument, reason).into());
    }

    if let Some(rules) = api.guarded_keys.rules() {
        rules.prepare_token(api, name, &rights).await?;
    }

    let created = api.member.auth().create_token(name, rights, ttl_s).await?;
    Ok(rpc::AccessNewResponse {
        header: Some(api.header()),
        url: created.url,
        ttl: created.ttl_s,
        page: created.web_ui_url,
    })
}

impl UnaryHandler for rpc::AccessListRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AccessListResponse> {
        let tokens = api.member.auth().list_tokens().await?;
        Ok(rpc::AccessListResponse {
            header: Some(api.header()),
            accesses: tokens.into_iter().map(to_status).collect(),
            revoked: api.member.auth().revoked_names(),
        })
    }
}

/// A TTL of -1 means that the token does not expire.
fn to_status(info: AccessTokenInfo) -> rpc::AccessStatus {
    let Scope { write_prefixes, read_prefixes, switch_devices } = Scope::from(&info.rights);
    rpc::AccessStatus {
        name: info.name,
        read_only: info.rights.is_read_only(),
        prefix: info.rights.encode_prefix(),
        ttl: info.remaining_s.unwrap_or(-1),
        write_prefixes,
        read_prefixes,
        switch_devices,
        granted_ttl: info.ttl_s,
    }
}

/// Revokes a token, and withdraws its waiting commands. If the token has limits, the response lists
/// the wires and schedules under its writable prefixes. If the request sets `wires`, they are also
/// deleted. The response's `unaware` names the boards that may not have the revocation yet.
impl UnaryHandler for rpc::AccessRevokeRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AccessRevokeResponse> {
        let name = &self.name;
        let delete_wires = self.wires;

        let Some(rights) = api.member.auth().token_rights(name).await? else {
            return Err(unknown_token(name, delete_wires).into());
        };
        if delete_wires && rights.is_unrestricted() {
            return Err(unknown_wires(name).into());
        }

        api.member.auth().revoke_token(name).await.map_err(ApiError::from_write)?;
        let withdrawn = api.withdraw_revoked().await;
        withdrawn.map_err(|error| failed_after_revocation(name, error.into()))?;

        // List the wires only after the revocation, so that the token cannot create another wire in
        // between.
        let mut wires = Vec::new();
        if !rights.is_unrestricted() {
            for prefix in rights.write_prefixes() {
                let writable = KeyRange::prefix(prefix);
                let Some((rules, range)) = api.guarded_keys.rules_for_range(&writable) else {
                    continue;
                };
                let listed = rules.automations_in(api, range).await;
                wires.extend(listed.map_err(|error| failed_after_revocation(name, error))?);
            }
        }
        if delete_wires {
            for (key, _) in &wires {
                delete_key(api, key).await.map_err(|error| failed_after_revocation(name, error))?;
            }
        }

        Ok(rpc::AccessRevokeResponse {
            header: Some(api.header()),
            wires: wires.into_iter().map(|(_, ends)| ends).collect(),
            unaware: unreachable_boards(api).await,
        })
    }
}

async fn delete_key(api: &Api, key: &Bytes) -> ApiResult {
    let delete = DeleteRangeRequest { range: KeyRange::single(key.clone()), prev_kv: false };
    // The client may have revoked its own token.
    api.write(&Caller::board(), Command::DeleteRange(delete)).await?;
    Ok(())
}

/// A token's rights are deleted when it expires, so its outputs are not known afterwards.
fn unknown_token(name: &str, delete_wires: bool) -> ApiError {
    let mut reason = format!("there is no access token {name:?}. See `solder access list`");
    if delete_wires {
        reason.push_str(
            "\nIf it has expired, its rules may still work. List them with `solder gpio automations`, \
             and remove them with `solder gpio rule OUTPUT NAME --remove`",
        );
    }
    ApiError::new(Code::NotFound, reason)
}

/// The error for a request to delete the wires of a token that has no limits.
fn unknown_wires(name: &str) -> ApiError {
    let reason = format!(
        "access token {name} was not revoked. It covers all keys, so Solder cannot tell which \
         wires it created. Revoke it without --wires, and remove wires with `solder gpio wire \
         INPUT OUTPUT --remove`"
    );
    ApiError::new(Code::InvalidArgument, reason)
}

/// Explains that the token stays revoked, although a later step has failed.
fn failed_after_revocation(name: &str, error: ApiError) -> ApiError {
    error.because(format!(
        "access token {name} was revoked, but Solder could not look up or remove all of its \
         wires and waiting commands. See `solder gpio list`"
    ))
}

/// Returns the names of the boards that miss a change because they are offline or not current.
/// The list is also empty if this board cannot find that out.
async fn unreachable_boards(api: &Api) -> Vec<String> {
    let mut missing = offline_members(api).await;
    missing.extend(stale_members(api).await);

    let names = api.member.membership().names_by_id();
    let display_name = |id: NodeId| match names.get(&id) {
        Some(name) if !name.is_empty() => name.clone(),
        _ => format!("member {id}"),
    };
    missing.into_iter().map(display_name).collect()
}

/// Returns the members that the leader cannot reach.
async fn offline_members(api: &Api) -> BTreeSet<NodeId> {
    let started = Instant::now();
    loop {
        let contacts = api.member.membership().contacts().await.unwrap_or_default();

        // A newly elected leader first has to try to contact the members.
        let is_decided = api.member.health().undecided(&contacts).is_empty();
        if is_decided || started.elapsed() >= api.member.call_timeouts().quorum {
            return api.member.health().unreachable_members(&contacts).into_iter().collect();
        }

        Timer::after(POLL_INTERVAL).await;
    }
}

/// Returns the other members that report a problem which makes their data stale. This board never
/// counts, because it has just applied the change.
async fn stale_members(api: &Api) -> Vec<NodeId> {
    let mut stale = Vec::new();
    for condition in api.member.health().cluster_conditions().await {
        if condition.makes_stale()
            && let Ok(id) = u64::from_str_radix(&condition.member, 16)
            && NodeId(id) != api.member.id()
        {
            stale.push(NodeId(id));
        }
    }
    stale
}

/// Returns the URL of the token with which this board calls other boards. It is empty if there is
/// no such token.
impl UnaryHandler for rpc::AccessOwnRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::AccessOwnResponse> {
        let url = api.member.auth().own_token_url().unwrap_or_default();
        Ok(rpc::AccessOwnResponse { header: Some(api.header()), url })
    }
}
