//! The sockets for responding to mDNS queries without avahi: one for IPv4 and one for IPv6. Each
//! joins the multicast group on all networks of its family.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use async_io::Async;
use futures_lite::future::{or, pending};
use rustix::net::{AddressFamily, SocketFlags, SocketType, bind, socket_with, sockopt};

use super::{GROUP_V4, GROUP_V6, Network, PACKET_BYTES_MAX, PORT};

/// The IP TTL of responses, which receivers may check (RFC 6762, 11).
const HOPS: u8 = 255;

pub(super) struct MulticastSockets {
    v4: Option<Async<UdpSocket>>,
    v6: Option<Async<UdpSocket>>,
}

impl MulticastSockets {
    /// Fails only if the multicast group cannot be joined on any network.
    pub(super) fn open(networks: &[Network]) -> io::Result<MulticastSockets> {
        match (join_group(networks, true), join_group(networks, false)) {
            (Err(error), Ok(None) | Err(_)) | (Ok(None), Err(error)) => Err(error),
            // A failure in one address family does not affect the other.
            (v4, v6) => {
                Ok(MulticastSockets { v4: v4.unwrap_or_default(), v6: v6.unwrap_or_default() })
            }
        }
    }

    /// The next query.
    pub(super) async fn receive(&self) -> io::Result<(Vec<u8>, SocketAddr)> {
        or(receive(self.v4.as_ref()), receive(self.v6.as_ref())).await
    }

    /// Multicasts a packet on one network. It never waits, so that no other task can change the
    /// interface between selecting it and sending. If the socket would block, the packet is
    /// dropped, as any packet may be.
    pub(super) fn multicast(&self, network: &Network, packet: &[u8]) {
        let sent = match (network.address, &self.v4, &self.v6) {
            (IpAddr::V4(address), Some(socket), _) => {
                sockopt::set_ip_multicast_if(socket, &address)
                    .map_err(io::Error::from)
                    .and_then(|()| socket.get_ref().send_to(packet, (GROUP_V4, PORT)))
            }
            (IpAddr::V6(_), _, Some(socket)) => {
                sockopt::set_ipv6_multicast_if(socket, network.interface)
                    .map_err(io::Error::from)
                    .and_then(|()| socket.get_ref().send_to(packet, (GROUP_V6, PORT)))
            }
            _ => return,
        };
        log_failure(sent);
    }

    /// Sends to one host.
    pub(super) fn unicast(&self, to: SocketAddr, packet: &[u8]) {
        let socket = if to.is_ipv4() { &self.v4 } else { &self.v6 };
        if let Some(socket) = socket {
            log_failure(socket.get_ref().send_to(packet, to));
        }
    }
}

/// Only logs the error, because one unreachable host or network must not stop responses to the
/// others.
fn log_failure(sent: io::Result<usize>) {
    if let Err(error) = sent {
        log::debug!("cannot send an mDNS response: {error}");
    }
}

/// Opens a socket and joins the group on all networks of one address family. Returns `None` if
/// there are none.
fn join_group(networks: &[Network], is_v4: bool) -> io::Result<Option<Async<UdpSocket>>> {
    let mut networks =
        networks.iter().filter(|network| network.address.is_ipv4() == is_v4).peekable();
    if networks.peek().is_none() {
        return Ok(None);
    }
    let socket = open(is_v4)?;
    let results = networks.map(|network| match network.address {
        IpAddr::V4(address) => socket.join_multicast_v4(&GROUP_V4, &address),
        IpAddr::V6(_) => socket.join_multicast_v6(&GROUP_V6, network.interface),
    });
    // Try every network, and fail with the last error only if all have failed.
    results.reduce(Result::or).transpose()?;
    Async::new(socket).map(Some)
}

/// Shares the port with other responders of this machine.
fn open(is_v4: bool) -> io::Result<UdpSocket> {
    let family = if is_v4 { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = socket_with(family, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    let address: IpAddr = if is_v4 {
        sockopt::set_ip_multicast_ttl(&socket, HOPS.into())?;
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        sockopt::set_ipv6_v6only(&socket, true)?;
        sockopt::set_ipv6_multicast_hops(&socket, HOPS.into())?;
        Ipv6Addr::UNSPECIFIED.into()
    };
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_socket_reuseport(&socket, true)?;
    bind(&socket, &SocketAddr::new(address, PORT))?;
    Ok(socket.into())
}

async fn receive(socket: Option<&Async<UdpSocket>>) -> io::Result<(Vec<u8>, SocketAddr)> {
    let Some(socket) = socket else { return pending().await };
    let mut packet = vec![0; PACKET_BYTES_MAX];
    let (bytes, from) = socket.recv_from(&mut packet).await?;
    packet.truncate(bytes);
    Ok((packet, from))
}
