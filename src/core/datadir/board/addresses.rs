//! Finds the addresses at which other hosts can reach this board: the source addresses of its
//! packets to them. They come from the routing table, so no packets are sent. Also guesses URLs for
//! other boards whose known addresses do not work.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use rustix::net::netdevice::name_to_index;
use solder_base::system::is_own_address;
use solder_mdns::Network;
use solder_peer::PeerUrl;

use super::hardware::is_virtual;

/// Addresses reserved for documentation: no host has them, and the default route leads there.
const PROBE_TARGET_V4: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const PROBE_TARGET_V6: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1));

/// The discard port. Connecting a UDP socket only selects a route, so any port would do.
const PROBE_PORT: u16 = 9;

/// The kernel's tables of routes and addresses.
const ROUTES_V4: &str = "/proc/net/route";
const ADDRESSES_V6: &str = "/proc/net/if_inet6";

/// This board's address for packets to `other`. `None`: there is no route, or the address is of no
/// use to other boards.
pub fn source_address_for(other: IpAddr) -> Option<IpAddr> {
    let unspecified: SocketAddr = match other {
        IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(unspecified).ok()?;
    socket.connect((other, PROBE_PORT)).ok()?;

    let source = socket.local_addr().ok()?.ip().to_canonical();
    is_advertisable(&source).then_some(source)
}

/// Does a peer URL lead to this machine? Host names are not resolved.
pub fn is_local_url(url: &str) -> bool {
    let Ok(url) = PeerUrl::parse(url) else { return false };
    url.is_loopback() || url.host.parse().is_ok_and(is_own_address)
}

/// Returns whether this address is meaningful to another board. An IPv6 link-local address is not,
/// because it does not identify its link. Loopback is not checked here.
pub fn is_advertisable(address: &IpAddr) -> bool {
    let is_link_local = matches!(address, IpAddr::V6(address) if address.is_unicast_link_local());
    !address.is_unspecified() && !is_link_local
}

/// The address that most other boards see: that of the default route, else the first that is not
/// loopback.
pub fn primary_address() -> Option<IpAddr> {
    if let Some(address) = default_route_addresses().next() {
        return Some(address);
    }
    if let Some(address) = on_link_ipv4() {
        return Some(IpAddr::V4(address));
    }
    interface_ipv6s().first().copied()
}

/// Like `primary_address`, but for IPv4 only.
pub fn primary_ipv4() -> Option<Ipv4Addr> {
    source_ipv4_for(PROBE_TARGET_V4).or_else(on_link_ipv4)
}

/// One address in each network where mDNS queries can be sent. IPv6 addresses are used only if
/// there is no IPv4.
pub fn mdns_source_addresses() -> Vec<IpAddr> {
    let mut ipv4s = Vec::new();
    if let Some(primary) = primary_ipv4() {
        ipv4s.push(primary);
    }
    ipv4s.extend(interface_ipv4s());

    if ipv4s.is_empty() {
        return interface_ipv6s();
    }
    distinct(ipv4s.into_iter().map(IpAddr::V4))
}

/// The addresses at which others may reach this board, starting with `primary_address`. The rest
/// leave out virtual interfaces, such as those of containers and VPNs.
pub fn addresses() -> Vec<IpAddr> {
    let ipv4s = interface_ipv4s().into_iter().filter(|address| !address.is_link_local());

    let mut addresses = Vec::new();
    if let Some(primary) = primary_address() {
        addresses.push(primary);
    }
    addresses.extend(ipv4s.map(IpAddr::V4));
    addresses.extend(interface_ipv6s());
    distinct(addresses.into_iter())
}

/// This board's addresses on the default routes of IPv4 and IPv6.
pub fn default_route_addresses() -> impl Iterator<Item = IpAddr> {
    let sources = [PROBE_TARGET_V4, PROBE_TARGET_V6].into_iter().filter_map(source_address_for);
    sources.filter(|address| !address.is_loopback())
}

/// Removes duplicates, keeping the first occurrence of each item.
pub fn distinct<T: PartialEq>(all: impl Iterator<Item = T>) -> Vec<T> {
    let mut found = Vec::new();
    for item in all {
        if !found.contains(&item) {
            found.push(item);
        }
    }
    found
}

/// The networks of this board, with its address in each. An IPv6 address is used only where there
/// is no IPv4.
pub fn networks() -> Vec<Network> {
    let table = fs::read_to_string(ROUTES_V4).unwrap_or_default();
    let Ok(socket) = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)) else { return Vec::new() };

    let routes = parse_routes_v4(&table);
    let ipv4 = routes.iter().filter_map(|route| route.to_network(&socket)).collect();
    let ipv6 = ipv6_networks();
    one_per_interface(ipv4, ipv6, primary_address())
}

