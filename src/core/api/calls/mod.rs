//! The RPCs ("calls"): etcd's v3 API, and Solder's extensions in the same style. Each call is
//! declared in three parts:
//!
//! - `rpc::calls!` gives the path, etcd's service and method names, and the request and response
//!   types. Clients share this part.
//! - The request type implements a handler trait, which gives the permissions that a request needs
//!   and the code that serves it.
//! - An entry in `CALLS` drives routing, authorization, metrics and the tests' tables.
//!
//! Handlers do not depend on the transport, which can be JSON over HTTP, WebSocket or gRPC.

mod access;
mod cluster;
mod convert;
mod counters;
mod election;
mod health;
mod invite;
mod keep_alive;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod queue;
#[cfg(feature = "grpc")]
mod range_stream;
mod relay;
mod response;
mod serve;
mod size;
mod users;
mod watch;

use std::pin::Pin;

use solder_auth::Need;
use solder_client::internal::schema::Schema;
use solder_client::rpc::{self, Call, StreamCall, Target, Value};
use solder_http::Closed;

pub(crate) use self::convert::{alarm_type, header};
pub(crate) use self::counters::{CallCounters, MethodLabels, MethodStats};
pub(crate) use self::keep_alive::RenewalBudget;
pub(crate) use self::maintenance::HashCache;
pub(crate) use self::queue::WaiterLimit;
pub(crate) use self::relay::serve_relayed;
pub(crate) use self::size::check as check_size;
pub(crate) use self::watch::WatchLimit;
pub use self::watch::{next_message, next_while_connected, watches_max};
use crate::Api;
use crate::auth::{Caller, LeaseAccess, Needs, UserRule};
use crate::codec::{
    ApiError, ApiResult, Code, HandlerError, HandlerResult, Responder, StreamingCall,
};
use crate::key_rules::GuardedKeys;

/// The handler of a unary call.
trait UnaryHandler: Call {
    /// The permissions that the request needs. By default, a client that needs a credential must
    /// have an unrestricted access token or the root role.
    fn needs(&self) -> Needs {
        Needs::manage()
    }

    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<Self::Response>;
}

/// The handler of a unary call that writes its own response, because the response is large or
/// involves a long wait.
trait RawUnaryHandler: Call {
    fn needs(&self) -> Needs;

    /// Like `needs`, but applies an extension's rules to the keys that the request puts.
    fn needs_under(&self, _: &GuardedKeys) -> Needs {
        self.needs()
    }

    async fn serve(
        self,
        api: &Api,
        caller: &Caller,
        responder: &mut Responder<'_, '_>,
    ) -> HandlerResult;
}

impl<C: UnaryHandler> RawUnaryHandler for C {
    fn needs(&self) -> Needs {
        UnaryHandler::needs(self)
    }

    async fn serve(
        self,
        api: &Api,
        caller: &Caller,
        responder: &mut Responder<'_, '_>,
    ) -> HandlerResult {
        let response = UnaryHandler::serve(self, api, caller).await?;
        responder.write_message(&response);
        Ok(())
    }
}

/// The handler of a call with a stream of responses.
trait StreamHandler: StreamCall + 'static {
    fn needs(&self) -> Needs;

    /// If this returns an `ApiError`, the caller sends it to the client and ends the stream. The
    /// caller also enforces the client's timeout and leader requirement, by dropping this future.
    async fn serve(api: &Api, caller: &Caller, call: &mut StreamingCall<'_, '_>) -> HandlerResult;
}

/// One entry of the routing table `CALLS`.
pub struct Endpoint {
    pub(crate) target: Target,
    /// An alias for the call's path, from earlier versions of etcd.
    alias: Option<&'static str>,
    handler: HandlerFn,
    /// Returns the permissions that an empty request needs.
    needs: fn() -> Needs,
    request_schema: fn() -> Schema,
    response_schema: fn() -> Schema,
    /// A learner also serves this call, although its data may be stale. If the cluster chooses its
    /// voters automatically, learners serve all calls regardless.
    serves_on_learners: bool,
    effect: Effect,
    /// The call waits in a lock or election queue and handles its own timeout. It has to leave the
    /// queue, so that the next waiter is not blocked by a client that has given up.
    is_queued: bool,
}

/// What a unary call affects. That decides whether this board must catch up with the cluster before
/// it can trust its users and tokens. See `auth::revocation`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    /// The call only reads, or writes keys and leases.
    Data,
    /// The call acts on one board or hands out a credential, and works without a quorum.
    Board,
    /// The call changes members, settings, users or tokens. Once started, it runs to its end, so
    /// that a client that revokes its own access token gets the response.
    Cluster,
    /// The call adds or promotes a member. Its handler passes a read barrier itself, after the
    /// checks that give etcd's errors without a quorum.
    Admission,
}

