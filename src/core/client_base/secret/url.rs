//! A URL that prints without its secret parts.
//!
//! ```text
//!   https://user:password@host:443/path?token=abc#secret
//!           '-- login --'               '-query-' '-fragment
//! ```

use std::fmt;

use serde::{Deserialize, Serializer};

use super::HIDDEN;
use super::text::hide_token_secrets;
use crate::input;
use crate::input::percent::decode_leniently;

/// The `://` of a URL that has been percent-encoded as a whole.
pub(super) const ENCODED_SEPARATOR: &str = "%3a%2f%2f";

/// Text that a user gave as a URL. It may lack a scheme, or be malformed in any other way.
///
/// `Display` and `Debug` hide the login, the query and the fragment. Equality compares them too.
#[derive(Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub struct SecretUrl(String);

impl SecretUrl {
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// For `#[serde(serialize_with)]`, on a field whose purpose is to store the whole URL.
    pub fn serialize_exposed<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }

    /// Returns whether the URL seems to have a `user:password@`.
    pub fn has_login(&self) -> bool {
        has_login(&self.0)
    }

    /// Like `to_string`, but leaves no trace of the query and the fragment.
    pub fn without_query(&self) -> String {
        let mut shown = self.to_string();
        shown.truncate(shown.find(['?', '#']).unwrap_or(shown.len()));
        shown
    }
}

impl From<&str> for SecretUrl {
    fn from(text: &str) -> SecretUrl {
        SecretUrl(text.to_owned())
    }
}

impl From<String> for SecretUrl {
    fn from(text: String) -> SecretUrl {
        SecretUrl(text)
    }
}

impl fmt::Display for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&hide_token_secrets(&hide_url_secrets(&self.0)))
    }
}

impl fmt::Debug for SecretUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.to_string(), f)
    }
}

/// Replaces the login, the query and the fragment of `url`.
pub(super) fn hide_url_secrets(url: &str) -> String {
    if url.contains("://") || !url.to_ascii_lowercase().contains(ENCODED_SEPARATOR) {
        return hide_parts(url);
    }

    let decoded = String::from_utf8_lossy(&decode_leniently(url)).into_owned();
    let shown = hide_parts(&decoded);
    if shown == decoded { url.to_owned() } else { shown }
}

fn hide_parts(url: &str) -> String {
    let (scheme, rest) = split_scheme(url);
    match split_login(url) {
        // This may also be a query that contains an `@`, so no side of the `@` is safe to show.
        Some((login, _)) if login.contains(['?', '#']) => format!("{scheme}{HIDDEN}"),
        Some((_, location)) => format!("{scheme}{HIDDEN}@{}", hide_query(location)),
        None => format!("{scheme}{}", hide_query(rest)),
    }
}

/// Replaces everything after the first `?` or `#`.
fn hide_query(location: &str) -> String {
    match location.find(['?', '#']) {
        Some(index) if index + 1 < location.len() => format!("{}{HIDDEN}", &location[..=index]),
        _ => location.to_owned(),
    }
}

pub(super) fn has_login(url: &str) -> bool {
    split_login(url).is_some()
}

/// Splits after `://`. The first part is empty if there is no scheme.
pub(super) fn split_scheme(url: &str) -> (&str, &str) {
    let (_, rest) = input::url::split_scheme(url);
    url.split_at(url.len() - rest.len())
}

/// Returns the login and what follows its `@`. Users rarely percent-encode a password, so the login
/// extends to the last `@`, whatever it contains.
fn split_login(url: &str) -> Option<(&str, &str)> {
    let (scheme, rest) = split_scheme(url);
    let (login, location) = rest.rsplit_once('@')?;

    // Paths and systemd units may contain an `@` too, as in the check `unit:getty@tty1`.
    let is_unit = url.get(.."unit:".len()).is_some_and(|start| start.eq_ignore_ascii_case("unit:"));
    if is_unit || rest.starts_with('/') && !rest.starts_with("//") {
        return None;
    }

    let has_password = login.contains(':') || login.to_ascii_lowercase().contains("%3a");
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let has_user = !scheme.is_empty() && authority.contains('@');
    (has_password || has_user).then_some((login, location))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hides_the_login_the_query_and_the_fragment() {
        for (url, expected) in [
            ("http://al:pw@host:1/x", "http://(hidden)@host:1/x"),
            ("http://token@host", "http://(hidden)@host"),
            ("al:pw@host:1", "(hidden)@host:1"),
            ("al%3Apw@host", "(hidden)@host"),
            ("http:/al:pw@host", "(hidden)@host"),
            ("mqtt://al:p@s:s/w \"ö%23,x@host", "mqtt://(hidden)@host"),
            ("al:p://w@host", "(hidden)@host"),
            ("http://al:p#w@host", "http://(hidden)"),
            ("http://host:1/x?mail=a@b&token=c", "http://(hidden)"),
            ("http://host/x?mail=a@b&token=c", "http://host/x?(hidden)"),
            ("http://al:pw@host/x?token=a b", "http://(hidden)@host/x?(hidden)"),
            ("/health?next=http://a:b@c&token=d", "/health?(hidden)"),
            ("https://host/access/laptop#secret.pin", "https://host/access/laptop#(hidden)"),
            ("http%3A%2F%2Fal%3Apw%40host", "http://(hidden)@host"),
            ("laptop.00112233445566778899aabbccddeeff", "laptop.(hidden)"),
        ] {
            assert_eq!(SecretUrl::from(url).to_string(), expected);
            assert_eq!(format!("{:?}", SecretUrl::from(url)), format!("{expected:?}"));
        }
    }

    #[test]
    fn shows_text_without_secrets_unchanged() {
        for url in [
            "",
            "http://[::1]:2379/health?",
            "http://host/users/@me",
            "unix:///run/user@1/a.sock",
            "unit:getty@tty1",
            "getty@tty1.service",
            "http%3A%2F%2Fhost",
        ] {
            assert_eq!(SecretUrl::from(url).to_string(), url);
        }
    }
}
