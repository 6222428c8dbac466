//! What Kubernetes and the clients of etcd 3.6 and 3.7 expect of a gRPC server.
//!
//! `ApiFixture` runs a server with default settings in the test's process, and `GrpcClient` is a
//! minimal gRPC client.

use solder_client::rpc;

use super::client::{GrpcClient, Status, code, encode, run};
use super::requests::{RANGE, get_request};
use crate::api::handlers::auth::setup::{enable_auth, fast_auth, log_in, server_with_auth_options};
use crate::api::handlers::fixture::ApiFixture;

fn maintenance(method: &str) -> String {
    format!("/etcdserverpb.Maintenance/{method}")
}

/// Returns a server with authentication, and the token of a user who has no permissions.
fn server_with_user() -> (ApiFixture, String) {
    let server = server_with_auth_options(fast_auth());
    enable_auth(&server, &[]);
    let token = log_in(&server, "alice");
    (server, token)
}

/// Sends an empty request, which must fail.
async fn error_of(client: &mut GrpcClient, path: &str, headers: &[(&str, &str)]) -> Status {
    let request = encode(&rpc::HashRequest {});
    client.unary_raw::<rpc::HashResponse>(path, headers, request).await.unwrap_err()
}

#[test]
fn serves_the_standard_health_service() {
    const CHECK: &str = "/grpc.health.v1.Health/Check";
    let server = ApiFixture::start();
    let whole_server = rpc::HealthCheckRequest::default();
    let unknown_service = rpc::HealthCheckRequest { service: "x".into() };
    let serving = Ok(rpc::HealthCheckResponse { status: rpc::ServingStatus::Serving });

    run(async {
        let mut client = GrpcClient::connect(&server).await;
        assert_eq!(client.unary(CHECK, &whole_server).await, serving);

        let result = client.unary::<rpc::HealthCheckResponse>(CHECK, &unknown_service).await;
        assert_eq!(result, Err(Status::new(code::NOT_FOUND, "unknown service")));

        let mut watch = client.send_request("/grpc.health.v1.Health/Watch", &whole_server).await;
        assert_eq!(watch.receive().await, serving);
    });
}

#[test]
fn status_has_the_fields_of_etcd_3_6() {
    let server = ApiFixture::start();
    run(async {
        let mut client = GrpcClient::connect(&server).await;

        let status: rpc::StatusResponse =
            client.unary(&maintenance("Status"), &rpc::StatusRequest {}).await.unwrap();

        assert_eq!(status.storage_version, "3.6.0");
        assert_eq!(status.db_size_quota, 2 << 30);
        assert_eq!(status.downgrade_info, Some(rpc::DowngradeInfo::default()));
    });
}

/// With `RejectOldCluster`, the Go client reads the status as its own user. It refuses a server
/// that is older than the client's previous minor version.
#[test]
fn any_user_can_read_a_version_that_the_go_client_3_7_accepts() {
    let (server, token) = server_with_user();
    run(async {
        let mut client = GrpcClient::connect(&server).await;

        let request = encode(&rpc::StatusRequest {});
        let status: rpc::StatusResponse =
            client.unary_raw(&maintenance("Status"), &[("token", &token)], request).await.unwrap();

        assert!(status.version.starts_with("3.6."), "{}", status.version);
    });
}

#[test]
fn a_hash_names_its_revision() {
    let server = ApiFixture::start();
    server.send_ok("PUT", "/kv/a", "1");
    server.send_ok("PUT", "/kv/a", "2");
    run(async {
        let mut client = GrpcClient::connect(&server).await;

        // 0 means the current revision. The last response comes from the cache.
        for (requested, expected) in [(0, 3), (2, 2), (3, 3)] {
            let request = rpc::HashKVRequest { revision: requested };
            let response: rpc::HashKVResponse =
                client.unary(&maintenance("HashKV"), &request).await.unwrap();

            assert_eq!(response.hash_revision, expected);
        }
    });
}

