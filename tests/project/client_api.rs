//! Programs that use the previous release's Rust client still compile.
//!
//! If this file stops compiling, so do those programs. `CONTRIBUTING.md` says when that is allowed.
//! `tests/tools/client-api` checks the rest of the API.

use std::borrow::Borrow;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::ops::Deref;
use std::panic::{RefUnwindSafe, UnwindSafe};

use rustls::ClientConfig;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use solder_client::client::{Client, ClientError};
use solder_client::rpc::*;
use solder_client::tls::{ClientCertificate, Trust};
use solder_client::types::{Bytes, NodeId};

use super::files::{read, sources_without_tests};

/// Compiles only if each request has this response. Evaluates to the names of the requests.
macro_rules! pin_responses {
    ($check:ident: $($Request:ty => $Response:ty,)*) => {
        &[$({
            let _ = $check::<$Request, $Response>;
            stringify!($Request)
        }),*]
    };
}

async fn call<C: Call<Response = R>, R>(client: &Client, request: &C) -> Result<R, ClientError> {
    client.call(request).await
}

fn stream<C: StreamCall<Response = R>, R>() {}

const CALLS: &[&str] = pin_responses! { call:
    AccessListRequest => AccessListResponse,
    AccessNewRequest => AccessNewResponse,
    AccessOwnRequest => AccessOwnResponse,
    AccessRevokeRequest => AccessRevokeResponse,
    AccessScopedRequest => AccessNewResponse,
    AlarmRequest => AlarmResponse,
    AuthDisableRequest => AuthChangeResponse,
    AuthEnableRequest => AuthChangeResponse,
    AuthRoleAddRequest => AuthChangeResponse,
    AuthRoleDeleteRequest => AuthChangeResponse,
    AuthRoleGetRequest => AuthRoleGetResponse,
    AuthRoleGrantPermissionRequest => AuthChangeResponse,
    AuthRoleListRequest => AuthRoleListResponse,
    AuthRoleRevokePermissionRequest => AuthChangeResponse,
    AuthStatusRequest => AuthStatusResponse,
    AuthUserAddRequest => AuthChangeResponse,
    AuthUserChangePasswordRequest => AuthChangeResponse,
    AuthUserDeleteRequest => AuthChangeResponse,
    AuthUserGetRequest => AuthUserGetResponse,
    AuthUserGrantRoleRequest => AuthChangeResponse,
    AuthUserListRequest => AuthUserListResponse,
    AuthUserRevokeRoleRequest => AuthChangeResponse,
    AuthenticateRequest => AuthenticateResponse,
    CampaignRequest => CampaignResponse,
    ClusterIdentityRequest => ClusterIdentityResponse,
    ClusterPositionsRequest => ClusterPositionsResponse,
    ClusterRolesRequest => ClusterRolesResponse,
    ClusterSetRequest => ClusterSettingsResponse,
    ClusterSettingsRequest => ClusterSettingsResponse,
    CompactionRequest => CompactionResponse,
    ConditionsRequest => ConditionsResponse,
    DefragmentRequest => DefragmentResponse,
    DeleteRangeRequest => DeleteRangeResponse,
    DowngradeRequest => DowngradeResponse,
    HashKVRequest => HashKVResponse,
    HashRequest => HashResponse,
    HealthCheckRequest => HealthCheckResponse,
    InviteListRequest => InviteListResponse,
    InviteRequest => InviteResponse,
    InviteRevokeRequest => InviteRevokeResponse,
    LeaderRequest => LeaderResponse,
    LeaseGrantRequest => LeaseGrantResponse,
    LeaseLeasesRequest => LeaseLeasesResponse,
    LeaseRevokeRequest => LeaseRevokeResponse,
    LeaseTimeToLiveRequest => LeaseTimeToLiveResponse,
    LockRequest => LockResponse,
    MemberAddRequest => MemberAddResponse,
    MemberListRequest => MemberListResponse,
    MemberPromoteRequest => MemberPromoteResponse,
    MemberRemoveRequest => MemberRemoveResponse,
    MemberRenewKeyOfRequest => MemberRenewKeyResponse,
    MemberRenewKeyRequest => MemberRenewKeyResponse,
    MemberUpdateRequest => MemberUpdateResponse,
    MoveLeaderRequest => MoveLeaderResponse,
    ProclaimRequest => ProclaimResponse,
    PutRequest => PutResponse,
    RangeRequest => RangeResponse,
    RelayRequest => RelayResponse,
    ResignRequest => ResignResponse,
    StatusRequest => StatusResponse,
    TxnRequest => TxnResponse,
    UnlockRequest => UnlockResponse,
};

const STREAMS: &[&str] = pin_responses! { stream:
    HealthCheckRequest => HealthCheckResponse,
    LeaderRequest => LeaderResponse,
    LeaseKeepAliveRequest => LeaseKeepAliveResponse,
    RangeRequest => RangeStreamResponse,
    SnapshotRequest => SnapshotResponse,
    WatchRequest => WatchResponse,
};

