//! A request for every route, and the right that it needs. A new route fails the test at the end of
//! this file until it is listed.
//!
//! In a body, `<text>` stands for the base64 of `text`. `BOARD` stands for the board that gets the
//! request, and `OTHER` for another board. The web UI takes keys in hex.

use std::{fmt, fs};

use solder_client::rpc::{self, Call, Message, StreamCall, Target, Value, proto};
use test_support::openapi::{self, Operation};
use test_support::repo_path;

use self::Freshness::{Current, CurrentUnlessCutOff, Local};
use self::Right::{Login, Permission};
use crate::api::handlers::client::encode_placeholders;

/// What a client needs for a route.
#[derive(Clone, Copy)]
pub(super) enum Right {
    None,
    /// Any valid credential.
    Login,
    Permission,
}

/// How much a board knows when it serves a route.
#[derive(Clone, Copy)]
pub(super) enum Freshness {
    /// The route only reads the board's own data. A lagging board serves old data with old rights.
    Local,
    /// The route also works without a quorum.
    CurrentUnlessCutOff,
    Current,
}

pub(super) struct Route {
    pub(super) method: &'static str,
    pub(super) path: String,
    pub(super) body: &'static str,
    /// The gRPC path and message, if the route is a call.
    pub(super) grpc: Option<(String, Vec<u8>)>,
    pub(super) right: Right,
    pub(super) freshness: Freshness,
    /// The response does not end by itself.
    pub(super) stays_open: bool,
}

impl Route {
    fn staying_open(self) -> Route {
        Route { stays_open: true, ..self }
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.method, self.path, self.body)
    }
}

/// `request` has the form `METHOD PATH` or `METHOD PATH BODY`.
fn http(right: Right, freshness: Freshness, request: &'static str) -> Route {
    let (method, rest) = request.split_once(' ').unwrap();
    let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
    Route { method, path: path.to_owned(), body, grpc: None, right, freshness, stays_open: false }
}

fn unary<C: Call>(right: Right, freshness: Freshness, body: &'static str) -> Route {
    call::<C>(C::TARGET, right, freshness, body)
}

fn stream<C: StreamCall>(right: Right, freshness: Freshness, body: &'static str) -> Route {
    call::<C>(C::TARGET, right, freshness, body)
}

fn call<M: Message + Value>(
    target: Target,
    right: Right,
    freshness: Freshness,
    body: &'static str,
) -> Route {
    let message: M = rpc::decode(encode_placeholders(body).as_bytes()).expect(body);
    let grpc = Some((grpc_path(target), proto::encode(&message)));
    let path = target.path.to_owned();
    Route { method: "POST", path, body, grpc, right, freshness, stays_open: false }
}

fn grpc_path(target: Target) -> String {
    format!("/{}/{}", target.service, target.method)
}

pub(super) fn all() -> Vec<Route> {
    let groups =
        [data_calls(), cluster_calls(), auth_calls(), rest(), consul(), web_ui(), public()];
    groups.into_iter().flatten().collect()
}

