//! The overview as Prometheus metrics, so that they show whatever `solder status` shows.
//!
//! Only voters export them. An overview costs a request to every member, and has a series for every
//! board, so exporting it from all boards would cost the square of the cluster's size. There are
//! few voters, but enough that the metrics survive the loss of the leader or of the quorum.
//!
//! Labels hold names and states. They never hold a condition's details, which may quote a URL with
//! a secret or the value of a key.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::BoxedLocal;
use serde_json::Value;
use solder_base::signal::within;
use solder_base::time_slice::TimeSlice;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::{
    DEVICE_FAILED, DEVICE_THROTTLED, LIMIT_BROKEN, LIMIT_IGNORED, LIMIT_UNKNOWN, OUTPUT_BLOCKED,
};
use solder_cluster::auth::Need;
use solder_services::Query;

use super::service_conditions::InstanceState;
use super::summary::{Voters, conditions_of, is_on_offline_board, items, text};
use super::{Api, Caller, collect};
use crate::codec::prometheus::{MetricsWriter, escape, metrics};

/// Longer than a request to a leader that has just failed, and far below Prometheus's default
/// scrape timeout of 10 seconds.
const COLLECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Any client can create subjects by writing keys, so these two limit the size of a response.
const SERIES_PER_METRIC_MAX: usize = 1000;
const LABEL_CHARS_MAX: usize = 200;

// The states of each kind of subject, from worst to best.
const SEVERITIES: &[&str] = &["error", "warning", "info"];
const BOARD_STATES: &[&str] = &["offline", "warning", "unknown", "good"];
const DEVICE_STATES: &[&str] =
    &["offline", "failed", "limit-ignored", "kept-off", "throttled", "good"];
const SERVICE_STATES: &[&str] = &["unhealthy", "offline", "drained", "healthy"];
const SINGLETON_STATES: &[&str] = &["stopped", "running"];

/// Returns the metrics of the whole cluster, as far as `caller` may see them in `solder status`.
pub(crate) async fn cluster_metrics(api: &Api, caller: &Caller) -> MetricsWriter {
    let mut page = MetricsWriter(String::new());
    if api.options.discovery.standalone || api.member.maintenance().status().is_learner {
        return page;
    }

    let overview = read_overview(api, caller).await;
    metrics! { page,
        gauge "solder_cluster_status_available" = u8::from(overview.is_some()), "Whether this response has the other metrics of the cluster. 0 while the board starts or is stuck, or if the client has to log in.";
    }

    if let Some(overview) = overview {
        write_overview(&mut page, &overview).await;
    }
    page
}

