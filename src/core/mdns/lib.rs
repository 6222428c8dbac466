//! Multicast DNS: publishes this board and its services on the local network, and finds members
//! there without knowing their addresses or names.
//!
//! ```text
//!   browse ==> "_solder._tcp.local?" ==> 224.0.0.251:5353 ==> avahi, or the built-in responder
//!          <== the member's port <===========================
//! ```
//!
//! Service names such as `web.local` are shared records (RFC 6762, 2). Every board that provides
//! the service adds its own address on each network.
//!
//! A machine should have only one responder, which owns the host name and receives unicast packets
//! to port 5353 (RFC 6762, 15.1). So Solder publishes through an existing responder if there is
//! one. It publishes only a service there, because the host name belongs to the operator.
//!
//! Avahi ignores a query for a type that a name lacks, and the client then waits for seconds. So
//! next to avahi, the built-in responder receives multicast packets only, and sends the *denials*
//! (RFC 6762, 6.1) for the shared names.
//!
//! - `service`: what a board publishes.
//! - `announce`: publishes it through `avahi` or `server`.
//! - `server`, `sockets`: the I/O of the built-in responder.
//! - `responder`: its decisions about probing, conflicts, answers and goodbyes.
//! - `browse`: one-shot queries.
//! - `records`, `packets`: DNS records and their encoding.
//!
//! Results are only hints, because any machine on the network can respond. Authentication is in
//! `solder_peer`.

mod announce;
mod avahi;
mod browse;
mod packets;
mod records;
mod responder;
mod server;
mod service;
mod sockets;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

pub use self::announce::Announcer;
pub use self::browse::{AddressAnswer, browse, resolve, resolve_with_senders};
pub use self::packets::Packet;
pub use self::responder::{Destination, PacketSource, Publication, Responder};
pub use self::service::{MdnsService, ServiceHost, ServiceRecords, ServiceType, SharedName};

const GROUP_V4: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP_V6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
const PORT: u16 = 5353;

/// The largest packet (RFC 6762, 17).
const PACKET_BYTES_MAX: usize = 9000;

const SERVICE_TYPE: &str = "_solder._tcp";

/// The limit of DNS for a label.
const LABEL_BYTES_MAX: usize = 63;

/// An address family. Each family has its own mDNS group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Family {
    V4,
    V6,
}

impl Family {
    pub fn of(address: IpAddr) -> Family {
        if address.is_ipv4() { Family::V4 } else { Family::V6 }
    }
}

/// What the built-in responder does on this board.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Role {
    #[default]
    Full,
    /// Avahi publishes the records.
    DenialsOnly,
}

/// A network that this board is attached to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Network {
    /// The index of the network interface.
    pub interface: u32,
    /// This board's address there.
    pub address: IpAddr,
    /// The length of the network prefix, in bits.
    pub prefix_len: u8,
}

impl Network {
    /// Whether this host is in the network.
    pub fn contains(&self, host: SocketAddr) -> bool {
        match (self.address, host) {
            (IpAddr::V4(own), SocketAddr::V4(host)) => {
                let common_bits = (own.to_bits() ^ host.ip().to_bits()).leading_zeros();
                common_bits >= self.prefix_len.into()
            }
            (IpAddr::V6(own), SocketAddr::V6(host)) => {
                // Only a link-local address has a scope.
                let is_link_local = host.scope_id() == self.interface;
                let common_bits = (own.to_bits() ^ host.ip().to_bits()).leading_zeros();
                is_link_local || common_bits >= self.prefix_len.into()
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_fit_a_label() {
        let name = |name: &str| MdnsService::member(name, "1", 2380).name;

        assert_eq!(name("K\u{fc}che 1.OG"), "K\u{fc}che 1.OG");
        assert_eq!(name("a\nb"), "ab");
        assert_eq!(name("\t"), "solder");
        assert_eq!(name(&"\u{fc}".repeat(40)), "\u{fc}".repeat(31));
    }

    #[test]
    fn a_network_contains_hosts_with_its_prefix_or_scope() {
        for (address, prefix_len, host, expected) in [
            ("10.1.0.5", 24, "10.1.0.9:5353", true),
            ("10.1.0.5", 24, "10.1.1.9:5353", false),
            ("10.1.0.5", 0, "192.0.2.1:1", true),
            ("10.1.0.5", 32, "10.1.0.4:1", false),
            ("fd77::1", 64, "[fd77::9]:5353", true),
            ("fd77::1", 64, "[fd88::9]:5353", false),
            ("fd77::1", 64, "[fe80::9%3]:5353", true),
            ("fd77::1", 64, "[fe80::9%4]:5353", false),
            ("10.1.0.5", 24, "[fd77::9]:5353", false),
        ] {
            let address = address.parse().expect("an address");
            let network = Network { interface: 3, address, prefix_len };
            let host = host.parse().expect("an address with a port");

            assert_eq!(network.contains(host), expected, "{host} in {network:?}");
        }
    }
}