#[rustfmt::skip]
fn data_calls() -> Vec<Route> {
    use rpc::*;
    vec![
        unary::<RangeRequest>(Permission, Current, r#"{"key":"<secret>"}"#),
        unary::<RangeRequest>(Permission, Local, r#"{"key":"<secret>","serializable":true}"#),
        stream::<RangeRequest>(Permission, Current, r#"{"key":"<secret>"}"#),
        unary::<PutRequest>(Permission, Current, r#"{"key":"<intruder>"}"#),
        unary::<DeleteRangeRequest>(Permission, Current, r#"{"key":"<victim>"}"#),
        unary::<TxnRequest>(Permission, Current, r#"{"success":[{"request_range":{"key":"<secret>"}}]}"#),
        unary::<TxnRequest>(Permission, Current, r#"{"success":[{"request_put":{"key":"<intruder>"}}]}"#),
        unary::<CompactionRequest>(Permission, Current, r#"{"revision":3}"#),
        stream::<WatchRequest>(Permission, Local, r#"{"create_request":{"key":"<secret>"}}"#).staying_open(),
        unary::<LeaseGrantRequest>(Login, Current, r#"{"ID":8,"TTL":3600}"#),
        unary::<LeaseRevokeRequest>(Permission, Current, r#"{"ID":7}"#),
        stream::<LeaseKeepAliveRequest>(Permission, Current, r#"{"ID":7}"#),
        unary::<LeaseTimeToLiveRequest>(Permission, Current, r#"{"ID":7,"keys":true}"#),
        unary::<LeaseLeasesRequest>(Permission, Local, "{}"),
        unary::<LockRequest>(Permission, Current, r#"{"name":"<intruder>","lease":7}"#),
        unary::<UnlockRequest>(Permission, Current, r#"{"key":"<victim>"}"#),
        unary::<CampaignRequest>(Permission, Current, r#"{"name":"<intruder>","lease":7}"#),
        unary::<ProclaimRequest>(Permission, Current, r#"{"leader":{"key":"<vote/7>"}}"#),
        unary::<ResignRequest>(Permission, Current, r#"{"leader":{"key":"<vote/7>"}}"#),
        unary::<LeaderRequest>(Permission, Current, r#"{"name":"<vote>"}"#),
        stream::<LeaderRequest>(Permission, Local, r#"{"name":"<vote>"}"#).staying_open(),
    ]
}

#[rustfmt::skip]
fn cluster_calls() -> Vec<Route> {
    use rpc::*;
    vec![
        unary::<MemberAddRequest>(Permission, Current, r#"{"peerURLs":["http://127.0.0.1:9"],"isLearner":true}"#),
        unary::<MemberRemoveRequest>(Permission, Current, r#"{"ID":9}"#),
        unary::<MemberUpdateRequest>(Permission, Current, r#"{"ID":9}"#),
        unary::<MemberPromoteRequest>(Permission, Current, r#"{"ID":9}"#),
        unary::<MemberListRequest>(Login, Current, r#"{"linearizable":true}"#),
        unary::<MemberRenewKeyRequest>(Permission, Current, "{}"),
        unary::<MemberRenewKeyOfRequest>(Permission, Current, r#"{"ID":9}"#),
        unary::<ClusterSettingsRequest>(Login, Local, "{}"),
        unary::<ClusterSetRequest>(Permission, Current, r#"{"maxLearners":5}"#),
        unary::<ClusterRolesRequest>(Login, Local, "{}"),
        unary::<ClusterIdentityRequest>(Login, Local, "{}"),
        unary::<ClusterPositionsRequest>(Login, Local, "{}"),
        unary::<InviteRequest>(Permission, Current, "{}"),
        unary::<InviteListRequest>(Permission, Current, "{}"),
        unary::<InviteRevokeRequest>(Permission, Current, r#"{"id":"victim"}"#),
        unary::<AccessNewRequest>(Permission, Current, r#"{"name":"intruder"}"#),
        unary::<AccessScopedRequest>(Permission, Current, r#"{"name":"intruder","read_prefixes":["a"]}"#),
        unary::<AccessListRequest>(Permission, Current, "{}"),
        unary::<AccessRevokeRequest>(Permission, Current, r#"{"name":"victim"}"#),
        unary::<AccessOwnRequest>(Permission, CurrentUnlessCutOff, "{}"),
        unary::<AlarmRequest>(Permission, Current, r#"{"action":"ACTIVATE","alarm":"NOSPACE"}"#),
        unary::<StatusRequest>(Login, Local, "{}"),
        unary::<ConditionsRequest>(Login, Local, "{}"),
        unary::<DefragmentRequest>(Permission, CurrentUnlessCutOff, "{}"),
        unary::<HashRequest>(Permission, Local, "{}"),
        unary::<HashKVRequest>(Permission, Local, "{}"),
        stream::<SnapshotRequest>(Permission, Local, "{}"),
        unary::<MoveLeaderRequest>(Permission, CurrentUnlessCutOff, r#"{"targetID":9}"#),
        unary::<RelayRequest>(Permission, CurrentUnlessCutOff, r#"{"ID":9,"action":"DEFRAGMENT"}"#),
        unary::<DowngradeRequest>(Permission, Local, r#"{"action":"CANCEL"}"#),
        unary::<HealthCheckRequest>(Right::None, Local, "{}"),
        stream::<HealthCheckRequest>(Right::None, Local, "{}"),
    ]
}

#[rustfmt::skip]
fn auth_calls() -> Vec<Route> {
    use rpc::*;
    vec![
        unary::<AuthStatusRequest>(Permission, Current, "{}"),
        unary::<AuthEnableRequest>(Permission, Current, "{}"),
        unary::<AuthDisableRequest>(Permission, Current, "{}"),
        unary::<AuthenticateRequest>(Right::None, CurrentUnlessCutOff, "{}"),
        unary::<AuthUserAddRequest>(Permission, Current, r#"{"name":"intruder","password":"a"}"#),
        unary::<AuthUserGetRequest>(Permission, Current, r#"{"name":"victim"}"#),
        unary::<AuthUserListRequest>(Permission, Current, "{}"),
        unary::<AuthUserDeleteRequest>(Permission, Current, r#"{"name":"victim"}"#),
        unary::<AuthUserChangePasswordRequest>(Permission, Current, r#"{"name":"victim","password":"a"}"#),
        unary::<AuthUserGrantRoleRequest>(Permission, Current, r#"{"user":"victim","role":"root"}"#),
        unary::<AuthUserRevokeRoleRequest>(Permission, Current, r#"{"name":"victim","role":"victim"}"#),
        unary::<AuthRoleAddRequest>(Permission, Current, r#"{"name":"intruder"}"#),
        unary::<AuthRoleGetRequest>(Permission, Current, r#"{"role":"victim"}"#),
        unary::<AuthRoleListRequest>(Permission, Current, "{}"),
        unary::<AuthRoleDeleteRequest>(Permission, Current, r#"{"role":"victim"}"#),
        unary::<AuthRoleGrantPermissionRequest>(Permission, Current, r#"{"name":"victim","perm":{"key":"<b>"}}"#),
        unary::<AuthRoleRevokePermissionRequest>(Permission, Current, r#"{"role":"victim","key":"<a>"}"#),
    ]
}

fn rest() -> Vec<Route> {
    vec![
        http(Permission, Current, "GET /kv/secret"),
        http(Permission, Current, "GET /kv/?prefix"),
        http(Permission, Local, "GET /kv/secret?watch").staying_open(),
        http(Permission, Current, "PUT /kv/intruder value"),
        http(Permission, Current, "PUT /kv/devices/BOARD/GPIO17/set on"),
        http(Permission, Current, "DELETE /kv/victim"),
        http(Permission, Local, "GET /devices"),
        http(Permission, Local, "GET /devices?local"),
        http(Permission, Local, "GET /devices?watch").staying_open(),
        http(Permission, Local, "POST /devices?ticket"),
        http(Permission, Local, "GET /devices/BOARD/GPIO17"),
        http(Permission, Local, "GET /devices/BOARD/GPIO17?watch").staying_open(),
        http(Permission, CurrentUnlessCutOff, "PUT /devices/BOARD/GPIO17 on"),
        http(Permission, Current, "PUT /devices/OTHER/GPIO17 on"),
        http(Permission, Current, "DELETE /devices/OTHER/GPIO17"),
        http(Permission, Local, "GET /services"),
        http(Permission, Local, "GET /services/victim"),
        http(Permission, CurrentUnlessCutOff, "PUT /services/intruder port=81"),
        http(Permission, CurrentUnlessCutOff, "DELETE /services/victim"),
        http(Permission, CurrentUnlessCutOff, "PUT /services/victim/pass"),
        http(Permission, CurrentUnlessCutOff, "PUT /services/victim/fail"),
        http(Permission, Current, "PUT /services/victim/drain"),
        http(Permission, Current, "PUT /services/victim/undrain"),
        http(Permission, Local, "GET /drains"),
        http(Permission, Current, "PUT /drains/OTHER"),
        http(Permission, Current, "DELETE /drains/BOARD"),
        http(Permission, Local, "GET /singletons"),
        http(Permission, Local, "GET /prometheus/services"),
        http(Permission, Local, "GET /prometheus/services/victim"),
        http(Login, Local, "GET /prometheus/boards"),
        http(Permission, Local, "GET /self"),
        http(Permission, Local, "GET /self/name"),
        http(Permission, Current, "POST /new?size=1"),
    ]
}

#[rustfmt::skip]
fn consul() -> Vec<Route> {
    vec![
        http(Login, Local, "GET /v1/status/leader"),
        http(Login, Local, "GET /v1/status/peers"),
        http(Login, Local, "GET /v1/catalog/datacenters"),
        http(Login, Local, "GET /v1/agent/self"),
        http(Login, Local, "GET /v1/agent/members"),
        http(Login, Local, "GET /v1/catalog/nodes"),
        http(Permission, Local, "GET /v1/catalog/services"),
        http(Permission, Local, "GET /v1/catalog/service/victim"),
        http(Permission, Local, "GET /v1/catalog/node/BOARD"),
        http(Permission, Local, "GET /v1/catalog/node-services/BOARD"),
        http(Permission, Local, "GET /v1/health/service/victim"),
        http(Permission, Local, "GET /v1/health/service/victim?index=999999").staying_open(),
        http(Permission, Local, "GET /v1/health/checks/victim"),
        http(Permission, Local, "GET /v1/health/node/BOARD"),
        http(Permission, Local, "GET /v1/health/state/any"),
        http(Permission, Local, "GET /v1/agent/services"),
        http(Permission, Local, "GET /v1/agent/checks"),
        http(Permission, Local, "GET /v1/agent/service/victim"),
        http(Permission, Local, "GET /v1/agent/health/service/id/victim"),
        http(Permission, Local, "GET /v1/agent/health/service/name/victim"),
        http(Permission, CurrentUnlessCutOff, r#"PUT /v1/agent/service/register {"Name":"intruder"}"#),
        http(Permission, CurrentUnlessCutOff, "PUT /v1/agent/service/deregister/victim"),
        http(Permission, CurrentUnlessCutOff, "PUT /v1/agent/service/maintenance/victim?enable=true"),
        http(Permission, CurrentUnlessCutOff, "PUT /v1/agent/maintenance?enable=true"),
        http(Permission, CurrentUnlessCutOff, r#"PUT /v1/agent/check/register {"Name":"a","ServiceID":"victim","TTL":"9s"}"#),
        http(Login, CurrentUnlessCutOff, "PUT /v1/agent/check/deregister/a"),
        http(Login, CurrentUnlessCutOff, "PUT /v1/agent/check/pass/a"),
        http(Login, CurrentUnlessCutOff, "PUT /v1/agent/check/warn/a"),
        http(Login, CurrentUnlessCutOff, "PUT /v1/agent/check/fail/a"),
        http(Login, CurrentUnlessCutOff, r#"PUT /v1/agent/check/update/a {"Status":"passing"}"#),
    ]
}

#[rustfmt::skip]
fn web_ui() -> Vec<Route> {
    vec![
        http(Login, Local, "GET /page/overview"),
        http(Login, Local, "GET /page/board"),
        http(Permission, Local, "GET /page/anonymous-clients"),
        http(Login, Local, "GET /page/events").staying_open(),
        http(Permission, Local, "GET /page/events?show=devices").staying_open(),
        http(Permission, Local, "GET /page/events?show=services").staying_open(),
        http(Permission, Local, "GET /page/events?keys=").staying_open(),
        http(Permission, Local, "GET /page/keys"),
        http(Permission, Local, "GET /page/find?text=secret"),
        http(Permission, Local, "GET /page/key?key=736563726574"),
        http(Permission, Local, "GET /page/history?key=736563726574&before=999999"),
        http(Permission, Local, "GET /page/gone"),
        http(Login, Local, "GET /page/onward"),
        http(Permission, Local, "GET /page/checks?service=victim&board=BOARD&id=victim"),
        http(Permission, Local, "GET /page/backup"),
        http(Permission, Local, "GET /page/past?device=BOARD/GPIO17"),
        http(Permission, Current, "POST /page/keep {}"),
        http(Permission, Current, r#"POST /page/change {"key":"61","revision":0,"value":"a"}"#),
        http(Permission, Current, r#"POST /page/delete {"key":"61","revision":1}"#),
        http(Login, Local, r#"POST /page/qr {"text":"a"}"#),
        http(Permission, Local, "POST /page/ticket"),
        http(Permission, CurrentUnlessCutOff, r#"POST /page/device {"board":"BOARD","name":"GPIO17","value":"on"}"#),
        http(Permission, Current, r#"POST /page/rule {"output":"BOARD/GPIO17","action":"remove","shown":{"source":"rule a","value":""}}"#),
        http(Permission, Current, "POST /page/services/victim/drain"),
    ]
}

/// Over plain HTTP, these need no credential. Knowing a discovery token is enough to use it.
fn public() -> Vec<Route> {
    let requests = [
        "GET /",
        "POST /page/login",
        "GET /version",
        "GET /debug/vars",
        "GET /health",
        "GET /livez",
        "GET /livez/serializable_read",
        "GET /readyz",
        "GET /readyz/data_corruption",
        "GET /readyz/linearizable_read",
        "GET /readyz/non_learner",
        "GET /readyz/serializable_read",
        "GET /metrics",
        "GET /openapi.json",
        "GET /0123456789abcdef0123456789abcdef",
    ];
    requests.into_iter().map(|request| http(Right::None, Local, request)).collect()
}

/// Returns the string literals on each line of the source code that is between `start` and `end`.
fn literals_by_line(file: &str, start: &str, end: &str) -> Vec<Vec<String>> {
    let source = fs::read_to_string(repo_path(file)).expect(file);
    let (_, code) = source.split_once(start).expect(start);
    let (code, _) = code.split_once(end).expect(end);

    let literals = |line: &str| line.split('"').skip(1).step_by(2).map(str::to_owned).collect();
    code.lines().filter(|line| !line.trim_start().starts_with("//")).map(literals).collect()
}

#[test]
fn every_route_is_listed() {
    let routes = all();
    let paths = || routes.iter().map(|route| route.path.split('?').next().unwrap());

    for call in solder_api::calls() {
        let path = grpc_path(call.target);
        let mut listed = routes.iter().filter_map(|route| route.grpc.as_ref());
        assert!(listed.any(|(other, _)| *other == path), "list {path}");
    }

    // `tests/project/openapi` checks that the description has every other public route.
    // HEAD and POST share the handlers of GET and PUT there.
    for template in openapi::DOCUMENT["paths"].as_object().unwrap().keys() {
        for method in ["GET", "PUT", "DELETE"] {
            let described = Operation::find(method, template);
            let mut listed = routes.iter().map(|route| Operation::find(route.method, &route.path));
            assert!(
                described.is_none() || listed.any(|it| it == described),
                "list {method} {template}"
            );
        }
    }

    // The routers of the web UI and of Consul's API are functions.
    for (file, start, end) in [
        ("src/web_ui/lib.rs", "async fn handle(", "fn is_drain("),
        ("src/core/api/overview/mod.rs", "async fn handle_get(", "async fn send_overview("),
    ] {
        for literal in literals_by_line(file, start, end).concat() {
            let is_listed = paths().any(|path| path == format!("/page{literal}"));
            assert!(is_listed || !literal.starts_with('/'), "list /page{literal}");
        }
    }
    for segments in literals_by_line(
        "src/services/runtime/consul/request.rs",
        "fn parse_read(",
        "fn drain_reason(",
    ) {
        let part = segments.join("/");
        assert!(
            paths().any(|path| path.starts_with("/v1/") && path.contains(&part)),
            "list {part}"
        );
    }
}