/// Picks one address per interface. Prefers the `primary` address, and uses a link-local IPv4
/// address only if there is no other IPv4 address.
fn one_per_interface(
    mut ipv4: Vec<Network>,
    ipv6: Vec<Network>,
    primary: Option<IpAddr>,
) -> Vec<Network> {
    let is_fallback =
        |address: IpAddr| matches!(address, IpAddr::V4(address) if address.is_link_local());
    // False sorts first: the primary address leads, and link-local addresses come last.
    ipv4.sort_by_key(|network| (Some(network.address) != primary, is_fallback(network.address)));

    let mut found: Vec<Network> = Vec::new();
    for network in ipv4.into_iter().chain(ipv6) {
        // Two interfaces in one network have the same route, and therefore the same source address.
        let is_duplicate = found
            .iter()
            .any(|seen| seen.interface == network.interface || seen.address == network.address);
        if !is_duplicate {
            found.push(network);
        }
    }
    found
}

/// The fallback for a network without a router, and therefore without a default route.
fn on_link_ipv4() -> Option<Ipv4Addr> {
    let mdns_group = IpAddr::V4(Ipv4Addr::new(224, 0, 0, 251));
    source_ipv4_for(mdns_group).or_else(|| interface_ipv4s().first().copied())
}

/// Like `source_address_for`, but returns only an IPv4 address that is not loopback.
fn source_ipv4_for(other: IpAddr) -> Option<Ipv4Addr> {
    match source_address_for(other)? {
        IpAddr::V4(address) if !address.is_loopback() => Some(address),
        _ => None,
    }
}

/// This board's addresses in directly connected networks. Each comes from a route lookup, which
/// sends nothing.
fn interface_ipv4s() -> Vec<Ipv4Addr> {
    let table = fs::read_to_string(ROUTES_V4).unwrap_or_default();
    parse_routes_v4(&table).iter().filter_map(DirectRoute::source_address).collect()
}

/// A route to a directly connected IPv4 network.
struct DirectRoute<'a> {
    interface: &'a str,
    network: Ipv4Addr,
    mask: Ipv4Addr,
}

impl DirectRoute<'_> {
    /// This board's address in the network.
    fn source_address(&self) -> Option<Ipv4Addr> {
        let first_host = Ipv4Addr::from_bits(self.network.to_bits() | 1);
        source_ipv4_for(IpAddr::V4(first_host))
    }

    /// Describes the network for mDNS. The lookup of the interface's index needs any open socket.
    fn to_network(&self, socket: &UdpSocket) -> Option<Network> {
        let address = self.source_address()?;
        let prefix_len = self.mask.to_bits().leading_ones() as u8;
        let interface = name_to_index(socket, self.interface).ok()?;
        Some(Network { interface, address: address.into(), prefix_len })
    }
}

/// Returns the direct routes of physical interfaces, given the text of `ROUTES_V4`.
fn parse_routes_v4(table: &str) -> Vec<DirectRoute<'_>> {
    table.lines().filter_map(parse_direct_route).collect()
}

