//! The RPCs ("calls"): etcd's v3 API, and Solder's extensions in the same style. Each call is declared in three parts:
//!
//! ```text
//!   rpc::calls!    the path, etcd's service and method names, the request and response types; shared with clients
//!   a handler      the permissions that a request needs, and the handler
//!   CALLS          one entry, which drives routing, authorization, metrics and the tests' tables
//! ```
//!
//! Handlers do not depend on the transport, which can be JSON over HTTP, WebSocket or gRPC.

mod access;
mod cluster;
mod convert;
mod counters;
mod election;
mod health;
mod invite;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod response;
mod serve;
mod size;
mod turn;
mod users;
mod watch;

use std::pin::Pin;

pub(crate) use self::{
    convert::{alarm_type, header},
    counters::Counters,
    maintenance::Hashes,
    size::check as check_size,
    turn::Turns,
    watch::{next_message, next_while_connected},
};
use crate::{
    api::{
        Api,
        forms::{Answer, Code, Fault, HandlerResult, Lines, Refusal},
        rights::{Caller, Needs, OfUsers},
    },
    http::Closed,
};
use solder_client::rpc::{self, Call, StreamCall, Target};
use solder_node::auth::Need;

/// The handler of a unary call.
trait Serve: Call {
    /// The permissions that the request needs. By default, only operators may make a call.
    fn needs(&self) -> Needs {
        Needs::manage()
    }

    async fn serve(self, api: &Api, caller: &Caller) -> HandlerResult<Self::Response>;
}

/// The handler of a unary call that writes its own response, because the response is large or involves a long wait.
trait ServeInto: Call {
    fn needs(&self) -> Needs;

    async fn serve(self, api: &Api, caller: &Caller, answer: &mut Answer<'_, '_>) -> HandlerResult;
}

impl<C: Serve> ServeInto for C {
    fn needs(&self) -> Needs {
        Serve::needs(self)
    }

    async fn serve(self, api: &Api, caller: &Caller, answer: &mut Answer<'_, '_>) -> HandlerResult {
        answer.message(&Serve::serve(self, api, caller).await?);
        Ok(())
    }
}

/// The handler of a call with a stream of responses.
trait ServeStream: StreamCall + 'static {
    fn needs(&self) -> Needs;

    /// If this returns a `Refusal`, the caller sends it to the client and ends the stream.
    async fn serve(api: &Api, caller: &Caller, lines: &mut Lines<'_, '_>) -> HandlerResult;
}

/// One entry of the routing table `CALLS`.
pub(crate) struct Row {
    pub(crate) target: Target,
    /// An alias for the call's path, from earlier versions of etcd.
    old_path: Option<&'static str>,
    server: Server,
    /// Returns the permissions that an empty request needs.
    needs: fn() -> Needs,
    /// A learner also serves this call, although its data may be stale.
    suits_learners: bool,
    /// Permissions are checked once at the start, not for as long as the call runs. Writes are checked again on apply.
    is_decided_once: bool,
    /// The call waits in a lock or election queue and handles its own timeout. It has to leave the queue, so that the
    /// next waiter is not blocked by a client that has given up.
    is_turn: bool,
}

#[derive(Clone, Copy)]
enum Server {
    Unary(Unary),
    Stream(Stream),
}

type Unary = for<'a> fn(&'a Api, &'a Caller, Vec<u8>, &'a mut Answer<'_, '_>) -> Serving<'a>;
type Stream = for<'a> fn(&'a Api, &'a Caller, &'a mut Lines<'_, '_>) -> Serving<'a>;

/// Boxed, so that each call allocates only the size of its own future and small calls use little memory.
type Serving<'a> = Pin<Box<dyn Future<Output = HandlerResult> + 'a>>;

const fn unary<C: ServeInto>() -> Row {
    row(C::TARGET, Server::Unary(serve::unary::<C>), || C::default().needs())
}

const fn stream<C: ServeStream>() -> Row {
    let serve: Stream = |api, caller, lines| Box::pin(C::serve(api, caller, lines));
    row(C::TARGET, Server::Stream(serve), || C::default().needs())
}

