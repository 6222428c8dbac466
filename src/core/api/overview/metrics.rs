//! The [`ClusterStatus`] as Prometheus metrics, so that they show whatever `solder status` shows.
//!
//! Only voters export them. A status costs a request to every member, and has a series for every
//! board, so exporting it from all boards would cost the square of the cluster's size. There are
//! few voters, but enough that the metrics survive the loss of the leader or of the quorum.
//!
//! Labels hold names and states. They never hold a condition's details, which may quote a URL with
//! a secret or the value of a key.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::BoxedLocal;
use solder_base::signal::within;
use solder_base::time_slice::TimeSlice;
use solder_client::rpc::Condition;
use solder_cluster::auth::Need;
use solder_service_runtime::{Query, SingletonState};

use super::collect::complete_status;
use crate::Api;
use crate::auth::Caller;
use crate::codec::prometheus::{MetricsWriter, escape, metrics};
use crate::status::{
    BoardState, BoardStatus, Cause, Causes, ClusterStatus, DeviceProblem, InstanceState,
    InstanceStatus, Voters,
};

/// The time for the store, after a request to a leader that has just failed. The sum is far below
/// Prometheus's default scrape timeout of 10 seconds.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// Any client can create subjects by writing keys, so these two limit the size of a response.
const SERIES_PER_METRIC_MAX: usize = 1000;
const LABEL_CHARS_MAX: usize = 200;

// The states of each kind of subject, from worst to best.
const SEVERITIES: &[&str] = &["error", "warning", "info"];
const BOARD_STATES: &[&str] = &["offline", "warning", "unknown", "good"];
const DEVICE_STATES: &[&str] =
    &["offline", "failed", "limit-ignored", "kept-off", "throttled", "waiting", "good"];
const SERVICE_STATES: &[&str] = &["unhealthy", "offline", "drained", "healthy"];
const SINGLETON_STATES: &[&str] = &["stopped", "unknown", "running"];

/// Returns the metrics of the whole cluster, as far as `caller` may see them in `solder status`.
pub(crate) async fn cluster_metrics(api: &Api, caller: &Caller) -> MetricsWriter {
    let mut page = MetricsWriter(String::new());
    if api.options.discovery.standalone || api.member.maintenance().status().is_learner {
        return page;
    }

    let status = read_status(api, caller).await;
    metrics! { page,
        gauge "solder_cluster_status_available" = u8::from(status.is_some()), "Whether this response has the other metrics of the cluster. 0 while the board starts or is stuck, or if the client has to log in.";
    }

    if let Some(status) = status {
        write_status(&mut page, &status).await;
    }
    page
}

async fn read_status(api: &Api, caller: &Caller) -> Option<ClusterStatus> {
    api.require(caller, Need::Authenticated).await.ok()?;
    if api.member.health().replay_status().is_some() {
        return None;
    }

    api.overview.scraped.notify();
    let polls_peers = false;
    let timeout = api.member.call_timeouts().details + STORE_TIMEOUT;
    within(timeout, complete_status(api, caller, polls_peers)).await?.ok()
}

/// After each scrape, makes the checks that wait for other machines. The next scrape reports their
/// results. Runs until it is dropped.
pub fn poll_after_scrapes(api: Rc<Api>) -> BoxedLocal<()> {
    Box::pin(async move {
        loop {
            api.overview.scraped.notified().await;

            // A board that is cut off from the cluster probes the instances that it lists.
            if !api.member.health().is_current()
                && let Err(error) = Box::pin(api.catalog.list(&Query::default())).await
            {
                log::debug!("cannot probe the services: {error}");
            }
            if let Some(poll) = api.overview.peers.poll(&api.member) {
                poll.await;
            }
        }
    })
}

/// The metrics of a missing part are omitted, because a count of zero would be wrong.
async fn write_status(page: &mut MetricsWriter, status: &ClusterStatus) {
    let mut slice = TimeSlice::start();
    write_conditions(page, &status.conditions);
    write_consequences(page, status);
    slice.yield_if_over().await;
    write_boards(page, &status.boards);
    if status.devices.is_some() {
        write_devices(page, status);
        slice.yield_if_over().await;
    }
    if let Some(instances) = &status.services {
        write_services(page, instances, &status.boards);
        slice.yield_if_over().await;
    }
    if let Some(singletons) = &status.singletons {
        write_singletons(page, singletons);
    }
}

fn write_conditions(page: &mut MetricsWriter, conditions: &[Condition]) {
    let mut tally = Tally::new("severity", SEVERITIES);
    for condition in conditions {
        tally.add(
            &condition.severity,
            &[("code", &condition.code), ("subject", &condition.subject)],
        );
    }

    metrics! { page,
        gauges "solder_cluster_condition" = tally.series(), "1 for each condition in the cluster's status.";
        gauges "solder_cluster_conditions" = tally.counts(), "The number of conditions of each severity.";
    }
}

fn write_consequences(page: &mut MetricsWriter, status: &ClusterStatus) {
    let causes = Causes::of(status);

    let mut series = BTreeSet::new();
    for condition in status.conditions.iter().filter(|condition| condition.needs_attention()) {
        let cause = match causes.root_of(condition) {
            Some(Cause::Condition(cause)) if cause.needs_attention() => cause.subject.as_str(),
            Some(Cause::AwaitedValue) => "",
            _ => continue,
        };
        let Condition { code, subject, .. } = condition;
        series.insert(format_labels(&[("cause", cause), ("code", code), ("subject", subject)]));
    }

    let series = series.into_iter().take(SERIES_PER_METRIC_MAX).map(|labels| (labels, 1_u8));
    metrics! { page,
        gauges "solder_cluster_consequence" = series, "1 for each condition that another problem explains. The cause is that problem's subject, or empty while a sensor waits for a value.";
    }
}

