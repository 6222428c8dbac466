//! Parses and resolves the client address of a member: `host:port`, `http://host:port`,
//! `https://[::1]:2379`, `unix:///run/solder/clients.sock`.

use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;
use std::{fmt, io, thread};

use async_lock::Semaphore;
use solder_client_base::input;
use solder_client_base::input::url::{Address, UnixUrl, UrlParts, join_port};
use solder_client_base::secret::SecretUrl;

use super::Security;

/// etcd's client port.
const DEFAULT_PORT: u16 = 2379;

/// The most concurrent lookups of one endpoint's name. While a DNS server is silent, each occupies
/// a thread for much longer than its caller waits.
const LOOKUPS_MAX: usize = 4;

/// The address of one member. It is displayed as the user wrote it.
#[derive(Clone, Debug)]
pub struct Endpoint {
    original: String,
    host: String,
    explicit_port: Option<u16>,
    is_tls: bool,
    security: Option<Arc<Security>>,
    /// Fixed addresses to connect to, set by `at`. If empty, `host` is resolved.
    addresses: Vec<SocketAddr>,
    socket_path: Option<Arc<Path>>,
    /// Each endpoint has its own permits, so that a name that hangs does not delay another.
    lookups: Arc<Semaphore>,
}

/// Compares only the URL. TLS settings, credentials and fixed addresses are ignored.
impl PartialEq for Endpoint {
    fn eq(&self, other: &Endpoint) -> bool {
        self.original == other.original
            && self.host == other.host
            && self.explicit_port == other.explicit_port
            && self.is_tls == other.is_tls
    }
}

impl Eq for Endpoint {}

impl Endpoint {
    /// Like `parse`, but also accepts `unix://PATH`, and `unixs://PATH` for TLS. Use it only for
    /// the user's own input, so that a URL from the network cannot lead to a local socket.
    ///
    /// A socket has the name `localhost`, and resolves to loopback with port 0.
    pub fn parse_with_unix_sockets(text: &str) -> Result<Endpoint, String> {
        let original = input::unquote(text);
        // `unix:2379` is a host with a port.
        let socket = UnixUrl::parse(original).filter(|_| Address::parse(original).is_none());
        let Some(UnixUrl { path, is_tls }) = socket else { return text.parse() };
        if path.is_empty() {
            return Err("the socket's path is missing. Example: unix:///run/solder.sock".into());
        }

        Ok(Endpoint {
            original: original.to_owned(),
            host: "localhost".to_owned(),
            explicit_port: None,
            is_tls,
            security: None,
            addresses: vec![(Ipv4Addr::LOCALHOST, 0).into()],
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            socket_path: Some(Path::new(path).into()),
        })
    }

    /// The path of the unix socket, or `None` for TCP.
    pub fn socket_path(&self) -> Option<&Path> {
        self.socket_path.as_deref()
    }

    /// The host name or address, without brackets.
    pub fn name(&self) -> &str {
        &self.host
    }

    /// The port, unless the URL omits it.
    #[doc(hidden)]
    pub fn explicit_port(&self) -> Option<u16> {
        self.explicit_port
    }

    fn port(&self) -> u16 {
        self.explicit_port.unwrap_or(DEFAULT_PORT)
    }

    /// Returns true if the URL starts with `https://` or `unixs://`.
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

    /// Returns `None` for plain HTTP, so that these credentials are never sent unencrypted.
    pub(super) fn security(&self) -> Option<&Security> {
        if self.is_tls { self.security.as_deref() } else { None }
    }

    /// The value of the `Host` header.
    pub(super) fn host(&self) -> String {
        join_port(&self.host, self.port())
    }

    /// Returns the addresses to connect to. A host name is resolved on a helper thread.
    pub async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        if !self.addresses.is_empty() {
            return Ok(self.addresses.clone());
        }
        if let Ok(ip) = self.host.parse() {
            return Ok(vec![SocketAddr::new(ip, self.port())]);
        }

        let host_and_port = (self.host.clone(), self.port());
        let permit = self.lookups.acquire_arc().await;
        let (sender, receiver) = async_channel::bounded(1);
        thread::Builder::new().name("solder-lookup".to_owned()).spawn(move || {
            // The thread holds the permit, because it continues if the caller gives up.
            let _permit = permit;
            let _ = sender.try_send(host_and_port.to_socket_addrs());
        })?;

        let lookup = receiver.recv().await.map_err(io::Error::other)?;
        Ok(lookup?.collect())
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
        let shown = SecretUrl::from(original);
        if shown.has_login() {
            return Err(format!("{shown:?} is not an endpoint: remove the user name and password"));
        }

        let url = UrlParts::split(original);
        let is_tls = match url.scheme.as_deref() {
            None | Some("http") => false,
            Some("https") => true,
            _ => {
                return Err(format!(
                    "{shown}: unknown scheme. Use host:port, http://host:port or \
                     https://host:port"
                ));
            }
        };

        // `2379` alone would be the address 0.0.9.75.
        let is_empty_or_number = |host: &str| host.bytes().all(|byte| byte.is_ascii_digit());
        let Address { host, port } = Address::parse(url.authority)
            .filter(|address| !url.has_path() && !is_empty_or_number(address.host))
            .ok_or_else(|| {
                format!("{shown:?} is not an endpoint: write host:port or http://host:port")
            })?;

        Ok(Endpoint {
            original: original.to_owned(),
            host: host.to_owned(),
            explicit_port: port,
            is_tls,
            security: None,
            addresses: Vec::new(),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
            socket_path: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the `Host` header and the displayed form of an endpoint, or the parse error.
    fn parsed(original: &str) -> String {
        match original.parse::<Endpoint>() {
            Ok(endpoint) => format!("{} as {endpoint}", endpoint.host()),
            Err(error) => error,
        }
    }

    #[test]
    fn parses_addresses_and_urls() {
        assert_eq!(parsed("127.0.0.1:23"), "127.0.0.1:23 as 127.0.0.1:23");
        assert_eq!(
            parsed("http://board-1.local:80/"),
            "board-1.local:80 as http://board-1.local:80/"
        );
        assert_eq!(parsed("https://a:1"), "a:1 as https://a:1");
        assert_eq!(parsed("board"), "board:2379 as board");
        assert_eq!(parsed(" “HTTP://board” "), "board:2379 as HTTP://board");
        assert_eq!(parsed("http://[::1]:4000"), "[::1]:4000 as http://[::1]:4000");
        assert_eq!(parsed("[fe80::1%eth0]"), "[fe80::1%eth0]:2379 as [fe80::1%eth0]");
    }

    #[test]
    fn rejects_invalid_endpoints() {
        for original in [
            "", "2379", "http://", "a:b", "a:70000", "a:1/v3", "::1", "a b", "a:1\r\nx", "[::1",
            "[::1]x",
        ] {
            let error = parsed(original);
            assert!(error.contains("is not an endpoint"), "{original:?}: {error}");
        }

        assert!(parsed("ftp://a:1").contains("unknown scheme"));
    }
}
