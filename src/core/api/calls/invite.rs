//! RPC handlers that create, list and revoke invitations to join the cluster.
//!
//! An invitation is a secret URL with which a new board joins. It can be limited in time and in the
//! number of uses. Only operators may make these calls.

use solder_base::types::limits;
use solder_client::rpc;
use solder_join::{InvitationInfo, InvitationOptions, JoinRole};

use super::{Api, ApiError, ApiResult, Caller, Code, HandlerResult, UnaryHandler};

impl UnaryHandler for rpc::InviteRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::InviteResponse> {
        if !(0..=limits::LEASE_TTL_MAX_S).contains(&self.ttl) {
            let reason =
                "invalid TTL. Give a number of seconds, or 0 for an invitation that never expires";
            return Err(ApiError::new(Code::InvalidArgument, reason).into());
        }

        let role = if self.replica { JoinRole::PermanentLearner } else { JoinRole::Auto };
        let options = InvitationOptions { ttl_s: self.ttl, uses: self.uses, role };
        let invited = api.member.joining().invite(options).await?;

        Ok(rpc::InviteResponse {
            header: Some(api.header()),
            url: invited.url,
            id: invited.id,
            ttl: invited.ttl_s,
            near_url: invited.mdns_url.unwrap_or_default(),
        })
    }
}

impl UnaryHandler for rpc::InviteListRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::InviteListResponse> {
        let invitations = api.member.joining().invitations().await?;
        let invites = invitations.into_iter().map(to_status).collect();
        Ok(rpc::InviteListResponse { header: Some(api.header()), invites })
    }
}

impl UnaryHandler for rpc::InviteRevokeRequest {
    async fn serve(self, api: &Api, _: &Caller) -> HandlerResult<rpc::InviteRevokeResponse> {
        let revoked = api.member.joining().revoke_invitation(&self.id).await;
        let existed = revoked.map_err(ApiError::from_write)?;
        if !existed {
            let reason = format!("there is no invitation {}: see `solder invite list`", self.id);
            return Err(ApiError::new(Code::NotFound, reason).into());
        }

        Ok(rpc::InviteRevokeResponse { header: Some(api.header()) })
    }
}

/// Revokes all invitations and returns their IDs.
pub(crate) async fn revoke_all(api: &Api, reason: &str) -> ApiResult<Vec<String>> {
    let invitations = api.member.joining().invitations().await?;

    let mut revoked = Vec::new();
    for InvitationInfo { id, .. } in invitations {
        api.member.joining().revoke_invitation(&id).await.map_err(ApiError::from_write)?;
        log::info!("revoked invitation {id}, because {reason}");
        revoked.push(id);
    }
    Ok(revoked)
}

/// A TTL of -1 means that the invitation does not expire.
fn to_status(invitation: InvitationInfo) -> rpc::InviteStatus {
    rpc::InviteStatus {
        id: invitation.id,
        replica: invitation.role == JoinRole::PermanentLearner,
        uses: invitation.uses,
        used: invitation.used,
        ttl: invitation.remaining_s.unwrap_or(-1),
    }
}