#[derive(Clone, Copy)]
enum HandlerFn {
    Unary(UnaryFn),
    Stream(StreamFn),
}

/// Serves a unary call, given the body of its request.
type UnaryFn = for<'a> fn(
    &'a Api,
    &'a Caller,
    Effect,
    Vec<u8>,
    &'a mut Responder<'_, '_>,
) -> HandlerFuture<'a>;

/// Serves a streaming call, which reads its own requests.
type StreamFn = for<'a> fn(&'a Api, &'a Caller, &'a mut StreamingCall<'_, '_>) -> HandlerFuture<'a>;

/// Boxed, so that each call allocates only as much as its future needs and small calls use little
/// memory.
type HandlerFuture<'a> = Pin<Box<dyn Future<Output = HandlerResult> + 'a>>;

/// Returns the endpoint of the unary call whose request type is `C`.
const fn unary<C: RawUnaryHandler + 'static>() -> Endpoint {
    let serve: UnaryFn = |api, caller, effect, body, responder| {
        Box::pin(serve::handle_unary::<C>(api, caller, effect, body, responder))
    };
    endpoint::<C, C::Response>(C::TARGET, HandlerFn::Unary(serve), || C::default().needs())
}

/// Returns the endpoint of the streaming call whose request type is `C`.
const fn stream<C: StreamHandler>() -> Endpoint {
    let serve: StreamFn = |api, caller, call| Box::pin(C::serve(api, caller, call));
    endpoint::<C, C::Response>(C::TARGET, HandlerFn::Stream(serve), || C::default().needs())
}

const fn endpoint<Request: Value, Response: Value>(
    target: Target,
    handler: HandlerFn,
    needs: fn() -> Needs,
) -> Endpoint {
    Endpoint {
        target,
        alias: None,
        handler,
        needs,
        request_schema: Request::api_schema,
        response_schema: Response::api_schema,
        serves_on_learners: false,
        effect: Effect::Data,
        is_queued: false,
    }
}

impl Endpoint {
    const fn with_alias(self, path: &'static str) -> Endpoint {
        Endpoint { alias: Some(path), ..self }
    }

    const fn on_learners(self) -> Endpoint {
        Endpoint { serves_on_learners: true, ..self }
    }

    const fn affects_board(self) -> Endpoint {
        Endpoint { effect: Effect::Board, ..self }
    }

    const fn affects_cluster(self) -> Endpoint {
        Endpoint { effect: Effect::Cluster, ..self }
    }

    const fn admits_member(self) -> Endpoint {
        Endpoint { effect: Effect::Admission, ..self }
    }

    /// Marks a call that waits in a queue. It notices a revocation itself, because it must leave
    /// the queue then.
    const fn queued(self) -> Endpoint {
        Endpoint { is_queued: true, ..self }
    }

    pub(crate) fn is_unary(&self) -> bool {
        matches!(self.handler, HandlerFn::Unary(_))
    }

    /// Returns whether the call can stay open indefinitely.
    pub(crate) fn is_long_lived(&self) -> bool {
        self.is_queued || matches!(self.handler, HandlerFn::Stream(_))
    }

    /// Returns whether this endpoint handles requests of type `C`.
    pub(crate) fn handles<C: Call>(&self) -> bool {
        self.target == C::TARGET
    }
}

