//! The sockets for responding to mDNS queries: one for IPv4 and one for IPv6. Each joins the
//! multicast group on all networks of its family.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket};

use async_io::Async;
use futures_lite::future::{or, pending};
use rustix::net::{bind, sockopt};
use socket_pktinfo::PktInfoUdpSocket;

use super::packets::Packet;
use super::responder::PacketSource;
use super::{Family, GROUP_V4, GROUP_V6, Network, PACKET_BYTES_MAX, PORT, Role};

/// The IP TTL of all responses, unicast too, which receivers may check (RFC 6762, 11).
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
    pub(super) fn open(networks: &[Network], role: Role) -> io::Result<MulticastSockets> {
        match (join_group(networks, Family::V4, role), join_group(networks, Family::V6, role)) {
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
        if let Some(socket) = self.socket_for(network.address) {
            log_failure(send_to_group(socket, network, packet));
        }
    }

    /// Sends to one host.
    pub(super) fn unicast(&self, to: SocketAddr, packet: &[u8]) {
        if let Some(socket) = self.socket_for(to.ip()) {
            log_failure(socket.send_to(packet, to));
        }
    }

    /// The socket of this address's family, if it is open.
    fn socket_for(&self, address: IpAddr) -> Option<&UdpSocket> {
        let group = if address.is_ipv4() { &self.v4 } else { &self.v6 };
        group.as_ref().map(|group| group.socket.get_ref())
    }
}

fn send_to_group(socket: &UdpSocket, network: &Network, packet: &[u8]) -> io::Result<usize> {
    match network.address {
        IpAddr::V4(address) => {
            sockopt::set_ip_multicast_if(socket, &address)?;
            socket.send_to(packet, (GROUP_V4, PORT))
        }
        IpAddr::V6(_) => {
            sockopt::set_ipv6_multicast_if(socket, network.interface)?;
            socket.send_to(packet, (GROUP_V6, PORT))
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
fn join_group(networks: &[Network], family: Family, role: Role) -> io::Result<Option<GroupSocket>> {
    let networks: Vec<&Network> =
        networks.iter().filter(|network| Family::of(network.address) == family).collect();
    let Some(first) = networks.first() else { return Ok(None) };

    let group = open(local_address(first, role))?;
    let socket = group.socket.get_ref();

    // Try every network, and fail with the last error only if all have failed.
    let mut has_joined = false;
    let mut last_error = io::ErrorKind::AddrNotAvailable.into();
    for network in networks {
        let result = match network.address {
            IpAddr::V4(address) => socket.join_multicast_v4(&GROUP_V4, &address),
            IpAddr::V6(_) => socket.join_multicast_v6(&GROUP_V6, network.interface),
        };
        match result {
            Ok(()) => has_joined = true,
            Err(error) => last_error = error,
        }
    }

    if has_joined { Ok(Some(group)) } else { Err(last_error) }
}

/// A socket that is bound to the group's address cannot take unicast packets away from avahi. In
/// IPv6, that address belongs to one interface.
fn local_address(network: &Network, role: Role) -> SocketAddr {
    match (role, Family::of(network.address)) {
        (Role::Full, Family::V4) => (Ipv4Addr::UNSPECIFIED, PORT).into(),
        (Role::Full, Family::V6) => (Ipv6Addr::UNSPECIFIED, PORT).into(),
        (Role::DenialsOnly, Family::V4) => (GROUP_V4, PORT).into(),
        (Role::DenialsOnly, Family::V6) => {
            SocketAddrV6::new(GROUP_V6, PORT, 0, network.interface).into()
        }
    }
}

/// Shares the port with other responders of this machine.
fn open(address: SocketAddr) -> io::Result<GroupSocket> {
    let family = Family::of(address.ip());
    let domain = if family == Family::V4 { libc::AF_INET } else { libc::AF_INET6 };
    let reader = PktInfoUdpSocket::new(domain.into())?;
    let socket = reader.try_clone_std()?;
    set_hop_limits(&socket, family)?;

    if family == Family::V6 {
        sockopt::set_ipv6_v6only(&socket, true)?;
    }
    sockopt::set_socket_reuseaddr(&socket, true)?;
    sockopt::set_socket_reuseport(&socket, true)?;
    bind(&socket, &address)?;
    Ok(GroupSocket { socket: Async::new(socket)?, reader })
}

fn set_hop_limits(socket: &UdpSocket, family: Family) -> io::Result<()> {
    match family {
        Family::V4 => {
            socket.set_multicast_ttl_v4(HOPS.into())?;
            socket.set_ttl(HOPS.into())?;
        }
        Family::V6 => {
            sockopt::set_ipv6_multicast_hops(socket, HOPS.into())?;
            sockopt::set_ipv6_unicast_hops(socket, Some(HOPS))?;
        }
    }
    Ok(())
}

/// Linux also delivers packets for groups that other programs have joined. Unlike the mDNS groups,
/// those may be routed.
fn is_mdns_group(destination: IpAddr) -> bool {
    destination == GROUP_V4 || destination == GROUP_V6
}

async fn receive(group: Option<&GroupSocket>) -> Option<IncomingPacket> {
    let Some(GroupSocket { socket, reader }) = group else { return pending().await };

    let mut buffer = vec![0; PACKET_BYTES_MAX];
    let (length, info) = match socket.read_with(|_| reader.recv(&mut buffer)).await {
        Ok(received) => received,
        // One unreadable packet must not stop the server.
        Err(error) => {
            log::debug!("cannot receive an mDNS packet: {error}");
            return None;
        }
    };

    Some(IncomingPacket {
        packet: Packet::decode(&buffer[..length])?,
        source: PacketSource { address: info.addr_src, is_multicast: is_mdns_group(info.addr_dst) },
        interface: info.if_index.try_into().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_multicast_groups_do_not_prove_a_local_sender() {
        assert!(is_mdns_group(GROUP_V4.into()));
        assert!(is_mdns_group(GROUP_V6.into()));
        assert!(!is_mdns_group([239, 255, 255, 250].into()));
    }

    #[test]
    fn unicast_and_multicast_responses_have_the_highest_ttl() {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");

        set_hop_limits(&socket, Family::V4).expect("valid options");

        assert_eq!(socket.ttl().ok(), Some(255));
        assert_eq!(socket.multicast_ttl_v4().ok(), Some(255));
    }
}
