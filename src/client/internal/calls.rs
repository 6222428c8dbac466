//! A method of `Client` for each API call that Solder's commands make.
//!
//! Most are shorthand for `Client::call`, so macros generate them from lines of the form
//! `method: RequestType;`. The request type determines the path and the response type.

use crate::client::{Client, Result, Stream};
use crate::rpc::{self, Call, StreamCall};

/// The result of the call whose request type is `C`.
type CallResult<C> = Result<<C as Call>::Response>;

/// Generates `Client` methods that take a request and send it.
macro_rules! methods_with_request {
    ($($(#[$doc:meta])* $name:ident: $Request:ident;)*) => {
        #[doc(hidden)]
        impl Client {
            $(
                $(#[$doc])*
                pub async fn $name(&self, request: &rpc::$Request) -> CallResult<rpc::$Request> {
                    self.call(request).await
                }
            )*
        }
    };
}

/// Generates `Client` methods that take no arguments and send the default request.
macro_rules! methods_without_request {
    ($($(#[$doc:meta])* $name:ident: $Request:ident;)*) => {
        #[doc(hidden)]
        impl Client {
            $(
                $(#[$doc])*
                pub async fn $name(&self) -> CallResult<rpc::$Request> {
                    self.call(&rpc::$Request::default()).await
                }
            )*
        }
    };
}

methods_with_request! {
    range: RangeRequest;
    put: PutRequest;
    delete_range: DeleteRangeRequest;
    txn: TxnRequest;
    compact: CompactionRequest;

    lease_grant: LeaseGrantRequest;
    lease_revoke: LeaseRevokeRequest;
    lease_time_to_live: LeaseTimeToLiveRequest;

    member_list: MemberListRequest;
    member_add: MemberAddRequest;
    /// Removes a member. The response lists the invitations with which it could join again.
    member_remove: MemberRemoveRequest;
    member_update: MemberUpdateRequest;
    member_promote: MemberPromoteRequest;
    cluster_set: ClusterSetRequest;

    /// Creates an invite URL with which boards can join. Solder extension.
    invite: InviteRequest;
    invite_revoke: InviteRevokeRequest;
    /// Creates an access token, as a URL with which another machine can log in. Solder extension.
    access_new: AccessNewRequest;
    /// Revokes an access token. Reports the wires (rules by which an input drives an output) to
    /// outputs it could control, and the boards that still accept it.
    access_revoke: AccessRevokeRequest;

    user_add: AuthUserAddRequest;
    user_get: AuthUserGetRequest;
    user_delete: AuthUserDeleteRequest;
    user_change_password: AuthUserChangePasswordRequest;
    user_grant_role: AuthUserGrantRoleRequest;
    user_revoke_role: AuthUserRevokeRoleRequest;

    role_add: AuthRoleAddRequest;
    role_get: AuthRoleGetRequest;
    role_delete: AuthRoleDeleteRequest;
    role_grant_permission: AuthRoleGrantPermissionRequest;
    role_revoke_permission: AuthRoleRevokePermissionRequest;

    hash_kv: HashKVRequest;
    alarm: AlarmRequest;
    move_leader: MoveLeaderRequest;
}

methods_without_request! {
    leases: LeaseLeasesRequest;

    /// Lists the members known to the member that responds. That needs no leader.
    known_members: MemberListRequest;
    /// Makes the member that receives the request generate a new key. Solder extension.
    member_renew_key: MemberRenewKeyRequest;
    /// Returns the cluster-wide settings. Solder extension.
    cluster_settings: ClusterSettingsRequest;
    /// Returns the reason for each member's role. Solder extension.
    cluster_roles: ClusterRolesRequest;

    invites: InviteListRequest;
    /// Lists the access tokens with their rights.
    access_tokens: AccessListRequest;
    /// Returns the login URL that commands on the responding board use to reach the other boards.
    access_own: AccessOwnRequest;

    auth_enable: AuthEnableRequest;
    auth_disable: AuthDisableRequest;
    auth_status: AuthStatusRequest;
    users: AuthUserListRequest;
    roles: AuthRoleListRequest;

    status: StatusRequest;
    defragment: DefragmentRequest;
}

#[doc(hidden)]
impl Client {
    /// Makes the member with this ID generate a new key. Solder extension.
    pub async fn member_renew_key_of(&self, id: u64) -> CallResult<rpc::MemberRenewKeyOfRequest> {
        self.call(&rpc::MemberRenewKeyOfRequest { id }).await
    }

    /// Like `snapshot`, but includes the cluster's invitations. `authority` proves that the caller
    /// has the CA key.
    pub async fn snapshot_with_invitations(&self, authority: &[u8]) -> Result<Stream> {
        let request = rpc::SnapshotRequest { authority: authority.into() };
        self.stream_with(rpc::SnapshotRequest::TARGET.path, &[], &rpc::encode(&request)).await
    }
}
