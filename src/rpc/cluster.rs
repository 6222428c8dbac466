//! Messages about members and cluster settings.

use super::ResponseHeader;

calls! {
    "/v3/cluster/member/add" = Write CLUSTER.MemberAdd: MemberAddRequest => MemberAddResponse;
    "/v3/cluster/member/remove" = Write CLUSTER.MemberRemove: MemberEndRequest => MemberEndResponse;
    "/v3/cluster/member/update" = Write CLUSTER.MemberUpdate: MemberUpdateRequest => MemberUpdateResponse;
    "/v3/cluster/member/promote" = Write CLUSTER.MemberPromote: MemberPromoteRequest => MemberPromoteResponse;
    "/v3/cluster/member/list" = Read CLUSTER.MemberList: MemberListRequest => KnownMembersResponse;
    "/v3/cluster/member/renew-key" = Write CLUSTER.MemberRenewKey: MemberRenewKeyRequest => MemberRenewKeyResponse;
    "/v3/cluster/member/renew-key-of" = Write CLUSTER.MemberRenewKeyOf: MemberRenewKeyOfRequest => MemberRenewKeyResponse;
    "/v3/cluster/settings" = Read CLUSTER.Settings: ClusterSettingsRequest => ClusterSettingsResponse;
    "/v3/cluster/settings/set" = Write CLUSTER.SetSettings: ClusterSetRequest => ClusterSettingsResponse;
    "/v3/cluster/roles" = Read CLUSTER.Roles: ClusterRolesRequest => ClusterRolesResponse;
    "/v3/cluster/positions" = Read CLUSTER.Positions: ClusterPositionsRequest => ClusterPositionsResponse;
}

message! {
    pub struct Member {
        id: u64 = 1 "ID",
        name: String = 2,
        peer_urls: Vec<String> = 3 "peerURLs",
        client_urls: Vec<String> = 4 "clientURLs",
        is_learner: bool = 5 "isLearner",
    }

    /// `Member`, as `/v3/cluster/member/list` has it today. A type of its own, because programs name all fields of the older one.
    pub struct KnownMember {
        id: u64 = 1 "ID",
        name: String = 2,
        peer_urls: Vec<String> = 3 "peerURLs",
        client_urls: Vec<String> = 4 "clientURLs",
        is_learner: bool = 5 "isLearner",
        /// SHA-256 of the public key with which the board serves clients by https, in hexadecimal. Empty: it is not known.
        https_key: String = 1001 "httpsKey",
    }

    pub struct KnownMembersResponse {
        header: Option<ResponseHeader> = 1,
        members: Vec<KnownMember> = 2,
    }

    pub struct MemberAddRequest {
        peer_urls: Vec<String> = 1 "peerURLs",
        is_learner: bool = 2 "isLearner",
    }

    pub struct MemberAddResponse {
        header: Option<ResponseHeader> = 1,
        member: Option<Member> = 2,
        members: Vec<Member> = 3,
    }

    pub struct MemberRemoveRequest {
        id: u64 = 1 "ID",
    }

    pub struct MemberRemoveResponse {
        header: Option<ResponseHeader> = 1,
        members: Vec<Member> = 2,
    }

    /// `MemberRemoveRequest`, as the route takes it today: see `KnownMember`.
    pub struct MemberEndRequest {
        id: u64 = 1 "ID",
        /// Its card is in other hands: the invitations end, too. The member may have been removed before.
        stolen: bool = 1001,
    }

    pub struct MemberEndResponse {
        header: Option<ResponseHeader> = 1,
        members: Vec<Member> = 2,
        /// The invitations by which the removed board could join again. They have ended if it was stolen.
        invitations: Vec<String> = 1001,
        /// `stolen` was heeded. Older builds ignore it.
        is_shut_out: bool = 1002 "isShutOut",
        /// The accesses whose clients know the boards by a CA that is replaced.
        accesses: Vec<String> = 1003,
    }

    pub struct MemberUpdateRequest {
        id: u64 = 1 "ID",
        peer_urls: Vec<String> = 2 "peerURLs",
    }

    pub struct MemberUpdateResponse {
        header: Option<ResponseHeader> = 1,
        members: Vec<Member> = 2,
    }

    pub struct MemberListRequest {
        linearizable: bool = 1,
    }

    pub struct MemberListResponse {
        header: Option<ResponseHeader> = 1,
        members: Vec<Member> = 2,
    }

    pub struct MemberPromoteRequest {
        id: u64 = 1 "ID",
    }

    pub struct MemberPromoteResponse {
        header: Option<ResponseHeader> = 1,
        members: Vec<Member> = 2,
    }

    /// The member that is asked replaces its own key. Solder's own.
    pub struct MemberRenewKeyRequest {}

    /// Has any member renew its key. The response is that of `MemberRenewKeyRequest`.
    pub struct MemberRenewKeyOfRequest {
        id: u64 = 1 "ID",
    }

    pub struct MemberRenewKeyResponse {
        header: Option<ResponseHeader> = 1,
        /// SHA-256 of the public key, in hexadecimal.
        key: String = 2,
    }

    /// The cluster's settings. Solder's own: in etcd each member has its own settings.
    pub struct ClusterSettingsRequest {}

    /// The first two are in milliseconds, `replace_after` in seconds; 0 leaves a setting as it is. Negative `voters`: the
    /// operators choose the voters.
    pub struct ClusterSetRequest {
        heartbeat_interval: u32 = 1 "heartbeatInterval",
        election_timeout: u32 = 2 "electionTimeout",
        voters: i32 = 3,
        replace_after: u32 = 4 "replaceAfter",
        max_learners: u32 = 5 "maxLearners",
        /// The number of boards with which a cluster is founded that still waits for more.
        size: u32 = 6,
    }

    pub struct ClusterSettingsResponse {
        header: Option<ResponseHeader> = 1,
        heartbeat_interval: u32 = 2 "heartbeatInterval",
        election_timeout: u32 = 3 "electionTimeout",
        /// The cluster chooses at most this many voters by itself. 0: the operators choose them; then `replace_after` has no
        /// effect.
        voters: u32 = 4,
        /// In seconds.
        replace_after: u32 = 5 "replaceAfter",
        /// 0: each member's own setting.
        max_learners: u32 = 6 "maxLearners",
    }

    /// Why members have their roles, where the cluster chooses its voters. Solder's own.
    pub struct ClusterRolesRequest {}

    pub struct ClusterRolesResponse {
        header: Option<ResponseHeader> = 1,
        /// Empty: the operators choose the voters.
        roles: Vec<MemberRole> = 2,
        /// Members that do not run, or have no connection to the others.
        unreached: Vec<UnreachedMember> = 3,
    }

    /// How far behind the members are. Solder's own.
    pub struct ClusterPositionsRequest {}

    pub struct ClusterPositionsResponse {
        header: Option<ResponseHeader> = 1,
        /// All but the leader. Empty without one, or if its build is older.
        positions: Vec<MemberPosition> = 2,
    }

    pub struct MemberPosition {
        id: u64 = 1 "ID",
        /// The member that sends it entries.
        source: u64 = 2,
        /// Committed entries that it lacks. -1: it has not told this leader.
        behind: i64 = 3,
        /// That was so this many seconds ago.
        age: u64 = 4,
    }

    pub struct UnreachedMember {
        id: u64 = 1 "ID",
    }

    pub struct MemberRole {
        id: u64 = 1 "ID",
        /// Since when it has its role: Unix seconds, 0 if that is unknown.
        since: u64 = 2,
        /// A sentence for operators.
        why: String = 3,
    }
}
