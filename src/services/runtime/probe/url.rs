//! The URL of an HTTP check, and where a redirect leads from it.

use solder_base::input::percent_encode;
use solder_base::input::url::{UrlParts, join_port};
use solder_base::secret::SecretUrl;
use solder_client::client::Endpoint;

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
        let UrlParts { scheme, authority, path } = UrlParts::split(url);
        let scheme = scheme.as_deref().unwrap_or("http");
        // A `#` here may be part of a password, whose start must not be published as the host.
        let fragment = if path.starts_with('#') { path } else { "" };
        let endpoint: Endpoint = format!("{scheme}://{authority}{fragment}")
            .parse()
            .map_err(|reason| ServiceValueError::InvalidEndpoint { reason })?;
        let is_tls = endpoint.is_tls();

        let port = match endpoint.explicit_port() {
            Some(port) => parse_port(&port.to_string())?,
            None => default_port(is_tls),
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

        let is_http = UrlParts::split(&absolute).is_http_or_https();
        let url = HttpUrl::parse(&absolute).ok().filter(|_| is_http)?;
        let (path, query) = split_query(url.path.expose());
        Some(HttpUrl { path: (remove_dot_segments(path) + query).into(), ..url })
    }

    pub(super) fn scheme(&self) -> &'static str {
        if self.is_tls { "https" } else { "http" }
    }

    /// Returns `SCHEME://HOST:PORT`.
    pub(super) fn origin(&self) -> String {
        format!("{}://{}", self.scheme(), join_port(&self.host, self.port))
    }

    /// Returns the host, with the port unless that is the default.
    pub(super) fn host_header(&self) -> String {
        let authority = join_port(&self.host, self.port);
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
