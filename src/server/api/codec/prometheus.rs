//! Writes metrics in the Prometheus text format.

use std::fmt::{Display, Write};
use std::time::Duration;

use solder_base::types::Histogram;

/// A response body in the Prometheus text format.
pub(crate) struct MetricsWriter(pub(crate) String);

/// Writing to a `String` cannot fail.
const INFALLIBLE: &str = "writing to a String cannot fail";

/// Writes metrics: kind, name, value or values, and help.
macro_rules! metrics {
    ($page:ident, $($kind:ident $name:literal = $value:expr, $help:literal;)*) => {
        $($page.$kind($name, $help, $value);)*
    };
}
pub(crate) use metrics;

impl MetricsWriter {
    fn single(&mut self, name: &str, kind: &str, help: &str, value: impl Display) {
        self.describe(name, kind, help);
        writeln!(self.0, "{name} {value}").expect(INFALLIBLE);
    }

    pub(crate) fn describe(&mut self, name: &str, kind: &str, help: &str) {
        writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}").expect(INFALLIBLE);
    }

    pub(crate) fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.single(name, "gauge", help, value);
    }

    pub(crate) fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.single(name, "counter", help, value);
    }

    pub(crate) fn histogram<const FIRST_US: u64, const BUCKETS: usize>(
        &mut self,
        name: &str,
        help: &str,
        histogram: &Histogram<FIRST_US, BUCKETS>,
    ) {
        self.describe(name, "histogram", help);
        self.buckets(name, "", histogram);
    }

    /// `label` is empty, or ends with a comma.
    pub(crate) fn buckets<const FIRST_US: u64, const BUCKETS: usize>(
        &mut self,
        name: &str,
        label: &str,
        histogram: &Histogram<FIRST_US, BUCKETS>,
    ) {
        for (bound, count) in histogram.buckets() {
            writeln!(self.0, "{name}_bucket{{{label}le=\"{}\"}} {count}", seconds(bound))
                .expect(INFALLIBLE);
        }
        let (count, sum) = (histogram.count(), seconds(histogram.sum()));
        let labels =
            label.strip_suffix(',').map(|label| format!("{{{label}}}")).unwrap_or_default();
        let infinite = format!("{name}_bucket{{{label}le=\"+Inf\"}} {count}");
        writeln!(self.0, "{infinite}\n{name}_sum{labels} {sum}\n{name}_count{labels} {count}")
            .expect(INFALLIBLE);
    }

    /// Values of one metric, each with its labels.
    pub(crate) fn samples(
        &mut self,
        name: &str,
        values: impl IntoIterator<Item = (String, impl Display)>,
    ) {
        for (labels, value) in values {
            writeln!(self.0, "{name}{{{labels}}} {value}").expect(INFALLIBLE);
        }
    }

    pub(crate) fn gauges(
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

pub(crate) fn escape(label: &str) -> String {
    label.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

/// Converts to seconds that print in the shortest exact form: 0.001, 8.192.
pub(crate) fn seconds(time: Duration) -> f64 {
    // One rounding, not two: 1.6384 and not 1.6383999999999999.
    time.as_nanos() as f64 / 1e9
}
