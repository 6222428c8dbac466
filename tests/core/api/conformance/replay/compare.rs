//! Compares a JSON response with the one that was recorded from etcd.
//!
//! The order of fields does not matter, and a missing field equals one with its proto3 default.
//! Everything else matters, including the type: a 64-bit number must be a string. The recorded
//! value may contain these patterns:
//!
//! | Pattern | Matches |
//! |---|---|
//! | `"{{u64}}"`, `"{{u32}}"`, `"{{text}}"` | Any value of this type |
//! | `"{{any}}"`, `"{{opt}}"` | Any value. With `opt`, it may also be missing |
//! | `{"$unordered": LIST}` | These items in any order |
//! | `{"$contains": LIST}` | These items in any order, and any others |

use std::fmt::{self, Display};

use serde_json::{Map, Value, json};

/// The names of enum values that are zero.
const DEFAULT_ENUM_NAMES: [&str; 3] = ["PUT", "READ", "NONE"];

/// Exceptions from an exact comparison. Each has a path such as `kvs[0].lease`, in which `*`
/// matches any field name or index.
#[derive(Default)]
pub(super) struct Leniency {
    ignored: Vec<Path>,
    /// The paths of numbers, each with the largest allowed difference.
    tolerances: Vec<(Path, i128)>,
}

impl Leniency {
    pub(super) fn ignore(&mut self, path: &str) {
        self.ignored.push(parse_path(path));
    }

    pub(super) fn allow_difference(&mut self, path: &str, tolerance: i64) {
        self.tolerances.push((parse_path(path), tolerance.into()));
    }

    fn ignores(&self, path: &Path) -> bool {
        self.ignored.iter().any(|pattern| path_matches(pattern, path))
    }

    fn tolerance_at(&self, path: &Path) -> Option<i128> {
        let (_, tolerance) =
            self.tolerances.iter().find(|(pattern, _)| path_matches(pattern, path))?;
        Some(*tolerance)
    }
}

/// Describes each difference between the values.
pub(super) fn differences(leniency: &Leniency, expected: &Value, actual: &Value) -> Vec<String> {
    let mut comparison = Comparison { leniency, path: Path::new(), differences: Vec::new() };
    comparison.compare(expected, actual);
    comparison.differences
}

/// A recursive walk over two values.
struct Comparison<'a> {
    leniency: &'a Leniency,
    /// The position of the values that are being compared.
    path: Path,
    differences: Vec<String>,
}

