//! Lists what each problem does to the subjects of extensions, and words that for its alert. A
//! consequence need not be a condition.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use serde::{Deserialize, Serialize};
use solder_client::rpc::Condition;

use super::causes::{Cause, Causes};
use super::headline::name_problem;

/// An alert has to fit into a push message, so further subjects of one kind are only counted.
const NAMES_MAX: usize = 6;
const NAME_CHARS_MAX: usize = 80;

/// What has happened to the subject of a [`Consequence`], from worst to mildest. The record of the
/// open alerts stores these names.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, derive_more::Display,
)]
#[serde(rename_all = "kebab-case")]
pub enum Impact {
    #[display("No healthy instance left")]
    NoInstance,
    #[display("Running on no board")]
    SingletonStopped,
    #[display("Rules or limits lack an input")]
    InputLost,
    #[display("Also")]
    OtherProblem,
    #[display("Still served by other instances")]
    FewerInstances,
    #[display("Devices in an unknown state")]
    DeviceUnknown,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct Consequence(pub Impact, pub String);

impl Consequence {
    pub fn new(impact: Impact, subject: &str) -> Consequence {
        Consequence(impact, subject.chars().take(NAME_CHARS_MAX).collect())
    }

    /// Tells whether the owner must learn of it, even if its cause has had an alert.
    pub(crate) fn is_serious(&self) -> bool {
        self.0 <= Impact::OtherProblem
    }

    /// Tells whether a service or a singleton is gone, which is an error whatever its cause.
    pub(crate) fn is_outage(&self) -> bool {
        self.0 <= Impact::SingletonStopped
    }
}

/// A condition that needs attention.
pub struct Problem<'a> {
    pub condition: &'a Condition,
    /// `None` if it is its own cause. Only such a problem has consequences.
    pub cause: Option<Cause<'a>>,
    pub consequences: BTreeSet<Consequence>,
}

impl<'a> Problem<'a> {
    /// A problem with no known cause or consequence.
    pub(crate) fn alone(condition: &'a Condition) -> Problem<'a> {
        Problem { condition, cause: None, consequences: BTreeSet::new() }
    }
}

impl<'a> Causes<'a> {
    pub fn problems(&self) -> Vec<Problem<'a>> {
        let conditions = self.status.conditions.iter().filter(|it| it.needs_attention());
        let mut problems: Vec<Problem<'a>> = conditions
            .map(|condition| Problem {
                cause: self.root_of(condition),
                ..Problem::alone(condition)
            })
            .collect();

        let mut found = Vec::new();
        for explainer in &self.explainers {
            found.extend(explainer.consequences(self));
        }
        for &Problem { condition, cause, .. } in &problems {
            if let Some(Cause::Condition(root)) = cause {
                found.push((root, self.as_consequence(condition)));
            }
        }

        let by_address: BTreeMap<*const Condition, usize> = problems
            .iter()
            .enumerate()
            .map(|(index, it)| (ptr::from_ref(it.condition), index))
            .collect();
        for (root, consequence) in found {
            if let Some(&index) = by_address.get(&ptr::from_ref(root)) {
                problems[index].consequences.insert(consequence);
            }
        }
        problems
    }

    fn as_consequence(&self, condition: &Condition) -> Consequence {
        let specific = self.explainers.iter().find_map(|it| it.as_consequence(condition));
        specific.unwrap_or_else(|| Consequence::new(Impact::OtherProblem, &name_problem(condition)))
    }
}

/// Returns a sentence for each [`Impact`], such as `No healthy instance left: db, web`.
pub fn describe_consequences(consequences: &BTreeSet<Consequence>) -> Vec<String> {
    let mut by_impact: BTreeMap<Impact, Vec<&str>> = BTreeMap::new();
    for Consequence(impact, subject) in consequences {
        by_impact.entry(*impact).or_default().push(subject);
    }

    let sentence = |(impact, names): (Impact, Vec<&str>)| match names.split_at_checked(NAMES_MAX) {
        Some((first, rest)) if !rest.is_empty() => {
            format!("{impact}: {} and {} more", first.join(", "), rest.len())
        }
        _ => format!("{impact}: {}", names.join(", ")),
    };
    by_impact.into_iter().map(sentence).collect()
}
