//! Hides secrets in messages. Errors quote the value that they reject, which may be a credential in
//! the wrong place.
//!
//! ```text
//!   https://HOST/join/ID#SECRET.PIN    an invite URL
//!   NAME.SECRET, NAME:SECRET           an access token
//! ```
//!
//! Discovery and login URLs also have the secret after the `#`.

/// The length of a secret in hexadecimal.
const SECRET_DIGITS: usize = 32;
/// A URL may be cut off inside its secret. Fewer digits than this do not help to guess the rest.
const PARTIAL_DIGITS_MIN: usize = 8;

/// A `#` that a chat or mail program has escaped.
const ESCAPED_HASH: &str = "%23";

/// Replaces the secrets of URLs and access tokens in `text` with `(hidden)`.
pub fn hide_secrets(text: &str) -> String {
    // Split after each separator, so that a secret can only be at the start of a part.
    let parts =
        text.split_inclusive(['#', '.', ':']).flat_map(|part| part.split_inclusive(ESCAPED_HASH));

    let mut redacted = String::new();
    for part in parts {
        let digits = part.bytes().take_while(u8::is_ascii_hexdigit).count();
        if is_secret(&redacted, digits) {
            redacted.push_str("(hidden)");
            redacted.push_str(&part[digits..]);
        } else {
            redacted.push_str(part);
        }
    }
    redacted
}

/// Returns whether this many hexadecimal digits are a secret. `preceding` is the text before them,
/// which is empty or ends with a separator.
fn is_secret(preceding: &str, digits: usize) -> bool {
    let is_url_fragment = preceding.ends_with('#') || preceding.ends_with(ESCAPED_HASH);
    if is_url_fragment {
        digits >= PARTIAL_DIGITS_MIN
    } else {
        !preceding.is_empty() && digits == SECRET_DIGITS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secrets_are_hidden() {
        let secret = "0f".repeat(16);
        let pin = "5a".repeat(32);

        for (before, after) in [
            ("https://a:2380/join/89ab#", &*format!(".{pin}")),
            ("\"laptop.", "\""),
            ("laptop:", ""),
        ] {
            assert_eq!(
                hide_secrets(&format!("{before}{secret}{after}")),
                format!("{before}(hidden){after}")
            );
        }
        assert_eq!(hide_secrets("/join/89ab%230f0f0f0f0f"), "/join/89ab%23(hidden)");

        let plain = format!(
            "key a%23b, # 1, member 8e9e05c52164694d: http://10.0.0.1:2379/{secret} is über."
        );
        assert_eq!(hide_secrets(&plain), plain);
    }
}
