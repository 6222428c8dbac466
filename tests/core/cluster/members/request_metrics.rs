//! The metrics that count and time requests, which etcd's alerts depend on. They have the names and
//! labels of gRPC, also for requests that arrive as JSON.

use serde_json::json;
use test_support::client::b64;
use test_support::cluster::Cluster;
use test_support::require;

use crate::cluster::helpers::metrics::Metrics;
use crate::cluster::helpers::requests::post;

const COMPACT_LABELS: &str =
    r#"grpc_method="Compact",grpc_service="etcdserverpb.KV",grpc_type="unary""#;

const LOCK_LABELS: &str = r#"grpc_method="Lock",grpc_service="v3lockpb.Lock",grpc_type="unary""#;

/// Returns the series that counts the responses of a method with this gRPC code.
fn responses_series(code: &str, method_labels: &str) -> String {
    format!(r#"grpc_server_handled_total{{grpc_code="{code}",{method_labels}}}"#)
}

/// Returns the series that counts the latency samples of a method.
fn latency_series(method_labels: &str) -> String {
    format!("grpc_server_handling_seconds_count{{{method_labels}}}")
}

/// A lock request may wait for any time, so its duration would distort the latency alerts.
#[test]
fn request_counters_start_at_zero_and_latency_excludes_locks() {
    require::solder();
    let cluster = Cluster::single_member(&[]);

    let metrics = Metrics::scrape(&cluster, 0);
    for series in [
        responses_series("Unavailable", COMPACT_LABELS),
        responses_series("OK", LOCK_LABELS),
        latency_series(COMPACT_LABELS),
    ] {
        assert_eq!(metrics.value(&series), Some(0.0), "{series}");
    }

    // This revision is in the future, so the compaction fails with `OutOfRange`.
    post(cluster.address(0), "/v3/kv/compaction", &json!({"revision": "999"}));
    cluster.call(0, "/v3/lock/lock", &json!({ "name": b64(b"lock") }));

    let metrics = Metrics::scrape(&cluster, 0);
    assert_eq!(metrics.value(&responses_series("OutOfRange", COMPACT_LABELS)), Some(1.0));
    assert_eq!(metrics.value(&latency_series(COMPACT_LABELS)), Some(1.0));
    assert_eq!(metrics.value(&responses_series("OK", LOCK_LABELS)), Some(1.0));
    assert_eq!(metrics.value(&responses_series("Unavailable", LOCK_LABELS)), Some(0.0));
    assert_eq!(metrics.value(&latency_series(LOCK_LABELS)), Some(0.0));
}