/// Parses `eth0 00004D0A 00000000 0001 0 0 0 00FFFFFF ...`: interface, network, router, four
/// numbers, mask.
fn parse_direct_route(line: &str) -> Option<DirectRoute<'_>> {
    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    let [interface, network, router, _, _, _, _, mask, ..] = fields[..] else { return None };
    let network = parse_hex_ipv4(network)?;
    let router = parse_hex_ipv4(router)?;
    let mask = parse_hex_ipv4(mask)?;

    let is_direct = !network.is_unspecified() && router.is_unspecified();
    if !is_direct || is_virtual(interface) {
        return None;
    }
    Some(DirectRoute { interface, network, mask })
}

/// The kernel prints the four bytes of an address as one native-endian number.
fn parse_hex_ipv4(field: &str) -> Option<Ipv4Addr> {
    let number = u32::from_str_radix(field, 16).ok()?;
    Some(Ipv4Addr::from(number.to_ne_bytes()))
}

fn interface_ipv6s() -> Vec<IpAddr> {
    ipv6_networks().into_iter().map(|network| network.address).collect()
}

fn ipv6_networks() -> Vec<Network> {
    let table = fs::read_to_string(ADDRESSES_V6).unwrap_or_default();
    parse_addresses_v6(&table)
}

/// A line of `ADDRESSES_V6`. The order of the fields makes entries sort by interface, with
/// temporary addresses last.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Ipv6Entry<'a> {
    interface_name: &'a str,
    is_temporary: bool,
    address: Ipv6Addr,
    interface_index: u32,
    prefix_len: u8,
}

/// Returns one usable address of each interface, given the text of `ADDRESSES_V6`. A temporary
/// address is used only if the interface has no other.
fn parse_addresses_v6(table: &str) -> Vec<Network> {
    let mut entries: Vec<_> = table.lines().filter_map(parse_usable_ipv6).collect();
    entries.sort();
    entries.dedup_by_key(|entry| entry.interface_name);

    entries
        .into_iter()
        .map(|entry| Network {
            interface: entry.interface_index,
            address: entry.address.into(),
            prefix_len: entry.prefix_len,
        })
        .collect()
}

/// Parses `fd77..01 02 40 00 80 eth0`: address, interface index, prefix length, scope, flags,
/// interface name. Returns `None` for an address that other boards cannot rely on.
fn parse_usable_ipv6(line: &str) -> Option<Ipv6Entry<'_>> {
    const SCOPE_GLOBAL: u8 = 0;
    const TEMPORARY: u8 = 0x01;
    const FAILED: u8 = 0x08;
    const DEPRECATED: u8 = 0x20;
    const TENTATIVE: u8 = 0x40;

    let fields: Vec<&str> = line.split_ascii_whitespace().collect();
    let [address, index, prefix_len, scope, flags, interface_name] = fields[..] else {
        return None;
    };
    let scope = u8::from_str_radix(scope, 16).ok()?;
    let flags = u8::from_str_radix(flags, 16).ok()?;

    let is_valid = flags & (FAILED | DEPRECATED | TENTATIVE) == 0;
    if scope != SCOPE_GLOBAL || !is_valid || is_virtual(interface_name) {
        return None;
    }

    Some(Ipv6Entry {
        interface_name,
        is_temporary: flags & TEMPORARY != 0,
        address: Ipv6Addr::from_bits(u128::from_str_radix(address, 16).ok()?),
        interface_index: u32::from_str_radix(index, 16).ok()?,
        prefix_len: u8::from_str_radix(prefix_len, 16).ok()?,
    })
}

/// Suffixes to try for a host name. A host that is not in the network's DNS may still be found by
/// mDNS.
const SUFFIXES: [&str; 2] = [".local", ""];

