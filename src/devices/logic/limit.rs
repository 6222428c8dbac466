//! A limit keeps an output off unless all of its conditions are known to be true.
//!
//! It is the value of the output's key `limit`:
//!
//! ```text
//!   while hall/window off while bath/floor below 28 until 30
//! ```

use std::fmt;

use solder_base::input;

use super::condition::{CONDITIONS_MAX, parse_conditions};
use super::{AutomationError, DeviceName, RuleCondition};

#[derive(Clone, Debug, PartialEq)]
pub struct Limit {
    pub conditions: Vec<RuleCondition>,
}

impl Limit {
    /// The first `while` is optional, and `;` also separates conditions.
    pub fn parse(raw: &str) -> Result<Limit, AutomationError> {
        let mut conditions = Vec::new();
        for clause in input::unquote(raw).split_terminator(';') {
            let text = match clause.trim_start().split_once(' ') {
                Some((word, rest)) if word.eq_ignore_ascii_case("while") => rest,
                _ => clause,
            };

            conditions.extend(parse_conditions(text)?);
            if conditions.len() > CONDITIONS_MAX {
                return Err(AutomationError::TooManyConditions);
            }
        }

        if conditions.is_empty() {
            return Err(AutomationError::EmptyLimit);
        }
        Ok(Limit { conditions })
    }

    /// Adds conditions. Each replaces the old conditions with the [same
    /// subject](RuleCondition::same_subject). A repeated condition keeps its place, so that a
    /// script with several commands changes nothing.
    pub fn add(&mut self, added: &[RuleCondition]) {
        self.conditions
            .retain(|old| added.contains(old) || !added.iter().any(|new| new.same_subject(old)));
        for condition in added {
            if !self.conditions.contains(condition) {
                self.conditions.push(condition.clone());
            }
        }
    }

    /// The devices that the limit reads.
    pub fn inputs(&self) -> impl Iterator<Item = &DeviceName> {
        self.conditions.iter().flat_map(RuleCondition::devices)
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clauses: Vec<String> =
            self.conditions.iter().map(|condition| format!("while {condition}")).collect();
        f.write_str(&clauses.join(" "))
    }
}
