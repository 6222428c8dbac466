//! The states of all service instances and singletons, as Prometheus metrics.

use solder_api::codec::prometheus::MetricsWriter;
use solder_api::metrics;
use solder_api::overview::metrics::Tally;
use solder_api::status::BoardStatus;
use solder_service_runtime::SingletonState;

use super::InstanceStatus;

// The states of each kind of subject, from worst to best.
const SERVICE_STATES: &[&str] = &["unhealthy", "offline", "drained", "healthy"];
const SINGLETON_STATES: &[&str] = &["stopped", "unknown", "running"];

pub(super) fn write_services(
    page: &mut MetricsWriter,
    instances: &[InstanceStatus],
    boards: &[BoardStatus],
) {
    let mut tally = Tally::new("state", SERVICE_STATES);
    for instance in instances {
        let state = instance.state(boards).name();
        let InstanceStatus { board, id, service, .. } = instance;
        tally.add(state, &[("board", board), ("id", id), ("service", service)]);
    }

    metrics! { page,
        gauges "solder_cluster_service_state" = tally.series(), "1 for each service instance. The state is 'healthy', 'drained', 'offline' or 'unhealthy'.";
        gauges "solder_cluster_services" = tally.counts(), "The number of service instances in each state.";
    }
}

pub(super) fn write_singletons(page: &mut MetricsWriter, singletons: &[SingletonState]) {
    let mut tally = Tally::new("state", SINGLETON_STATES);
    for singleton in singletons {
        let state = if singleton.is_unknown {
            "unknown"
        } else if singleton.is_running {
            "running"
        } else {
            "stopped"
        };
        let holder = singleton.holder.as_deref().unwrap_or_default();
        tally.add(state, &[("board", holder), ("unit", &singleton.unit)]);
    }

    metrics! { page,
        gauges "solder_cluster_singleton_state" = tally.series(), "1 for each singleton, with the board that holds it. The state is 'running', 'stopped', or 'unknown' on a board that is cut off from the cluster.";
        gauges "solder_cluster_singletons" = tally.counts(), "The number of singletons in each state.";
    }
}