/// The URLs at which a board of this name may be found if its host has the same name.
pub fn urls_for_name(name: &str, port: u16) -> Vec<PeerUrl> {
    if name.is_empty() {
        return Vec::new();
    }

    SUFFIXES
        .iter()
        .filter_map(|suffix| PeerUrl::parse(&format!("https://{name}{suffix}:{port}")).ok())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reaches_loopback_from_loopback() {
        let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
        assert_eq!(source_address_for(loopback), Some(loopback));
    }

    #[test]
    fn recognizes_local_urls() {
        for url in ["http://localhost:1", "https://127.0.0.1:1", "http://[::1]:1"] {
            assert!(is_local_url(url), "{url}");
        }
        for url in ["https://192.0.2.7:1", "https://kitchen:1", "kitchen"] {
            assert!(!is_local_url(url), "{url}");
        }
    }

    #[test]
    fn guesses_urls_from_a_valid_host_name() {
        let urls: Vec<_> = urls_for_name("kitchen", 2380).iter().map(ToString::to_string).collect();
        assert_eq!(urls, ["https://kitchen.local:2380", "https://kitchen:2380"]);

        assert!(urls_for_name("", 2380).is_empty());
        assert!(urls_for_name("two words", 2380).is_empty());
    }

    #[test]
    fn link_local_ipv6_and_unspecified_addresses_are_not_advertisable() {
        for address in ["10.0.0.1", "127.0.0.1", "fd00::1", "2001:db8::1", "::1"] {
            assert!(is_advertisable(&address.parse().expect("an address")), "{address}");
        }
        for address in ["fe80::1", "0.0.0.0", "::"] {
            assert!(!is_advertisable(&address.parse().expect("an address")), "{address}");
        }
    }

    fn route_line(interface: &str, network: [u8; 4], router: [u8; 4]) -> String {
        let network = u32::from_ne_bytes(network);
        let router = u32::from_ne_bytes(router);
        let mask = u32::from_ne_bytes([255, 255, 255, 0]);
        format!("{interface}\t{network:08X}\t{router:08X}\t0001\t0\t0\t0\t{mask:08X}\t0\t0\t0\n")
    }

    #[test]
    fn finds_the_direct_routes_of_physical_interfaces() {
        let lines = [
            "Iface\tDestination\tGateway\n".to_owned(),
            route_line("eth0", [0, 0, 0, 0], [10, 77, 0, 9]),
            route_line("eth0", [10, 77, 0, 0], [0; 4]),
            route_line("docker0", [172, 17, 0, 0], [0; 4]),
            route_line("eth1", [10, 99, 0, 0], [10, 77, 0, 9]),
            route_line("eth1", [192, 168, 1, 0], [0; 4]),
        ];

        let routes: Vec<String> = parse_routes_v4(&lines.concat())
            .iter()
            .map(|route| format!("{} {} {}", route.interface, route.network, route.mask))
            .collect();

        assert_eq!(routes, ["eth0 10.77.0.0 255.255.255.0", "eth1 192.168.1.0 255.255.255.0"]);
    }

    #[test]
    fn picks_a_permanent_global_ipv6_address() {
        let table = "00000000000000000000000000000001 01 80 10 80       lo\n\
                     fe800000000000000000000000000001 02 40 20 80     eth0\n\
                     fd770000000000000000000000000003 02 40 00 01     eth0\n\
                     fd770000000000000000000000000002 02 40 00 80     eth0\n\
                     fd880000000000000000000000000001 03 40 00 40    wlan0\n\
                     fd990000000000000000000000000001 04 40 00 80  docker0\n\
                     bad\n";

        assert_eq!(parse_addresses_v6(table), [network(2, "fd77::2", 64)]);
    }

    fn network(interface: u32, address: &str, prefix_len: u8) -> Network {
        Network { interface, address: address.parse().expect("an address"), prefix_len }
    }

    #[test]
    fn picks_one_address_per_interface() {
        let ipv4 = vec![
            network(1, "169.254.3.4", 16),
            network(1, "10.0.0.5", 24),
            network(2, "192.168.4.1", 24),
            network(2, "10.1.0.5", 24),
            network(3, "10.0.0.5", 24),
        ];
        let ipv6 = vec![network(1, "fd77::1", 64), network(4, "fd88::1", 64)];

        let found = one_per_interface(ipv4, ipv6, Some([10, 1, 0, 5].into()));

        assert_eq!(
            found,
            [network(2, "10.1.0.5", 24), network(1, "10.0.0.5", 24), network(4, "fd88::1", 64)]
        );
    }

    #[test]
    fn primary_address_is_never_loopback() {
        assert!(primary_address().is_none_or(|address| !address.is_loopback()));
    }
}
