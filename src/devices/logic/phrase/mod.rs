//! Conditions as people type them. A *phrase* is one or more conditions in a freer form than the
//! text of a key allows:
//!
//! ```text
//!   door is open and temp < 20°C        hall/door on while hall/temp below 20
//! ```
//!
//! Only the form on the right is ever stored.
//!
//! A device's name may contain any word, such as "is" or "and". So a reading in which all devices
//! exist wins, and the literal reading comes first.

mod error;
mod normalizer;
mod quantity;
mod simplify;

use solder_base::input;

pub use self::error::PhraseError;
pub use self::normalizer::Normalizer;
pub use self::quantity::Quantity;
use super::action::excerpt;
use super::condition::{CONDITIONS_MAX, split_timer};
use super::{AmbiguousWindow, AutomationError, DeviceName, Overview, RuleCondition};

/// Stands for the board of a short name, from `parse` until `resolve`.
const NO_BOARD: &str = ".";

const SEPARATORS: [&str; 4] = [" and ", " while ", "&&", ";"];
/// Bounds the readings of one text. That still allows these words in names and lists of days.
const SEPARATORS_MAX: usize = 4 * CONDITIONS_MAX;

/// Conditions whose devices have the names that were typed.
pub struct Phrase {
    clauses: Vec<Clause>,
}

/// One condition of a phrase, with what only its typed form shows.
struct Clause {
    condition: RuleCondition,
    /// The numbers that were typed with a unit.
    quantities: Vec<Quantity>,
    ambiguity: Option<AmbiguousWindow>,
}

/// Tells whether a device has this name, which may lack its board.
type IsDevice<'a> = &'a dyn Fn(&str) -> bool;

impl Phrase {
    pub fn parse(raw: &str, is_device: IsDevice) -> Result<Phrase, PhraseError> {
        let mut clauses: Vec<Clause> = Vec::new();
        let mut text = input::unquote(raw).trim_end_matches(';').to_owned();
        while clauses.len() < CONDITIONS_MAX {
            text = simplify_first(&text, is_device).unwrap_or(text);
            let (clause, rest) = parse_first(&text, is_device)?;
            let next = rest.map(|rest| with_subject(rest, &clause.condition, is_device));
            clauses.push(clause);

            match next {
                Some(next) => text = next,
                None => return Ok(Phrase { clauses }),
            }
        }
        Err(AutomationError::TooManyConditions.into())
    }

    /// Returns the first window in which a time could be am or pm.
    pub fn ambiguity(&self) -> Option<&AmbiguousWindow> {
        self.clauses.iter().find_map(|clause| clause.ambiguity.as_ref())
    }

    /// The names of its devices, as they were typed.
    pub fn names(&self) -> impl Iterator<Item = String> {
        self.clauses.iter().flat_map(|clause| clause.condition.devices()).map(typed_name)
    }

    /// Returns the conditions with the real names of their devices, and checks their units.
    pub fn resolve<E>(
        &self,
        overview: &Overview,
        find_device: impl Fn(&str) -> Result<DeviceName, E>,
        to_error: impl Fn(PhraseError) -> E,
    ) -> Result<Vec<RuleCondition>, E> {
        let mut conditions = Vec::new();
        for clause in &self.clauses {
            let mut condition = clause.condition.clone();
            for device in condition.devices_mut() {
                *device = find_device(&typed_name(device))?;
            }

            if let Some(device) = condition.subject() {
                for quantity in &clause.quantities {
                    quantity.check_unit(device, overview).map_err(&to_error)?;
                }
            }
            conditions.push(condition);
        }
        Ok(conditions)
    }
}

/// Rewrites the first condition of a text, unless it can be read as it is.
fn simplify_first(text: &str, is_device: IsDevice) -> Option<String> {
    if starts_with_condition(text, is_device) {
        return None;
    }

    // The two ends of a window can have an "and" between them.
    let splits = splits(text);
    let window =
        splits.iter().rev().find_map(|&(first, rest)| Some((simplify::window(first)?, rest)));
    let (first, rest) = splits[0];
    let (simpler, rest) = window.or_else(|| Some((simplify::simplify(first)?, rest)))?;
    Some(rest.map_or(simpler.clone(), |rest| format!("{simpler} and {rest}")))
}

