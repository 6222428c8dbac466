//! Hides secrets in messages. Errors quote the value that they reject, which may be a credential in
//! the wrong place.
//!
//! ```text
//!   https://HOST/join/ID#SECRET.PIN    an invite URL. Discovery and login URLs also have the secret after the #
//!   NAME.SECRET, NAME:SECRET           an access token
//! ```

/// The length of a secret in hexadecimal.
const SECRET_DIGITS: usize = 32;
/// A URL may be cut off inside its secret. Fewer digits than this do not help to guess the rest.
const PARTIAL_DIGITS_MIN: usize = 8;

/// Replaces the secrets of URLs and access tokens in `text` with `(hidden)`.
pub fn hide_secrets(text: &str) -> String {
    let mut shown = String::new();
    // A chat or mail program may have escaped the #.
    for part in text.split_inclusive(['#', '.', ':']).flat_map(|part| part.split_inclusive("%23")) {
        let rest = part.trim_start_matches(|char: char| char.is_ascii_hexdigit());
        let is_secret = match part.len() - rest.len() {
            digits if shown.ends_with('#') || shown.ends_with("%23") => {
                digits >= PARTIAL_DIGITS_MIN
            }
            digits => !shown.is_empty() && digits == SECRET_DIGITS,
        };
        shown.extend(if is_secret { ["(hidden)", rest] } else { [part, ""] });
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_secrets_are_hidden() {
        let (secret, pin) = ("0f".repeat(16), "5a".repeat(32));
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
