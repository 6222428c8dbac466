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
mod relay;
mod response;
mod serve;
mod size;
mod users;
mod watch;

use std::pin::Pin;

use solder_client::rpc::schema::Schema;
use solder_client::rpc::{self, Call, StreamCall, Target, Value};
use solder_cluster::auth::Need;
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
    /// Permissions are checked once at the start, not for as long as the call runs. Writes are
    /// checked again on apply.
    is_authorized_once: bool,
    /// The call waits in a lock or election queue and handles its own timeout. It has to leave the
    /// queue, so that the next waiter is not blocked by a client that has given up.
    is_queued: bool,
}

#[derive(Clone, Copy)]
enum HandlerFn {
    Unary(UnaryFn),
    Stream(StreamFn),
}

/// Serves a unary call, given the body of its request.
type UnaryFn =
    for<'a> fn(&'a Api, &'a Caller, Vec<u8>, &'a mut Responder<'_, '_>) -> HandlerFuture<'a>;

/// Serves a streaming call, which reads its own requests.
type StreamFn = for<'a> fn(&'a Api, &'a Caller, &'a mut StreamingCall<'_, '_>) -> HandlerFuture<'a>;

/// Boxed, so that each call allocates only as much as its future needs and small calls use little
/// memory.
type HandlerFuture<'a> = Pin<Box<dyn Future<Output = HandlerResult> + 'a>>;

/// Returns the endpoint of the unary call whose request type is `C`.
const fn unary<C: RawUnaryHandler + 'static>() -> Endpoint {
    let serve: UnaryFn = |api, caller, body, responder| {
        Box::pin(serve::handle_unary::<C>(api, caller, body, responder))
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
    let is_authorized_once = matches!(handler, HandlerFn::Unary(_));

    Endpoint {
        target,
        alias: None,
        handler,
        needs,
        request_schema: Request::api_schema,
        response_schema: Response::api_schema,
        serves_on_learners: false,
        is_authorized_once,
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

    /// Marks a call that may run for a long time, during which the client may lose its permission.
    const fn long_running(self) -> Endpoint {
        Endpoint { is_authorized_once: false, ..self }
    }

    /// Marks a call that waits in a queue. It notices a revocation itself, because it must leave
    /// the queue then.
    const fn queued(self) -> Endpoint {
        Endpoint { is_queued: true, ..self }
    }

    pub(crate) fn is_authorized_once(&self) -> bool {
        self.is_authorized_once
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
    // A linearizable read waits until this member has applied all acknowledged writes.
    unary::<rpc::RangeRequest>().on_learners().long_running(),
    unary::<rpc::PutRequest>(),
    unary::<rpc::DeleteRangeRequest>(),
    unary::<rpc::TxnRequest>(),
    unary::<rpc::CompactionRequest>(),
    stream::<rpc::WatchRequest>(),
    unary::<rpc::LeaseGrantRequest>(),
    unary::<rpc::LeaseRevokeRequest>().with_alias("/v3/kv/lease/revoke"),
    stream::<rpc::LeaseKeepAliveRequest>(),
    unary::<rpc::LeaseTimeToLiveRequest>().with_alias("/v3/kv/lease/timetolive"),
    unary::<rpc::LeaseLeasesRequest>().with_alias("/v3/kv/lease/leases"),
    unary::<rpc::MemberAddRequest>(),
    unary::<rpc::MemberEndRequest>(),
    unary::<rpc::MemberUpdateRequest>(),
    unary::<rpc::MemberPromoteRequest>(),
    unary::<rpc::MemberListRequest>(),
    unary::<rpc::MemberRenewKeyRequest>(),
    unary::<rpc::MemberRenewKeyOfRequest>(),
    unary::<rpc::ClusterSettingsRequest>(),
    unary::<rpc::ClusterSetRequest>(),
    unary::<rpc::ClusterRolesRequest>(),
    unary::<rpc::ClusterIdentityRequest>(),
    unary::<rpc::ClusterPositionsRequest>(),
    unary::<rpc::InviteRequest>(),
    unary::<rpc::InviteListRequest>(),
    unary::<rpc::InviteRevokeRequest>(),
    unary::<rpc::AccessNewRequest>(),
    unary::<rpc::AccessScopedRequest>(),
    unary::<rpc::AccessListRequest>(),
    unary::<rpc::AccessEndRequest>(),
    unary::<rpc::AccessOwnRequest>(),
    unary::<rpc::AlarmRequest>(),
    unary::<rpc::v3_6::StatusRequest>().on_learners(),
    unary::<rpc::ConditionsRequest>().on_learners(),
    unary::<rpc::DefragmentRequest>(),
    unary::<rpc::HashRequest>(),
    unary::<rpc::v3_6::HashKVRequest>(),
    stream::<rpc::v3_6::FullSnapshotRequest>().on_learners(),
    unary::<rpc::MoveLeaderRequest>(),
    unary::<rpc::RelayRequest>(),
    unary::<rpc::DowngradeRequest>(),
    unary::<rpc::LockRequest>().queued(),
    unary::<rpc::UnlockRequest>(),
    unary::<rpc::CampaignRequest>().queued(),
    unary::<rpc::ProclaimRequest>(),
    unary::<rpc::LeaderRequest>(),
    stream::<rpc::LeaderRequest>(),
    unary::<rpc::ResignRequest>(),
    unary::<rpc::AuthStatusRequest>(),
    unary::<rpc::AuthEnableRequest>(),
    unary::<rpc::AuthDisableRequest>(),
    unary::<rpc::AuthenticateRequest>(),
    unary::<rpc::AuthUserAddRequest>(),
    unary::<rpc::AuthUserGetRequest>(),
    unary::<rpc::AuthUserListRequest>(),
    unary::<rpc::AuthUserDeleteRequest>(),
    unary::<rpc::AuthUserChangePasswordRequest>(),
    unary::<rpc::AuthUserGrantRoleRequest>(),
    unary::<rpc::AuthUserRevokeRoleRequest>(),
    unary::<rpc::AuthRoleAddRequest>(),
    unary::<rpc::AuthRoleGetRequest>(),
    unary::<rpc::AuthRoleListRequest>(),
    unary::<rpc::AuthRoleDeleteRequest>(),
    unary::<rpc::AuthRoleGrantPermissionRequest>(),
    unary::<rpc::AuthRoleRevokePermissionRequest>(),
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
