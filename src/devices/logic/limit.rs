//! A limit keeps an output off unless all of its conditions are known to be true.
//!
//! It is the value of the output's key `limit`:
//!
//! ```text
//!   while hall/window off while bath/floor below 28 until 30
//! ```

use std::fmt;

use solder_base::input;

use super::gate::{GATES_MAX, parse_gates};
use super::{AutomationError, DeviceName, Gate};

#[derive(Clone, Debug, PartialEq)]
pub struct Limit {
    pub gates: Vec<Gate>,
}

impl Limit {
    /// The first `while` is optional, and `;` also separates conditions.
    pub fn parse(raw: &str) -> Result<Limit, AutomationError> {
        let mut gates = Vec::new();
        for clause in input::unquote(raw).split_terminator(';') {
            let conditions = match clause.trim_start().split_once(' ') {
                Some((word, rest)) if word.eq_ignore_ascii_case("while") => rest,
                _ => clause,
            };

            gates.extend(parse_gates(conditions)?);
            if gates.len() > GATES_MAX {
                return Err(AutomationError::TooManyGates);
            }
        }

        if gates.is_empty() {
            return Err(AutomationError::EmptyLimit);
        }
        Ok(Limit { gates })
    }

    /// Adds conditions. Each replaces the old conditions with the [same subject](Gate::same_subject).
    /// A repeated condition keeps its place, so that a script with several commands changes nothing.
    pub fn add(&mut self, added: &[Gate]) {
        self.gates
            .retain(|old| added.contains(old) || !added.iter().any(|new| new.same_subject(old)));
        for gate in added {
            if !self.gates.contains(gate) {
                self.gates.push(gate.clone());
            }
        }
    }

    /// The devices that the limit reads.
    pub fn inputs(&self) -> impl Iterator<Item = &DeviceName> {
        self.gates.iter().flat_map(Gate::devices)
    }
}

impl fmt::Display for Limit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clauses: Vec<String> = self.gates.iter().map(|gate| format!("while {gate}")).collect();
        f.write_str(&clauses.join(" "))
    }
}
