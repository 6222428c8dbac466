//! Reads a member's Prometheus metrics. A *series* is a metric's name with its labels.

use test_support::http::Request;
use test_support::program::is_etcd;
use test_support::{Cluster, prometheus, wait};

use super::requests;

/// A response of `/metrics`.
#[derive(Debug)]
pub(crate) struct Metrics {
    pub(crate) text: String,
}

impl Metrics {
    #[track_caller]
    pub(crate) fn scrape(cluster: &Cluster, member: usize) -> Metrics {
        Metrics::scrape_with_headers(cluster, member, &[])
    }

    /// Also checks that Solder's response is valid in Prometheus's text format.
    #[track_caller]
    pub(crate) fn scrape_with_headers(
        cluster: &Cluster,
        member: usize,
        headers: &[(String, String)],
    ) -> Metrics {
        let request = Request { headers, ..Request::get("/metrics") };
        let response = requests::send(cluster.address(member), &request);
        assert_eq!(response.status, 200, "{}", response.text);

        if !is_etcd() {
            prometheus::check(&response.text);
        }
        Metrics { text: response.text }
    }

    pub(crate) fn value(&self, series: &str) -> Option<f64> {
        prometheus::value(&self.text, series)
    }

    pub(crate) fn lines_starting_with(&self, prefix: &str) -> Vec<&str> {
        self.text.lines().filter(|line| line.starts_with(prefix)).collect()
    }
}

/// Waits until the series has this value, and returns all metrics of that moment.
#[track_caller]
pub(crate) fn wait_for_metric(
    cluster: &Cluster,
    member: usize,
    series: &str,
    expected: f64,
) -> Metrics {
    wait::until_ok(wait::TIMEOUT, || {
        let metrics = Metrics::scrape(cluster, member);
        if metrics.value(series) == Some(expected) {
            return Ok(metrics);
        }
        Err(format!("{series} is not {expected} in {:#?}", metrics.lines_starting_with("solder_")))
    })
}