impl Comparison<'_> {
    fn compare(&mut self, expected: &Value, actual: &Value) {
        if self.leniency.ignores(&self.path) {
            return;
        }
        if let Some(tolerance) = self.leniency.tolerance_at(&self.path) {
            return self.compare_approximately(expected, actual, tolerance);
        }
        if let Some(items) = expected["$contains"].as_array() {
            self.match_in_any_order(items, actual);
            return;
        }
        if let Some(items) = expected["$unordered"].as_array() {
            let extra_items = self.match_in_any_order(items, actual);
            if !extra_items.is_empty() {
                self.report("no other items", actual);
            }
            return;
        }

        match (expected, actual) {
            (Value::Object(expected), Value::Object(actual)) => {
                self.compare_objects(expected, actual)
            }
            (Value::Array(expected), Value::Array(actual)) => self.compare_lists(expected, actual),
            _ if scalar_matches(expected, actual) => {}
            _ => self.report(expected, actual),
        }
    }

    fn compare_approximately(&mut self, expected: &Value, actual: &Value, tolerance: i128) {
        match (as_integer(expected), as_integer(actual)) {
            (Some(expected), Some(actual)) if (expected - actual).abs() <= tolerance => {}
            _ => self.report(format!("{expected} +-{tolerance}"), actual),
        }
    }

    fn compare_objects(&mut self, expected: &Map<String, Value>, actual: &Map<String, Value>) {
        for (name, expected_value) in expected {
            assert!(!name.starts_with('$'), "unknown operator {name}");
            // A field that only one side has is a difference, unless its value is a default. The
            // missing side is compared as null. The second loop does this for extra fields.
            if actual.contains_key(name) || !is_default(expected_value) {
                let actual_value = actual.get(name).unwrap_or(&Value::Null);
                self.compare_child(Segment::Field(name.clone()), expected_value, actual_value);
            }
        }
        for (name, actual_value) in actual {
            if !expected.contains_key(name) && !is_default(actual_value) {
                self.compare_child(Segment::Field(name.clone()), &Value::Null, actual_value);
            }
        }
    }

    fn compare_lists(&mut self, expected: &[Value], actual: &[Value]) {
        if expected.len() != actual.len() {
            self.report(format!("{} items", expected.len()), &json!(actual));
        }
        for (index, (expected, actual)) in expected.iter().zip(actual).enumerate() {
            self.compare_child(Segment::Index(index), expected, actual);
        }
    }

    fn compare_child(&mut self, segment: Segment, expected: &Value, actual: &Value) {
        self.path.push(segment);
        self.compare(expected, actual);
        self.path.pop();
    }

    /// Reports each expected item that `actual` lacks. Returns the other items of `actual`.
    fn match_in_any_order(&mut self, expected_items: &[Value], actual: &Value) -> Vec<Value> {
        let mut unmatched = match actual {
            Value::Null => Vec::new(),
            Value::Array(items) => items.clone(),
            other => vec![other.clone()],
        };
        let exact = Leniency::default();
        for expected in expected_items {
            let is_equal = |item: &Value| differences(&exact, expected, item).is_empty();
            if let Some(index) = unmatched.iter().position(is_equal) {
                unmatched.remove(index);
            } else {
                self.report(expected, actual);
            }
        }
        unmatched
    }

    fn report(&mut self, expected: impl Display, actual: &Value) {
        let path: String = self.path.iter().map(Segment::to_string).collect();
        let path = if path.is_empty() { "(body)" } else { path.trim_start_matches('.') };
        let expected = truncate(&expected.to_string());
        let actual = truncate(&actual.to_string());
        self.differences.push(format!("{path}: expected {expected}, got {actual}"));
    }
}

/// Returns whether `actual` equals `expected`, or matches it as a wildcard.
fn scalar_matches(expected: &Value, actual: &Value) -> bool {
    match expected.as_str() {
        Some("{{u64}}") => actual.as_str().is_some_and(is_decimal),
        Some("{{u32}}") => actual.as_u64().is_some_and(|number| u32::try_from(number).is_ok()),
        Some("{{text}}") => actual.as_str().is_some_and(|text| !text.is_empty()),
        Some("{{any}}") => !actual.is_null(),
        Some("{{opt}}") => true,
        _ => expected == actual,
    }
}

fn is_decimal(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns whether proto3's JSON mapping may omit a field with this value.
fn is_default(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => {
            text.is_empty() || text == "0" || DEFAULT_ENUM_NAMES.contains(&text.as_str())
        }
        Value::Array(items) => items.is_empty(),
        Value::Object(_) => false,
    }
}

fn as_integer(value: &Value) -> Option<i128> {
    match value {
        Value::Null => Some(0),
        Value::String(text) => text.parse().ok(),
        Value::Number(number) => number.as_i64().map(i128::from),
        _ => None,
    }
}

type Path = Vec<Segment>;

#[derive(PartialEq)]
enum Segment {
    Field(String),
    Index(usize),
    Wildcard,
}

impl Display for Segment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Segment::Field(name) => write!(f, ".{name}"),
            Segment::Index(index) => write!(f, "[{index}]"),
            Segment::Wildcard => write!(f, ".*"),
        }
    }
}

/// Parses a path such as `kvs[0].lease` or `[*].msg.result`.
fn parse_path(text: &str) -> Path {
    text.split(['.', '[']).filter(|part| !part.is_empty()).map(parse_segment).collect()
}

