//! Finds secrets in text of unknown origin, such as a program's output, a stored record, or an
//! error that quotes a credential in the wrong place.
//!
//! ```text
//!   http://user:password@host/path?query#fragment    a URL, also without a scheme
//!   NAME.SECRET, NAME:SECRET                         an access token
//!   -----BEGIN PRIVATE KEY----- ...                  a private key
//! ```

use super::HIDDEN;
use super::url::{ENCODED_SEPARATOR, has_login, hide_url_secrets, split_scheme};

/// The length of an access token's secret in hexadecimal.
const SECRET_DIGITS: usize = 32;
/// A URL may be cut off inside its secret. Fewer digits than this do not help to guess the rest.
const PARTIAL_DIGITS_MIN: usize = 8;

/// How far to search for the end of a URL that contains spaces. This keeps the time linear.
const LOOKAHEAD_CHARS: usize = 1024;

const QUOTES: [char; 3] = ['"', '\'', '`'];
const OPENING_BRACKETS: [char; 4] = ['(', '[', '{', '<'];
const CLOSING_PUNCTUATION: [char; 8] = [')', ']', '}', '>', ',', ':', ';', '.'];

/// Replaces the secrets of URLs, access tokens and private keys in `text` with `(hidden)`.
pub fn hide_secrets(text: &str) -> String {
    hide_token_secrets(&hide_urls(&hide_private_keys(text)))
}

/// Hides the content of PEM keys, which users sometimes give in place of a file name.
fn hide_private_keys(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    let mut is_in_key = false;

    // The dashes separate the labels from the content.
    for part in text.split_inclusive("-----") {
        if is_in_key {
            shown.push_str(HIDDEN);
            shown.push_str(if part.ends_with("-----") { "-----" } else { "" });
        } else {
            shown.push_str(part);
        }
        is_in_key = part.starts_with("BEGIN") && part.ends_with("KEY-----");
    }
    shown
}

fn hide_urls(text: &str) -> String {
    let is_separator =
        |c: char| c.is_whitespace() || QUOTES.contains(&c) || OPENING_BRACKETS.contains(&c);

    let mut shown = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = rest.find(|c| !is_separator(c)) {
        let (separators, after) = rest.split_at(start);
        let quote = separators.chars().next_back().filter(|c| QUOTES.contains(c));
        let quoted = quote.and_then(|quote| quoted_value(after, quote));
        let value = quoted.unwrap_or_else(|| unquoted_value(after));

        shown.push_str(separators);
        if looks_like_url(value) {
            shown.push_str(&hide_url_secrets(value));
        } else {
            shown.push_str(value);
        }
        rest = &after[value.len()..];

        // The closing quote and its punctuation are no part of the next value.
        if let Some(quote) = quoted.and(quote) {
            let next = rest[quote.len_utf8()..].trim_start_matches(CLOSING_PUNCTUATION);
            shown.push_str(&rest[..rest.len() - next.len()]);
            rest = next;
        }
    }
    shown + rest
}

fn looks_like_url(value: &str) -> bool {
    let has_query = value.split_once('?').is_some_and(|(_, query)| query.contains('='));
    has_query
        || value.contains("://")
        || has_login(value)
        || value.contains('%') && value.to_ascii_lowercase().contains(ENCODED_SEPARATOR)
}

/// Returns the start of `text` up to the closing `quote`, unless that is a phrase and not a value.
fn quoted_value(text: &str, quote: char) -> Option<&str> {
    let ends_value = |c: char| c.is_whitespace() || CLOSING_PUNCTUATION.contains(&c);
    let (end, _) = lookahead(text).match_indices(quote).find(|&(index, _)| {
        !text[..index].ends_with('\\') && text[index + 1..].chars().next().is_none_or(ends_value)
    })?;

    let value = &text[..end];
    let word = first_word(value);
    let starts_like_url = word.trim_end_matches([':', '?']).contains([':', '?']);
    (word == value || starts_like_url).then_some(value)
}

/// Returns the first word of `text` without final punctuation, or several words if they seem to be
/// a URL with spaces in its password. The result is never empty.
fn unquoted_value(text: &str) -> &str {
    let mut value = first_word(text);
    if may_have_password(value) {
        let line = lookahead(text);
        let following = line.get(value.len()..).unwrap_or_default();
        let before_next_url = following.split("://").next().unwrap_or_default();
        if let Some(index) = before_next_url.rfind('@') {
            let at_sign = value.len() + index;
            value = &text[..at_sign + first_word(&text[at_sign..]).len()];
        }
    }

    while value.len() > 1
        && !value.ends_with(HIDDEN)
        && (value.ends_with(CLOSING_PUNCTUATION) || value.ends_with(QUOTES))
    {
        value = &value[..value.len() - 1];
    }
    value
}

/// Returns whether `word` starts with `scheme://name:`, and continues with anything but a port.
fn may_have_password(word: &str) -> bool {
    let (scheme, rest) = split_scheme(word);
    if scheme.is_empty() || rest.starts_with('[') || rest.starts_with(HIDDEN) {
        return false;
    }

    let authority = rest.split(['/', '?', '#', ',']).next().unwrap_or_default();
    let Some((_, port)) = authority.split_once(':') else { return false };
    let port = port.trim_end_matches(CLOSING_PUNCTUATION).trim_end_matches(QUOTES);
    !port.bytes().all(|byte| byte.is_ascii_digit())
}

