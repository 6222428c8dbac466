//! URLs of servers, with etcd's rules and error texts: a scheme, a host and a port, without a path.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::url::{Address, UrlParts, join_port};
use crate::secret::SecretUrl;

/// `https://host:port`, or `http://host:port` for plain TCP. A host is a name, an address, or an
/// IPv6 address in brackets. Names are resolved again at each attempt to connect.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Url {
    pub is_tls: bool,
    /// Without the brackets of an IPv6 address.
    pub host: String,
    pub port: u16,
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_tls { "https" } else { "http" };
        write!(f, "{scheme}://{}", self.address())
    }
}

const HINT: &str = "write for example http://192.168.1.20:2379";

/// Why a URL cannot be used. Each variant holds the URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UrlError {
    #[error("URL scheme must be http or https: {0}: {HINT}")]
    UnknownScheme(SecretUrl),
    #[error("unix sockets cannot be used here: {0}")]
    UnixSocket(SecretUrl),
    #[error("URL must not contain a path: {0}")]
    HasPath(SecretUrl),
    #[error("URL address does not have the form \"host:port\": {0}: {HINT}")]
    MalformedAddress(SecretUrl),
    #[error("URL has no host: {0}: {HINT}")]
    MissingHost(SecretUrl),
    #[error(
        "expected IP in URL for binding ({0}): use one of this board's addresses, or 0.0.0.0 for \
         all"
    )]
    NotBindable(Url),
}

impl Url {
    /// A URL that can be connected to.
    pub fn parse(text: &str) -> Result<Url, UrlError> {
        let url = Url::parse_listen(text)?;
        if url.host.is_empty() {
            return Err(UrlError::MissingHost(text.into()));
        }
        Ok(url)
    }

    /// Parses a URL to listen on. An empty host means all addresses.
    pub fn parse_listen(text: &str) -> Result<Url, UrlError> {
        let url = UrlParts::split(text);
        let is_tls = match url.scheme.as_deref() {
            Some("http") => false,
            Some("https") => true,
            Some("unix" | "unixs") => return Err(UrlError::UnixSocket(text.into())),
            _ => return Err(UrlError::UnknownScheme(text.into())),
        };
        if url.has_path() {
            return Err(UrlError::HasPath(text.into()));
        }

        match Address::parse(url.authority) {
            Some(Address { host, port: Some(port) }) if is_standard(url.authority, host) => {
                Ok(Url { is_tls, host: host.into(), port })
            }
            _ => Err(UrlError::MalformedAddress(text.into())),
        }
    }

    /// Returns `HOST:PORT`.
    pub fn address(&self) -> String {
        join_port(&self.host, self.port)
    }

    /// A URL with TLS, for an address.
    pub fn from_address(address: SocketAddr) -> Url {
        Url { is_tls: true, host: address.ip().to_string(), port: address.port() }
    }

    /// The address to listen on. As in etcd, names are not resolved, except `localhost`, which
    /// always means the same.
    pub fn bind_address(&self) -> Result<SocketAddr, UrlError> {
        let ip = match self.host.to_ascii_lowercase().as_str() {
            "localhost" => IpAddr::V4(Ipv4Addr::LOCALHOST),
            "" => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            host => host.parse().map_err(|_| UrlError::NotBindable(self.clone()))?,
        };
        Ok(SocketAddr::new(ip, self.port))
    }

    /// Connections to this URL do not leave the board.
    pub fn is_loopback(&self) -> bool {
        self.host.eq_ignore_ascii_case("localhost")
            || self.host.parse().is_ok_and(|ip: IpAddr| ip.to_canonical().is_loopback())
    }

    /// The `host:port` at which other machines can use HTTPS, given a URL that a member has
    /// published. A member's HTTP addresses accept HTTPS too. `None` for a loopback or invalid URL.
    pub fn https_host(url: &str) -> Option<String> {
        let url = Url::parse(url).ok()?;
        (!url.is_loopback()).then(|| url.address())
    }

    /// Returns whether the host means all addresses. Such a URL can be listened on but not
    /// connected to.
    pub fn is_unspecified(&self) -> bool {
        self.host.is_empty() || self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified())
    }
}