static CALLS: &[Endpoint] = &[
    unary::<rpc::RangeRequest>().on_learners(),
    #[cfg(feature = "grpc")]
    stream::<rpc::RangeRequest>(),
    unary::<rpc::PutRequest>(),
    unary::<rpc::DeleteRangeRequest>(),
    unary::<rpc::TxnRequest>(),
    unary::<rpc::CompactionRequest>().affects_cluster(),
    stream::<rpc::WatchRequest>(),
    unary::<rpc::LeaseGrantRequest>(),
    unary::<rpc::LeaseRevokeRequest>().with_alias("/v3/kv/lease/revoke"),
    stream::<rpc::LeaseKeepAliveRequest>(),
    unary::<rpc::LeaseTimeToLiveRequest>().with_alias("/v3/kv/lease/timetolive"),
    unary::<rpc::LeaseLeasesRequest>().with_alias("/v3/kv/lease/leases"),
    unary::<rpc::MemberAddRequest>().admits_member(),
    unary::<rpc::MemberRemoveRequest>().affects_cluster(),
    unary::<rpc::MemberUpdateRequest>().affects_cluster(),
    unary::<rpc::MemberPromoteRequest>().admits_member(),
    unary::<rpc::MemberListRequest>(),
    unary::<rpc::MemberRenewKeyRequest>().affects_cluster(),
    unary::<rpc::MemberRenewKeyOfRequest>().affects_cluster(),
    unary::<rpc::ClusterSettingsRequest>(),
    unary::<rpc::ClusterSetRequest>().affects_cluster(),
    unary::<rpc::ClusterRolesRequest>(),
    unary::<rpc::ClusterIdentityRequest>(),
    unary::<rpc::ClusterPositionsRequest>(),
    unary::<rpc::InviteRequest>().affects_cluster(),
    unary::<rpc::InviteListRequest>(),
    unary::<rpc::InviteRevokeRequest>().affects_cluster(),
    unary::<rpc::AccessNewRequest>().affects_cluster(),
    unary::<rpc::AccessScopedRequest>().affects_cluster(),
    unary::<rpc::AccessListRequest>(),
    unary::<rpc::AccessRevokeRequest>().affects_cluster(),
    unary::<rpc::AccessOwnRequest>().affects_board(),
    unary::<rpc::AlarmRequest>().affects_cluster(),
    unary::<rpc::StatusRequest>().on_learners(),
    unary::<rpc::ConditionsRequest>().on_learners(),
    unary::<rpc::DefragmentRequest>().affects_board(),
    unary::<rpc::HashRequest>(),
    unary::<rpc::HashKVRequest>(),
    stream::<rpc::SnapshotRequest>().on_learners(),
    unary::<rpc::MoveLeaderRequest>().affects_board(),
    unary::<rpc::RelayRequest>().affects_board(),
    unary::<rpc::DowngradeRequest>(),
    unary::<rpc::LockRequest>().queued(),
    unary::<rpc::UnlockRequest>(),
    unary::<rpc::CampaignRequest>().queued(),
    unary::<rpc::ProclaimRequest>(),
    unary::<rpc::LeaderRequest>(),
    stream::<rpc::LeaderRequest>(),
    unary::<rpc::ResignRequest>(),
    unary::<rpc::AuthStatusRequest>(),
    unary::<rpc::AuthEnableRequest>().affects_cluster(),
    unary::<rpc::AuthDisableRequest>().affects_cluster(),
    unary::<rpc::AuthenticateRequest>().affects_board(),
    unary::<rpc::AuthUserAddRequest>().affects_cluster(),
    unary::<rpc::AuthUserGetRequest>(),
    unary::<rpc::AuthUserListRequest>(),
    unary::<rpc::AuthUserDeleteRequest>().affects_cluster(),
    unary::<rpc::AuthUserChangePasswordRequest>().affects_cluster(),
    unary::<rpc::AuthUserGrantRoleRequest>().affects_cluster(),
    unary::<rpc::AuthUserRevokeRoleRequest>().affects_cluster(),
    unary::<rpc::AuthRoleAddRequest>().affects_cluster(),
    unary::<rpc::AuthRoleGetRequest>(),
    unary::<rpc::AuthRoleListRequest>(),
    unary::<rpc::AuthRoleDeleteRequest>().affects_cluster(),
    unary::<rpc::AuthRoleGrantPermissionRequest>().affects_cluster(),
    unary::<rpc::AuthRoleRevokePermissionRequest>().affects_cluster(),
    unary::<rpc::HealthCheckRequest>().on_learners(),
    stream::<rpc::HealthCheckRequest>().on_learners(),
];

/// Finds a call by its HTTP path, such as `/v3/kv/range`.
pub fn find(path: &str) -> Option<&'static Endpoint> {
    CALLS.iter().find(|endpoint| endpoint.target.path == path || endpoint.alias == Some(path))
}

/// Finds a call by its gRPC path, such as `/etcdserverpb.KV/Range`.
#[cfg(feature = "grpc")]
pub(crate) fn find_method(path: &str) -> Option<&'static Endpoint> {
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    CALLS
        .iter()
        .find(|endpoint| endpoint.target.method == method && endpoint.target.service == service)
}

/// Describes a call, for tests and documentation.
pub struct CallInfo {
    pub target: Target,
    pub old_path: Option<&'static str>,
    /// The permissions that an empty request needs, for access tokens and for users.
    pub needs: String,
    pub request: Schema,
    pub response: Schema,
}

/// Describes all calls.
pub fn calls() -> impl Iterator<Item = CallInfo> {
    CALLS.iter().map(|endpoint| CallInfo {
        target: endpoint.target,
        old_path: endpoint.alias,
        needs: (endpoint.needs)().to_string(),
        request: (endpoint.request_schema)(),
        response: (endpoint.response_schema)(),
    })
}
