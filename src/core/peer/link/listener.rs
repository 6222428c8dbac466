//! Binds the sockets on which this board accepts peer connections.

use std::io;
use std::net::{SocketAddr, TcpListener, ToSocketAddrs};

use async_io::Async;
use solder_base::input::Url;
use solder_base::system;

/// A peer URL cannot be bound. The text says what to do.
#[derive(Debug, thiserror::Error)]
#[error("{}", system::explain_bind_error(url, "--listen-peer-urls", error))]
pub struct ListenError {
    url: Url,
    error: io::Error,
}

/// A listening socket for one of `--listen-peer-urls`.
pub struct PeerListener {
    pub(crate) socket: Async<TcpListener>,
    pub(crate) is_tls: bool,
    address: SocketAddr,
}

impl PeerListener {
    pub fn bind(url: &Url) -> Result<PeerListener, ListenError> {
        PeerListener::bind_with(url, system::listen)
    }

    /// Like `bind`, but also works for an address that this board does not have yet. Peers can
    /// connect once the address is assigned.
    pub fn bind_early(url: &Url) -> Result<PeerListener, ListenError> {
        PeerListener::bind_with(url, system::listen_freebind)
    }

    fn bind_with(
        url: &Url,
        listen: fn(SocketAddr) -> io::Result<TcpListener>,
    ) -> Result<Self, ListenError> {
        let listener =
            bind(url, listen).map_err(|error| ListenError { url: url.clone(), error })?;

        if !url.is_tls && !url.is_loopback() {
            log::warn!(
                "listening for peers at {url} without TLS. Any machine that can connect can read \
                 and change all data. Use https:// with --peer-cert-file, --peer-key-file and \
                 --peer-trusted-ca-file"
            );
        }
        Ok(listener)
    }

    /// The bound address, with the port that the system chose if port 0 was requested.
    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

fn bind(url: &Url, listen: fn(SocketAddr) -> io::Result<TcpListener>) -> io::Result<PeerListener> {
    let addresses = (url.host.as_str(), url.port).to_socket_addrs()?;
    // Like Go programs, bind a name by its IPv4 address if it has one.
    let address =
        addresses.min_by_key(SocketAddr::is_ipv6).ok_or(io::ErrorKind::AddrNotAvailable)?;

    let socket = listen(address)?;
    let address = socket.local_addr()?;
    Ok(PeerListener { socket: Async::new(socket)?, is_tls: url.is_tls, address })
}
