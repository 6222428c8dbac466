//! The metrics `solder_cluster_*` include names that users choose, such as those of services. These
//! tests check that their labels are valid, limited in size and number, and reveal no secrets.
//!
//! Each test starts the single member `m0`, and fakes its status by writing the keys that boards
//! would write. A *condition* is a problem that `solder status` reports.

use serde_json::json;
use solder_auth::AccessUrl;
use test_support::client::b64;
use test_support::cluster::Cluster;
use test_support::require;

use crate::cluster::helpers::metrics::{Metrics, wait_for_metric};

/// Each error includes the secret "hunter2".
fn report_five_errors_with_secret(cluster: &Cluster, long_host: &str) {
    // Three long-running commands fail. The first two have the same host, and must share a series.
    let prefix = solder_base::types::TASK_ERRORS_PREFIX;
    let special_host = "a\"b\\c\nd";
    for (host, task) in [(special_host, "render"), (special_host, "mirror"), (long_host, "render")]
    {
        cluster.put(0, &format!("{prefix}{host}/{task}"), "http://x/?token=hunter2 failed");
    }

    // A service fails its health check.
    let instance = json!({ "port": 80, "healthy": false, "error": "/health?token=hunter2: 500" });
    cluster.put(0, "services/shop/m0", &instance.to_string());

    // A singleton fails. That is a systemd unit that runs on one board at a time.
    cluster.put(0, "singleton/.boards/pump.service/m0", "hunter2");
}

#[test]
fn labels_are_escaped_shortened_and_unique_and_omit_error_details() {
    require::solder();
    let cluster = Cluster::single_member(&[]);

    let long_host = "é".repeat(500);
    report_five_errors_with_secret(&cluster, &long_host);

    let metrics =
        wait_for_metric(&cluster, 0, r#"solder_cluster_conditions{severity="error"}"#, 5.0);

    // These series are a sample. The singleton runs nowhere, so its `board` is empty.
    for series in [
        r#"solder_cluster_condition{code="task-failed",severity="error",subject="on a\"b\\c\nd"}"#,
        r#"solder_cluster_condition{code="service-down",severity="error",subject="shop on m0"}"#,
        r#"solder_cluster_service_state{board="m0",id="shop",service="shop",state="unhealthy"}"#,
        r#"solder_cluster_singleton_state{board="",state="stopped",unit="pump.service"}"#,
    ] {
        assert_eq!(
            metrics.value(series),
            Some(1.0),
            "{series} in {:#?}",
            metrics.lines_starting_with("solder_")
        );
    }
    assert!(!metrics.text.contains("hunter2"));
    assert!(!metrics.text.contains(&long_host));
}

#[test]
#[ignore = "slow"]
fn unhealthy_services_keep_their_series_when_the_limit_is_exceeded() {
    require::solder();
    let cluster = Cluster::single_member(&[]);

    // 1100 healthy services exceed the limit of 1000 series. The unhealthy service sorts last. A
    // service's value may be a plain address, which counts as healthy, or JSON.
    for batch in 0..11 {
        let mut puts = Vec::new();
        for number in 0..100 {
            let key = b64(format!("services/s{batch}-{number}/m0").as_bytes());
            puts.push(json!({"request_put": {"key": key, "value": b64(b"127.0.0.1:80")}}));
        }
        cluster.call(0, "/v3/kv/txn", &json!({"success": puts}));
    }
    cluster.put(0, "services/zoo/m0", r#"{"port":80,"healthy":false}"#);

    let metrics =
        wait_for_metric(&cluster, 0, r#"solder_cluster_services{state="healthy"}"#, 1100.0);

    let series = metrics.lines_starting_with("solder_cluster_service_state");
    assert_eq!(series.len(), 1000);
    assert!(series.iter().any(|line| line.contains("\"zoo\"")));
}

#[test]
fn client_sees_only_the_metrics_of_keys_that_it_may_read() {
    require::solder();
    let cluster = Cluster::single_member(&[]);
    for service in ["shop", "vault"] {
        cluster.put(0, &format!("services/{service}/m0"), r#"{"port":80,"healthy":false}"#);
    }

    // Enable authentication, with an access token that covers only the service `shop`.
    cluster.call(0, "/v3/auth/user/add", &json!({ "name": "root", "password": "secret" }));
    cluster.call(0, "/v3/auth/user/grant", &json!({ "user": "root", "role": "root" }));
    let request = json!({ "name": "shop", "prefix": b64(b"services/shop/") });
    let access = cluster.call(0, "/v3/cluster/access", &request);
    cluster.call(0, "/v3/auth/enable", &json!({}));

    // A client that has not logged in learns only that the cluster's status is unavailable.
    let anonymous = Metrics::scrape(&cluster, 0);
    assert_eq!(
        anonymous.lines_starting_with("solder_cluster_"),
        ["solder_cluster_status_available 0"]
    );

    let url = AccessUrl::parse(access["url"].as_str().unwrap()).unwrap();
    let headers = [("Authorization".to_owned(), format!("Bearer {}", url.credential.to_token()))];
    let limited = Metrics::scrape_with_headers(&cluster, 0, &headers);
    assert_eq!(limited.value(r#"solder_cluster_services{state="unhealthy"}"#), Some(1.0));
    assert!(!limited.text.contains("vault"));
    // The token may not read the keys under `singleton/`, so even the counts of those units are
    // omitted, instead of being reported as zero.
    assert_eq!(limited.lines_starting_with("solder_cluster_singletons"), Vec::<&str>::new());
}
