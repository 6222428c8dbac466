//! etcd's calls, and those of Solder that have the same form. A call is declared once:
//!
//! ```text
//!   rpc::calls!    its path and etcd's names, its request and response; clients read them, too
//!   impl Serve     what a request needs, and how it is served
//!   CALLS          a row, from which come routing, rights, metrics and the tables of the tests
//! ```
//!
//! No handler knows how its request came and how its response goes: as JSON over HTTP, by WebSocket, or by gRPC.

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
#[cfg(feature = "grpc")]
mod rows;
mod serve;
mod size;
mod turn;
mod users;
mod watch;

use std::pin::Pin;

pub(in crate::api) use self::{
    convert::{alarm_type, header},
    counters::Counters,
    maintenance::Hashes,
    size::check as check_size,
    turn::Turns,
    watch::next as next_change,
};
use crate::{
    api::{
        Api,
        forms::{Answer, Code, Fault, Lines, Refusal},
        rights::{Caller, Needs, OfUsers},
    },
    auth::Need,
    http::Closed,
    rpc::{self, Call, StreamCall, Target},
};

/// A call, as the server sees it.
trait Serve: Call {
    /// Unless a call says something else, only operators may make it.
    fn needs(&self) -> Needs {
        Needs::manage()
    }

    async fn serve(self, api: &Api, caller: &Caller) -> Result<Self::Response, Fault>;
}

/// A call that writes its response itself: a large one in parts, or one that the client may have to wait for.
trait ServeInto: Call {
    fn needs(&self) -> Needs;

    async fn serve(self, api: &Api, caller: &Caller, answer: &mut Answer<'_, '_>) -> Result<(), Fault>;
}

/// A call with a stream of responses.
trait ServeStream: StreamCall + 'static {
    fn needs(&self) -> Needs;

    /// A refusal is sent to the client and ends the stream.
    async fn serve(api: &Api, caller: &Caller, lines: &mut Lines<'_, '_>) -> Result<(), Fault>;
}

/// A call as its path leads to it.
pub(in crate::api) struct Row {
    pub(in crate::api) target: Target,
    /// The same call under a path of earlier versions of etcd.
    old_path: Option<&'static str>,
    server: Server,
    /// What a request without any field needs.
    needs: fn() -> Needs,
    /// A learner serves it, too: its data may be old.
    suits_learners: bool,
    /// Its rights are looked at once. What it writes is checked again when it is applied.
    is_decided_once: bool,
    /// It waits for its turn, and ends by itself: the next one must not wait for a client that is gone.
    is_turn: bool,
}

#[derive(Clone, Copy)]
enum Server {
    Unary(Unary),
    Stream(Stream),
}

type Unary = for<'a> fn(&'a Api, &'a Caller, Vec<u8>, &'a mut Answer<'_, '_>) -> Serving<'a>;
type Stream = for<'a> fn(&'a Api, &'a Caller, &'a mut Lines<'_, '_>) -> Serving<'a>;

/// Each call has a future of its own size, so that a small one takes little memory.
type Serving<'a> = Pin<Box<dyn Future<Output = Result<(), Fault>> + 'a>>;

const fn unary<C: Serve>() -> Row {
    row(C::TARGET, Server::Unary(serve::unary::<C>), || C::default().needs())
}

const fn into<C: ServeInto>() -> Row {
    row(C::TARGET, Server::Unary(serve::into::<C>), || C::default().needs())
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

    /// It may last long, and the client may lose the right to it meanwhile.
    const fn waits(self) -> Row {
        Row { is_decided_once: false, ..self }
    }

    const fn waits_for_turn(self) -> Row {
        Row { is_turn: true, ..self.waits() }
    }

    pub(in crate::api) fn is_decided_once(&self) -> bool {
        self.is_decided_once
    }

    pub(in crate::api) fn may_last_long(&self) -> bool {
        self.is_turn || matches!(self.server, Server::Stream(_))
    }

    /// Can a request of this type be sent to it?
    pub(in crate::api) fn takes<C: Call>(&self) -> bool {
        self.target == C::TARGET
    }
}

static CALLS: &[Row] = &[
    // It waits until this member knows everything that was acknowledged before.
    into::<rpc::RangeRequest>().on_learners().waits(),
    into::<rpc::PutRequest>(),
    into::<rpc::DeleteRangeRequest>(),
    into::<rpc::TxnRequest>(),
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
    into::<rpc::LockRequest>().waits_for_turn(),
    unary::<rpc::UnlockRequest>(),
    into::<rpc::CampaignRequest>().waits_for_turn(),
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

pub(in crate::api) fn find(path: &str) -> Option<&'static Row> {
    CALLS.iter().find(|row| row.target.path == path || row.old_path == Some(path))
}

/// The call with a path such as `/etcdserverpb.KV/Range`.
pub(in crate::api) fn find_method(path: &str) -> Option<&'static Row> {
    let (service, method) = path.strip_prefix('/')?.split_once('/')?;
    CALLS.iter().find(|row| row.target.method == method && row.target.service == service)
}

/// A call, for tests and documentation.
pub struct Declared {
    pub target: Target,
    pub old_path: Option<&'static str>,
    /// What a request without any field needs: of accesses, and of users.
    pub needs: String,
}

pub fn calls() -> impl Iterator<Item = Declared> {
    CALLS.iter().map(|row| Declared {
        target: row.target,
        old_path: row.old_path,
        needs: (row.needs)().to_string(),
    })
}
