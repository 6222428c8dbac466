//! Messages about members and cluster settings.
//!
//! A *member* is one server of the cluster. A *voter* is a member that elects the leader and counts
//! towards the quorum. A *learner* only receives the data.
//!
//! Macros generate the routes and the JSON and protobuf codecs:
//!
//! - `calls!`: `"HTTP path" = Kind SERVICE.GrpcMethod: Request => Response`. A `Read` is safe to
//!   retry, and a `Write` is not.
//! - `message!`: `field: Type = protobuf number`, then the JSON name if it differs. Numbers from
//!   1001 are Solder's additions to etcd's messages.

use super::ResponseHeader;

calls! {
    "/v3/cluster/member/add" = Write CLUSTER.MemberAdd:
        MemberAddRequest => MemberAddResponse;
    "/v3/cluster/member/remove" = Write CLUSTER.MemberRemove:
        MemberRemoveRequest => MemberRemoveResponse;
    "/v3/cluster/member/update" = Write CLUSTER.MemberUpdate:
        MemberUpdateRequest => MemberUpdateResponse;
    "/v3/cluster/member/promote" = Write CLUSTER.MemberPromote:
        MemberPromoteRequest => MemberPromoteResponse;
    "/v3/cluster/member/list" = Read CLUSTER.MemberList:
        MemberListRequest => MemberListResponse;
    "/v3/cluster/member/renew-key" = Write CLUSTER.MemberRenewKey:
        MemberRenewKeyRequest => MemberRenewKeyResponse;
    "/v3/cluster/member/renew-key-of" = Write CLUSTER.MemberRenewKeyOf:
        MemberRenewKeyOfRequest => MemberRenewKeyResponse;
    "/v3/cluster/settings" = Read CLUSTER.Settings:
        ClusterSettingsRequest => ClusterSettingsResponse;
    "/v3/cluster/settings/set" = Write CLUSTER.SetSettings:
        ClusterSetRequest => ClusterSettingsResponse;
    "/v3/cluster/roles" = Read CLUSTER.Roles:
        ClusterRolesRequest => ClusterRolesResponse;
    "/v3/cluster/positions" = Read CLUSTER.Positions:
        ClusterPositionsRequest => ClusterPositionsResponse;
    "/v3/cluster/identity" = Read CLUSTER.Identity:
        ClusterIdentityRequest => ClusterIdentityResponse;
}

