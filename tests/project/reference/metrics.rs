//! Generates `docs/reference/metrics.md`, and compares it with the metrics of a running cluster.
//!
//! No server exports every metric, so the page is generated from the source code, where each metric
//! is one row of the `metrics!` macro: `gauge "name" = value, "Help.";`.
//!
//! `assert_page` fails if the page in the repository differs, and `UPDATE_GOLDENFILES=1` rewrites
//! the page. A condition is a problem or state that `solder status` reports.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use serde_json::json;
use test_support::http::{Connection, Request};
use test_support::server::free_address;
use test_support::{Cluster, Server, wait};

use super::assert_page;
use super::markdown::{code, code_list, from_plain_text, sentence, table};
use crate::project::files::sources_without_tests;

const INTRODUCTION: &str = "Each board serves these metrics at \
    [`/metrics`](http.md#health-version-and-metrics), in the Prometheus text format. A histogram \
    has the usual `_bucket`, `_sum` and `_count` series.";

/// A section of the page, with the metrics whose names start with `prefix`.
struct Group {
    prefix: &'static str,
    title: &'static str,
    introduction: &'static str,
}

/// A metric belongs to the first group that matches.
const METRIC_GROUPS: [Group; 6] = [
    Group {
        prefix: "solder_device_",
        title: "Devices",
        introduction: "A board with [devices](../use/devices.md#states) exports these metrics for \
            its own devices.",
    },
    Group {
        prefix: "solder_cluster_",
        title: "Cluster status",
        introduction: "These metrics show what `solder status` shows. Every voter exports them \
            for the whole cluster, so remove the duplicates with `max without \
            (instance)`. A client gets only the subjects that it may read. Each metric \
            has at most 1000 series, problems first, and a label has at most 200 \
            characters. The counts include all subjects.",
    },
    Group {
        prefix: "solder_",
        title: "Solder",
        introduction: "A metric is absent while its value is unknown. For example, the [wear \
            forecast](../operate/storage.md#wear) needs `--card-endurance` and a day \
            of measurements.",
    },
    Group {
        prefix: "etcd_",
        title: "etcd",
        introduction: "These metrics have etcd's names and meanings, so dashboards for etcd work. \
            A board without peers omits the metrics about peers, and a peer has \
            round-trip times only after the board has contacted it. \
            `etcd_server_learner_promote_failures` appears after the first failure.",
    },
    Group {
        prefix: "grpc_server_",
        title: "Requests",
        introduction: "These metrics count the calls of etcd's API, over both gRPC and HTTP. The \
            methods of the KV, Lease and Watch services have all their series from the \
            start. Until its first call, any other method has no histogram, and no \
            code but `OK`.",
    },
    Group {
        prefix: "process_",
        title: "Process",
        introduction: "These are Prometheus's standard process metrics.",
    },
];

/// The labels of each metric that has any. The server formats them at run time, so
/// `labels_match_a_running_cluster` verifies this table.
const LABELS: [(&str, &[&str]); 32] = [
    ("etcd_cluster_version", &["cluster_version"]),
    ("etcd_network_active_peers", &["Local", "Remote"]),
    ("etcd_network_peer_received_bytes_total", &["From"]),
    ("etcd_network_peer_received_failures_total", &["From"]),
    ("etcd_network_peer_round_trip_time_seconds", &["To"]),
    ("etcd_network_peer_sent_bytes_total", &["To"]),
    ("etcd_network_peer_sent_failures_total", &["To"]),
    ("etcd_server_id", &["server_id"]),
    ("etcd_server_learner_promote_failures", &["Reason"]),
    ("etcd_server_version", &["server_version"]),
    ("grpc_server_handled_total", &["grpc_code", "grpc_method", "grpc_service", "grpc_type"]),
    ("grpc_server_handling_seconds", &["grpc_method", "grpc_service", "grpc_type"]),
    ("grpc_server_started_total", &["grpc_method", "grpc_service", "grpc_type"]),
    ("solder_board_info", &["arch", "model"]),
    ("solder_build_info", &["version"]),
    ("solder_cluster_board_state", &["board", "id", "role", "state"]),
    ("solder_cluster_boards", &["state"]),
    ("solder_cluster_condition", &["code", "severity", "subject"]),
    ("solder_cluster_conditions", &["severity"]),
    ("solder_cluster_device_state", &["board", "device", "state"]),
    ("solder_cluster_devices", &["state"]),
    ("solder_cluster_service_state", &["board", "id", "service", "state"]),
    ("solder_cluster_services", &["state"]),
    ("solder_cluster_singleton_state", &["board", "state", "unit"]),
    ("solder_cluster_singletons", &["state"]),
    ("solder_condition", &["code", "severity", "subject"]),
    ("solder_device_state", &["board", "device", "unit"]),
    ("solder_device_up", &["board", "device", "unit"]),
    ("solder_device_value", &["board", "device", "unit"]),
    ("solder_member_behind_entries", &["member", "source"]),
    ("solder_member_position_age_seconds", &["member", "source"]),
    ("solder_source", &["source"]),
];

