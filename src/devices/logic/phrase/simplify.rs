//! Rewrites the forms of a condition that come from programming, mathematics and speech.
//!
//! ```text
//!   if door is open             door is open
//!   18 < temp < 22              temp > 18 and temp < 22
//!   temp < 20 until > 21        temp < 20 until 21
//!   after sunset                sunset to sunrise
//!   after 18:00 and before 22   18:00 to 22
//! ```

use super::error::split_at;
use super::{Quantity, is_any};
use crate::condition::split_timer;
use crate::{ConditionTimer, TimeOfDay};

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

/// Rewrites a window with `after`, `before` or both. With only one of them, the time must be
/// sunrise or sunset, and the window is the whole night or day. `after 22:00` has no obvious end.
pub(super) fn window(condition: &str) -> Option<String> {
    let text = without_introduction(condition).to_ascii_lowercase();
    let (times, days) = text.split_at(text.find(" on ").unwrap_or(text.len()));
    let (is_after, times) = split_preposition(times)?;

    let (first, second) = match TimeOfDay::parse(times) {
        Ok(TimeOfDay::Sunset(_)) => (times, "sunrise"),
        Ok(TimeOfDay::Sunrise(_)) => (times, "sunset"),
        Ok(TimeOfDay::Clock(_)) => return None,
        Err(_) => {
            let words: &[&str] =
                if is_after { &[" before ", " until ", " to "] } else { &[" after "] };
            let (first, second) = words.iter().find_map(|word| split_at(times, word))?;
            (first.trim_suffix(" and").trim_suffix(" but"), second)
        }
    };

    let (from, to) = if is_after { (first, second) } else { (second, first) };
    let are_times = TimeOfDay::parse(from).is_ok() && TimeOfDay::parse(to).is_ok();
    are_times.then(|| format!("{from} to {to}{days}"))
}

/// Returns whether a text starts with `after` instead of `before`, and what follows that word.
pub(super) fn split_preposition(text: &str) -> Option<(bool, &str)> {
    let (word, rest) = text.split_once(' ')?;
    is_any(word, &["after", "before"]).then(|| (is_any(word, &["after"]), rest.trim()))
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
