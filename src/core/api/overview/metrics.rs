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
use solder_auth::Need;
use solder_base::signal::within;
use solder_base::time_slice::TimeSlice;
use solder_client::rpc::Condition;

use super::collect::complete_status;
use crate::Api;
use crate::auth::Caller;
use crate::codec::prometheus::{MetricsWriter, escape, metrics};
use crate::status::{BoardState, Cause, Causes, ClusterStatus};

/// The time for the store, after a request to a leader that has just failed. The sum is far below
/// Prometheus's default scrape timeout of 10 seconds.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// Any client can create subjects by writing keys, so these two limit the size of a response.
const SERIES_PER_METRIC_MAX: usize = 1000;
const LABEL_CHARS_MAX: usize = 200;

// The states of each kind of subject, from worst to best.
const SEVERITIES: &[&str] = &["error", "warning", "info"];
const BOARD_STATES: &[&str] = &["offline", "warning", "unknown", "good"];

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

            for extension in &api.extensions {
                extension.after_scrape(&api).await;
            }
            if let Some(poll) = api.overview.peers.poll(&api.member) {
                poll.await;
            }
        }
    })
}

async fn write_status(page: &mut MetricsWriter, status: &ClusterStatus) {
    let mut slice = TimeSlice::start();
    write_conditions(page, &status.conditions);
    write_consequences(page, status);
    slice.yield_if_over().await;
    write_boards(page, status);
    for part in &status.parts {
        part.write_metrics(status, page);
        slice.yield_if_over().await;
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

fn write_boards(page: &mut MetricsWriter, status: &ClusterStatus) {
    let mut tally = Tally::new("state", BOARD_STATES);
    for board in &status.boards {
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
        gauge "solder_cluster_spare_voters" = status.failover().spare, "How many more voters may fail before writes stop. Negative without a quorum.";
    }
}

/// Collects subjects of one kind by state, for two metrics: a series for each subject, and a count
/// for each state.
pub struct Tally {
    state_label: &'static str,
    /// From worst to best.
    states: &'static [&'static str],
    counts: Vec<u64>,
    /// The labels of each series, after the position of its state in `states`. A set, because
    /// Prometheus rejects a series that occurs twice.
    series: BTreeSet<(usize, String)>,
}

impl Tally {
    pub fn new(state_label: &'static str, states: &'static [&'static str]) -> Tally {
        Tally { state_label, states, counts: vec![0; states.len()], series: BTreeSet::new() }
    }

    /// Adds a subject. A state that only a newer member knows has a series, but no count.
    pub fn add(&mut self, state: &str, labels: &[(&str, &str)]) {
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

    pub fn series(&self) -> impl Iterator<Item = (String, u8)> {
        self.series.iter().map(|(_, labels)| (labels.clone(), 1))
    }

    pub fn counts(&self) -> impl Iterator<Item = (String, u64)> {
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
