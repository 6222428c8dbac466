//! Validates peer URLs on the client, as etcdctl does. Mirrors etcd's `types.NewURLs` and the
//! common errors of Go's `url.Parse`.

use crate::go;

/// An invalid peer URL. The messages have etcdctl's wording.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PeerUrlError {
    #[error("parse {}: {error}", go::quote(url.as_bytes()))]
    Syntax { url: String, error: SyntaxError },
    #[error("URL scheme must be http, https, unix, or unixs: {url}")]
    UnknownScheme { url: String },
    #[error("URL address does not have the form \"host:port\": {url}")]
    MissingPort { url: String },
    #[error("URL must not contain a path: {url}")]
    HasPath { url: String },
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SyntaxError {
    #[error("missing protocol scheme")]
    MissingScheme,
    #[error("first path segment in URL cannot contain colon")]
    ColonInPath,
    #[error("invalid character \" \" in host name")]
    SpaceInHost,
    #[error("missing ']' in host")]
    UnclosedBracket,
    #[error("invalid port {} after host", go::quote(format!(":{port}").as_bytes()))]
    InvalidPort { port: String },
}

/// Unix sockets pass, as in etcdctl, although the server rejects them.
pub(crate) fn check(text: &str) -> Result<(), PeerUrlError> {
    let url = text.trim();
    let (scheme, rest) = match url.split_once(':') {
        Some((scheme, rest)) if is_scheme(scheme) => (scheme.to_ascii_lowercase(), rest),
        Some(("", _)) => return Err(syntax_error(url, SyntaxError::MissingScheme)),
        Some((before, _)) if !before.contains('/') => {
            return Err(syntax_error(url, SyntaxError::ColonInPath));
        }
        _ => (String::new(), url),
    };

    match &*scheme {
        "http" | "https" => check_authority(url, rest.strip_prefix("//").unwrap_or_default()),
        "unix" | "unixs" => Ok(()),
        _ => Err(PeerUrlError::UnknownScheme { url: url.to_owned() }),
    }
}

fn syntax_error(url: &str, error: SyntaxError) -> PeerUrlError {
    PeerUrlError::Syntax { url: url.to_owned(), error }
}

fn is_scheme(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.chars().all(|char| char.is_ascii_alphanumeric() || "+-.".contains(char))
}

/// `rest` is the part after the two slashes.
fn check_authority(url: &str, rest: &str) -> Result<(), PeerUrlError> {
    let (authority, path) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    if host.contains(' ') {
        return Err(syntax_error(url, SyntaxError::SpaceInHost));
    }

    let port = match host.strip_prefix('[') {
        Some(inner) => {
            let (_, port) = inner
                .split_once(']')
                .ok_or_else(|| syntax_error(url, SyntaxError::UnclosedBracket))?;
            port.strip_prefix(':')
        }
        None => host.split_once(':').map(|(_, port)| port).filter(|port| !port.contains(':')),
    };

    match port {
        None => Err(PeerUrlError::MissingPort { url: url.to_owned() }),
        Some(port) if !port.bytes().all(|byte| byte.is_ascii_digit()) => {
            Err(syntax_error(url, SyntaxError::InvalidPort { port: port.to_owned() }))
        }
        Some(_) if path.starts_with('/') => Err(PeerUrlError::HasPath { url: url.to_owned() }),
        Some(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::check;

    /// The expected messages come from etcdctl 3.5.30.
    #[test]
    fn reports_invalid_urls_as_etcdctl_does() {
        for good in
            ["http://a:", "http://[::1]:1", "HTTP://a:1", "http://a:1?x", "http://u@a:1", "unix:/a"]
        {
            assert_eq!(check(good), Ok(()), "{good}");
        }
        for (url, message) in [
            (
                "127.0.0.1:2380",
                "parse \"127.0.0.1:2380\": first path segment in URL cannot contain colon",
            ),
            ("localhost:2380", "URL scheme must be http, https, unix, or unixs: localhost:2380"),
            ("http://a:x", "parse \"http://a:x\": invalid port \":x\" after host"),
            ("http://a:1/", "URL must not contain a path: http://a:1/"),
            ("http://[::1]", "URL address does not have the form \"host:port\": http://[::1]"),
            ("http://::1:1", "URL address does not have the form \"host:port\": http://::1:1"),
            ("http:a:1", "URL address does not have the form \"host:port\": http:a:1"),
            ("//a:1", "URL scheme must be http, https, unix, or unixs: //a:1"),
            (":1", "parse \":1\": missing protocol scheme"),
            ("a/b:c", "URL scheme must be http, https, unix, or unixs: a/b:c"),
            ("", "URL scheme must be http, https, unix, or unixs: "),
            (" http://a ", "URL address does not have the form \"host:port\": http://a"),
            ("http://a b:1", "parse \"http://a b:1\": invalid character \" \" in host name"),
            (
                "ht tp://a:1",
                "parse \"ht tp://a:1\": first path segment in URL cannot contain colon",
            ),
            ("http://", "URL address does not have the form \"host:port\": http://"),
        ] {
            assert_eq!(check(url).expect_err(url).to_string(), message);
        }
    }
}
