//! The messages of etcd's v3 API as plain structs, and their JSON form as etcd's gateway reads and writes it.
//!
//! ```text
//!   {"key":"Zm9v","limit":"10"}  --decode-->  RangeRequest { key: b"foo", limit: 10, .. }
//!   KeyValue { key: b"foo", mod_revision: 7, .. }  --encode-->  {"key":"Zm9v","mod_revision":"7"}
//! ```
//!
//! | | written | read |
//! |---|---|---|
//! | 64-bit numbers | decimal strings | strings or numbers, `"1e1"` and `1.0` too |
//! | bytes | base64, standard, padded | standard or url-safe, padded or not |
//! | enums | names | names (unknown ones are zero) or numbers (unknown ones are kept) |
//! | names of fields | as in etcd's rpc.proto | these, or in lowerCamelCase |
//! | zero or empty values | not written, except for a member of a oneof | as if absent; so is `null` |
//!
//! Fields are written in the order of the proto file. Unknown fields are skipped; a field that is given twice is refused.
//! Nothing that is read here recurses deeper than serde_json's limit of 128.
//!
//! Each file begins with its calls (`call`): where they are found, and the request and response of each.
//!
//! `proto` has their protobuf form, for gRPC.
//!
//! Not here: the meaning of messages, sockets, errors of the store.

// Its macro is used where a call of its own is declared, too.
#[macro_use]
pub(crate) mod message;
#[macro_use]
mod call;

mod access;
mod auth;
mod bytes;
mod cluster;
pub mod conditions;
mod enums;
mod failure;
mod health;
mod invite;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod number;
pub mod proto;
mod read;
mod scalar;
#[cfg(test)]
mod tests;
mod watch;
mod write;

pub use access::{
    AccessEndRequest, AccessEndResponse, AccessListRequest, AccessListResponse, AccessNewRequest,
    AccessNewResponse, AccessOwnRequest, AccessOwnResponse, AccessRevokeRequest, AccessRevokeResponse,
    AccessStatus, WireEnds,
};
pub use auth::{
    AuthChangeResponse, AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest, AuthRoleDeleteRequest,
    AuthRoleGetRequest, AuthRoleGetResponse, AuthRoleGrantPermissionRequest, AuthRoleListRequest,
    AuthRoleListResponse, AuthRoleRevokePermissionRequest, AuthStatusRequest, AuthStatusResponse,
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGetResponse, AuthUserGrantRoleRequest, AuthUserListRequest, AuthUserListResponse,
    AuthUserRevokeRoleRequest, AuthenticateRequest, AuthenticateResponse, Permission, UserAddOptions,
};
pub use bytes::{base64, base64_pieces};
pub use call::{Call, Kind, StreamCall, Target, service};
pub use cluster::{
    ClusterPositionsRequest, ClusterPositionsResponse, ClusterRolesRequest, ClusterRolesResponse,
    ClusterSetRequest, ClusterSettingsRequest, ClusterSettingsResponse, KnownMember, KnownMembersResponse,
    Member, MemberAddRequest, MemberAddResponse, MemberEndRequest, MemberEndResponse, MemberListRequest,
    MemberListResponse, MemberPosition, MemberPromoteRequest, MemberPromoteResponse, MemberRemoveRequest,
    MemberRemoveResponse, MemberRenewKeyOfRequest, MemberRenewKeyRequest, MemberRenewKeyResponse, MemberRole,
    MemberUpdateRequest, MemberUpdateResponse, UnreachedMember,
};
pub use conditions::{Condition, ConditionsRequest, ConditionsResponse};
pub use enums::{
    AlarmAction, AlarmType, CompareResult, CompareTarget, DowngradeAction, EventType, FilterType,
    PermissionType, ServingStatus, SortOrder, SortTarget,
};
pub use failure::{Failure, StreamMessage};
pub use health::{HealthCheckRequest, HealthCheckResponse};
pub use invite::{
    InviteListRequest, InviteListResponse, InviteRequest, InviteResponse, InviteRevokeRequest,
    InviteRevokeResponse, InviteStatus,
};
pub use kv::{
    CompactionRequest, CompactionResponse, Compare, CompareOperand, DeleteRangeRequest, DeleteRangeResponse,
    KeyValue, KeyValueAt, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp, ResponseHeader,
    ResponseOp, TxnRequest, TxnResponse,
};
pub use lease::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
pub use lock::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, LockRequest, LockResponse,
    ProclaimRequest, ProclaimResponse, ResignRequest, ResignResponse, UnlockRequest, UnlockResponse,
};
pub use maintenance::{
    AlarmMember, AlarmRequest, AlarmResponse, DefragmentRequest, DefragmentResponse, DowngradeRequest,
    DowngradeResponse, FullSnapshotRequest, HashKVRequest, HashKVResponse, HashRequest, HashResponse,
    MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse,
    Wear,
};
pub(crate) use message::with_item_limit;
pub use message::{Form, Message, Value};
pub use read::{Documents, ParseError, decode};
pub use watch::{
    Event, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
pub use write::{encode, encode_as, encode_into, integer, key, member, text};
