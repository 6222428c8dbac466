//! Parses and resolves the client address of a member: `host:port`, `http://host:port`,
//! `https://[::1]:2379`.

use std::fmt;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::str::FromStr;
use std::sync::Arc;

use solder_base::input;

use super::Security;

const DEFAULT_PORT: u16 = 2379;

/// The address of one member. It is displayed as the user wrote it.
#[derive(Clone, Debug)]
pub struct Endpoint {
    original: String,
    host: String,
    port: u16,
    is_tls: bool,
    security: Option<Arc<Security>>,
    /// Fixed addresses to connect to, set by `at`. If empty, `host` is resolved.
    addresses: Vec<SocketAddr>,
}

/// Compares only the URL. TLS settings, credentials and fixed addresses are ignored.
impl PartialEq for Endpoint {
    fn eq(&self, other: &Endpoint) -> bool {
        (&self.original, &self.host, self.port, self.is_tls)
            == (&other.original, &other.host, other.port, other.is_tls)
    }
}

impl Eq for Endpoint {}

impl Endpoint {
    /// The host name or address, without brackets.
    pub fn name(&self) -> &str {
        &self.host
    }

    /// Returns true if the URL starts with `https://`.
    pub fn is_tls(&self) -> bool {
        self.is_tls
    }

    /// Returns true if the endpoint uses HTTPS but has no trust settings yet.
    pub fn lacks_security(&self) -> bool {
        self.is_tls && self.security.is_none()
    }

    /// Sets the trust settings and credentials to use for HTTPS.
    pub fn secured(self, security: &Arc<Security>) -> Endpoint {
        Endpoint { security: Some(security.clone()), ..self }
    }

    /// Makes the client connect to one of these addresses instead of resolving the host name.
    pub fn at(self, addresses: Vec<SocketAddr>) -> Endpoint {
        Endpoint { addresses, ..self }
    }

    /// Returns the TLS settings and credentials, for use with another endpoint of the same cluster.
    pub fn shared_security(&self) -> Option<Arc<Security>> {
        self.security.clone()
    }

    pub(super) fn security(&self) -> Option<&Security> {
        self.security.as_deref().filter(|_| self.is_tls)
    }

    /// The value of the `Host` header.
    pub(super) fn host(&self) -> String {
        if self.host.contains(':') {
            format!("[{}]:{}", self.host, self.port)
        } else {
            format!("{}:{}", self.host, self.port)
        }
    }

    /// Returns the addresses to connect to. A host name is resolved on a helper thread.
    pub async fn resolve(&self) -> std::io::Result<Vec<SocketAddr>> {
        if !self.addresses.is_empty() {
            return Ok(self.addresses.clone());
        }
        let (host, port) = (self.host.clone(), self.port);
        if let Ok(ip) = host.parse() {
            return Ok(vec![SocketAddr::new(ip, port)]);
        }
        smol::unblock(move || Ok((host, port).to_socket_addrs()?.collect())).await
    }
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.original)
    }
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(original: &str) -> Result<Endpoint, String> {
        let original = input::unquote(original);
        let (scheme, rest) = original.split_once("://").unwrap_or(("http", original));
        let is_tls = match scheme.to_ascii_lowercase().as_str() {
            "http" => false,
            "https" => true,
            _ => {
                return Err(format!(
                    "{original}: unknown scheme {scheme:?}. Use host:port, http://host:port or \
                     https://host:port"
                ));
            }
        };
        let authority = rest.strip_suffix('/').unwrap_or(rest);
        let invalid =
            || format!("{original:?} is not an endpoint: write host:port or http://host:port");
        let (host, port) = split_host_port(authority).ok_or_else(invalid)?;
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._:%".contains(c);
        // `2379` alone would be the address 0.0.9.75.
        if host.bytes().all(|byte| byte.is_ascii_digit()) || !host.chars().all(is_allowed) {
            return Err(invalid());
        }
        let (original, host) = (original.to_owned(), host.to_owned());
        Ok(Endpoint { original, host, port, is_tls, security: None, addresses: Vec::new() })
    }
}

/// Host and port of `host`, `host:port`, `[v6]`, `[v6]:port`.
fn split_host_port(authority: &str) -> Option<(&str, u16)> {
    let (host, rest) = match authority.strip_prefix('[') {
        Some(inner) => inner.split_once(']')?,
        None => authority.split_at(authority.find(':').unwrap_or(authority.len())),
    };
    match rest.strip_prefix(':') {
        Some(port) => Some((host, port.parse().ok()?)),
        None if rest.is_empty() => Some((host, DEFAULT_PORT)),
        None => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(original: &str) -> String {
        match original.parse::<Endpoint>() {
            Ok(endpoint) => format!("{} as {endpoint}", endpoint.host()),
            Err(error) => error,
        }
    }

    #[test]
    fn forms_of_an_endpoint() {
        assert_eq!(parsed("127.0.0.1:23"), "127.0.0.1:23 as 127.0.0.1:23");
        assert_eq!(
            parsed("http://board-1.local:80/"),
            "board-1.local:80 as http://board-1.local:80/"
        );
        assert_eq!(parsed("board"), "board:2379 as board");
        assert_eq!(parsed(" “HTTP://board” "), "board:2379 as HTTP://board");
        assert_eq!(parsed("http://[::1]:4000"), "[::1]:4000 as http://[::1]:4000");
        assert_eq!(parsed("[fe80::1%eth0]"), "[fe80::1%eth0]:2379 as [fe80::1%eth0]");
    }

    #[test]
    fn what_is_none() {
        for original in [
            "", "2379", "http://", "a:b", "a:70000", "a:1/v3", "::1", "a b", "a:1\r\nx", "[::1",
            "[::1]x",
        ] {
            assert!(
                parsed(original).contains("is not an endpoint"),
                "{original:?}: {}",
                parsed(original)
            );
        }
        assert_eq!(parsed("https://a:1"), "a:1 as https://a:1");
        assert!(parsed("ftp://a:1").contains("unknown scheme"));
    }
}
