//! Percent-encodes and decodes URL paths and query strings.

use crate::types::from_hex;

/// The unreserved characters of RFC 3986, besides letters and digits.
const UNRESERVED: &[u8] = b"-._~";

/// The text has an invalid escape.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadEscape;

/// Percent-encodes every byte except the unreserved characters of RFC 3986 and the ASCII characters
/// in `kept`.
pub fn percent_encode(text: &str, kept: &[u8]) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || UNRESERVED.contains(&byte) || kept.contains(&byte) {
            encoded.push(char::from(byte));
        } else {
            encoded.push_str(&format!("%{byte:02X}"));
        }
    }
    encoded
}

/// Decodes `%41` and nothing else: a path has no other escapes, and `.` and `..` stay as they are.
pub fn decode_path(path: &str) -> Result<Vec<u8>, BadEscape> {
    if path.split('%').skip(1).any(|after_percent| escaped_byte(after_percent).is_none()) {
        return Err(BadEscape);
    }
    Ok(decode_leniently(path))
}

/// Like `decode_path`, but copies an invalid escape unchanged.
pub(crate) fn decode_leniently(text: &str) -> Vec<u8> {
    let mut decoded = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((plain, after_percent)) = rest.split_once('%') {
        decoded.extend_from_slice(plain.as_bytes());

        let byte = escaped_byte(after_percent);
        decoded.push(byte.unwrap_or(b'%'));
        rest = if byte.is_some() { &after_percent[2..] } else { after_percent };
    }

    decoded.extend_from_slice(rest.as_bytes());
    decoded
}

fn escaped_byte(after_percent: &str) -> Option<u8> {
    let [byte] = from_hex(after_percent.get(..2)?)?;
    Some(byte)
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
    fn lenient_decoding_copies_invalid_escapes() {
        assert_eq!(decode_leniently("%%41%4%zz%\u{fc}%"), "%A%4%zz%\u{fc}%".as_bytes());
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
