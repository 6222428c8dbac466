//! Rewrites the forms of a condition that come from programming and mathematics.
//!
//! ```text
//!   if door is open             door is open
//!   18 < temp < 22              temp > 18 and temp < 22
//!   temp < 20 until > 21        temp < 20 until 21
//! ```

use super::error::split_at;
use super::{Quantity, is_any};
use crate::ConditionTimer;
use crate::condition::split_timer;

const INTRODUCTIONS: [&str; 5] = ["if", "when", "whenever", "while", "only"];

/// What may say how a value is compared, and whether it means "below". Longer spellings are first.
const OPERATORS: [(&str, bool); 14] = [
    ("<=", true),
    ("=<", true),
    ("≤", true),
    ("<", true),
    (" below ", true),
    (" falls to ", true),
    (" drops to ", true),
    (">=", false),
    ("=>", false),
    ("≥", false),
    (">", false),
    (" above ", false),
    (" rises to ", false),
    (" climbs to ", false),
];

/// A text that is split at its first operator.
pub(super) struct Compared<'a> {
    left: &'a str,
    operator: &'static str,
    is_below: bool,
    right: &'a str,
}

/// Returns `None` if the condition has none of these forms.
pub(super) fn simplify(condition: &str) -> Option<String> {
    let text = without_introduction(condition);
    let simpler = with_subject_first(text).or_else(|| with_plain_until(text));
    simpler.or_else(|| (text != condition).then(|| text.to_owned()))
}

fn without_introduction(mut text: &str) -> &str {
    while let Some((word, rest)) = text.split_once(' ')
        && is_any(word, &INTRODUCTIONS)
    {
        text = rest.trim_start();
    }
    text
}

/// Rewrites `18 < temp` and `18 < temp < 22`. `<=` stays inclusive, so that it gets its own error.
fn with_subject_first(text: &str) -> Option<String> {
    let first = Compared::find(text)?;
    Quantity::parse(first.left).ok()?;

    // Each half of a range can wait on its own. `within` would let them be true at different times.
    let (rest, timer) = match split_timer(first.right) {
        Some((rest, Ok(timer @ ConditionTimer::For(_)))) => (rest, format!(" {timer}")),
        Some((_, Ok(ConditionTimer::Within(_)))) => return None,
        _ => (first.right, String::new()),
    };
    let mirrored = match (first.operator, first.is_below) {
        ("<", _) => ">",
        (">", _) => "<",
        (operator, _) if operator.starts_with(' ') => return None,
        (_, true) => ">=",
        (_, false) => "<=",
    };

    let number = first.left;
    match Compared::find(rest) {
        None => Some(format!("{rest} {mirrored} {number}{timer}")),
        Some(Compared { left: subject, is_below, .. }) if is_below == first.is_below => {
            Some(format!("{subject} {mirrored} {number}{timer} and {rest}{timer}"))
        }
        Some(_) => None,
    }
}

/// Drops the comparison after `until`, if it only repeats that the value must turn back.
fn with_plain_until(text: &str) -> Option<String> {
    let (start_text, end_text) = split_at(text, " until ")?;
    let start = Compared::find(start_text)?;
    let padded = format!(" {end_text}");
    let end = Compared::find(&padded)?;

    let without_verb = |subject: &str| subject.to_lowercase().trim_end_matches(" is").to_owned();
    let subject = without_verb(start.left);
    let short_name = subject.rsplit('/').next().unwrap_or_default();
    let is_same_device = is_any(&without_verb(end.left), &["", "it", "it's", &subject, short_name]);
    (is_same_device && end.is_below != start.is_below)
        .then(|| format!("{start_text} until {}", end.right))
}

impl<'a> Compared<'a> {
    pub(super) fn find(text: &'a str) -> Option<Compared<'a>> {
        let lowercase = text.to_ascii_lowercase();
        let found = OPERATORS.iter().filter_map(|&(operator, is_below)| {
            Some((lowercase.find(operator)?, operator, is_below))
        });

        let (index, operator, is_below) = found.min_by_key(|(index, ..)| *index)?;
        let (left, right) = (text[..index].trim(), text[index + operator.len()..].trim());
        Some(Compared { left, operator, is_below, right })
    }
}