/// Parses a field name, or an index with its closing bracket.
fn parse_segment(text: &str) -> Segment {
    if text == "*" || text == "*]" {
        Segment::Wildcard
    } else if let Some(index) = text.strip_suffix(']') {
        Segment::Index(index.parse().unwrap())
    } else {
        Segment::Field(text.to_owned())
    }
}

fn path_matches(pattern: &Path, path: &Path) -> bool {
    let segment_matches =
        |(wanted, actual): (&Segment, &Segment)| *wanted == Segment::Wildcard || wanted == actual;
    pattern.len() == path.len() && pattern.iter().zip(path).all(segment_matches)
}

/// Returns the value at a path without wildcards, or null if there is none.
pub(super) fn value_at<'a>(mut value: &'a Value, path: &str) -> &'a Value {
    for segment in parse_path(path) {
        value = match segment {
            Segment::Field(name) => &value[name],
            Segment::Index(index) => &value[index],
            Segment::Wildcard => panic!("{path} has a wildcard"),
        };
    }
    value
}

/// Shortens a text for a failure message.
pub(super) fn truncate(text: &str) -> String {
    match text.char_indices().nth(300) {
        Some((end, _)) => format!("{}... ({} bytes)", &text[..end], text.len()),
        None => text.to_owned(),
    }
}

mod tests {
    use serde_json::{Value, json};

    use super::super::step::Step;

    /// Compares with a step that ignores `a[*].x` and `*.y`, and lets `ttl` differ by 2.
    fn count_differences(expected: Value, actual: Value) -> usize {
        let step = Step::new(json!({"ignore": ["a[*].x", "*.y"], "approx": {"ttl": 2}}));
        super::differences(&step.leniency(), &expected, &actual).len()
    }

    #[test]
    fn only_fields_with_default_values_may_be_missing() {
        let defaults = json!({"a": 0, "b": "0", "c": "PUT", "d": []});
        assert_eq!(count_differences(defaults, json!({"e": false})), 0);
        assert_eq!(count_differences(json!({"a": "1"}), json!({})), 1);
        // An empty message is not a default: proto3 distinguishes it from a missing message.
        assert_eq!(count_differences(json!({}), json!({"a": {}})), 1);
    }

    #[test]
    fn types_must_match() {
        assert_eq!(count_differences(json!({"a": "1"}), json!({"a": 1})), 1);
        assert_eq!(count_differences(json!({"a": 1}), json!({"a": 1.0})), 1);
    }

    #[test]
    fn steps_can_ignore_paths_and_allow_a_tolerance() {
        let expected = json!({"a": [{"x": 1}], "b": {"y": 2}});
        assert_eq!(count_differences(expected, json!({"a": [{}], "b": {"y": 3}})), 0);
        assert_eq!(count_differences(json!({"ttl": "5"}), json!({"ttl": "7"})), 0);
        assert_eq!(count_differences(json!({"ttl": "5"}), json!({"ttl": "8"})), 1);
    }

    #[test]
    fn wildcards_match_by_type() {
        assert_eq!(
            count_differences(json!({"a": "{{u64}}", "b": "{{opt}}"}), json!({"a": "12"})),
            0
        );
        assert_eq!(count_differences(json!({"a": "{{u64}}"}), json!({"a": 12})), 1);
        assert_eq!(count_differences(json!({"a": "{{any}}"}), json!({})), 1);
    }

    #[test]
    fn lists_are_ordered_by_default() {
        assert_eq!(count_differences(json!([1, 2]), json!([1, 2])), 0);
        assert_eq!(count_differences(json!([1, 2]), json!([2, 1])), 2);
        assert_eq!(count_differences(json!([1]), json!([1, 2])), 1);
        assert_eq!(count_differences(json!({"$unordered": [1, 2]}), json!([2, 1])), 0);
        assert_eq!(count_differences(json!({"$unordered": [1]}), json!([2, 1])), 1);
        assert_eq!(count_differences(json!({"$contains": [1]}), json!([2, 1])), 0);
        assert_eq!(count_differences(json!({"$contains": [3]}), json!([2, 1])), 1);
    }
}
