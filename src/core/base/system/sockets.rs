//! Listening sockets, and this board's name and addresses.

use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, TcpListener};
use std::os::fd::OwnedFd;
use std::path::PathBuf;

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};
use rustix::system::uname;

/// As in the standard library.
const BACKLOG: i32 = 128;

/// Where a server listens.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum ListenAddress {
    Tcp(SocketAddr),
    #[display("{}", _0.display())]
    Unix(PathBuf),
}

impl ListenAddress {
    /// Returns `None` for a unix socket.
    pub fn tcp(&self) -> Option<SocketAddr> {
        match self {
            ListenAddress::Tcp(address) => Some(*address),
            ListenAddress::Unix(_) => None,
        }
    }
}

/// Binds a TCP listener. `[::]` listens on all IPv6 and IPv4 addresses, whatever the system's
/// default is. On a system without IPv6, it listens on all IPv4 addresses.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    match address.ip() {
        IpAddr::V6(ip) if ip.is_unspecified() => bind_dual_stack(address.port()),
        _ => TcpListener::bind(address),
    }
}

/// Like `listen`, but can also bind an address that this board does not have yet. Connections are
/// accepted as soon as the address is assigned.
///
/// If the second attempt fails too, returns the first error, unless the second one is that the
/// address is in use.
pub fn listen_freebind(address: SocketAddr) -> io::Result<TcpListener> {
    let first_error = match listen(address) {
        Err(error) if error.kind() == ErrorKind::AddrNotAvailable => error,
        result => return result,
    };

    match bind_unassigned(address) {
        Ok(listener) => Ok(listener),
        Err(error) if error.kind() == ErrorKind::AddrInUse => Err(error),
        Err(_) => Err(first_error),
    }
}

/// Keeps the kernel from choosing a loopback port for another socket, until this is dropped. A
/// server that names the port can still [`listen`] on it, even in another process.
///
/// The socket is bound with `SO_REUSEADDR`, and never listens.
#[derive(Debug)]
pub struct PortReservation {
    pub address: SocketAddr,
    _socket: OwnedFd,
}

impl PortReservation {
    /// Reserves `port`, or a free port if it is 0.
    pub fn new(port: u16) -> io::Result<PortReservation> {
        let socket = tcp_socket(AddressFamily::INET)?;
        sockopt::set_socket_reuseaddr(&socket, true)?;
        bind(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, port)))?;

        let address = rustix::net::getsockname(&socket)?.try_into()?;
        Ok(PortReservation { address, _socket: socket })
    }
}

fn tcp_socket(family: AddressFamily) -> Result<OwnedFd, Errno> {
    socket_with(family, SocketType::STREAM, SocketFlags::CLOEXEC, None)
}

/// Binds with `IP_FREEBIND`, which allows addresses that no interface has.
fn bind_unassigned(address: SocketAddr) -> io::Result<TcpListener> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = tcp_socket(family)?;

    match address {
        SocketAddr::V4(_) => sockopt::set_ip_freebind(&socket, true)?,
        SocketAddr::V6(_) => sockopt::set_ipv6_freebind(&socket, true)?,
    }
    sockopt::set_socket_reuseaddr(&socket, true)?;

    bind(&socket, &address)?;
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(TcpListener::from(socket))
}

/// Binds all IPv6 and IPv4 addresses with one socket. Falls back to IPv4 alone.
fn bind_dual_stack(port: u16) -> io::Result<TcpListener> {
    let only_v4 = || TcpListener::bind((Ipv4Addr::UNSPECIFIED, port));

    let socket = match tcp_socket(AddressFamily::INET6) {
        Err(Errno::AFNOSUPPORT) => return only_v4(),
        result => result?,
    };
    sockopt::set_ipv6_v6only(&socket, false)?;
    sockopt::set_socket_reuseaddr(&socket, true)?;

    match bind(&socket, &SocketAddrV6::new(Ipv6Addr::UNSPECIFIED, port, 0, 0)) {
        Err(Errno::ADDRNOTAVAIL | Errno::AFNOSUPPORT) => return only_v4(),
        bound => bound?,
    }
    rustix::net::listen(&socket, BACKLOG)?;
    Ok(TcpListener::from(socket))
}

/// This board's current host name.
pub fn host_name() -> String {
    uname().nodename().to_string_lossy().into_owned()
}

/// Explains why an address cannot be bound. `flag` is the setting that selects the address.
pub fn explain_bind_error(address: impl Display, flag: &str, error: &io::Error) -> String {
    let cause = match error.kind() {
        ErrorKind::AddrInUse => {
            format!("another program uses this port. Stop it, or choose another port with {flag}")
        }
        ErrorKind::AddrNotAvailable => {
            "this board has no such address. See `ip address`".to_owned()
        }
        ErrorKind::PermissionDenied => {
            format!("ports below 1024 need privileges. Choose another port with {flag}")
        }
        _ => error.to_string(),
    };

    format!("cannot listen on {address}: {cause}")
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;
    use crate::system::is_own_address;

    fn require_ipv6() {
        TcpListener::bind((Ipv6Addr::LOCALHOST, 0))
            .expect("this test needs IPv6. Enable it, or exclude the test with --skip");
    }

    /// Uses an address reserved for documentation (RFC 5737), which no board has.
    #[test]
    fn binds_an_address_that_is_not_assigned_yet() {
        check_unassigned_address("192.0.2.20:0");
        assert!(is_own_address(Ipv4Addr::LOCALHOST.into()));
    }

    /// Uses an address reserved for documentation (RFC 3849), which no board has.
    #[test]
    #[ignore = "needs IPv6"]
    fn binds_an_ipv6_address_that_is_not_assigned_yet() {
        require_ipv6();
        check_unassigned_address("[2001:db8::20]:0");
    }

    fn check_unassigned_address(address: &str) {
        let address: SocketAddr = address.parse().expect("an address");

        assert!(!is_own_address(address.ip()));
        let error = listen(address).expect_err("no board has the address");
        assert_eq!(error.kind(), ErrorKind::AddrNotAvailable);

        let listener = listen_freebind(address).expect("the address need not be assigned");
        let bound = listener.local_addr().expect("bound");
        assert_eq!(bound.ip(), address.ip());

        let taken = listen_freebind(bound).expect_err("the port is in use");
        assert_eq!(taken.kind(), ErrorKind::AddrInUse);
    }

    #[test]
    fn recognizes_the_addresses_of_this_board() {
        assert!(is_own_address(Ipv4Addr::LOCALHOST.into()));
        // An address reserved for documentation, which no board has.
        assert!(!is_own_address(Ipv4Addr::new(192, 0, 2, 1).into()));
    }

    #[test]
    fn the_ipv6_wildcard_accepts_ipv4() {
        let listener = listen((Ipv6Addr::UNSPECIFIED, 0).into()).expect("a free port");
        let port = listener.local_addr().expect("bound").port();

        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("by IPv4");
        let (_, from) = listener.accept().expect("a connection");
        assert!(from.ip().to_canonical().is_ipv4(), "{from}");

        let taken = listen((Ipv6Addr::UNSPECIFIED, port).into()).expect_err("it is taken");
        assert_eq!(taken.kind(), ErrorKind::AddrInUse);
    }

    #[test]
    #[ignore = "needs IPv6"]
    fn the_ipv6_wildcard_accepts_ipv6() {
        require_ipv6();
        let listener = listen((Ipv6Addr::UNSPECIFIED, 0).into()).expect("a free port");
        let port = listener.local_addr().expect("bound").port();

        TcpStream::connect((Ipv6Addr::LOCALHOST, port)).expect("by IPv6");
    }
}
