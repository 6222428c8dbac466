//! A strict parser for Prometheus' text format, version 0.0.4. It checks what Prometheus' own
//! parser accepts, and its conventions. Each metric has a HELP line, a TYPE line, and samples:
//!
//! ```text
//! # HELP sync_seconds The duration of a sync.
//! # TYPE sync_seconds histogram
//! sync_seconds_bucket{le="0.1"} 7
//! sync_seconds_bucket{le="+Inf"} 9
//! sync_seconds_sum 1.5
//! sync_seconds_count 9
//! ```

use std::collections::BTreeSet;

/// The metric whose samples are being checked.
#[derive(Default)]
struct Metric<'a> {
    name: &'a str,
    kind: &'a str,
    /// The series seen so far, each a name with its labels. No series may occur twice.
    series: BTreeSet<String>,
    /// Set from a histogram's first `_bucket` line until its `_count` line.
    last_bucket: Option<Bucket>,
}

/// The number of observations up to a bound.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Bucket {
    upper_bound: f64,
    count: f64,
}

/// Returns the value of a series, which is a metric's name with its labels.
#[track_caller]
pub fn value(page: &str, series: &str) -> Option<f64> {
    let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '))?;
    Some(value.parse().expect("a number"))
}

/// Panics at the first invalid line.
pub fn check(page: &str) {
    assert!(page.ends_with('\n'), "the last line has no newline");

    let mut names = BTreeSet::new();
    let mut name_in_help = "";
    let mut metric = Metric::default();
    for line in page.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            let (name, text) = rest.split_once(' ').expect(line);
            assert!(is_name(name) && !text.is_empty(), "{line}");
            assert!(names.insert(name), "{name} occurs twice");
            name_in_help = name;
        } else if let Some(rest) = line.strip_prefix("# TYPE ") {
            metric.check_complete();
            let (name, kind) = rest.split_once(' ').expect(line);
            assert_eq!(name, name_in_help, "{line}");
            assert!(["counter", "gauge", "histogram"].contains(&kind), "{line}");
            metric = Metric { name, kind, ..Metric::default() };
        } else {
            metric.check_sample(line);
        }
    }
    metric.check_complete();

    // A server exports many more metrics. This only rejects a page that is nearly empty.
    assert!(names.len() > 10, "{} metrics", names.len());
}

impl Metric<'_> {
    fn check_sample(&mut self, line: &str) {
        let (series, value) = line.rsplit_once(' ').expect(line);
        assert!(self.series.insert(series.to_owned()), "{series} occurs twice");

        let value: f64 = value.parse().expect(line);
        if self.kind != "gauge" {
            assert!(value.is_finite() && value >= 0.0, "{line}");
        }

        let (name, labels) = match series.split_once('{') {
            Some((name, rest)) => (name, parse_labels(rest.strip_suffix('}').expect(line))),
            None => (series, Vec::new()),
        };
        let suffix =
            name.strip_prefix(self.name).unwrap_or_else(|| panic!("{line} in {}", self.name));
        match (self.kind, suffix) {
            ("histogram", "_bucket") => self.check_bucket(&labels, value),
            ("histogram", "_count") => {
                let all = Bucket { upper_bound: f64::INFINITY, count: value };
                assert_eq!(self.last_bucket.take(), Some(all), "{line} must match the +Inf bucket");
            }
            ("histogram", "_sum") | ("gauge" | "counter", "") => {}
            _ => panic!("{line} is not a sample of a {}", self.kind),
        }
    }

    fn check_bucket(&mut self, labels: &[(&str, String)], count: f64) {
        let [.., ("le", bound)] = labels else { panic!("{labels:?} of a bucket of {}", self.name) };
        let upper_bound = if bound == "+Inf" { f64::INFINITY } else { bound.parse().expect(bound) };

        // Buckets are cumulative: their bounds must increase, and their counts must not decrease.
        let previous =
            self.last_bucket.unwrap_or(Bucket { upper_bound: f64::NEG_INFINITY, count: 0.0 });
        let is_in_order = upper_bound > previous.upper_bound && count >= previous.count;
        assert!(is_in_order, "{}: {upper_bound} {count}", self.name);
        self.last_bucket = Some(Bucket { upper_bound, count });
    }

    fn check_complete(&self) {
        assert!(self.last_bucket.is_none(), "{} has buckets without a count", self.name);
    }
}

fn is_name(name: &str) -> bool {
    let is_first = |byte: u8| byte.is_ascii_alphabetic() || byte == b'_' || byte == b':';
    name.bytes().next().is_some_and(is_first)
        && name.bytes().all(|byte| is_first(byte) || byte.is_ascii_digit())
}

/// Parses `a="b",c="d"`. Each name may occur once.
fn parse_labels(mut text: &str) -> Vec<(&str, String)> {
    let mut labels: Vec<(&str, String)> = Vec::new();
    while !text.is_empty() {
        let (name, rest) = text.split_once("=\"").expect(text);
        let is_duplicate = labels.iter().any(|(other, _)| *other == name);
        assert!(is_name(name) && !is_duplicate, "{text}");

        let (value, rest) = parse_label_value(rest);
        labels.push((name, value));

        assert!(rest.is_empty() || rest.starts_with(','), "{rest} follows a label");
        text = rest.strip_prefix(',').unwrap_or(rest);
    }
    labels
}

/// Unescapes a value up to its closing quote. Returns the value, and the text after the quote.
fn parse_label_value(text: &str) -> (String, &str) {
    let mut value = String::new();
    let mut chars = text.chars();
    loop {
        match chars.next().expect("a closing quote") {
            '"' => return (value, chars.as_str()),
            '\\' => match chars.next() {
                Some('n') => value.push('\n'),
                Some(escaped @ ('"' | '\\')) => value.push(escaped),
                other => panic!("{other:?} is not an escape"),
            },
            '\n' => panic!("a newline in a value"),
            other => value.push(other),
        }
    }
}
