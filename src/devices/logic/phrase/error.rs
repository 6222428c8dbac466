//! Errors in a phrase, and the common ways to write what a condition cannot say.

use super::simplify::{Compared, split_preposition};
use super::{Clause, IsDevice, NO_BOARD, Phrase, Quantity, is_any};
use crate::action::excerpt;
use crate::{AmbiguousWindow, AutomationError, DeviceName, TimeOfDay};

const INCLUSIVE_OPERATORS: [(&str, &str); 6] = [
    ("<=", "below"),
    ("=<", "below"),
    ("≤", "below"),
    (">=", "above"),
    ("=>", "above"),
    ("≥", "above"),
];
const NEGATIONS: [&str; 8] = [" not ", " isn't ", " isn’t ", " unless ", "!=", "<>", "≠", " !"];
const EQUALS: [&str; 4] = ["==", "=", " equals ", " is "];

#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum PhraseError {
    #[error(transparent)]
    Syntax(#[from] AutomationError),
    #[error("{0}. Write {corrections}", corrections = .0.corrections())]
    Ambiguous(Box<AmbiguousWindow>),

    #[error("conditions cannot be joined with `or`: give each alternative its own rule")]
    Or,
    #[error(
        "all conditions must be true, so they cannot be joined with `or`. To stop the output in \
         either case, require the opposite of each. To allow it in either case, test a virtual \
         switch that has a rule for each"
    )]
    OrOutsideRule,
    #[error("a window needs a start and an end: write for example '{correction}'")]
    OpenWindow { correction: String },
    #[error("a condition cannot be negated: write {}", opposite_advice(.opposite.as_deref()))]
    Negation { opposite: Option<String> },
    #[error(
        "a comparison cannot use `{operator}`, because it never includes its number: write \
         '{correction}'"
    )]
    Inclusive { operator: &'static str, correction: String },
    #[error(
        "a value cannot be tested for equality: write '{subject} above {value}' or '{subject} \
         below {value}'"
    )]
    Equality { subject: String, value: String },
    #[error("a condition cannot use `between`: write '{correction}'")]
    Between { correction: String },
    #[error(
        "`until` takes the value at which the same device has turned back: write for example \
         'hall/temp below 20 until 21'"
    )]
    Until,

    #[error("{device} measures in {unit}, not in {typed}. Convert the values")]
    WrongUnit { device: DeviceName, unit: String, typed: String },
    #[error("{device} has no known unit, so write the number without {typed:?}")]
    NoUnit { device: DeviceName, typed: String },
}

impl PhraseError {
    /// Adapts the advice to a limit or a wire, which has no alternatives.
    pub fn outside_rule(self) -> PhraseError {
        if self == PhraseError::Or { PhraseError::OrOutsideRule } else { self }
    }
}

impl From<AmbiguousWindow> for PhraseError {
    fn from(window: AmbiguousWindow) -> PhraseError {
        PhraseError::Ambiguous(Box::new(window))
    }
}

/// Explains a condition that has no reading with known devices. `phrase` starts with it.
pub(super) fn diagnose(condition: &str, phrase: &str, is_device: IsDevice) -> Option<PhraseError> {
    let error = find_mistake(condition, phrase)?;

    // A correction that is rejected too would send the user in circles.
    let corrections = match &error {
        PhraseError::Inclusive { correction, .. }
        | PhraseError::Between { correction }
        | PhraseError::OpenWindow { correction }
        | PhraseError::Negation { opposite: Some(correction) } => vec![correction.clone()],
        PhraseError::Equality { subject, value } => {
            vec![format!("{subject} above {value}"), format!("{subject} below {value}")]
        }
        _ => Vec::new(),
    };
    if corrections.iter().all(|correction| is_accepted(correction, is_device)) {
        return Some(error);
    }

    Some(match error {
        PhraseError::Inclusive { operator, .. } => {
            PhraseError::Inclusive { operator, correction: "hall/temp above 20".to_owned() }
        }
        PhraseError::Negation { .. } => PhraseError::Negation { opposite: None },
        _ => AutomationError::InvalidCondition { excerpt: excerpt(condition) }.into(),
    })
}