struct Metric {
    kind: &'static str,
    labels: &'static [&'static str],
    help: String,
}

#[test]
fn metrics_page_is_up_to_date() {
    let mut blocks = vec!["# Metrics".to_owned(), INTRODUCTION.to_owned()];
    let mut remaining = metrics_in_source();
    for group in METRIC_GROUPS {
        let mut rows = Vec::new();
        for (name, metric) in remaining.iter().filter(|(name, _)| name.starts_with(group.prefix)) {
            let help = sentence(&from_plain_text(&metric.help));
            rows.push([code(name), metric.kind.to_owned(), code_list(metric.labels), help]);
        }
        remaining.retain(|name, _| !name.starts_with(group.prefix));

        blocks.push(format!("## {}", group.title));
        blocks.push(group.introduction.to_owned());
        blocks.push(table(["Name", "Type", "Labels", "Description"], rows));
    }

    assert!(remaining.is_empty(), "no entry of METRIC_GROUPS matches {:?}", remaining.keys());
    assert_page("metrics", "the rows of metrics! in src/server", &blocks);
}

/// Returns the metrics by name. Fails if the source has a metric outside a row of `metrics!`,
/// because the page would lack it.
fn metrics_in_source() -> BTreeMap<String, Metric> {
    let mut metrics = BTreeMap::new();
    for (path, code) in sources_without_tests("src/server") {
        let uses_writer = code.contains("MetricsWriter") && !path.ends_with("codec/prometheus.rs");
        for line in code.lines().filter(|line| !line.trim_start().starts_with("//")) {
            if let Some((name, metric)) = parse_row(line) {
                assert!(metrics.insert(name, metric).is_none(), "duplicate metric: {line}");
            } else if has_metric_name(line) || (uses_writer && calls_writer(line)) {
                panic!("{}: write this as a one-line row of metrics!: {line}", path.display());
            }
        }
    }
    metrics
}

/// Parses a row of `metrics!`. A metric with labels has a plural method, such as `gauges`.
fn parse_row(line: &str) -> Option<(String, Metric)> {
    let (method, rest) = line.trim().split_once(" \"")?;
    let (name, rest) = rest.split_once("\" = ")?;
    let (_, help) = rest.strip_suffix("\";")?.rsplit_once(", \"")?;
    let kinds = ["counter", "gauge", "histogram"];
    let kind = kinds.into_iter().find(|kind| method.trim_end_matches('s').ends_with(kind))?;

    let labels = BTreeMap::from(LABELS).remove(name).unwrap_or_default();
    assert_eq!(method.ends_with('s'), !labels.is_empty(), "correct the entry for {name} in LABELS");
    Some((name.to_owned(), Metric { kind, labels, help: help.to_owned() }))
}

fn has_metric_name(line: &str) -> bool {
    METRIC_GROUPS.iter().any(|group| line.contains(&format!("\"{}", group.prefix)))
}