/// Returns the request types in the `calls!` blocks of a source file.
fn declared_requests(code: &str) -> Vec<&str> {
    let mut requests = Vec::new();
    for rest in code.split("\ncalls! {").skip(1) {
        let (block, _) = rest.split_once("\n}").expect("the end of the block");
        let words: Vec<&str> = block.split_whitespace().collect();
        requests.extend(words.windows(2).filter(|pair| pair[1] == "=>").map(|pair| pair[0]));
    }
    requests
}

#[test]
fn every_request_has_a_pinned_response_type() {
    let mut unmatched = [CALLS, STREAMS].concat();

    for (path, code) in sources_without_tests("src/client") {
        for request in declared_requests(&code) {
            // A request can be both a call and a stream, so each pin counts once.
            let pin = unmatched.iter().position(|pin| *pin == request);
            let pin = pin.unwrap_or_else(|| panic!("pin {request} of {} here", path.display()));
            unmatched.remove(pin);
        }
    }
    assert!(unmatched.is_empty(), "found no declaration of {unmatched:?}");
}

/// Returns the types that a source file declares with `message!` or `oneof!` as exhaustive.
fn exhaustive_messages(code: &str) -> Vec<&str> {
    let mut names = Vec::new();
    for start in ["\nmessage! { exhaustive:", "\noneof! {"] {
        for rest in code.split(start).skip(1) {
            let (block, _) = rest.split_once("\n}").expect("the end of the block");
            // A `oneof!` declares a single type, which may have the attribute itself.
            if start.contains("oneof") && block.contains("#[non_exhaustive]") {
                continue;
            }

            let declarations = block.lines().filter_map(|line| line.split_once(" {"));
            let declarations = declarations.filter(|(head, _)| !head.contains("//"));
            names.extend(declarations.filter_map(|(head, _)| head.split_whitespace().last()));
        }
    }
    names
}

/// A new field in an exhaustive message would break programs.
#[test]
fn only_released_messages_are_exhaustive() {
    let released = read("tests/project/client_api.txt");
    let modules = read("src/client/rpc/mod.rs");

    let mut count = 0;
    for (file, code) in sources_without_tests("src/client/rpc") {
        let module = file.file_stem().unwrap().to_str().unwrap();
        let is_public = modules.contains(&format!("pub mod {module};"));
        let prefix = if is_public { format!("rpc::{module}") } else { "rpc".to_owned() };

        for name in exhaustive_messages(&code) {
            assert!(
                released.contains(&format!("\n{prefix}::{name}: ")),
                "{prefix}::{name} is new, so it must be #[non_exhaustive]. Declare a struct in a \
                 `message!` without `exhaustive:`"
            );
            count += 1;
        }
    }
    assert!(count > 100, "found only {count} exhaustive messages");
}

/// Compiles only if the type has these traits, and all auto traits.
macro_rules! pin_traits {
    ($Type:ty: $($bounds:tt)+) => {{
        fn check<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe + $($bounds)+>() {}
        check::<$Type>();
    }};
}

#[test]
fn bytes_and_node_id_keep_their_api() {
    pin_traits!(Bytes: Clone + Debug + Default + Hash + Ord);
    pin_traits!(Bytes: Deref<Target = [u8]> + AsRef<[u8]> + Borrow<[u8]> + From<Vec<u8>>);
    pin_traits!(Bytes: for<'a> From<&'a str> + for<'a> From<&'a [u8]> + for<'a> From<&'a [u8; 3]>);
    pin_traits!(NodeId: Copy + Debug + Default + Display + Hash + Ord);

    let values = (Bytes::new(), NodeId(u64::MAX));
    let json = serde_json::to_string(&values).unwrap();
    let _: serde_json::Result<(Bytes, NodeId)> = serde_json::from_str(&json);
}

#[test]
fn tls_types_keep_their_api() {
    type Certificates = Vec<CertificateDer<'static>>;
    type Config = Result<ClientConfig, String>;

    pin_traits!(Trust: Clone + Debug + Eq);
    let _: fn(&Trust, Option<ClientCertificate>) -> Config = Trust::config;
    let _: fn(ClientCertificate) -> (Certificates, PrivateKeyDer<'static>) = |pair| pair;

    let _: [fn(Certificates) -> Trust; 2] = [Trust::Authorities, Trust::Listed];
    let _: fn([u8; 32]) -> Trust = Trust::Pinned;
    let _: fn(Vec<[u8; 32]>) -> Trust = Trust::Known;

    // A program may match without a wildcard, so the enum cannot grow.
    let (Trust::Any
    | Trust::Authorities(_)
    | Trust::Listed(_)
    | Trust::Pinned(_)
    | Trust::Known(_)) = Trust::Any;
}

/// They implement `Value` through a private trait, which rustdoc omits.
#[test]
fn scalars_are_values() {
    pin_traits!(bool: Value);
    pin_traits!(i32: Value);
    pin_traits!(i64: Value);
    pin_traits!(u32: Value);
    pin_traits!(u64: Value);
    pin_traits!(String: Value);
    pin_traits!(Bytes: Value);
    pin_traits!(SortTarget: Value);
}