fn first_word(text: &str) -> &str {
    text.split(char::is_whitespace).next().unwrap_or_default()
}

/// Returns the start of the first line of `text`.
fn lookahead(text: &str) -> &str {
    let mut chars = text.char_indices().enumerate();
    let end = chars.find(|&(count, (_, c))| c == '\n' || count == LOOKAHEAD_CHARS);
    end.map_or(text, |(_, (index, _))| &text[..index])
}

/// Hides the hexadecimal secrets of access tokens, and of invite, discovery and login URLs.
pub(super) fn hide_token_secrets(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(index) = rest.find(['#', '.', ':', '%']) {
        let (separator, length) = decode_separator(&rest.as_bytes()[index..]);
        let (before, after) = rest.split_at(index + length);
        shown.push_str(before);

        let digits = after.bytes().take_while(u8::is_ascii_hexdigit).count();
        let is_secret = match separator {
            b'#' => digits >= PARTIAL_DIGITS_MIN,
            b'.' | b':' => digits == SECRET_DIGITS,
            _ => false,
        };
        if is_secret {
            shown.push_str(HIDDEN);
        }
        rest = if is_secret { &after[digits..] } else { after };
    }
    shown + rest
}

/// Returns the first character of `text` and its length, which is 3 if it is percent-encoded.
fn decode_separator(text: &[u8]) -> (u8, usize) {
    match text {
        [b'%', b'2', b'3', ..] => (b'#', 3),
        [b'%', b'2', b'e' | b'E', ..] => (b'.', 3),
        [b'%', b'3', b'a' | b'A', ..] => (b':', 3),
        _ => (text[0], 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hides_access_tokens_even_if_escaped_or_cut_off() {
        let secret = "0f".repeat(16);

        for name in ["\"laptop.", "laptop:", "laptop%3A", "laptop%3a", "laptop%2E", "/join/89ab#"] {
            assert_eq!(hide_secrets(&format!("{name}{secret}, ü")), format!("{name}(hidden), ü"));
        }
        assert_eq!(hide_secrets("/join/89ab%230f0f0f0f0f"), "/join/89ab%23(hidden)");
    }

    #[test]
    fn hides_urls_and_keys_and_keeps_the_words_around_them() {
        for (text, expected) in [
            ("http://h:1/x?token=a: refused", "http://h:1/x?(hidden): refused"),
            ("GET /x?token=a failed", "GET /x?(hidden) failed"),
            ("(see al:pw@h).", "(see (hidden)@h)."),
            ("at mqtt://al:p w@x y@h: refused", "at mqtt://(hidden)@h: refused"),
            ("http://a:b@h and http://c:d@i", "http://(hidden)@h and http://(hidden)@i"),
            ("value 'al:it's 1/2@h' for x@y", "value '(hidden)@h' for x@y"),
            (r#""http://al:1 \" 2@h": bad"#, r#""http://(hidden)@h": bad"#),
            (r#"check = "/x?token=a b" # line 1"#, r#"check = "/x?(hidden)" # line 1"#),
            (r#"{"a":"b@c","d":"http://h?t=1"}"#, r#"{"a":"b@c","d":"http://h?(hidden)"}"#),
            ("\"/bin/curl http://al:pw@h\"", "\"/bin/curl http://(hidden)@h\""),
            ("url=http%3A%2F%2Fal%3Apw%40h", "url=http://(hidden)@h"),
            (
                "open -----BEGIN EC PRIVATE KEY-----\nMHc\n-----END EC PRIVATE KEY-----: no file",
                "open -----BEGIN EC PRIVATE KEY-----(hidden)-----END EC PRIVATE KEY-----: no file",
            ),
        ] {
            assert_eq!(hide_secrets(text), expected);
            assert_eq!(hide_secrets(expected), expected);
        }
    }

    #[test]
    fn leaves_ordinary_text_unchanged() {
        for text in [
            "key a%23b, # 1, member 8e9e05c52164694d: über. Did you mean \"x\"?",
            "http://10.0.0.1:2379/0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f0f is down",
            "http://10.0.0.1:2379: see `journalctl -u 'solder-command@*'`",
            "check = \"unit:getty@tty1.service\"",
            "error: run `scp pi@hall:/etc/x .` or mail a@b.c",
            "\"\" '' ( . ,, \"",
        ] {
            assert_eq!(hide_secrets(text), text);
        }
    }

    #[test]
    fn accepts_any_text() {
        let pieces = [
            "http://", ":", "@", "?", "=", "#", "%", "%3A", "\"", "'", "\\", " ", "\n", "ü", "(",
            ".", "a", "-----", "\u{2003}",
        ];
        let mut random = fastrand::Rng::with_seed(1);

        for _ in 0..20_000 {
            let text: String = (0..10).map(|_| pieces[random.usize(..pieces.len())]).collect();
            let shown = hide_secrets(&text);
            assert!(shown == text || shown.contains(HIDDEN), "{text:?} became {shown:?}");
        }
    }
}