#[test]
fn every_message_of_a_snapshot_has_the_storage_version() {
    let server = ApiFixture::start();
    server.send_ok("PUT", "/kv/a", vec![7; 100_000]);
    run(async {
        let mut client = GrpcClient::connect(&server).await;
        let request = rpc::SnapshotRequest::default();
        let mut snapshot = client.send_request(&maintenance("Snapshot"), &request).await;

        let mut versions = Vec::new();
        while let Ok(message) = snapshot.receive::<rpc::SnapshotResponse>().await {
            versions.push(message.version);
        }

        assert!(versions.len() > 2, "{versions:?}");
        assert!(versions.iter().all(|version| version == "3.6.0"), "{versions:?}");
    });
}

/// The Go client logs in again only if the code and the message are those of an invalid token.
#[test]
fn denied_maintenance_calls_have_the_codes_of_other_calls() {
    let (server, token) = server_with_user();
    let cases: [(&[(&str, &str)], _, _); 3] = [
        (&[], code::INVALID_ARGUMENT, "etcdserver: user name is empty"),
        (&[("token", "bad.1")], code::UNAUTHENTICATED, "etcdserver: invalid auth token"),
        (&[("token", &token)], code::PERMISSION_DENIED, "etcdserver: permission denied"),
    ];
    run(async {
        let mut client = GrpcClient::connect(&server).await;

        for method in ["Defragment", "Hash", "HashKV", "Snapshot", "MoveLeader", "Downgrade"] {
            for (headers, code, message) in cases {
                let status = error_of(&mut client, &maintenance(method), headers).await;
                assert_eq!(status, Status::new(code, message), "{method}");
            }
        }
    });
}

/// A client of a newer API falls back to an older method only on this code.
#[test]
fn an_unknown_method_is_unimplemented_for_every_client() {
    let (with_users, token) = server_with_user();
    for server in [ApiFixture::start(), with_users] {
        run(async {
            let mut client = GrpcClient::connect(&server).await;

            for headers in [&[][..], &[("token", "bad.1")], &[("token", token.as_str())]] {
                let status = error_of(&mut client, "/etcdserverpb.KV/Unknown", headers).await;
                assert_eq!(status.code, code::UNIMPLEMENTED, "{headers:?}");
            }
        });
    }
}

/// etcdctl passes on a version such as `3.5` as the user typed it.
#[test]
fn a_downgrade_target_needs_no_patch_number() {
    let server = ApiFixture::start();
    let request = |action| rpc::DowngradeRequest { action, version: "3.5".into() };
    run(async {
        let mut client = GrpcClient::connect(&server).await;
        let path = maintenance("Downgrade");

        let validated: rpc::DowngradeResponse =
            client.unary(&path, &request(rpc::DowngradeAction::Validate)).await.unwrap();
        assert_eq!(validated.version, "3.6");

        let enabled: Result<rpc::DowngradeResponse, _> =
            client.unary(&path, &request(rpc::DowngradeAction::Enable)).await;
        assert_eq!(enabled.unwrap_err().code, code::UNIMPLEMENTED);
    });
}

#[test]
fn rejects_unknown_sort_options() {
    let server = ApiFixture::start();
    let ranges = [
        rpc::RangeRequest { sort_order: rpc::SortOrder::Unknown(7), ..get_request("a") },
        rpc::RangeRequest { sort_target: rpc::SortTarget::Unknown(7), ..get_request("a") },
    ];
    let invalid = Some(Status::new(code::INVALID_ARGUMENT, "etcdserver: invalid sort option"));
    run(async {
        let mut client = GrpcClient::connect(&server).await;

        for range in ranges {
            assert_eq!(client.unary::<rpc::RangeResponse>(RANGE, &range).await.err(), invalid);

            let failure = vec![rpc::RequestOp::Range(range)];
            let txn = rpc::TxnRequest { failure, ..Default::default() };
            let result = client.unary::<rpc::TxnResponse>("/etcdserverpb.KV/Txn", &txn).await;
            assert_eq!(result.err(), invalid);
        }
    });
}
