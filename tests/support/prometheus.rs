//! A strict parser for Prometheus' text format, version 0.0.4. It checks what Prometheus' own
//! parser accepts, and its conventions.

use std::collections::BTreeSet;

/// One metric: its metadata and its samples.
#[derive(Default)]
struct Family<'a> {
    name: &'a str,
    kind: &'a str,
    /// The series seen so far, each a name with its labels. No series may occur twice.
    samples: BTreeSet<String>,
    /// The upper bound and the count of the previous bucket of a histogram.
    bucket: Option<(f64, f64)>,
}

/// Returns the value of a series, which is a metric's name with its labels.
#[track_caller]
pub fn value(page: &str, series: &str) -> Option<f64> {
    let value = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '))?;
    Some(value.parse().expect("a number"))
}

/// Panics at the first invalid line.
pub fn check(page: &str) {
    assert!(page.ends_with('\n'), "the last line has its end");
    // `helped` is the name in the last HELP line, which the next TYPE line must repeat.
    let (mut seen, mut family, mut helped) = (BTreeSet::new(), Family::default(), "");
    for line in page.lines() {
        if let Some(help) = line.strip_prefix("# HELP ") {
            let (name, text) = help.split_once(' ').expect(line);
            assert!(is_name(name) && !text.is_empty(), "{line}");
            assert!(seen.insert(name), "{name} comes twice");
            helped = name;
        } else if let Some(kind) = line.strip_prefix("# TYPE ") {
            family.end();
            let (name, kind) = kind.split_once(' ').expect(line);
            assert_eq!(name, helped, "{line}");
            assert!(["counter", "gauge", "histogram"].contains(&kind), "{line}");
            family = Family { name, kind, ..Family::default() };
        } else {
            family.sample(line);
        }
    }
    family.end();
    // A server exports many more metrics. This only rejects a page that is nearly empty.
    assert!(seen.len() > 10, "{} metrics", seen.len());
}

impl Family<'_> {
    fn sample(&mut self, line: &str) {
        let (series, value) = line.rsplit_once(' ').expect(line);
        let value: f64 = value.parse().expect(line);
        assert!(value.is_finite() || self.kind == "gauge", "{line}");
        let (name, labels) = match series.split_once('{') {
            Some((name, labels)) => (name, labels_of(labels.strip_suffix('}').expect(line))),
            None => (series, Vec::new()),
        };
        assert!(self.samples.insert(series.to_owned()), "{series} comes twice");
        let suffix =
            name.strip_prefix(self.name).unwrap_or_else(|| panic!("{line} in {}", self.name));
        match (self.kind, suffix) {
            ("histogram", "_bucket") => self.bucket(&labels, value),
            ("histogram", "_count") => {
                assert_eq!(
                    self.bucket.take(),
                    Some((f64::INFINITY, value)),
                    "{line}: the infinite bucket has all"
                );
            }
            ("histogram", "_sum") | ("gauge" | "counter", "") => {}
            _ => panic!("{line} is no {}", self.kind),
        }
        assert!(self.kind == "gauge" || value >= 0.0, "{line}");
    }

    fn bucket(&mut self, labels: &[(&str, String)], count: f64) {
        let [.., ("le", bound)] = labels else { panic!("{labels:?} of a bucket of {}", self.name) };
        let bound = if bound == "+Inf" { f64::INFINITY } else { bound.parse().expect(bound) };
        // Buckets are cumulative: their bounds must increase, and their counts must not decrease.
        let (below, fewer) = self.bucket.unwrap_or((f64::NEG_INFINITY, 0.0));
        assert!(bound > below && count >= fewer, "{}: {bound} {count}", self.name);
        self.bucket = Some((bound, count));
    }

    fn end(&self) {
        assert!(self.bucket.is_none(), "{} has buckets without a count", self.name);
    }
}

fn is_name(name: &str) -> bool {
    let is_first = |byte: u8| byte.is_ascii_alphabetic() || byte == b'_' || byte == b':';
    name.bytes().next().is_some_and(is_first)
        && name.bytes().all(|byte| is_first(byte) || byte.is_ascii_digit())
}

/// Parses `a="b",c="d"`. Each name may occur once, and values may have only the defined escapes.
fn labels_of(mut text: &str) -> Vec<(&str, String)> {
    let mut labels: Vec<(&str, String)> = Vec::new();
    while !text.is_empty() {
        let (name, rest) = text.split_once("=\"").expect(text);
        assert!(is_name(name) && labels.iter().all(|(other, _)| *other != name), "{text}");
        let (mut value, mut chars) = (String::new(), rest.chars());
        loop {
            match chars.next().expect("a value has an end") {
                '"' => break,
                '\\' => match chars.next() {
                    Some('n') => value.push('\n'),
                    Some(escaped @ ('"' | '\\')) => value.push(escaped),
                    other => panic!("{other:?} is no escape"),
                },
                '\n' => panic!("a line end in a value"),
                other => value.push(other),
            }
        }
        labels.push((name, value));
        text = chars.as_str();
        if let Some(rest) = text.strip_prefix(',') {
            text = rest;
        } else {
            assert!(text.is_empty(), "{text} behind a label");
        }
    }
    labels
}
