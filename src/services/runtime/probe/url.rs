//! The URL of an HTTP check, and where a redirect leads from it.

use solder_base::input::percent_encode;
use solder_base::secret::SecretUrl;
use solder_client::client::Endpoint;

use super::network::authority;
use crate::ServiceValueError;
use crate::definition::parse_port;

const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// The characters that may appear in a URL, apart from the unreserved ones. `%` is restored last,
/// so that existing escapes stay as they are.
const URL_PUNCTUATION: &[u8] = b"!\"$&'()*+,/:;<=>?@[\\]^`{|}%";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HttpUrl {
    pub(super) is_tls: bool,
    pub(super) host: String,
    pub(super) port: u16,
    /// Starts with a slash, and includes the query.
    pub(super) path: SecretUrl,
}

impl HttpUrl {
    /// The default scheme is `http`, and the default port is that of the scheme.
    pub(super) fn parse(url: &str) -> Result<HttpUrl, ServiceValueError> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("http", url));
        let (authority, path) = rest.split_at(rest.find(['/', '?']).unwrap_or(rest.len()));
        let endpoint: Endpoint = format!("{scheme}://{authority}")
            .parse()
            .map_err(|reason| ServiceValueError::InvalidEndpoint { reason })?;
        let is_tls = endpoint.is_tls();

        // A colon before `]` belongs to an IPv6 address, as in `[::1]`.
        let port = match authority.rsplit_once(':') {
            Some((_, port)) if !port.contains(']') => parse_port(port)?,
            _ => default_port(is_tls),
        };

        let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
        Ok(HttpUrl { is_tls, host: endpoint.name().to_owned(), port, path: path.into() })
    }

    /// Resolves a `Location` header (RFC 3986, section 5.2). Returns `None` unless the result is an
    /// HTTP or HTTPS URL.
    pub(super) fn join(&self, location: &str) -> Option<HttpUrl> {
        let location = escape_url(location);
        let origin = self.origin();
        let (path, query) = split_query(self.path.expose());
        let directory = path.trim_end_matches(|c| c != '/');

        let absolute = match location.as_bytes() {
            _ if has_scheme(&location) => location,
            [b'/', b'/', ..] => format!("{}:{location}", self.scheme()),
            [b'/', ..] => format!("{origin}{location}"),
            [b'?', ..] => format!("{origin}{path}{location}"),
            [] => format!("{origin}{path}{query}"),
            _ => format!("{origin}{directory}{location}"),
        };

        let url = HttpUrl::parse(&absolute).ok().filter(|_| absolute.contains("://"))?;
        let (path, query) = split_query(url.path.expose());
        Some(HttpUrl { path: (remove_dot_segments(path) + query).into(), ..url })
    }

    pub(super) fn scheme(&self) -> &'static str {
        if self.is_tls { "https" } else { "http" }
    }

    /// Returns `SCHEME://HOST:PORT`.
    pub(super) fn origin(&self) -> String {
        format!("{}://{}", self.scheme(), authority(&self.host, self.port))
    }

    /// Returns the host, with the port unless that is the default.
    pub(super) fn host_header(&self) -> String {
        let authority = authority(&self.host, self.port);
        let default_suffix = format!(":{}", default_port(self.is_tls));
        authority.trim_suffix(&default_suffix).to_owned()
    }

    /// Returns the URL for error messages, which are published.
    pub(super) fn without_query(&self) -> String {
        self.origin() + &self.path.without_query()
    }
}

/// Removes the fragment, and percent-encodes what a request line cannot contain.
pub(crate) fn escape_url(url: &str) -> String {
    percent_encode(url.split('#').next().unwrap_or_default(), URL_PUNCTUATION)
}

pub(super) fn has_scheme(location: &str) -> bool {
    location.split(['/', '?', '#']).next().is_some_and(|start| start.contains(':'))
}

fn default_port(is_tls: bool) -> u16 {
    if is_tls { HTTPS_PORT } else { HTTP_PORT }
}

fn split_query(path: &str) -> (&str, &str) {
    path.split_at(path.find('?').unwrap_or(path.len()))
}

fn remove_dot_segments(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/').skip(1) {
        if segment == ".." {
            segments.pop();
        } else if segment != "." {
            segments.push(segment);
        }
    }

    if path.ends_with("/.") || path.ends_with("/..") {
        segments.push("");
    }
    format!("/{}", segments.join("/"))
}
