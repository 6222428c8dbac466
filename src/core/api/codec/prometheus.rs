//! Writes metrics in the Prometheus text format.
//!
//! Each metric has a description, followed by one sample for each combination of its labels:
//!
//! ```text
//! # HELP requests_total The number of requests.
//! # TYPE requests_total counter
//! requests_total{method="Put"} 7
//! ```

use std::fmt::{Display, Write};
use std::time::Duration;

use solder_base::types::Histogram;

/// A response body in the Prometheus text format.
pub struct MetricsWriter(pub(crate) String);

const INFALLIBLE: &str = "writing to a String cannot fail";

/// Writes a list of metrics, each given as `kind "name" = value, "help";`. `kind` is a method of
/// [`MetricsWriter`], such as `gauge` or `counters`.
#[macro_export]
macro_rules! metrics {
    ($writer:ident, $($kind:ident $name:literal = $value:expr, $help:literal;)*) => {
        $($writer.$kind($name, $help, $value);)*
    };
}
pub use metrics;

impl MetricsWriter {
    /// Writes a metric that has one sample and no labels.
    fn single(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.describe(name, kind, help);
        writeln!(self.0, "{name} {value}").expect(INFALLIBLE);
    }

    /// Writes the description that precedes the samples of a metric.
    pub(crate) fn describe(&mut self, name: &str, kind: &str, help: &str) {
        writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}").expect(INFALLIBLE);
    }

    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.single(name, "gauge", help, value);
    }

    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.single(name, "counter", help, value);
    }

    pub(crate) fn histogram<const FIRST_US: u64, const BUCKETS: usize>(
        &mut self,
        name: &str,
        help: &str,
        histogram: &Histogram<FIRST_US, BUCKETS>,
    ) {
        self.describe(name, "histogram", help);
        self.buckets(name, "", histogram.buckets(), histogram.count(), histogram.sum());
    }

    /// Writes the samples of a histogram. `label` is empty, or ends with a comma: `method="Put",`.
    /// `buckets` has the upper bounds and cumulative counts, without the infinite bucket.
    pub(crate) fn buckets(
        &mut self,
        name: &str,
        label: &str,
        buckets: impl Iterator<Item = (Duration, u64)>,
        count: u64,
        sum: Duration,
    ) {
        for (bound, count) in buckets {
            let bound_s = seconds(bound);
            writeln!(self.0, "{name}_bucket{{{label}le=\"{bound_s}\"}} {count}").expect(INFALLIBLE);
        }
        writeln!(self.0, "{name}_bucket{{{label}le=\"+Inf\"}} {count}").expect(INFALLIBLE);

        let labels = match label.strip_suffix(',') {
            Some(label) => format!("{{{label}}}"),
            None => String::new(),
        };
        let sum_s = seconds(sum);
        writeln!(self.0, "{name}_sum{labels} {sum_s}").expect(INFALLIBLE);
        writeln!(self.0, "{name}_count{labels} {count}").expect(INFALLIBLE);
    }

    /// Writes the samples of one metric, given as pairs of labels and value. The labels must
    /// already be formatted and escaped, without braces: `method="Put"`.
    pub(crate) fn samples(
        &mut self,
        name: &str,
        values: impl IntoIterator<Item = (String, impl Display)>,
    ) {
        for (labels, value) in values {
            writeln!(self.0, "{name}{{{labels}}} {value}").expect(INFALLIBLE);
        }
    }

    pub fn gauges(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (String, impl Display)>,
    ) {
        self.describe(name, "gauge", help);
        self.samples(name, values);
    }

    pub(crate) fn counters(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (String, u64)>,
    ) {
        self.describe(name, "counter", help);
        self.samples(name, values);
    }
}

/// Escapes the value of a label.
pub fn escape(label: &str) -> String {
    label.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// Converts to seconds that print in the shortest exact form: 0.001, 8.192.
pub(crate) fn seconds(time: Duration) -> f64 {
    // One rounding, not two: 1.6384 and not 1.6383999999999999.
    time.as_nanos() as f64 / 1e9
}