fn starts_with_condition(text: &str, is_device: IsDevice) -> bool {
    splits(text).iter().any(|(first, _)| Clause::with_known_devices(first, is_device).is_some())
}

/// Parses the first condition of a text. Also returns what follows its separator.
fn parse_first<'a>(
    text: &'a str,
    is_device: IsDevice,
) -> Result<(Clause, Option<&'a str>), PhraseError> {
    let splits = splits(text);
    for &(first, rest) in splits.iter().rev() {
        if let Some(clause) = Clause::with_known_devices(first, is_device) {
            return Ok((clause, rest));
        }
    }

    // The caller decides what a device that does not exist means.
    let (first, rest) = splits[0];
    if let Some(error) = error::diagnose(first, text, is_device) {
        return Err(error);
    }
    let clause = Clause::with_any_devices(first)?;
    if clause.condition.devices().any(|device| device.to_string().contains(['<', '>', '='])) {
        return Err(AutomationError::InvalidCondition { excerpt: excerpt(first) }.into());
    }
    Ok((clause, rest))
}

/// Returns each way to split off a first condition, from the shortest to the whole text.
fn splits(text: &str) -> Vec<(&str, Option<&str>)> {
    let lowercase = text.to_ascii_lowercase();
    let mut separators: Vec<(usize, &str)> = SEPARATORS
        .iter()
        .flat_map(|separator| lowercase.match_indices(separator).take(SEPARATORS_MAX))
        .collect();
    separators.sort_unstable();
    separators.truncate(SEPARATORS_MAX);

    let mut splits = Vec::new();
    for (index, separator) in separators {
        let rest = text[index + separator.len()..].trim();
        splits.push((text[..index].trim(), Some(without_while(rest))));
    }
    splits.push((text, None));
    splits
}

fn without_while(text: &str) -> &str {
    match text.split_once(' ') {
        Some((word, rest)) if word.eq_ignore_ascii_case("while") => rest,
        _ => text,
    }
}

/// Completes the second half of `temp above 5 and below 30`.
fn with_subject(text: &str, previous: &RuleCondition, is_device: IsDevice) -> String {
    let lacks_subject = text.starts_with(['<', '>'])
        || text.split_whitespace().next().is_some_and(|word| is_any(word, &["below", "above"]));

    match previous.comparison() {
        Some(comparison) if lacks_subject && !starts_with_condition(text, is_device) => {
            format!("{} {text}", typed_name(&comparison.device))
        }
        _ => text.to_owned(),
    }
}

impl Clause {
    fn with_known_devices(text: &str, is_device: IsDevice) -> Option<Clause> {
        let readings = [(text.to_owned(), Vec::new()), reword(text)];
        readings.into_iter().find_map(|(text, quantities)| {
            let conditions =
                [RuleCondition::parse(&text), RuleCondition::parse(&mark_short_names(&text))];
            let is_known = |condition: &RuleCondition| {
                condition.devices().all(|it| is_device(&typed_name(it)))
            };
            let condition = conditions.into_iter().flatten().find(is_known)?;
            Some(Clause::new(condition, quantities, &text))
        })
    }

    fn with_any_devices(text: &str) -> Result<Clause, PhraseError> {
        let (text, quantities) = reword(text);
        let condition = match RuleCondition::parse(&mark_short_names(&text)) {
            Err(AutomationError::InvalidCondition { .. }) => RuleCondition::parse(&text),
            result => result,
        };

        match (condition, AmbiguousWindow::in_condition(&text)) {
            (Ok(condition), _) => Ok(Clause::new(condition, quantities, &text)),
            // Literally, `6am to 6` is empty.
            (Err(_), Some(window)) => Err(window.into()),
            (Err(error), None) => Err(error.into()),
        }
    }

