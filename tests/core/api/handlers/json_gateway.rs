//! Unary JSON calls behave like etcd's gRPC gateway: the response format, errors, limits, redirects
//! and metrics.
//!
//! `ApiFixture` runs a server in the test's process. `call` posts JSON and requires status 200, and
//! `try_call` returns any status. Keys and values are in base64: `YQ==` is `a`, and `MQ==` is `1`.
//! An error's `code` is a gRPC status: 3 is INVALID_ARGUMENT, and 12 is UNIMPLEMENTED.

use serde_json::json;
use test_support::client::b64;
use test_support::{assert_contains, prometheus};

use super::fixture::ApiFixture;

#[test]
fn responses_have_the_headers_and_field_order_of_etcd() {
    let server = ApiFixture::start();

    let put = server.send("POST", "/v3/kv/put", &[], r#"{"key":"YQ==","value":"MQ=="}"#);
    assert_eq!(put.status, 200);
    assert_eq!(put.header("content-type"), Some("application/json"));
    assert_eq!(put.header("grpc-metadata-content-type"), Some("application/grpc"));
    assert_eq!(put.header("access-control-allow-origin"), Some("*"));
    let text = put.text();
    assert!(text.starts_with(r#"{"header":{"cluster_id":""#), "{text}");
    assert!(text.ends_with(r#""revision":"2","raft_term":"1"}}"#), "{text}");

    let range = server.send_ok("POST", "/v3/kv/range", r#"{"key":"YQ=="}"#);
    let kvs = r#""kvs":[{"key":"YQ==","create_revision":"2","mod_revision":"2","version":"1","value":"MQ=="}],"count":"1"}"#;
    assert!(range.ends_with(kvs), "{range}");
}

/// The expected hash is from etcd 3.5.30. A hash of 0 would be omitted from the response.
#[test]
fn an_empty_store_has_the_same_hash_as_in_etcd() {
    let server = ApiFixture::start();

    for path in ["/v3/maintenance/hashkv", "/v3/maintenance/hash"] {
        assert_eq!(server.call(path, "{}")["hash"], 1_084_519_789, "{path}");
    }
}

/// Clients of older gateways read `error`, and clients of newer gateways read `message`.
#[test]
fn errors_have_the_fields_of_both_gateway_versions() {
    let server = ApiFixture::start();

    let response = server.try_call("/v3/kv/range", "{}");

    assert_eq!(response.status, 400);
    let message = "etcdserver: key is not provided";
    assert_eq!(response.body, json!({"error": message, "code": 3, "message": message}));
}

#[test]
fn rejects_get_as_unimplemented() {
    let server = ApiFixture::start();

    let response = server.get("/v3/kv/range");

    assert_eq!(response.status, 501);
    assert_eq!(response.json()["code"], 12);
}

#[test]
fn limits_the_decoded_size_of_a_request_like_etcd() {
    let server = ApiFixture::start();

    // 2304 KiB are 2,359,296 bytes, which exceeds etcd's limit of 2 MiB for a gRPC message.
    let too_large = json!({"key": b64(b"a"), "value": b64(&vec![0; 2304 << 10])});
    let response = server.try_call("/v3/kv/put", too_large);
    // The gateway maps gRPC's RESOURCE_EXHAUSTED to this status.
    assert_eq!(response.status, 429);
    let message = response.body["message"].as_str().unwrap();
    assert_contains(message, "grpc: received message larger than max (2359");

    // This is just below the limit of 1.5 MiB, but larger than that in base64.
    server.call("/v3/kv/put", json!({"key": b64(b"a"), "value": b64(&vec![0; 1_572_600])}));
}

#[test]
fn rejects_deeply_nested_requests_without_overflowing_the_stack() {
    let server = ApiFixture::start();
    let open_txn = r#"{"success":[{"request_txn":"#;

    let nested_arrays = format!(r#"{{"key":"YQ==","x":{}"#, "[".repeat(100_000));
    assert_eq!(server.try_call("/v3/kv/range", nested_arrays).status, 400);
    assert_eq!(server.try_call("/v3/kv/txn", open_txn.repeat(5_000)).status, 400);

    // This request is well-formed, but transactions may only be nested 16 levels deep.
    let valid_json = open_txn.repeat(30) + "{}" + &"}]}".repeat(30);
    let response = server.try_call("/v3/kv/txn", valid_json);
    assert_eq!(response.status, 400);
    assert_eq!(response.body["message"], "etcdserver: too many operations in txn request");

    server.call("/v3/kv/range", json!({"key": b64(b"a")}));
}

#[test]
fn the_limit_on_transaction_operations_is_configurable() {
    let server =
        ApiFixture::with_options(solder_api::Options { txn_ops_max: 2, ..Default::default() });
    let range = json!({"request_range": {"key": b64(b"a")}});

    assert_eq!(server.try_call("/v3/kv/txn", json!({"success": [range, range]})).status, 200);
    assert_eq!(
        server.try_call("/v3/kv/txn", json!({"success": [range, range, range]})).status,
        400
    );
}

#[test]
fn redirects_to_the_canonical_path_and_keeps_the_query() {
    let server = ApiFixture::start();

    for (path, location) in [("/v3//kv/range?x=1", "/v3/kv/range?x=1"), ("/v3", "/v3/")] {
        let response = server.get(path);
        assert_eq!(response.status, 301);
        assert_eq!(response.header("location"), Some(location));
    }
}

/// The metrics after the requests of the test below: two valid puts, one invalid put, one delete,
/// and one stream with two watches.
const EXPECTED_SAMPLES: &[&str] = &[
    r#"grpc_server_started_total{grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 3"#,
    r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 2"#,
    r#"grpc_server_handled_total{grpc_code="InvalidArgument",grpc_method="Put",grpc_service="etcdserverpb.KV",grpc_type="unary"} 1"#,
    r#"grpc_server_started_total{grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"} 1"#,
    "etcd_server_has_leader 1",
    "etcd_debugging_mvcc_current_revision 4",
    "etcd_debugging_mvcc_keys_total 1",
    "etcd_debugging_mvcc_watcher_total 2",
    "etcd_debugging_mvcc_watch_stream_total 1",
    "etcd_debugging_mvcc_slow_watcher_total 0",
    "etcd_debugging_mvcc_pending_events_total 0",
];

/// Metrics whose exact values vary.
const POSITIVE_METRICS: &[&str] = &[
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_server_quota_backend_bytes",
    "process_resident_memory_bytes",
    "etcd_network_client_grpc_received_bytes_total",
    "etcd_network_client_grpc_sent_bytes_total",
];

#[test]
fn metrics_count_requests_keys_and_watches() {
    let server = ApiFixture::start();
    server.put("a", "");
    assert_eq!(server.try_call("/v3/kv/put", "{}").status, 400);
    server.put("b", "");
    server.call("/v3/kv/deleterange", json!({"key": b64(b"b")}));
    let mut stream = server.watch(&[
        json!({"create_request": {"key": b64(b"a")}}),
        json!({"create_request": {"key": b64(b"b")}}),
    ]);
    // Wait for the confirmation of each watch, so that the metrics count both watches.
    stream.message();
    stream.message();

    let metrics = server.get("/metrics");

    prometheus::check(metrics.text());
    assert_eq!(metrics.header("content-type"), Some("text/plain; version=0.0.4; charset=utf-8"));
    for sample in EXPECTED_SAMPLES {
        assert_contains(metrics.text(), &format!("\n{sample}\n"));
    }
    for name in POSITIVE_METRICS {
        assert!(server.metric(name).expect(name) > 0.0, "{name}");
    }
}
