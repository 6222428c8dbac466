//! The sockets of the DNS server.
//!
//! An address can be bound before the board has it, because a container bridge may appear later.
//!
//! A client accepts a response only from the address that it has queried. On a socket for all
//! addresses, Linux would choose the source by its routes. So each response names its source in a
//! *control message* (see `cmsg(3)` and `ip(7)`):
//!
//! ```text
//!   header        size_t length | int level | int type
//!   IP_PKTINFO    u32 interface | source address | 4 unused bytes
//!   IPV6_PKTINFO  source address | u32 interface
//! ```

use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};

use async_io::Async;
use rustix::net::sockopt;
use socket_pktinfo::{PktInfo, PktInfoUdpSocket};
use socket2::{Domain, MsgHdr, SockAddr, SockRef};
use solder_base::system::listen_freebind;

/// The interface index that leaves the choice to the routing table.
const ANY_INTERFACE: u32 = 0;

/// The sockets of one address.
pub struct DnsSockets {
    address: SocketAddr,
    pub(super) udp: QuerySocket,
    pub(super) tcp: Async<TcpListener>,
}

#[derive(Debug, thiserror::Error)]
pub enum DnsBindError {
    #[error(
        "cannot serve DNS at {address}: another program uses this port. Choose a different port \
         with --dns"
    )]
    PortInUse { address: SocketAddr },
    #[error(
        "cannot serve DNS at {address}: a port below 1024 needs CAP_NET_BIND_SERVICE. Use the \
         packaged solder.service, or choose a different port with --dns"
    )]
    PrivilegedPort { address: SocketAddr },
    #[error("cannot serve DNS at {address}: {source}")]
    Io { address: SocketAddr, source: io::Error },
}

/// Binds the UDP and TCP sockets.
pub fn bind(address: SocketAddr) -> Result<DnsSockets, DnsBindError> {
    DnsSockets::bind(address).map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => DnsBindError::PortInUse { address },
        io::ErrorKind::PermissionDenied => DnsBindError::PrivilegedPort { address },
        _ => DnsBindError::Io { address, source },
    })
}

impl DnsSockets {
    fn bind(address: SocketAddr) -> io::Result<DnsSockets> {
        let tcp = listen_freebind(address)?;

        // Use the TCP socket's port, in case the operating system chose it.
        let address = tcp.local_addr()?;
        Ok(DnsSockets { address, udp: QuerySocket::bind(address)?, tcp: Async::new(tcp)? })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }
}

/// Two handles for one UDP socket. Only `reader` reports a packet's destination.
pub(super) struct QuerySocket {
    socket: Async<UdpSocket>,
    reader: PktInfoUdpSocket,
}

impl QuerySocket {
    fn bind(address: SocketAddr) -> io::Result<QuerySocket> {
        let reader = PktInfoUdpSocket::new(Domain::for_address(address))?;
        let socket = reader.try_clone_std()?;

        // This option applies to IPv6 sockets too.
        sockopt::set_ip_freebind(&socket, !address.ip().is_unspecified())?;
        if address.is_ipv6() {
            sockopt::set_ipv6_v6only(&socket, false)?;
        }

        reader.bind(&address.into())?;
        Ok(QuerySocket { socket: Async::new(socket)?, reader })
    }

    pub(super) async fn readable(&self) -> io::Result<()> {
        self.socket.readable().await
    }

    /// Receives a query without waiting. An empty packet is an error.
    pub(super) fn try_receive(&self, buffer: &mut [u8]) -> io::Result<(usize, PktInfo)> {
        self.reader.recv(buffer)
    }

    /// Sends a response, unless it is empty. It never waits, and drops the response after an error,
    /// because the client retries.
    pub(super) fn reply(&self, response: &[u8], query: &PktInfo) {
        if response.is_empty() {
            return;
        }

        let client = SockAddr::from(query.addr_src);
        let buffers = [IoSlice::new(response)];
        let control = source_control_message(query);
        let message =
            MsgHdr::new().with_addr(&client).with_buffers(&buffers).with_control(&control);

        if let Err(error) = SockRef::from(&self.socket).sendmsg(&message, 0) {
            log::debug!("cannot send a DNS response to {}: {error}", query.addr_src);
        }
    }
}

/// Encodes the control message that makes a query's destination the source of its response.
fn source_control_message(query: &PktInfo) -> Vec<u8> {
    match query.addr_dst {
        IpAddr::V4(source) => {
            let data = [ANY_INTERFACE.to_ne_bytes(), source.octets(), [0; 4]];
            control_message(libc::IPPROTO_IP, libc::IP_PKTINFO, data.as_flattened())
        }
        IpAddr::V6(source) => {
            // A link-local address is ambiguous without its interface.
            let interface = match u32::try_from(query.if_index) {
                Ok(index) if source.is_unicast_link_local() => index,
                _ => ANY_INTERFACE,
            };
            let data = [&source.octets()[..], &interface.to_ne_bytes()].concat();
            control_message(libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, &data)
        }
    }
}

fn control_message(level: i32, kind: i32, data: &[u8]) -> Vec<u8> {
    let length = size_of::<libc::cmsghdr>() + data.len();
    [&length.to_ne_bytes()[..], &level.to_ne_bytes(), &kind.to_ne_bytes(), data].concat()
}