/// Other programs read a member's URLs. So only an IPv6 address may have brackets, and the port may
/// not have a sign.
fn is_standard(authority: &str, host: &str) -> bool {
    let (ip, zone) = host.split_once('%').unwrap_or((host, ""));
    let is_ipv6 = ip.parse::<Ipv6Addr>().is_ok() && !zone.contains([':', '%']);
    authority.starts_with('[') == is_ipv6 && !authority.contains('+')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(result: Result<impl ToString, UrlError>) -> String {
        match result {
            Ok(value) => value.to_string(),
            Err(error) => error.to_string().replace(&format!(": {HINT}"), ""),
        }
    }

    #[test]
    fn accepts_only_a_scheme_a_host_and_a_port() {
        for (text, expected) in [
            ("http://127.0.0.1:2379", "http://127.0.0.1:2379"),
            ("http://localhost:0/", "http://localhost:0"),
            ("HTTP://localhost:0", "http://localhost:0"),
            ("http://[::1]:2379", "http://[::1]:2379"),
            ("https://[fe80::1%eth0]:1", "https://[fe80::1%eth0]:1"),
            ("http://board-1.local:80", "http://board-1.local:80"),
            ("https://a:65535", "https://a:65535"),
            ("http://:2379", "http://:2379"),
            ("", "URL scheme must be http or https: "),
            ("foo", "URL scheme must be http or https: foo"),
            ("a:1", "URL scheme must be http or https: a:1"),
            ("ftp://a:1", "URL scheme must be http or https: ftp://a:1"),
            ("unix:///run/x", "unix sockets cannot be used here: unix:///run/x"),
            (
                "http://127.0.0.1",
                "URL address does not have the form \"host:port\": http://127.0.0.1",
            ),
            ("http://a:", "URL address does not have the form \"host:port\": http://a:"),
            ("http://a:+1", "URL address does not have the form \"host:port\": http://a:+1"),
            ("http://a:65536", "URL address does not have the form \"host:port\": http://a:65536"),
            ("http://[a]:1", "URL address does not have the form \"host:port\": http://[a]:1"),
            ("http://[::1:1", "URL address does not have the form \"host:port\": http://[::1:1"),
            ("http://::1:1", "URL address does not have the form \"host:port\": http://::1:1"),
            (
                "http://u@h:1",
                "URL address does not have the form \"host:port\": http://(hidden)@h:1",
            ),
            ("http://a b:1", "URL address does not have the form \"host:port\": http://a b:1"),
            ("http://a:1/x", "URL must not contain a path: http://a:1/x"),
            ("http://a:1?x", "URL must not contain a path: http://a:1?(hidden)"),
        ] {
            assert_eq!(parsed(Url::parse_listen(text)), expected, "{text}");
        }

        assert_eq!(parsed(Url::parse("https://a:1")), "https://a:1");
        assert_eq!(parsed(Url::parse("http://:2379")), "URL has no host: http://:2379");
    }

    #[test]
    fn binds_only_to_ip_addresses_and_localhost() {
        for (text, expected) in [
            ("http://localhost:1", "127.0.0.1:1"),
            ("http://LocalHost:1", "127.0.0.1:1"),
            ("http://:1", "0.0.0.0:1"),
            ("http://[::]:1", "[::]:1"),
            (
                "http://example.com:1",
                "expected IP in URL for binding (http://example.com:1): \
                 use one of this board's addresses, or 0.0.0.0 for all",
            ),
        ] {
            let address = Url::parse_listen(text).expect("a URL").bind_address();
            assert_eq!(parsed(address), expected);
        }
    }

    #[test]
    fn only_valid_remote_urls_have_an_https_host() {
        assert_eq!(Url::https_host("http://10.0.0.5:2379").as_deref(), Some("10.0.0.5:2379"));
        assert_eq!(Url::https_host("https://[fd00::5]:1").as_deref(), Some("[fd00::5]:1"));
        assert_eq!(Url::https_host("http://localhost:2379"), None);
        assert_eq!(Url::https_host("kitchen"), None);
    }

    #[test]
    fn recognizes_loopback_hosts() {
        let is_loopback = |url| Url::parse(url).expect("a URL").is_loopback();

        assert!(is_loopback("http://localhost:1"));
        assert!(is_loopback("http://127.9.9.9:1"));
        assert!(is_loopback("http://[::1]:1"));
        assert!(is_loopback("http://[::ffff:127.0.0.1]:1"));

        assert!(!is_loopback("http://10.0.0.1:1"));
        assert!(!is_loopback("http://localhost.example:1"));
        assert!(!is_loopback("http://[::]:1"));
    }
}