const fn row(target: Target, server: Server, needs: fn() -> Needs) -> Row {
    let is_decided_once = matches!(server, Server::Unary(_));
    Row { target, old_path: None, server, needs, suits_learners: false, is_decided_once, is_turn: false }
}

impl Row {
    const fn also_at(self, path: &'static str) -> Row {
        Row { old_path: Some(path), ..self }
    }

    const fn on_learners(self) -> Row {
        Row { suits_learners: true, ..self }
    }

    /// Marks a call that may run for a long time, during which the client may lose its permission.
    const fn waits(self) -> Row {
        Row { is_decided_once: false, ..self }
    }

    const fn waits_for_turn(self) -> Row {
        Row { is_turn: true, ..self.waits() }
    }

    pub(crate) fn is_decided_once(&self) -> bool {
        self.is_decided_once
    }

    pub(crate) fn may_last_long(&self) -> bool {
        self.is_turn || matches!(self.server, Server::Stream(_))
    }

    /// Returns whether this endpoint handles requests of type `C`.
    pub(crate) fn takes<C: Call>(&self) -> bool {
        self.target == C::TARGET
    }
}

static CALLS: &[Row] = &[
    // A linearizable read waits until this member has applied all acknowledged writes.
    unary::<rpc::RangeRequest>().on_learners().waits(),
    unary::<rpc::PutRequest>(),
    unary::<rpc::DeleteRangeRequest>(),
    unary::<rpc::TxnRequest>(),
    unary::<rpc::CompactionRequest>(),
    stream::<rpc::WatchRequest>(),
    unary::<rpc::LeaseGrantRequest>(),
    unary::<rpc::LeaseRevokeRequest>().also_at("/v3/kv/lease/revoke"),
    stream::<rpc::LeaseKeepAliveRequest>(),
    unary::<rpc::LeaseTimeToLiveRequest>().also_at("/v3/kv/lease/timetolive"),
    unary::<rpc::LeaseLeasesRequest>().also_at("/v3/kv/lease/leases"),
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
    unary::<rpc::ClusterPositionsRequest>(),
    unary::<rpc::InviteRequest>(),
    unary::<rpc::InviteListRequest>(),
    unary::<rpc::InviteRevokeRequest>(),
    unary::<rpc::AccessNewRequest>(),
    unary::<rpc::AccessListRequest>(),
    unary::<rpc::AccessEndRequest>(),
    unary::<rpc::AccessOwnRequest>(),
    unary::<rpc::AlarmRequest>(),
    unary::<rpc::StatusRequest>().on_learners(),
    unary::<rpc::ConditionsRequest>().on_learners(),
    unary::<rpc::DefragmentRequest>(),
    unary::<rpc::HashRequest>(),
    unary::<rpc::HashKVRequest>(),
    stream::<rpc::FullSnapshotRequest>().on_learners(),
    unary::<rpc::MoveLeaderRequest>(),
    unary::<rpc::DowngradeRequest>(),
    unary::<rpc::LockRequest>().waits_for_turn(),
    unary::<rpc::UnlockRequest>(),
    unary::<rpc::CampaignRequest>().waits_for_turn(),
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

pub(crate) fn find(path: &str) -> Option<&'static Row> {
    CALLS.iter().find(|row| row.target.path == path || row.old_path == Some(path))
}

/// Finds a call by its gRPC path, such as `/etcdserverpb.KV/Range`.
pub(crate) fn find_method(path: &str) -> Option<&'static Row> {
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    CALLS.iter().find(|row| row.target.method == method && row.target.service == service)
}

/// Describes a call, for tests and documentation.
pub struct Declared {
    pub target: Target,
    pub old_path: Option<&'static str>,
    /// The permissions that an empty request needs, for access tokens and for users.
    pub needs: String,
}

pub fn calls() -> impl Iterator<Item = Declared> {
    CALLS.iter().map(|row| Declared {
        target: row.target,
        old_path: row.old_path,
        needs: (row.needs)().to_string(),
    })
}
