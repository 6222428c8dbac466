//! The sockets for responding to mDNS queries without avahi: one for IPv4 and one for IPv6. Each
//! joins the multicast group on all networks of its family.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use async_io::Async;
use futures_lite::future::{or, pending};
use rustix::net::{bind, sockopt};
use socket_pktinfo::PktInfoUdpSocket;

use super::packets::Packet;
use super::responder::PacketSource;
use super::{Family, GROUP_V4, GROUP_V6, Network, PACKET_BYTES_MAX, PORT};

/// The IP TTL of responses, which receivers may check (RFC 6762, 11).
const HOPS: u8 = 255;

#[derive(Default)]
pub(super) struct MulticastSockets {
    v4: Option<GroupSocket>,
    v6: Option<GroupSocket>,
}

/// Two handles for one socket. Only `reader` reports a packet's interface and destination.
struct GroupSocket {
    socket: Async<UdpSocket>,
    reader: PktInfoUdpSocket,
}

pub(super) struct IncomingPacket {
    pub(super) packet: Packet,
    pub(super) source: PacketSource,
    pub(super) interface: u32,
}

impl MulticastSockets {
    /// Fails only if the multicast group cannot be joined on any network.
    pub(super) fn open(networks: &[Network]) -> io::Result<MulticastSockets> {
        match (join_group(networks, Family::V4), join_group(networks, Family::V6)) {
            (Err(error), Ok(None) | Err(_)) | (Ok(None), Err(error)) => Err(error),
            // A failure in one address family does not affect the other.
            (v4, v6) => {
                Ok(MulticastSockets { v4: v4.unwrap_or_default(), v6: v6.unwrap_or_default() })
            }
        }
    }

    /// Waits for the next packet. Returns `None` if that packet is unusable.
    pub(super) async fn receive(&self) -> Option<IncomingPacket> {
        or(receive(self.v4.as_ref()), receive(self.v6.as_ref())).await
    }

    /// Multicasts a packet on one network. It never waits, so that no other task can change the
    /// interface between selecting it and sending. If the socket would block, the packet is
    /// dropped, as any packet may be.
    pub(super) fn multicast(&self, network: &Network, packet: &[u8]) {
        let sent = match (network.address, &self.v4, &self.v6) {
            (IpAddr::V4(address), Some(GroupSocket { socket, .. }), _) => {
                sockopt::set_ip_multicast_if(socket, &address)
                    .map_err(io::Error::from)
                    .and_then(|()| socket.get_ref().send_to(packet, (GROUP_V4, PORT)))
            }
            (IpAddr::V6(_), _, Some(GroupSocket { socket, .. })) => {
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
        if let Some(GroupSocket { socket, .. }) = socket {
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
fn join_group(networks: &[Network], family: Family) -> io::Result<Option<GroupSocket>> {
    let mut networks =
        networks.iter().filter(|network| Family::of(network.address) == family).peekable();
    if networks.peek().is_none() {
        return Ok(None);
    }

    let group = open(family)?;
    let socket = group.socket.get_ref();
    let results = networks.map(|network| match network.address {
        IpAddr::V4(address) => socket.join_multicast_v4(&GROUP_V4, &address),
        IpAddr::V6(_) => socket.join_multicast_v6(&GROUP_V6, network.interface),
    });
    // Try every network, and fail with the last error only if all have failed.
    results.reduce(Result::or).transpose()?;
    Ok(Some(group))
}

/// Shares the port with other responders of this machine.
fn open(family: Family) -> io::Result<GroupSocket> {
    let domain = if family == Family::V4 { libc::AF_INET } else { libc::AF_INET6 };
    let reader = PktInfoUdpSocket::new(domain.into())?;
    let socket = reader.try_clone_std()?;

    let address: IpAddr = if family == Family::V4 {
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
    Ok(GroupSocket { socket: Async::new(socket)?, reader })
}

async fn receive(group: Option<&GroupSocket>) -> Option<IncomingPacket> {
    let Some(GroupSocket { socket, reader }) = group else { return pending().await };

    let mut buffer = vec![0; PACKET_BYTES_MAX];
    let (length, info) = match socket.read_with(|_| reader.recv(&mut buffer)).await {
        Ok(received) => received,
        // `reader` also fails on an empty packet, so an error must not stop the server.
        Err(error) => {
            log::debug!("cannot receive an mDNS packet: {error}");
            return None;
        }
    };

    Some(IncomingPacket {
        packet: Packet::decode(&buffer[..length])?,
        source: PacketSource { address: info.addr_src, is_multicast: info.addr_dst.is_multicast() },
        interface: info.if_index.try_into().ok()?,
    })
}
