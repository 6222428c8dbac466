//! Percent-encodes and decodes URL paths and query strings.

use std::borrow::Cow;

use percent_encoding::{
    AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode_byte, utf8_percent_encode,
};

/// Everything except the unreserved characters of RFC 3986.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// The text has an invalid escape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadEscape;

/// Percent-encodes every byte except the unreserved characters of RFC 3986 and the ASCII characters
/// in `kept`.
pub fn percent_encode(text: &str, kept: &[u8]) -> String {
    let mut encoded = utf8_percent_encode(text, ESCAPED).to_string();

    // The encoder accepts only static sets, so the kept characters are restored afterwards.
    for &byte in kept {
        encoded = encoded.replace(percent_encode_byte(byte), &char::from(byte).to_string());
    }
    encoded
}

/// Decodes `%41` and nothing else: a path has no other escapes, and `.` and `..` stay as they are.
pub fn decode_path(path: &str) -> Result<Vec<u8>, BadEscape> {
    // `percent_decode_str` would copy an invalid escape unchanged.
    for after_percent in path.split('%').skip(1) {
        match after_percent.as_bytes() {
            [high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {}
            _ => return Err(BadEscape),
        }
    }

    Ok(Cow::from(percent_decode_str(path)).into_owned())
}

/// Decodes a query string into its `key[=value]` pairs, in order.
/// As in forms, `+` is a space. A key without a value has an empty one.
pub fn decode_query(query: &str) -> Result<Vec<(String, String)>, BadEscape> {
    let mut pairs = Vec::new();
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        pairs.push((decode_form_value(key)?, decode_form_value(value)?));
    }
    Ok(pairs)
}

fn decode_form_value(text: &str) -> Result<String, BadEscape> {
    let bytes = decode_path(&text.replace('+', " "))?;
    String::from_utf8(bytes).map_err(|_| BadEscape)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_decoded_strictly() {
        let table: [(&str, Result<&[u8], BadEscape>); 12] = [
            ("", Ok(b"")),
            ("/kv//boards/a", Ok(b"/kv//boards/a")),
            ("%2fa%2F%00", Ok(b"/a/\0")),
            ("a+b", Ok(b"a+b")),
            ("%ff%FE", Ok(b"\xff\xfe")),
            ("%2541", Ok(b"%41")),
            ("\u{fc}", Ok("\u{fc}".as_bytes())),
            ("%", Err(BadEscape)),
            ("a%4", Err(BadEscape)),
            ("%zz", Err(BadEscape)),
            ("%+1", Err(BadEscape)),
            ("%4\u{fc}", Err(BadEscape)),
        ];

        for (path, expected) in table {
            assert_eq!(decode_path(path).as_deref(), expected.as_deref(), "{path}");
        }
    }

    #[test]
    fn only_unreserved_and_kept_characters_stay() {
        assert_eq!(percent_encode("a-._~/%2F \u{fc}", b""), "a-._~%2F%252F%20%C3%BC");
        assert_eq!(percent_encode("a-._~/%2F \u{fc}", b"/"), "a-._~/%252F%20%C3%BC");
    }

    /// Decodes a query, and formats it as `key:value key:value`.
    fn pairs(query: &str) -> Result<String, BadEscape> {
        let decoded = decode_query(query)?;
        let pairs: Vec<_> = decoded.iter().map(|(key, value)| format!("{key}:{value}")).collect();
        Ok(pairs.join(" "))
    }

    #[test]
    fn decodes_queries_into_ordered_pairs() {
        assert_eq!(pairs("prefix").as_deref(), Ok("prefix:"));
        assert_eq!(pairs("ttl=10s&a=b%26c&a=2").as_deref(), Ok("ttl:10s a:b&c a:2"));
        assert_eq!(pairs("q=a+b%2B=").as_deref(), Ok("q:a b+="));
        assert_eq!(pairs("&&=x&").as_deref(), Ok(":x"));
        assert_eq!(pairs("a=%f"), Err(BadEscape));
        assert_eq!(pairs("a=%ff"), Err(BadEscape));
    }
}