    fn new(condition: RuleCondition, quantities: Vec<Quantity>, text: &str) -> Clause {
        let ambiguity = condition.windows().and_then(|_| AmbiguousWindow::in_condition(text));
        Clause { condition, quantities, ambiguity }
    }
}

/// Rewrites one condition in the words of a key. Also returns the numbers that have lost a unit.
fn reword(raw: &str) -> (String, Vec<Quantity>) {
    let text = input::unquote(raw);
    if let Some(window) = reword_days(text) {
        return (window, Vec::new());
    }

    let test = match split_timer(text) {
        Some((test, Ok(_))) => test,
        _ => text,
    };
    let timer = &text[test.len()..];

    let spelled = match test.rfind(['<', '>']) {
        Some(index) => {
            let side = if test[index..].starts_with('<') { "below" } else { "above" };
            format!("{} {side} {}", &test[..index], &test[index + 1..])
        }
        None => test.to_owned(),
    };
    let words: Vec<&str> = spelled.split_whitespace().collect();

    // The verb is the word that says how the subject is tested.
    let side = words.iter().rposition(|word| is_any(word, &["below", "above"]));
    let Some(verb) = side.or(words.len().checked_sub(1)) else {
        return (text.to_owned(), Vec::new());
    };
    let subject = match &words[..verb] {
        [subject @ .., last] if !subject.is_empty() && is_any(last, &["is", "are"]) => subject,
        subject => subject,
    };

    let mut quantities = Vec::new();
    let bounds: Vec<String> = words[verb + 1..]
        .split(|word| is_any(word, &["until"]))
        .map(|bound| without_unit(&bound.join(" "), &mut quantities))
        .collect();
    let test = format!("{} {} {}", subject.join(" "), words[verb], bounds.join(" until "));
    (format!("{}{timer}", test.trim()), quantities)
}

/// Rewrites a window such as `06:00 to 07:00 on sat and sun`.
fn reword_days(text: &str) -> Option<String> {
    let lowercase = text.to_ascii_lowercase();
    let (times, days) = lowercase.split_once(" on ")?;
    let window = format!("{times} on {}", days.replace(" and ", ",").replace(" or ", ","));
    RuleCondition::parse(&window).ok()?.windows().is_some().then_some(window)
}

/// Moves the unit of `20 °C` or `pool/temp + 5°C` to `quantities`.
fn without_unit(bound: &str, quantities: &mut Vec<Quantity>) -> String {
    let offset = ["+", " -", " −"].into_iter().filter_map(|sign| {
        let index = bound.rfind(sign)?;
        Some(bound.split_at(index + sign.len()))
    });

    for (before, number) in [("", bound)].into_iter().chain(offset) {
        if let Ok(quantity) = Quantity::parse(number)
            && quantity.has_unit()
            && !quantity.unit.replace("° ", "°").contains(' ')
        {
            let bound = format!("{before}{}", quantity.value);
            quantities.push(quantity);
            return bound;
        }
    }
    bound.to_owned()
}

/// Gives `NO_BOARD` to each operand that starts with a letter and has no board.
fn mark_short_names(text: &str) -> String {
    let is_operator = |word: &&str| is_any(word, &["below", "above", "until"]);
    let words: Vec<&str> = text.split_whitespace().collect();

    let mut operands = Vec::new();
    for operand in words.split_inclusive(is_operator).map(|words| words.join(" ")) {
        let is_short = operand.starts_with(char::is_alphabetic) && !operand.contains('/');
        operands.push(if is_short { format!("{NO_BOARD}/{operand}") } else { operand });
    }
    operands.join(" ")
}

fn typed_name(device: &DeviceName) -> String {
    if device.board == NO_BOARD { device.name.clone() } else { device.to_string() }
}

fn is_any(word: &str, keywords: &[&str]) -> bool {
    keywords.iter().any(|keyword| word.eq_ignore_ascii_case(keyword))
}
