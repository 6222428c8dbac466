//! The metrics that show the cluster's status, and those that etcd's alerts depend on.
//!
//! Every voter exports the status of the whole cluster as `solder_cluster_*`. A *condition* is a
//! problem that `solder status` reports. `solder_cluster_condition` has a series for each, and
//! `solder_cluster_conditions` (plural) counts them by severity.
//!
//! The members are real server processes, with indexes 0, 1, ... and names `m0`, `m1`, ... Some
//! tests fake a board's status by writing the keys that the board would write. The suite can also
//! run against a real etcd, where `skip_on_etcd` skips these tests.

use serde_json::json;
use solder_node::access::AccessUrl;
use test_support::client::b64;
use test_support::cluster::Cluster;
use test_support::program::skip_on_etcd;
use test_support::wait::until;

use crate::cluster::helpers::metrics::{Metrics, wait_for_metric};
use crate::cluster::helpers::requests::{elements, get, post};

/// Returns how often the member with index `member` has failed to send to the member with ID `to`.
fn send_failures(cluster: &Cluster, member: usize, to: u64) -> f64 {
    let series = format!("etcd_network_peer_sent_failures_total{{To=\"{to:x}\"}}");
    Metrics::scrape(cluster, member).value(&series).unwrap()
}

/// Waits for two more failures, which shows that the counter keeps rising.
#[track_caller]
fn wait_for_send_failures(cluster: &Cluster, member: usize, to: u64) {
    let before = send_failures(cluster, member, to);
    until("the send failures rise", || send_failures(cluster, member, to) >= before + 2.0);
}

#[test]
fn every_voter_reports_a_dead_learner_until_it_is_removed() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    let (learner, id) = cluster.join_learner();
    until("the learner has published its name", || cluster.member_ids(0).contains_key("m3"));
    wait_for_metric(&cluster, 0, r#"solder_cluster_boards{state="offline"}"#, 0.0);
    // A learner does not export the cluster's status.
    assert_eq!(
        Metrics::scrape(&cluster, learner).lines_starting_with("solder_cluster_"),
        Vec::<&str>::new()
    );

    cluster.kill(learner);

    let offline =
        r#"solder_cluster_condition{code="board-offline",severity="warning",subject="m3"}"#;
    let state = format!(
        r#"solder_cluster_board_state{{board="m3",id="{id:x}",role="learner",state="offline"}}"#
    );
    for voter in 0..3 {
        let metrics = wait_for_metric(&cluster, voter, offline, 1.0);
        assert_eq!(metrics.value(&state), Some(1.0), "{metrics:?}");
    }
    // Spare voters are those that may still fail before writes stop. A learner does not count.
    wait_for_metric(&cluster, 0, "solder_cluster_spare_voters", 1.0);
    wait_for_send_failures(&cluster, cluster.leader_among(&[0, 1, 2]), id);

    cluster.call(0, "/v3/cluster/member/remove", &json!({ "ID": id.to_string() }));
    until("the learner's series disappear", || {
        !Metrics::scrape(&cluster, 0).text.contains("\"m3\"")
    });
}

#[test]
fn a_follower_counts_send_failures_to_a_dead_voter() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    // Member 1 is then a follower, and killing member 2 causes no election.
    cluster.move_leader_to(0);
    let id = cluster.id(2);

    cluster.kill(2);

    wait_for_send_failures(&cluster, 1, id);
    wait_for_metric(&cluster, 1, "solder_cluster_spare_voters", 0.0);
}

#[test]
fn reports_a_lost_quorum_while_the_other_voters_are_frozen() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    // Member 0 is then a follower that loses its leader.
    cluster.move_leader_to(1);

    cluster.pause(1);
    cluster.pause(2);

    let no_quorum =
        r#"solder_cluster_condition{code="no-quorum",severity="error",subject="cluster"}"#;
    wait_for_metric(&cluster, 0, no_quorum, 1.0);
    // A negative value means that the quorum is lost. Here it lacks one voter.
    wait_for_metric(&cluster, 0, "solder_cluster_spare_voters", -1.0);
    // Even without a quorum, the endpoint for Prometheus's service discovery lists all boards.
    let targets = get(cluster.address(0), "/prometheus/boards").ok();
    assert_eq!(elements(&targets).len(), 3, "{targets}");

    cluster.spawn_or_resume_all();
    wait_for_metric(&cluster, 0, r#"solder_cluster_conditions{severity="error"}"#, 0.0);
}

#[test]
fn labels_are_escaped_shortened_and_unique_and_omit_error_details() {
    if skip_on_etcd() {
        return;
    }
    let cluster = Cluster::single_member(&[]);

    // Report five errors that all include the secret "hunter2": three of long-running commands (by
    // host and task), one of a service, and one of a singleton, a systemd unit that runs on one
    // board. The first two have the same host, and must share one series.
    let prefix = solder_edge::services::TASK_ERRORS_PREFIX;
    let long_host = "é".repeat(500);
    for host_and_task in ["a\"b\\c\nd/render", "a\"b\\c\nd/mirror", &format!("{long_host}/render")]
    {
        cluster.put(0, &format!("{prefix}{host_and_task}"), "http://x/?token=hunter2 failed");
    }
    let instance = json!({ "port": 80, "healthy": false, "error": "/health?token=hunter2: 500" });
    cluster.put(0, "services/shop/m0", &instance.to_string());
    cluster.put(0, "singleton/.boards/pump.service/m0", "hunter2");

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
fn unhealthy_services_keep_their_series_when_the_limit_is_exceeded() {
    if skip_on_etcd() {
        return;
    }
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
    if skip_on_etcd() {
        return;
    }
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

const COMPACT: &str = r#"grpc_method="Compact",grpc_service="etcdserverpb.KV",grpc_type="unary""#;
const LOCK: &str = r#"grpc_method="Lock",grpc_service="v3lockpb.Lock",grpc_type="unary""#;

/// Returns the series that counts the responses of a method with this gRPC code.
fn handled(code: &str, method_labels: &str) -> String {
    format!(r#"grpc_server_handled_total{{grpc_code="{code}",{method_labels}}}"#)
}

/// Returns the series that counts the latency samples of a method.
fn measured(method_labels: &str) -> String {
    format!("grpc_server_handling_seconds_count{{{method_labels}}}")
}

/// A lock request may wait for any time, so its duration would distort the latency alerts.
#[test]
fn request_counters_start_at_zero_and_latency_excludes_locks() {
    if skip_on_etcd() {
        return;
    }
    let cluster = Cluster::single_member(&[]);

    let metrics = Metrics::scrape(&cluster, 0);
    for series in [handled("Unavailable", COMPACT), handled("OK", LOCK), measured(COMPACT)] {
        assert_eq!(metrics.value(&series), Some(0.0), "{series}");
    }

    // This revision is in the future, so the compaction fails with `OutOfRange`.
    post(cluster.address(0), "/v3/kv/compaction", &json!({"revision": "999"}));
    cluster.call(0, "/v3/lock/lock", &json!({ "name": b64(b"lock") }));

    let metrics = Metrics::scrape(&cluster, 0);
    assert_eq!(metrics.value(&handled("OutOfRange", COMPACT)), Some(1.0));
    assert_eq!(metrics.value(&measured(COMPACT)), Some(1.0));
    assert_eq!(metrics.value(&handled("OK", LOCK)), Some(1.0));
    assert_eq!(metrics.value(&handled("Unavailable", LOCK)), Some(0.0));
    assert_eq!(metrics.value(&measured(LOCK)), Some(0.0));
}
