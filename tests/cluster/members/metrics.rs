//! The metrics that show the cluster's status, and those that etcd's alerts depend on.
//! `conditions` checks that each fault has a series while it lasts.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rustix::process::Signal;
use serde_json::json;
use solder_node::access::AccessUrl;
use test_support::cluster::Cluster;
use test_support::http::Request;
use test_support::program::skip_on_etcd;
use test_support::prometheus;
use test_support::wait::{TIMEOUT, until, until_ok};

use super::{ask, post};

/// A valid response of `/metrics`.
#[derive(Debug)]
struct Page(String);

impl Page {
    fn scrape(cluster: &Cluster, member: usize) -> Page {
        Page::request(cluster, member, &Request::get("/metrics"))
    }

    fn request(cluster: &Cluster, member: usize, request: &Request<'_>) -> Page {
        let (status, body) = ask(cluster.address(member), request);
        assert_eq!(status, 200, "{body}");

        let text = body.as_str().expect("text");
        prometheus::check(text);
        Page(text.to_owned())
    }

    fn value(&self, series: &str) -> Option<f64> {
        self.0.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
    }

    fn lines(&self, prefix: &str) -> Vec<&str> {
        self.0.lines().filter(|line| line.starts_with(prefix)).collect()
    }
}

#[track_caller]
fn wait_for_value(cluster: &Cluster, member: usize, series: &str, expected: f64) -> Page {
    until_ok(TIMEOUT, || {
        let page = Page::scrape(cluster, member);
        if page.value(series) == Some(expected) {
            Ok(page)
        } else {
            Err(format!("{series} is not {expected} in {:#?}", page.lines("solder_")))
        }
    })
}

fn send_failures(cluster: &Cluster, member: usize, to: u64) -> f64 {
    let series = format!("etcd_network_peer_sent_failures_total{{To=\"{to:x}\"}}");
    Page::scrape(cluster, member).value(&series).expect("a series for each peer")
}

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
    wait_for_value(&cluster, 0, r#"solder_cluster_boards{state="offline"}"#, 0.0);
    assert_eq!(Page::scrape(&cluster, learner).lines("solder_cluster_"), [""; 0]);

    cluster.kill(learner);

    let offline =
        r#"solder_cluster_condition{code="board-offline",severity="warning",subject="m3"}"#;
    let state = format!(
        r#"solder_cluster_board_state{{board="m3",id="{id:x}",role="learner",state="offline"}}"#
    );
    for voter in 0..3 {
        let page = wait_for_value(&cluster, voter, offline, 1.0);
        assert_eq!(page.value(&state), Some(1.0), "{page:?}");
    }
    wait_for_value(&cluster, 0, "solder_cluster_spare_voters", 1.0);
    wait_for_send_failures(&cluster, cluster.leader_among(&[0, 1, 2]), id);

    cluster.call(0, "/v3/cluster/member/remove", &json!({ "ID": id.to_string() }));
    until("its series are gone", || !Page::scrape(&cluster, 0).0.contains("\"m3\""));
}

#[test]
fn a_follower_counts_send_failures_to_a_dead_voter() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    cluster.move_leader_to(0);
    let id = cluster.id(2);

    cluster.kill(2);

    wait_for_send_failures(&cluster, 1, id);
    wait_for_value(&cluster, 1, "solder_cluster_spare_voters", 0.0);
}

