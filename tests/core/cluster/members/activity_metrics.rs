//! etcd's metrics that count operations, clients and health checks, and the size of the database.

use serde_json::json;
use test_support::client::b64;
use test_support::http::Request;
use test_support::{Cluster, require};

use crate::cluster::helpers::metrics::Metrics;
use crate::cluster::helpers::requests::{get, next_message, open_watch, post, send};

#[test]
fn counts_operations_and_health_checks() {
    let cluster = Cluster::single_member(&[]);
    let address = cluster.address(0);
    let key = json!({"key": b64(b"a")});

    let mut watch = open_watch(address, &key);
    post(address, "/v3/kv/put", &key).ok();
    next_message(&mut watch);

    let put = json!({"request_put": {"key": b64(b"b")}});
    let delete = json!({"request_delete_range": {"key": b64(b"c")}});
    post(address, "/v3/kv/txn", &json!({"success": [put, delete]})).ok();
    post(address, "/v3/lease/grant", &json!({"ID": 1, "TTL": 300})).ok();
    post(address, "/v3/lease/keepalive", &json!({"ID": 1})).ok();
    post(address, "/v3/lease/revoke", &json!({"ID": 1})).ok();

    get(address, "/livez");
    let alarm = json!({"action": "ACTIVATE", "alarm": "NOSPACE", "memberID": 1});
    post(address, "/v3/maintenance/alarm", &alarm).ok();
    get(address, "/health");

    let metrics = Metrics::scrape(&cluster, 0);
    for (series, expected) in [
        ("etcd_mvcc_put_total", 2.0),
        ("etcd_mvcc_delete_total", 1.0),
        ("etcd_mvcc_txn_total", 1.0),
        ("etcd_debugging_mvcc_events_total", 1.0),
        ("etcd_debugging_lease_granted_total", 1.0),
        ("etcd_debugging_lease_renewed_total", 1.0),
        ("etcd_debugging_lease_revoked_total", 1.0),
        ("etcd_debugging_server_lease_expired_total", 0.0),
        ("etcd_server_health_failures", 1.0),
        (r#"etcd_server_healthcheck{name="serializable_read",type="livez"}"#, 1.0),
    ] {
        assert_eq!(metrics.value(series), Some(expected), "{series}");
    }
}

#[test]
fn counts_requests_by_known_client_versions() {
    require::solder();
    let cluster = Cluster::single_member(&[]);

    for version in ["3.5", "invented"] {
        let headers = &[("Grpc-Metadata-client-api-version".to_owned(), version.to_owned())];
        let request = Request { headers, ..Request::post("/v3/maintenance/status", b"{}") };
        send(cluster.address(0), &request).ok();
    }

    let metrics = Metrics::scrape(&cluster, 0);
    let series = r#"etcd_server_client_requests_total{client_api_version="3.5",type="unary"}"#;
    assert_eq!(metrics.value(series), Some(1.0));
    assert!(!metrics.text.contains("invented"));
}

#[test]
fn database_size_includes_changes_that_are_not_flushed() {
    require::solder();
    let cluster = Cluster::single_member(&[]);

    cluster.put(0, "key", &"x".repeat(200_000));

    let metrics = Metrics::scrape(&cluster, 0);
    let in_use = metrics.value("etcd_mvcc_db_total_size_in_use_in_bytes");
    assert!(in_use > Some(200_000.0), "{in_use:?}");
    assert!(metrics.value("etcd_mvcc_db_total_size_in_bytes") >= in_use);
}