fn is_accepted(correction: &str, is_device: IsDevice) -> bool {
    // Parsing a second mistake would look for its correction, and so on.
    let mistake = find_mistake(correction, correction);
    matches!(mistake, None | Some(PhraseError::Until))
        && Phrase::parse(correction, is_device)
            .is_ok_and(|phrase| phrase.names().all(|name| is_device(&name)))
}

fn find_mistake(condition: &str, phrase: &str) -> Option<PhraseError> {
    let padded = format!(" {condition} ");
    if split_at(&padded, " or ").is_some() || condition.contains("||") {
        return Some(PhraseError::Or);
    }
    if split_at(condition, " for ").is_some_and(|(start, _)| TimeOfDay::parse(start).is_ok()) {
        return Some(AutomationError::TimerOnWindow.into());
    }
    if let Some(correction) = closed_window(condition) {
        return Some(PhraseError::OpenWindow { correction });
    }
    if split_at(&padded, " between ").is_some() {
        return between(phrase).map(|correction| PhraseError::Between { correction });
    }

    if let Some((operator, _)) = INCLUSIVE_OPERATORS.iter().find(|(it, _)| condition.contains(it)) {
        return Some(PhraseError::Inclusive { operator, correction: exclusive(phrase) });
    }

    if let Some((before, after)) = NEGATIONS.iter().find_map(|word| split_at(&padded, word)) {
        return Some(PhraseError::Negation { opposite: opposite(&format!("{before} {after}")) });
    }

    if let Some((start, end)) = split_at(&padded, " until ") {
        let end = format!(" {end}");
        let has_test = Compared::find(&end).is_some() || EQUALS.iter().any(|it| end.contains(it));
        if has_test || Compared::find(start).is_none() {
            return Some(PhraseError::Until);
        }
    }

    let (subject, value) = EQUALS.iter().find_map(|operator| split_at(condition, operator))?;
    let is_number = Quantity::parse(value).is_ok() && !matches!(value, "0" | "1");
    is_number.then(|| PhraseError::Equality { subject: subject.to_owned(), value: excerpt(value) })
}

/// Replaces every `<=` and `>=`.
fn exclusive(phrase: &str) -> String {
    let mut text = phrase.to_owned();
    for (operator, side) in INCLUSIVE_OPERATORS {
        text = text.replace(operator, &format!(" {side} "));
    }
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Completes `after 22:00` and `before 06:00` with midnight.
fn closed_window(condition: &str) -> Option<String> {
    let (time, days) = condition.split_at(condition.find(" on ").unwrap_or(condition.len()));
    let (is_after, time) = split_preposition(time)?;
    let time = TimeOfDay::parse(time).ok()?;
    Some(if is_after { format!("{time} to 24:00{days}") } else { format!("00:00 to {time}{days}") })
}

/// Rewrites `temp between 5 and 30` and `between 6pm and 11pm`.
fn between(phrase: &str) -> Option<String> {
    let padded = format!(" {phrase}");
    let (subject, bounds) = split_at(&padded, " between ")?;
    let (low, high) = split_at(bounds, " and ")?;

    let subject = subject.trim_suffix(" is");
    if is_any(subject, &["", "time"]) && TimeOfDay::parse(low).is_ok() {
        return Some(format!("{low} to {high}"));
    }
    Some(format!("{subject} above {low} and {subject} below {high}"))
}

fn opposite(text: &str) -> Option<String> {
    let condition = Clause::with_any_devices(text).ok()?.condition.opposite()?;
    Some(condition.to_string().replace(&format!("{NO_BOARD}/"), ""))
}

fn opposite_advice(opposite: Option<&str>) -> String {
    match opposite {
        Some(opposite) => format!("'{opposite}'"),
        None => "its opposite, such as 'hall/door off' or 'hall/temp below 20'".to_owned(),
    }
}

/// Splits a text around the first occurrence of a lowercase word, in upper or lower case.
pub(super) fn split_at<'a>(text: &'a str, word: &str) -> Option<(&'a str, &'a str)> {
    let index = text.to_ascii_lowercase().find(word)?;
    Some((text[..index].trim(), text[index + word.len()..].trim()))
}
