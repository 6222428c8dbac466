//! The listening sockets of the server.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::os::fd::AsRawFd;
use std::path::Path;
use std::time::Duration;

use async_io::Async;
use rustix::net::sockopt;
use socket2::Socket;
use solder_base::system::{self, ListenAddress};

use super::socket_file::{self, SocketFile};

/// The length of the queue of connections that wait to be accepted, for many clients that connect
/// at the same moment.
const BACKLOG: i32 = 1024;

/// The most unsent data that the kernel buffers per client (`TCP_NOTSENT_LOWAT`). The default
/// allows up to 4 MiB per client, which a small board cannot afford. Data in flight does not count,
/// so throughput is unaffected.
const UNSENT_BYTES_MAX: libc::c_int = 32 << 10;

/// The server cannot listen on an address. The message is one line that includes the fix.
#[derive(Debug, thiserror::Error)]
#[error("{}", self.explain())]
pub struct BindError {
    pub address: ListenAddress,
    pub source: io::Error,
}

impl BindError {
    fn explain(&self) -> String {
        match &self.address {
            ListenAddress::Tcp(address) => {
                system::explain_bind_error(address, "--listen-client-urls", &self.source)
            }
            ListenAddress::Unix(path) => socket_file::explain_bind_error(path, &self.source),
        }
    }
}

/// A listening TCP or unix socket.
pub struct Listener {
    socket: Async<Socket>,
    /// Declared after `socket`, which must be closed before its file is removed.
    _file: Option<SocketFile>,
    address: ListenAddress,
    /// Clients must use TLS.
    pub(super) needs_tls: bool,
    /// HTTPS clients are trusted like plain HTTP clients. Otherwise they need a credential.
    pub is_https_open: bool,
}

impl Listener {
    /// Binds an address. `[::]` means all addresses, including IPv4.
    pub fn bind(address: SocketAddr, needs_tls: bool) -> Result<Listener, BindError> {
        system::listen(address)
            .and_then(|socket| Listener::tcp(socket, needs_tls))
            .map_err(|source| BindError { address: ListenAddress::Tcp(address), source })
    }

    /// Like `bind`, but also accepts a unix socket, or an address that the board does not have yet.
    /// The latter works once the address appears.
    pub fn bind_early(address: &ListenAddress, needs_tls: bool) -> Result<Listener, BindError> {
        let bound = match address {
            ListenAddress::Tcp(address) => system::listen_freebind(*address)
                .and_then(|socket| Listener::tcp(socket, needs_tls)),
            ListenAddress::Unix(path) => Listener::unix(path, needs_tls),
        };
        bound.map_err(|source| BindError { address: address.clone(), source })
    }

    fn tcp(socket: TcpListener, needs_tls: bool) -> io::Result<Listener> {
        set_socket_options(&socket)?;
        let address = ListenAddress::Tcp(socket.local_addr()?);
        Listener::new(socket.into(), address, needs_tls)
    }

    fn unix(path: &Path, needs_tls: bool) -> io::Result<Listener> {
        let (socket, file) = SocketFile::bind(path)?;
        let listener = Listener::new(socket, ListenAddress::Unix(path.to_owned()), needs_tls)?;
        Ok(Listener { _file: Some(file), ..listener })
    }

    fn new(socket: Socket, address: ListenAddress, needs_tls: bool) -> io::Result<Listener> {
        // The standard library's queue is too short for the clients that reconnect after a restart.
        socket.listen(BACKLOG)?;

        let socket = Async::new(socket)?;
        Ok(Listener { socket, _file: None, address, needs_tls, is_https_open: false })
    }

    /// Duplicates the socket handle. Each incoming connection is accepted by only one of the two
    /// handles.
    pub fn try_clone(&self) -> io::Result<Listener> {
        let socket = Async::new(self.socket.get_ref().try_clone()?)?;
        Ok(Listener { socket, _file: None, address: self.address.clone(), ..*self })
    }

    /// The bound address: with the port that the system has chosen if 0 was given.
    pub fn address(&self) -> &ListenAddress {
        &self.address
    }

    pub fn url(&self) -> String {
        let scheme = match (&self.address, self.needs_tls) {
            (ListenAddress::Tcp(_), false) => "http",
            (ListenAddress::Tcp(_), true) => "https",
            (ListenAddress::Unix(_), false) => "unix",
            (ListenAddress::Unix(_), true) => "unixs",
        };
        format!("{scheme}://{}", self.address)
    }

    /// Returns a connection and the client's address. A client of a unix socket is on this board,
    /// so it counts as a loopback client.
    pub(super) async fn accept(&self) -> io::Result<(Async<Socket>, IpAddr)> {
        let (socket, from) = self.socket.read_with(Socket::accept).await?;
        let peer = match from.as_socket() {
            Some(address) => address.ip().to_canonical(),
            None => Ipv4Addr::LOCALHOST.into(),
        };
        Ok((Async::new(socket)?, peer))
    }
}

/// Sets the socket options that every accepted connection inherits. Nagle's algorithm is off,
/// because responses are written whole. TCP keepalive detects a watcher that has lost power after
/// two minutes.
fn set_socket_options(socket: &TcpListener) -> io::Result<()> {
    sockopt::set_tcp_nodelay(socket, true)?;
    limit_unsent(socket)?;

    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, Duration::from_secs(60))?;
    sockopt::set_tcp_keepintvl(socket, Duration::from_secs(15))?;
    sockopt::set_tcp_keepcnt(socket, 4)?;

    // Keep-alive probes are not sent while data is unacknowledged. Without this, the kernel would
    // retransmit for 15 minutes.
    Ok(sockopt::set_tcp_user_timeout(socket, 120_000)?)
}

#[allow(unsafe_code)]
fn limit_unsent(socket: &TcpListener) -> io::Result<()> {
    let fd = socket.as_raw_fd();
    let value = UNSENT_BYTES_MAX;
    let pointer = (&raw const value).cast::<libc::c_void>();
    let size = size_of_val(&value) as libc::socklen_t;

    // SAFETY: the socket is open, and the kernel reads `size` bytes of `value`.
    let result =
        unsafe { libc::setsockopt(fd, libc::IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT, pointer, size) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    #[test]
    fn connections_inherit_what_is_set() {
        let listener = Listener::bind(([127, 0, 0, 1], 0).into(), false).expect("a free port");
        let _client =
            TcpStream::connect(listener.address().tcp().expect("TCP")).expect("it listens");
        let (socket, _) = futures_lite::future::block_on(listener.accept()).expect("a connection");

        assert!(sockopt::tcp_nodelay(&socket).expect("open"));
        assert!(sockopt::socket_keepalive(&socket).expect("open"));
        assert_eq!(sockopt::tcp_keepidle(&socket).expect("open"), Duration::from_secs(60));
        assert_eq!(sockopt::tcp_user_timeout(&socket).expect("open"), 120_000);

        // The client does not read, so only its receive buffer and the limited send buffer accept
        // data.
        let piece = [0; 64 << 10];
        let mut bytes = 0;
        while let Ok(sent) = rustix::net::send(&socket, &piece, rustix::net::SendFlags::NOSIGNAL) {
            bytes += sent;
        }
        assert!(bytes < 1 << 20, "the system holds {bytes} bytes for one client");
    }
}