fn write_boards(page: &mut MetricsWriter, boards: &[BoardStatus]) {
    let mut tally = Tally::new("state", BOARD_STATES);
    for board in boards {
        let state = match board.state {
            BoardState::Offline => "offline",
            BoardState::Warning => "warning",
            BoardState::Unknown => "unknown",
            BoardState::Good => "good",
        };
        let role = board.role.as_str();
        tally.add(state, &[("board", &board.name), ("id", &board.id), ("role", role)]);
    }

    metrics! { page,
        gauges "solder_cluster_board_state" = tally.series(), "1 for each board. The state is 'good', 'warning', 'offline' or 'unknown'.";
        gauges "solder_cluster_boards" = tally.counts(), "The number of boards in each state.";
        gauge "solder_cluster_spare_voters" = Voters::of(boards).spare(), "How many more voters may fail before writes stop. Negative without a quorum.";
    }
}

fn write_devices(page: &mut MetricsWriter, status: &ClusterStatus) {
    let mut tally = Tally::new("state", DEVICE_STATES);
    for (device, problems) in status.device_problems() {
        let state = match problems.first() {
            Some(DeviceProblem::BoardOffline | DeviceProblem::OutOfDate) => "offline",
            Some(DeviceProblem::Failed) => "failed",
            Some(DeviceProblem::LimitIgnored) => "limit-ignored",
            Some(DeviceProblem::KeptOff) => "kept-off",
            Some(DeviceProblem::Throttled) => "throttled",
            Some(DeviceProblem::AwaitsValue) => "waiting",
            None => "good",
        };
        tally.add(state, &[("board", &device.board), ("device", &device.name)]);
    }

    metrics! { page,
        gauges "solder_cluster_device_state" = tally.series(), "1 for each device. The state is 'good', 'waiting' (for a value), 'throttled', 'kept-off', 'limit-ignored', 'failed' or 'offline'.";
        gauges "solder_cluster_devices" = tally.counts(), "The number of devices in each state.";
    }
}

fn write_services(page: &mut MetricsWriter, instances: &[InstanceStatus], boards: &[BoardStatus]) {
    let mut tally = Tally::new("state", SERVICE_STATES);
    for instance in instances {
        let state = match instance.state(boards) {
            InstanceState::Drained(_) => "drained",
            InstanceState::Offline => "offline",
            InstanceState::Unhealthy(_) => "unhealthy",
            InstanceState::Healthy => "healthy",
        };
        let InstanceStatus { board, id, service, .. } = instance;
        tally.add(state, &[("board", board), ("id", id), ("service", service)]);
    }

    metrics! { page,
        gauges "solder_cluster_service_state" = tally.series(), "1 for each service instance. The state is 'healthy', 'drained', 'offline' or 'unhealthy'.";
        gauges "solder_cluster_services" = tally.counts(), "The number of service instances in each state.";
    }
}

fn write_singletons(page: &mut MetricsWriter, singletons: &[SingletonState]) {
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

/// Collects subjects of one kind by state, for two metrics: a series for each subject, and a count
/// for each state.
struct Tally {
    state_label: &'static str,
    /// From worst to best.
    states: &'static [&'static str],
    counts: Vec<u64>,
    /// The labels of each series, after the position of its state in `states`. A set, because
    /// Prometheus rejects a series that occurs twice.
    series: BTreeSet<(usize, String)>,
}

impl Tally {
    fn new(state_label: &'static str, states: &'static [&'static str]) -> Tally {
        Tally { state_label, states, counts: vec![0; states.len()], series: BTreeSet::new() }
    }

    /// Adds a subject. A state that only a newer member knows has a series, but no count.
    fn add(&mut self, state: &str, labels: &[(&str, &str)]) {
        let position = self.states.iter().position(|known| *known == state);
        if let Some(position) = position {
            self.counts[position] += 1;
        }

        let mut labels = labels.to_vec();
        labels.push((self.state_label, state));
        labels.sort_unstable();
        self.series.insert((position.unwrap_or(0), format_labels(&labels)));

        // Beyond the limit, the subjects in the best state lose their series first.
        if self.series.len() > SERIES_PER_METRIC_MAX {
            self.series.pop_last();
        }
    }

    fn series(&self) -> impl Iterator<Item = (String, u8)> {
        self.series.iter().map(|(_, labels)| (labels.clone(), 1))
    }

    fn counts(&self) -> impl Iterator<Item = (String, u64)> {
        let labels = self.states.iter().map(|state| format_labels(&[(self.state_label, state)]));
        labels.zip(self.counts.iter().copied())
    }
}

fn format_labels(labels: &[(&str, &str)]) -> String {
    let mut pairs = Vec::with_capacity(labels.len());
    for (name, value) in labels {
        let value: String = value.chars().take(LABEL_CHARS_MAX).collect();
        pairs.push(format!("{name}=\"{}\"", escape(&value)));
    }
    pairs.join(",")
}
