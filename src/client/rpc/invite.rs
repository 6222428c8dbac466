//! Messages for invitations, with which boards join a cluster. These calls are a Solder extension.
//! In them, `replica` means a permanent learner: a member that holds the data, but never votes.
//!
//! Macros generate the routes and the JSON and protobuf codecs:
//!
//! - `calls!`: `"HTTP path" = Kind SERVICE.GrpcMethod: Request => Response`. A `Read` is safe to
//!   retry, and a `Write` is not.
//! - `message!`: `field: Type = protobuf number`, then the JSON name if it differs.

use super::ResponseHeader;

calls! {
    "/v3/cluster/invite" = Write CLUSTER.Invite:
        InviteRequest => InviteResponse;
    "/v3/cluster/invite/list" = Read CLUSTER.InviteList:
        InviteListRequest => InviteListResponse;
    "/v3/cluster/invite/revoke" = Write CLUSTER.InviteRevoke:
        InviteRevokeRequest => InviteRevokeResponse;
}

message! { exhaustive:
    /// Creates an invitation.
    pub struct InviteRequest {
        /// The lifetime in seconds. 0 means that the invitation never expires.
        ttl: i64 = 1 "TTL",
        /// The number of boards that it admits; 0: any number.
        uses: u32 = 2,
        /// If true, boards that join with this invitation hold the data but never vote.
        replica: bool = 3,
    }

    pub struct InviteResponse {
        header: Option<ResponseHeader> = 1,
        url: String = 2,
        id: String = 3,
        /// The granted lifetime in seconds.
        ttl: i64 = 4 "TTL",
        /// A variant of `url` for boards on the local network, which find this member by mDNS.
        /// Empty if mDNS is off.
        near_url: String = 5 "nearURL",
    }

    /// Lists the invitations.
    pub struct InviteListRequest {}

    /// An invitation that is still valid. Its secret is returned only when the invitation is
    /// created.
    pub struct InviteStatus {
        id: String = 1,
        replica: bool = 2,
        uses: u32 = 3,
        used: u32 = 4,
        /// The remaining seconds; -1: it does not expire.
        ttl: i64 = 5 "TTL",
    }

    pub struct InviteListResponse {
        header: Option<ResponseHeader> = 1,
        invites: Vec<InviteStatus> = 2,
    }

    /// Revokes an invitation.
    pub struct InviteRevokeRequest {
        id: String = 1,
    }

    pub struct InviteRevokeResponse {
        header: Option<ResponseHeader> = 1,
    }
}
