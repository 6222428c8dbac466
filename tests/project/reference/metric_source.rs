//! Finds the definition of every metric in the server's source code, because no single server
//! exports them all. Each metric is one row of the `metrics!` macro:
//!
//! ```text
//! gauge "name" = value, "Help.";
//! ```

use std::collections::BTreeMap;

use super::metrics::has_metric_name;
use crate::project::files::sources_without_tests;

/// The labels of each metric that has any. The server formats them at run time, so
/// `labels_match_a_running_cluster` verifies this table.
pub(super) const LABELS: [(&str, &[&str]); 36] = [
    ("etcd_cluster_version", &["cluster_version"]),
    ("etcd_network_active_peers", &["Local", "Remote"]),
    ("etcd_network_peer_received_bytes_total", &["From"]),
    ("etcd_network_peer_received_failures_total", &["From"]),
    ("etcd_network_peer_round_trip_time_seconds", &["To"]),
    ("etcd_network_peer_sent_bytes_total", &["To"]),
    ("etcd_network_peer_sent_failures_total", &["To"]),
    ("etcd_server_client_requests_total", &["client_api_version", "type"]),
    ("etcd_server_healthcheck", &["name", "type"]),
    ("etcd_server_healthchecks_total", &["name", "status", "type"]),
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
    ("solder_cluster_consequence", &["cause", "code", "subject"]),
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

pub(super) struct Metric {
    pub(super) kind: &'static str,
    pub(super) labels: &'static [&'static str],
    pub(super) help: String,
}

/// Returns the metrics by name. Fails if the source has a metric outside a row of `metrics!`,
/// because the page would lack it.
pub(super) fn metrics_in_source() -> BTreeMap<String, Metric> {
    let mut metrics = BTreeMap::new();
    let dirs = ["src/core/api", "src/devices/api", "src/services/api"];
    for (path, code) in dirs.into_iter().flat_map(sources_without_tests) {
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
    let is_plural = method.ends_with('s');
    let singular = method.trim_end_matches('s');
    let kind =
        ["counter", "gauge", "histogram"].into_iter().find(|kind| singular.ends_with(kind))?;

    let labels = BTreeMap::from(LABELS).remove(name).unwrap_or_default();
    assert_eq!(is_plural, !labels.is_empty(), "correct the entry for {name} in LABELS");
    Some((name.to_owned(), Metric { kind, labels, help: help.to_owned() }))
}

/// Returns whether a line writes a metric with a method of `MetricsWriter`.
fn calls_writer(line: &str) -> bool {
    let calls = ["gauge(", "gauges(", "counter(", "counters(", "histogram(", "describe("];
    // A helper of `metrics!` may pass on the name that it was given.
    let is_helper = line.contains("(name, ") || line.contains("fn ");
    !is_helper && calls.iter().any(|call| line.contains(call))
}