async fn read_overview(api: &Api, caller: &Caller) -> Option<Value> {
    api.require(caller, Need::Authenticated).await.ok()?;
    if api.member.health().replay_status().is_some() {
        return None;
    }

    api.overview.scraped.notify();
    let polls_peers = false;
    within(COLLECT_TIMEOUT, collect(api, caller, polls_peers)).await?.ok()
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

/// A part of the overview is null if the client may not read it. Its metrics are then omitted,
/// because a count of zero would be wrong.
async fn write_overview(page: &mut MetricsWriter, overview: &Value) {
    let conditions = conditions_of(overview);
    let boards = items(&overview["boards"]);

    let mut slice = TimeSlice::start();
    write_conditions(page, &conditions);
    write_boards(page, boards);
    if let Some(devices) = overview["devices"].as_array() {
        write_devices(page, devices, boards, &conditions);
        slice.yield_if_over().await;
    }
    if let Some(instances) = overview["services"].as_array() {
        write_services(page, instances, boards);
        slice.yield_if_over().await;
    }
    if let Some(singletons) = overview["singletons"].as_array() {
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

fn write_boards(page: &mut MetricsWriter, boards: &[Value]) {
    let mut tally = Tally::new("state", BOARD_STATES);
    for board in boards {
        let state = match text(&board["state"]) {
            "away" => "offline",
            "awaited" => "unknown",
            state => state,
        };
        let name = text(&board["name"]);
        let role = text(&board["role"]);
        tally.add(state, &[("board", name), ("id", text(&board["id"])), ("role", role)]);
    }

    metrics! { page,
        gauges "solder_cluster_board_state" = tally.series(), "1 for each board. The state is 'good', 'warning', 'offline' or 'unknown'.";
        gauges "solder_cluster_boards" = tally.counts(), "The number of boards in each state.";
        gauge "solder_cluster_spare_voters" = Voters::of(boards).spare(), "How many more voters may fail before writes stop. Negative without a quorum.";
    }
}

fn write_devices(
    page: &mut MetricsWriter,
    devices: &[Value],
    boards: &[Value],
    conditions: &[Condition],
) {
    let mut by_subject: BTreeMap<&str, Vec<&Condition>> = BTreeMap::new();
    for condition in conditions {
        by_subject.entry(&condition.subject).or_default().push(condition);
    }

    // A removed device is listed without a state if it still has rules.
    let mut tally = Tally::new("state", DEVICE_STATES);
    for item in devices.iter().filter(|item| !item["device"].is_null()) {
        let board = text(&item["board"]);
        let name = text(&item["name"]);

        let state = if is_on_offline_board(item, boards) || item["device"]["health"] == "away" {
            "offline"
        } else {
            let found = by_subject.get(format!("{board}/{name}").as_str());
            device_state(found.map_or(&[], Vec::as_slice))
        };
        tally.add(state, &[("board", board), ("device", name)]);
    }

    metrics! { page,
        gauges "solder_cluster_device_state" = tally.series(), "1 for each device. The state is 'good', 'throttled', 'kept-off', 'limit-ignored', 'failed' or 'offline'.";
        gauges "solder_cluster_devices" = tally.counts(), "The number of devices in each state.";
    }
}

/// Returns the state of a device on an online board, from the device's conditions.
fn device_state(conditions: &[&Condition]) -> &'static str {
    let has = |code| conditions.iter().any(|condition| condition.is(code));

    if has(DEVICE_FAILED) {
        "failed"
    } else if has(LIMIT_IGNORED) {
        "limit-ignored"
    } else if has(OUTPUT_BLOCKED) || has(LIMIT_UNKNOWN) || has(LIMIT_BROKEN) {
        "kept-off"
    } else if has(DEVICE_THROTTLED) {
        "throttled"
    } else {
        "good"
    }
}

fn write_services(page: &mut MetricsWriter, instances: &[Value], boards: &[Value]) {
    let mut tally = Tally::new("state", SERVICE_STATES);
    for item in instances {
        let state = match InstanceState::of(item, boards) {
            InstanceState::Drained(_) => "drained",
            InstanceState::Offline => "offline",
            InstanceState::Unhealthy => "unhealthy",
            InstanceState::Healthy => "healthy",
        };
        let board = text(&item["board"]);
        let service = text(&item["service"]);
        tally.add(state, &[("board", board), ("id", text(&item["id"])), ("service", service)]);
    }

    metrics! { page,
        gauges "solder_cluster_service_state" = tally.series(), "1 for each service instance. The state is 'healthy', 'drained', 'offline' or 'unhealthy'.";
        gauges "solder_cluster_services" = tally.counts(), "The number of service instances in each state.";
    }
}

fn write_singletons(page: &mut MetricsWriter, singletons: &[Value]) {
    let mut tally = Tally::new("state", SINGLETON_STATES);
    for singleton in singletons {
        let state = if singleton["is_running"] == true { "running" } else { "stopped" };
        let holder = text(&singleton["holder"]);
        tally.add(state, &[("board", holder), ("unit", text(&singleton["unit"]))]);
    }

    metrics! { page,
        gauges "solder_cluster_singleton_state" = tally.series(), "1 for each singleton, with the board that holds it. The state is 'running' or 'stopped'.";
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
