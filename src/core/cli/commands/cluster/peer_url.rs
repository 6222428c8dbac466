//! Validates peer URLs on the client, as etcdctl does.

use solder_base::input::url::{Address, UnixUrl, UrlParts};

use crate::go;

/// An invalid peer URL. The messages have etcdctl's wording.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PeerUrlError {
    #[error("parse {}: first path segment in URL cannot contain colon", go::quote(url.as_bytes()))]
    BareAddress { url: String },
    #[error("URL scheme must be http, https, unix, or unixs: {url}")]
    UnknownScheme { url: String },
    #[error("URL address does not have the form \"host:port\": {url}")]
    MalformedAddress { url: String },
    #[error("URL must not contain a path: {url}")]
    HasPath { url: String },
}

/// Unix sockets pass, as in etcdctl, although the server rejects them.
pub(crate) fn check(text: &str) -> Result<(), PeerUrlError> {
    let text = text.trim();
    if UnixUrl::parse(text).is_some() {
        return Ok(());
    }

    let parts = UrlParts::split(text);
    let has_port = Address::parse(parts.address()).is_some_and(|address| address.port.is_some());
    let url = text.to_owned();

    // Go takes the host of `localhost:2380` for a scheme, because it starts with a letter.
    let starts_like_scheme = text.starts_with(|first: char| first.is_ascii_alphabetic());
    if has_port && !starts_like_scheme {
        Err(PeerUrlError::BareAddress { url })
    } else if !parts.is_http_or_https() {
        Err(PeerUrlError::UnknownScheme { url })
    } else if !has_port {
        Err(PeerUrlError::MalformedAddress { url })
    } else if parts.path.starts_with('/') {
        Err(PeerUrlError::HasPath { url })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::check;

    /// The expected messages come from etcdctl 3.5.30.
    #[test]
    fn reports_invalid_urls_as_etcdctl_does() {
        for good in ["http://[::1]:1", "HTTP://a:1", "http://a:1?x", "http://u@a:1", "unix:/a"] {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for (url, message) in [
            (
                "127.0.0.1:2380",
                "parse \"127.0.0.1:2380\": first path segment in URL cannot contain colon",
            ),
            ("localhost:2380", "URL scheme must be http, https, unix, or unixs: localhost:2380"),
            ("http://a:1/", "URL must not contain a path: http://a:1/"),
            ("http://[::1]", "URL address does not have the form \"host:port\": http://[::1]"),
            ("http://::1:1", "URL address does not have the form \"host:port\": http://::1:1"),
            ("//a:1", "URL scheme must be http, https, unix, or unixs: //a:1"),
            ("a/b:c", "URL scheme must be http, https, unix, or unixs: a/b:c"),
            ("", "URL scheme must be http, https, unix, or unixs: "),
            (" http://a ", "URL address does not have the form \"host:port\": http://a"),
            ("http://", "URL address does not have the form \"host:port\": http://"),
        ] {
            assert_eq!(check(url).expect_err(url).to_string(), message);
        }
    }

    #[test]
    fn rejects_malformed_addresses() {
        for url in ["http://a:", "http://a:x", "http://a:65536", "http://a b:1", "http://[::1:1"] {
            let error = check(url).expect_err(url).to_string();
            assert!(error.contains("does not have the form \"host:port\""), "{error}");
        }
    }
}
