//! Golden messages that include member IDs or durations, which differ between runs.
//!
//! A golden message is the expected text in the `.golden` file beside the calling test, in the
//! section that a label names.

use test_support::golden;

/// IDs are random 64-bit numbers that are printed without leading zeros.
const ID_DIGITS_MIN: usize = 11;

/// Like [`golden::assert_message`], but first replaces IDs and durations with placeholders.
#[track_caller]
pub(crate) fn assert_golden(label: &str, message: &str) {
    golden::assert_message(label, &redact(message));
}

/// Returns the first line of a log that includes `marker`, from the marker to the end of the line.
#[track_caller]
pub(crate) fn log_message<'a>(log: &'a str, marker: &str) -> &'a str {
    let start = log.find(marker).unwrap_or_else(|| panic!("{marker:?} is not in:\n{log}"));
    log[start..].lines().next().unwrap()
}

/// Replaces every number with `N`, for a message that includes Raft terms or indexes.
pub(crate) fn redact_numbers(message: &str) -> String {
    let words = split_words(message).into_iter();
    words.map(|word| if is_number(word) { "N" } else { word }).collect()
}

/// Replaces IDs and durations with placeholders.
pub(crate) fn redact(message: &str) -> String {
    let words = split_words(message);
    let mut redacted = String::new();
    let mut remaining = words.as_slice();
    loop {
        match remaining {
            [] => return redacted,
            [number, " ", "ms" | "s" | "min", rest @ ..] if is_number(number) => {
                redacted += "<duration>";
                remaining = rest;
            }
            [word, rest @ ..] => {
                redacted += if is_id(word) { "<id>" } else { word };
                remaining = rest;
            }
        }
    }
}

/// Splits the text into alphanumeric words and the single characters between them.
fn split_words(text: &str) -> Vec<&str> {
    let mut words = Vec::new();
    let mut start = 0;
    for (index, separator) in text.match_indices(|c: char| !c.is_ascii_alphanumeric()) {
        words.extend([&text[start..index], separator]);
        start = index + separator.len();
    }
    words.push(&text[start..]);
    words.retain(|word| !word.is_empty());
    words
}

fn is_number(word: &str) -> bool {
    word.chars().all(|c| c.is_ascii_digit())
}

fn is_id(word: &str) -> bool {
    word.len() >= ID_DIGITS_MIN && word.chars().all(|c| c.is_ascii_hexdigit())
}