message! { exhaustive:
    /// A member of the cluster.
    pub struct Member {
        id: u64 = 1 "ID",
        name: String = 2,
        peer_urls: Vec<String> = 3 "peerURLs",
        client_urls: Vec<String> = 4 "clientURLs",
        is_learner: bool = 5 "isLearner",
        /// The SHA-256 of the board's public key for HTTPS clients, in hexadecimal. Only the member
        /// list has it, and only if the board has published it.
        https_key: String = 1001 "httpsKey",
    }

    /// Adds a member to the cluster.
    pub struct MemberAddRequest {
        peer_urls: Vec<String> = 1 "peerURLs",
        is_learner: bool = 2 "isLearner",
    }

    pub struct MemberAddResponse {
        header: Option<ResponseHeader> = 1,
        member: Option<Member> = 2,
        members: Vec<Member> = 3,
    }

    /// Removes a member from the cluster.
    pub struct MemberRemoveRequest {
        id: u64 = 1 "ID",
        /// Set if the board's SD card was stolen. Also revokes all invitations. The member may
        /// already be removed.
        stolen: bool = 1001,
    }

    pub struct MemberRemoveResponse {
        header: Option<ResponseHeader> = 1,
        members: Vec<Member> = 2,
        /// The invitations with which the removed board could join again. If `stolen` was set, they
        /// are now revoked.
        invitations: Vec<String> = 1001,
        /// True if the server acted on `stolen`.
        is_shut_out: bool = 1002 "isShutOut",
        /// The access tokens whose clients trust the CA that is being replaced.
        accesses: Vec<String> = 1003,
    }

    /// Changes the peer URLs of a member.
    pub struct MemberUpdateRequest {
        id: u64 = 1 "ID",
        peer_urls: Vec<String> = 2 "peerURLs",
    }

    pub struct MemberUpdateResponse {
        header: Option<ResponseHeader> = 1,
        members: Vec<Member> = 2,
    }

    /// Lists the members of the cluster.
    pub struct MemberListRequest {
        linearizable: bool = 1,
    }

    pub struct MemberListResponse {
        header: Option<ResponseHeader> = 1,
        members: Vec<Member> = 2,
    }

    /// Turns a learner into a voter.
    pub struct MemberPromoteRequest {
        id: u64 = 1 "ID",
    }

    pub struct MemberPromoteResponse {
        header: Option<ResponseHeader> = 1,
        members: Vec<Member> = 2,
    }

    /// Makes the member that receives the request replace its own key. Solder extension.
    pub struct MemberRenewKeyRequest {}

    /// Makes the member with this ID replace its key. The response is a `MemberRenewKeyResponse`.
    pub struct MemberRenewKeyOfRequest {
        id: u64 = 1 "ID",
    }

    pub struct MemberRenewKeyResponse {
        header: Option<ResponseHeader> = 1,
        /// SHA-256 of the public key, in hexadecimal.
        key: String = 2,
    }

    /// Reads the cluster-wide settings. Solder extension: in etcd, each member has its own
    /// settings.
    pub struct ClusterSettingsRequest {}

    /// Changes the cluster-wide settings. 0 leaves a setting unchanged. `heartbeat_interval` and
    /// `election_timeout` are in milliseconds, and `replace_after` is in seconds. A negative
    /// `voters` lets operators choose the voters.
    pub struct ClusterSetRequest {
        heartbeat_interval: u32 = 1 "heartbeatInterval",
        election_timeout: u32 = 2 "electionTimeout",
        voters: i32 = 3,
        replace_after: u32 = 4 "replaceAfter",
        max_learners: u32 = 5 "maxLearners",
        /// For a new cluster that is still waiting for boards: the number of boards to form it
        /// with.
        size: u32 = 6,
    }

    pub struct ClusterSettingsResponse {
        header: Option<ResponseHeader> = 1,
        heartbeat_interval: u32 = 2 "heartbeatInterval",
        election_timeout: u32 = 3 "electionTimeout",
        /// The most voters that the cluster chooses automatically. If 0, operators choose the
        /// voters and `replace_after` has no effect.
        voters: u32 = 4,
        /// In seconds.
        replace_after: u32 = 5 "replaceAfter",
        /// If 0, each member uses its own setting.
        max_learners: u32 = 6 "maxLearners",
    }

    /// Asks why each member has its role, in a cluster that chooses its voters automatically.
    /// Solder extension.
    pub struct ClusterRolesRequest {}

    pub struct ClusterRolesResponse {
        header: Option<ResponseHeader> = 1,
        /// Empty: the operators choose the voters.
        roles: Vec<MemberRole> = 2,
        /// Members that are down or cannot reach the others.
        unreached: Vec<UnreachedMember> = 3,
    }

    /// Asks for the random number that tells this cluster from others with the same cluster ID.
    /// Solder extension.
    pub struct ClusterIdentityRequest {}
}

message! {
    pub struct ClusterIdentityResponse {
        header: Option<ResponseHeader> = 1,
        /// Changes when the cluster is restored. 0 if the cluster has no identity, as when it was
        /// founded with a static list of several members.
        identity: u64 = 2,
    }
}

message! { exhaustive:
    /// Asks for the replication lag of each member. Solder extension.
    pub struct ClusterPositionsRequest {}

    pub struct ClusterPositionsResponse {
        header: Option<ResponseHeader> = 1,
        /// Every member except the leader. Empty if there is no leader.
        positions: Vec<MemberPosition> = 2,
    }

    pub struct MemberPosition {
        id: u64 = 1 "ID",
        /// The member that sends entries to this member.
        source: u64 = 2,
        /// The number of committed entries that this member lacks. -1 if it has not reported to the
        /// current leader.
        behind: i64 = 3,
        /// The age of this information in seconds.
        age: u64 = 4,
    }

    pub struct UnreachedMember {
        id: u64 = 1 "ID",
    }

    pub struct MemberRole {
        id: u64 = 1 "ID",
        /// When the member got its role, in Unix seconds. 0 if unknown.
        since: u64 = 2,
        /// The reason for the role, as a sentence for operators.
        why: String = 3,
    }
}
