//! Consul's filter expressions, such as `"v2" in Service.Tags and Service.Meta.room != attic`.
//!
//! A filter is applied to the JSON of each row of a result. It is first validated against an
//! example row, so that a misspelled field is an error even while the result is empty.

mod parser;

use serde_json::Value;

/// Bounds the work for each row, and the memory of a waiting query.
const TESTS_MAX: usize = 64;

/// Bounds the recursion of the parser and of the evaluation.
const DEPTH_MAX: usize = 16;

#[derive(Debug, PartialEq, thiserror::Error)]
pub enum FilterError {
    #[error("expected {expected} at {rest:?}")]
    Syntax { expected: &'static str, rest: String },
    #[error("Solder does not support `matches`. Use ==, `in` or `contains`")]
    RegularExpression,
    #[error("a filter can have at most {TESTS_MAX} tests and {DEPTH_MAX} levels of nesting")]
    TooComplex,
    #[error("this call's result has no field {selector}")]
    UnknownField { selector: String },
    #[error("the operator or the value does not suit the type of {selector}")]
    WrongType { selector: String },
    #[error("this call does not take a filter")]
    NotFilterable,
}

/// Expressions that must all be true. The default filter accepts every row.
#[derive(Default, Hash)]
pub struct Filter(Vec<Expression>);

#[derive(Hash)]
enum Expression {
    Any(Vec<Expression>),
    All(Vec<Expression>),
    Not(Box<Expression>),
    Test(Test),
}

#[derive(Hash)]
struct Test {
    /// The path to a field, such as `["Service", "Port"]`.
    selector: Vec<String>,
    operator: Operator,
    is_negated: bool,
}

#[derive(Hash)]
enum Operator {
    Equals(String),
    Contains(String),
    IsEmpty,
}

impl Filter {
    pub fn add(&mut self, text: &str) -> Result<(), FilterError> {
        self.0.push(parser::parse(text)?);
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks that the filter can be applied to rows like `example`.
    pub fn validate(&self, example: &[u8]) -> Result<(), FilterError> {
        let example = decode(example);
        let mut pending: Vec<&Expression> = self.0.iter().collect();
        let mut tests = 0;

        while let Some(expression) = pending.pop() {
            match expression {
                Expression::Any(parts) | Expression::All(parts) => pending.extend(parts),
                Expression::Not(inner) => pending.push(inner),
                Expression::Test(test) => {
                    test.validate(&example)?;
                    tests += 1;
                }
            }
        }

        if tests > TESTS_MAX { Err(FilterError::TooComplex) } else { Ok(()) }
    }

    pub fn accepts(&self, row: &[u8]) -> bool {
        if self.is_empty() {
            return true;
        }

        let row = decode(row);
        self.0.iter().all(|expression| expression.holds(&row))
    }
}

fn decode(row: &[u8]) -> Value {
    serde_json::from_slice(row).expect("rows are encoded as JSON")
}

impl Expression {
    fn holds(&self, row: &Value) -> bool {
        match self {
            Expression::Any(parts) => parts.iter().any(|part| part.holds(row)),
            Expression::All(parts) => parts.iter().all(|part| part.holds(row)),
            Expression::Not(inner) => !inner.holds(row),
            Expression::Test(test) => test.holds(row, &test.selector),
        }
    }
}

impl Test {
    /// Tests the field at `path` below `value`. If the path leads through a list, as in
    /// `Checks.Status`, one matching element is enough.
    fn holds(&self, value: &Value, path: &[String]) -> bool {
        match (value, path) {
            (_, []) => self.operator.apply(value).unwrap_or(false) != self.is_negated,
            (Value::Array(elements), _) => elements.iter().any(|element| self.holds(element, path)),
            (_, [field, rest @ ..]) => self.holds(&value[field], rest),
        }
    }

    fn validate(&self, example: &Value) -> Result<(), FilterError> {
        let selector = self.selector.join(".");

        let text = Value::from("");
        let mut value = example;
        let mut is_map = false;
        for field in &self.selector {
            // A list stands for its elements.
            let parent = value.get(0).unwrap_or(value);
            let child = match parent.as_object() {
                // A map can have any key. Its values are strings, unless the example shows others.
                Some(map) if is_map => map.values().next().or(Some(&text)),
                _ => parent.get(field),
            };

            let Some(child) = child else { return Err(FilterError::UnknownField { selector }) };
            value = child;
            is_map = !is_map && (field.ends_with("Meta") || field.ends_with("TaggedAddresses"));
        }

        match self.operator.apply(value) {
            Some(_) => Ok(()),
            None => Err(FilterError::WrongType { selector }),
        }
    }
}

impl Operator {
    /// Returns `None` if the operator does not apply to this type of field.
    fn apply(&self, field: &Value) -> Option<bool> {
        Some(match (self, field) {
            (Operator::Equals(wanted), Value::String(text)) => text == wanted,
            (Operator::Equals(wanted), Value::Bool(flag)) => {
                *flag == wanted.parse::<bool>().ok()?
            }
            (Operator::Equals(wanted), Value::Number(number)) => {
                number.as_i64() == Some(wanted.parse().ok()?)
            }

            (Operator::Contains(wanted), Value::String(text)) => text.contains(wanted.as_str()),
            (Operator::Contains(wanted), Value::Array(list)) => {
                list.iter().any(|element| element == wanted)
            }
            (Operator::Contains(wanted), Value::Object(map)) => map.contains_key(wanted),

            (Operator::IsEmpty, Value::Null) => true,
            (Operator::IsEmpty, Value::String(text)) => text.is_empty(),
            (Operator::IsEmpty, Value::Array(list)) => list.is_empty(),
            (Operator::IsEmpty, Value::Object(map)) => map.is_empty(),

            _ => return None,
        })
    }
}