#[test]
fn reports_a_lost_quorum_while_the_other_voters_are_frozen() {
    if skip_on_etcd() {
        return;
    }
    let mut cluster = Cluster::with_voters(3);
    cluster.move_leader_to(1);

    cluster.signal(1, Signal::STOP);
    cluster.signal(2, Signal::STOP);

    let no_quorum =
        r#"solder_cluster_condition{code="no-quorum",severity="error",subject="cluster"}"#;
    wait_for_value(&cluster, 0, no_quorum, 1.0);
    wait_for_value(&cluster, 0, "solder_cluster_spare_voters", -1.0);
    let (status, targets) = super::get(cluster.address(0), "/prometheus/boards");
    assert_eq!((status, targets.as_array().map(Vec::len)), (200, Some(3)), "{targets}");

    cluster.resume_all();
    wait_for_value(&cluster, 0, r#"solder_cluster_conditions{severity="error"}"#, 0.0);
}

#[test]
fn labels_hold_any_name_once_and_no_details() {
    if skip_on_etcd() {
        return;
    }
    let cluster = Cluster::single_member(&[]);
    let prefix = solder_edge::services::TASK_ERRORS_PREFIX;
    let long_host = "é".repeat(500);
    for host_and_task in ["a\"b\\c\nd/render", "a\"b\\c\nd/mirror", &format!("{long_host}/render")]
    {
        cluster.put(0, &format!("{prefix}{host_and_task}"), "http://x/?token=hunter2 failed");
    }
    let instance = json!({ "port": 80, "healthy": false, "error": "/health?token=hunter2: 500" });
    cluster.put(0, "services/shop/m0", &instance.to_string());
    cluster.put(0, "singleton/.boards/pump.service/m0", "hunter2");

    let page = wait_for_value(&cluster, 0, r#"solder_cluster_conditions{severity="error"}"#, 5.0);

    for series in [
        r#"solder_cluster_condition{code="task-failed",severity="error",subject="on a\"b\\c\nd"}"#,
        r#"solder_cluster_condition{code="service-down",severity="error",subject="shop on m0"}"#,
        r#"solder_cluster_service_state{board="m0",id="shop",service="shop",state="unhealthy"}"#,
        r#"solder_cluster_singleton_state{board="",state="stopped",unit="pump.service"}"#,
    ] {
        assert_eq!(page.value(series), Some(1.0), "{series} in {:#?}", page.lines("solder_"));
    }
    assert!(!page.0.contains("hunter2"));
    assert!(!page.0.contains(&long_host));
}

#[test]
fn problems_keep_their_series_among_too_many_subjects() {
    if skip_on_etcd() {
        return;
    }
    let cluster = Cluster::single_member(&[]);
    for batch in 0..11 {
        let puts = (0..100).map(|number| {
            let key = STANDARD.encode(format!("services/s{batch}-{number}/m0"));
            json!({ "request_put": { "key": key, "value": STANDARD.encode("127.0.0.1:80") } })
        });
        cluster.call(0, "/v3/kv/txn", &json!({ "success": Vec::from_iter(puts) }));
    }
    cluster.put(0, "services/zoo/m0", r#"{"port":80,"healthy":false}"#);

    let page = wait_for_value(&cluster, 0, r#"solder_cluster_services{state="healthy"}"#, 1100.0);

    let series = page.lines("solder_cluster_service_state");
    assert_eq!(series.len(), 1000);
    assert!(series.iter().any(|line| line.contains("\"zoo\"")));
}

#[test]
fn a_client_sees_only_what_its_status_shows() {
    if skip_on_etcd() {
        return;
    }
    let cluster = Cluster::single_member(&[]);
    for service in ["shop", "vault"] {
        cluster.put(0, &format!("services/{service}/m0"), r#"{"port":80,"healthy":false}"#);
    }
    cluster.call(0, "/v3/auth/user/add", &json!({ "name": "root", "password": "secret" }));
    cluster.call(0, "/v3/auth/user/grant", &json!({ "user": "root", "role": "root" }));
    let request = json!({ "name": "shop", "prefix": STANDARD.encode("services/shop/") });
    let access = cluster.call(0, "/v3/cluster/access", &request);
    cluster.call(0, "/v3/auth/enable", &json!({}));

    let anonymous = Page::scrape(&cluster, 0);
    assert_eq!(anonymous.lines("solder_cluster_"), ["solder_cluster_status_available 0"]);

    let url = AccessUrl::parse(access["url"].as_str().expect("a URL")).expect("an access URL");
    let headers = [("Authorization".to_owned(), format!("Bearer {}", url.credential.to_token()))];
    let limited =
        Page::request(&cluster, 0, &Request { headers: &headers, ..Request::get("/metrics") });
    assert_eq!(limited.value(r#"solder_cluster_services{state="unhealthy"}"#), Some(1.0));
    assert!(!limited.0.contains("vault"));
    assert_eq!(limited.lines("solder_cluster_singletons"), [""; 0]);
}

#[test]
fn request_series_start_at_zero_and_measure_no_wait_for_a_lock() {
    if skip_on_etcd() {
        return;
    }
    let cluster = Cluster::single_member(&[]);
    let compact = r#"grpc_method="Compact",grpc_service="etcdserverpb.KV",grpc_type="unary""#;
    let lock = r#"grpc_method="Lock",grpc_service="v3lockpb.Lock",grpc_type="unary""#;
    let handled = |code: &str, method: &str| {
        format!("grpc_server_handled_total{{grpc_code=\"{code}\",{method}}}")
    };
    let measured = |method: &str| format!("grpc_server_handling_seconds_count{{{method}}}");

    let page = Page::scrape(&cluster, 0);
    for series in [handled("Unavailable", compact), handled("OK", lock), measured(compact)] {
        assert_eq!(page.value(&series), Some(0.0), "{series}");
    }

    post(cluster.address(0), "/v3/kv/compaction", r#"{"revision":"999"}"#);
    cluster.call(0, "/v3/lock/lock", &json!({ "name": "YQ==" }));

    let page = Page::scrape(&cluster, 0);
    assert_eq!(page.value(&handled("OutOfRange", compact)), Some(1.0));
    assert_eq!(page.value(&measured(compact)), Some(1.0));
    assert_eq!(page.value(&handled("OK", lock)), Some(1.0));
    assert_eq!(page.value(&handled("Unavailable", lock)), Some(0.0));
    assert_eq!(page.value(&measured(lock)), Some(0.0));
}
