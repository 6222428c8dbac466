//! RPC handlers that create, list and revoke invitations to join the cluster.

use solder_base::types::limits;
use solder_client::rpc;
use solder_node::member::{Invitation, Invitee, Role};

use super::{Api, Caller, Code, HandlerResult, Refusal, Serve};

impl Serve for rpc::InviteRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::InviteResponse> {
        if !(0..=limits::LEASE_TTL_MAX_S).contains(&self.ttl) {
            let why = "TTL: give seconds, or 0 for one that does not end";
            return Err(Refusal::told(Code::InvalidArgument, why).into());
        }
        let role = if self.replica { Role::Replica } else { Role::Auto };
        let invited = api.member.joining().invite(Invitation { ttl_s: self.ttl, uses: self.uses, role }).await?;
        Ok(rpc::InviteResponse {
            header: Some(api.header()),
            url: invited.url,
            id: invited.id,
            ttl: invited.ttl_s,
            near_url: invited.near_url.unwrap_or_default(),
        })
    }
}

impl Serve for rpc::InviteListRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::InviteListResponse> {
        let invites = api.member.joining().invitations().await?.into_iter().map(status).collect();
        Ok(rpc::InviteListResponse { header: Some(api.header()), invites })
    }
}

impl Serve for rpc::InviteRevokeRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::InviteRevokeResponse> {
        if api.member.joining().revoke_invitation(&self.id).await.map_err(Refusal::of_write)? {
            return Ok(rpc::InviteRevokeResponse { header: Some(api.header()) });
        }
        let why = format!("there is no invitation {}: see `solder invite --list`", self.id);
        Err(Refusal::told(Code::NotFound, why).into())
    }
}

/// Revokes all invitations and returns their IDs.
pub(crate) async fn end_all(api: &Api, why: &str) -> Result<Vec<String>, Refusal> {
    let mut ended = Vec::new();
    for Invitee { id, .. } in api.member.joining().invitations().await? {
        api.member.joining().revoke_invitation(&id).await.map_err(Refusal::of_write)?;
        log::info!("ended the invitation {id}, because {why}");
        ended.push(id);
    }
    Ok(ended)
}

fn status(invitee: Invitee) -> rpc::InviteStatus {
    let Invitee { id, role, uses, used, left_s } = invitee;
    rpc::InviteStatus { id, replica: role == Role::Replica, uses, used, ttl: left_s.unwrap_or(-1) }
}
