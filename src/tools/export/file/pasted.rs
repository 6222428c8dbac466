//! Cleans up an export file that was copied from a web page or a chat program. Keys and values are
//! in quotes, and never change. Every line keeps its number.

/// Markdown fences and comments, which last until the end of their line.
const LINE_MARKERS: [&str; 4] = ["```", "~~~", "#", "//"];

/// The delimiters of strings in TOML, longest first. They include JSON's delimiter.
const QUOTES: [&str; 4] = ["\"\"\"", "'''", "\"", "'"];

/// Replaces fences, comments and special spaces with plain spaces.
pub(crate) fn clean(text: &str) -> String {
    let mut cleaned = String::with_capacity(text.len());
    let mut rest = text;

    while let Some(first) = rest.chars().next() {
        if let Some(len) = noise_len(rest) {
            cleaned.extend(rest[..len].chars().map(|char| if char == '\n' { char } else { ' ' }));
            rest = &rest[len..];
        } else {
            let len = string_len(rest).unwrap_or(first.len_utf8());
            cleaned.push_str(&rest[..len]);
            rest = &rest[len..];
        }
    }
    cleaned
}

/// Counts the values that a cleaned TOML or JSON file assigns, without the memory for parsing it.
/// A binary value counts twice, because it has a field of its own.
pub(super) fn count_assignments(text: &str) -> usize {
    let mut count = 0;
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        count += usize::from(matches!(first, '=' | ':'));
        rest = &rest[string_len(rest).unwrap_or(first.len_utf8())..];
    }
    count
}

/// Estimates how many tokens a parser finds in a cleaned text, without the memory for parsing it.
/// A list or a table needs more memory than other tokens, and a dot in a name opens a table.
pub(super) fn count_tokens(text: &str) -> usize {
    const LIST_TOKENS: usize = 8;
    const TABLE_TOKENS: usize = 16;
    let is_word_char = |char: char| char.is_alphanumeric() || "_-+.".contains(char);

    let mut count = 0;
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let len = match first {
            ' ' => rest.len() - rest.trim_start_matches(' ').len(),
            _ if is_word_char(first) => rest.len() - rest.trim_start_matches(is_word_char).len(),
            _ => string_len(rest).unwrap_or(first.len_utf8()),
        };
        let token;
        (token, rest) = rest.split_at(len);

        count += match first {
            '[' | '{' => LIST_TOKENS,
            '"' | '\'' => 1,
            _ if token.parse::<f64>().is_ok() => 1 + 2 * usize::from(token.contains('.')),
            _ => 1 + TABLE_TOKENS * token.matches('.').count(),
        };
    }
    count
}

/// Removes all whitespace outside of strings.
pub(crate) fn compact(text: &str) -> String {
    let mut compacted = String::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let (token, after) = rest.split_at(string_len(rest).unwrap_or(first.len_utf8()));
        compacted.push_str(token);
        rest = after.trim_start();
    }
    compacted
}

/// Returns the length of the fence, comment or space with which `text` starts.
fn noise_len(text: &str) -> Option<usize> {
    if LINE_MARKERS.iter().any(|marker| text.starts_with(marker)) {
        return Some(text.find('\n').unwrap_or(text.len()));
    }
    if let Some(comment) = text.strip_prefix("/*") {
        let after = comment.split_once("*/").map_or("", |(_, after)| after);
        return Some(text.len() - after.len());
    }

    let first = text.chars().next()?;
    let has_zero_width = matches!(first, '\u{200b}' | '\u{feff}');
    (first.is_whitespace() || has_zero_width).then_some(first.len_utf8())
}

/// Returns the length of the string with which `text` starts, including its quotes.
fn string_len(text: &str) -> Option<usize> {
    let quote = QUOTES.iter().find(|quote| text.starts_with(**quote))?.as_bytes();
    let bytes = text.as_bytes();

    let mut offset = quote.len();
    while offset < bytes.len() {
        let rest = &bytes[offset..];
        if rest.starts_with(quote) {
            // The content of a multi-line string may itself end with quotes.
            return Some(offset + rest.iter().take_while(|byte| **byte == quote[0]).count());
        }

        let is_escape = rest[0] == b'\\' && quote[0] == b'"';
        offset += if is_escape { 2 } else { 1 };
    }
    Some(text.len())
}