/// Returns whether a line writes a metric with a method of `MetricsWriter`.
fn calls_writer(line: &str) -> bool {
    let calls = ["gauge(", "gauges(", "counter(", "counters(", "histogram(", "describe("];
    // A helper of `metrics!` may pass on the name that it was given.
    let is_helper = line.contains("(name, ") || line.contains("fn ");
    !is_helper && calls.iter().any(|call| line.contains(call))
}

#[test]
fn labels_match_a_running_cluster() {
    let mut cluster = start_cluster_with_labelled_metrics();
    let metrics = metrics_in_source();
    let mut unseen: BTreeSet<String> = LABELS.iter().map(|(name, _)| (*name).to_owned()).collect();

    // A healthy cluster exports every metric with labels, except `solder_condition`.
    wait::until_ok(wait::TIMEOUT, || {
        for server in &cluster.boards {
            unseen = &unseen - &scrape_and_check(server, &metrics);
        }
        if unseen.iter().all(|name| name == "solder_condition") {
            Ok(())
        } else {
            Err(unseen.clone())
        }
    });

    // With one of two voters gone, the quorum is lost, which raises a condition.
    cluster.kill("shed");
    wait::until("solder_condition is exported", || {
        unseen = &unseen - &scrape_and_check(cluster.server("hall"), &metrics);
        unseen.is_empty()
    });
}

/// Starts two voters, with everything that is needed for each labelled metric to have a sample:
/// GPIO devices, a registered service, a singleton (a systemd unit that runs on one board at a
/// time) and a failed promotion.
fn start_cluster_with_labelled_metrics() -> Cluster {
    let mut cluster = Cluster::named(&["hall", "shed"]);
    let config = cluster.scratch.path().join("solder.toml");
    let devices = "gpio = 'simulated'\n\
                   [devices.lamp]\nline = 'GPIO17'\ndirection = 'output'\n\
                   [devices.meter]\nline = 'GPIO27'\ncounter = true\n";
    fs::write(&config, devices).unwrap();
    cluster.flags.push(format!("--config-file={}", config.display()));
    let cluster = cluster.bootstrap();

    // This fails, because the member is a voter already.
    let promote = json!({ "ID": cluster.id("hall").to_string() });
    cluster.server("hall").client().call("/v3/cluster/member/promote", &promote).unwrap_err();

    // These keys register the service `web` and the singleton `pump.service` for the board `hall`.
    cluster.put("hall", "services/web/hall", &free_address().to_string());
    cluster.put("hall", "singleton/.boards/pump.service/hall", "");
    cluster
}

/// Checks the help, type and labels of each metric that a server exports. Returns the names of the
/// metrics that have a sample.
fn scrape_and_check(server: &Server, metrics: &BTreeMap<String, Metric>) -> BTreeSet<String> {
    let mut connection = Connection::open(server.address()).unwrap();
    let response = connection.call(&Request::get("/metrics")).unwrap();

    let mut sampled = BTreeSet::new();
    // Each metric has a HELP line, a TYPE line, and then its samples.
    let mut name = "";
    for line in response.text().lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            name = rest.split(' ').next().unwrap();
            let metric = metrics.get(name).unwrap_or_else(|| panic!("the reference lacks {name}"));
            assert_eq!(rest, format!("{name} {}", metric.help));
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            assert_eq!(rest, format!("{name} {}", metrics[name].kind));
        } else {
            assert_eq!(label_names(line), metrics[name].labels, "{line}");
            sampled.insert(name.to_owned());
        }
    }
    sampled
}

/// Returns `a` and `b` for `name{a="1",b="2"} 3`. Omits `le`, the bound of a histogram's bucket.
fn label_names(sample: &str) -> Vec<&str> {
    let Some((_, pairs)) = sample.split_once('{') else { return Vec::new() };
    let pairs = pairs.split("\",").filter_map(|pair| pair.split_once('='));
    pairs.map(|(name, _value)| name).filter(|name| *name != "le").collect()
}
