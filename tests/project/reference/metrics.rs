//! Generates `docs/reference/metrics.md`, with one table for each group of metrics. The test fails
//! if the page differs, and `UPDATE_GOLDENFILES=1` rewrites it.

use super::assert_page_is_current;
use super::markdown::{code, code_list, plain_text_to_markdown, table, with_full_stop};
use super::metric_source::metrics_in_source;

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
const METRIC_GROUPS: [Group; 7] = [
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
            `etcd_server_learner_promote_failures` appears after the first failure. \
            [Some of etcd's metrics](etcd.md#metrics) differ or are missing.",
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
    Group {
        prefix: "os_fd_",
        title: "File descriptors",
        introduction: "These are etcd's names for `process_max_fds` and `process_open_fds`.",
    },
];

#[test]
fn metrics_page_is_up_to_date() {
    let mut blocks = vec!["# Metrics".to_owned(), INTRODUCTION.to_owned()];
    let mut remaining = metrics_in_source();
    for group in METRIC_GROUPS {
        let mut rows = Vec::new();
        for (name, metric) in remaining.iter().filter(|(name, _)| name.starts_with(group.prefix)) {
            let help = with_full_stop(&plain_text_to_markdown(&metric.help));
            rows.push([code(name), metric.kind.to_owned(), code_list(metric.labels), help]);
        }
        remaining.retain(|name, _| !name.starts_with(group.prefix));

        blocks.push(format!("## {}", group.title));
        blocks.push(group.introduction.to_owned());
        blocks.push(table(["Name", "Type", "Labels", "Description"], rows));
    }

    assert!(remaining.is_empty(), "no entry of METRIC_GROUPS matches {:?}", remaining.keys());
    assert_page_is_current("metrics", "the rows of metrics! in the api folders of src", &blocks);
}

/// Returns whether a line of code has a string that starts like the name of a metric.
pub(super) fn has_metric_name(line: &str) -> bool {
    METRIC_GROUPS.iter().any(|group| line.contains(&format!("\"{}", group.prefix)))
}
