//! Finds the addresses at which other hosts can reach this board: the source addresses of its
//! packets to them. They come from the routing table, so no packets are sent. Also guesses URLs for
//! other boards whose known addresses do not work.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};

use rustix::net::netdevice::name_to_index;
use solder_base::system::is_own_address;

use super::hardware::is_virtual;
use crate::mdns::Network;
use crate::peer::PeerUrl;

/// Addresses reserved for documentation: no host has them, and the default route leads there.
const PROBE_TARGET_V4: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
const PROBE_TARGET_V6: IpAddr = IpAddr::V6(Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1));

/// The kernel's tables of routes and addresses.
const ROUTES_V4: &str = "/proc/net/route";
const ADDRESSES_V6: &str = "/proc/net/if_inet6";

/// This board's address for packets to `other`. `None`: there is no route, or the address is of no
/// use to other boards.
pub fn source_address_for(other: IpAddr) -> Option<IpAddr> {
    let own: SocketAddr = match other {
        IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(own).ok()?;
    // Connecting a UDP socket only selects a route, so the port (9, discard) does not matter.
    socket.connect((other, 9)).ok()?;
    Some(socket.local_addr().ok()?.ip().to_canonical()).filter(is_advertisable)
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
    let on_link = || on_link_ipv4().map(IpAddr::V4);
    let last = || interface_ipv6s().first().copied();
    default_route_addresses().next().or_else(on_link).or_else(last)
}

/// Like `primary_address`, but for IPv4 only.
pub(crate) fn primary_ipv4() -> Option<Ipv4Addr> {
    v4(source_address_for(PROBE_TARGET_V4)).or_else(on_link_ipv4)
}

/// One address in each network where mDNS queries can be sent. IPv6 addresses are used only if
/// there is no IPv4.
pub fn mdns_source_addresses() -> Vec<IpAddr> {
    let found = distinct(primary_ipv4().into_iter().chain(interface_ipv4s()).map(IpAddr::V4));
    if found.is_empty() { interface_ipv6s() } else { found }
}

/// All addresses at which others may reach this board, starting with the one that most of them see.
pub fn addresses() -> Vec<IpAddr> {
    let ipv4s =
        interface_ipv4s().into_iter().filter(|address| !address.is_link_local()).map(IpAddr::V4);
    distinct(primary_address().into_iter().chain(ipv4s).chain(interface_ipv6s()))
}

/// This board's addresses on the default routes of IPv4 and IPv6.
pub(crate) fn default_route_addresses() -> impl Iterator<Item = IpAddr> {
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
    let network = |route: DirectRoute<'_>| {
        let address = route.source_address()?;
        let prefix_len = route.mask.to_bits().leading_ones() as u8;
        let interface = name_to_index(&socket, route.interface).ok()?;
        Some(Network { interface, address: address.into(), prefix_len })
    };
    let ipv4 = parse_routes_v4(&table).into_iter().filter_map(network).collect();
    let ipv6 = parse_addresses_v6(&fs::read_to_string(ADDRESSES_V6).unwrap_or_default());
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
        if !found
            .iter()
            .any(|seen| seen.interface == network.interface || seen.address == network.address)
        {
            found.push(network);
        }
    }
    found
}

/// The fallback for a network without a router, and therefore without a default route.
fn on_link_ipv4() -> Option<Ipv4Addr> {
    let mdns_group = IpAddr::V4(Ipv4Addr::new(224, 0, 0, 251));
    v4(source_address_for(mdns_group)).or_else(|| interface_ipv4s().first().copied())
}

fn v4(address: Option<IpAddr>) -> Option<Ipv4Addr> {
    match address {
        Some(IpAddr::V4(address)) if !address.is_loopback() => Some(address),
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
        v4(source_address_for(IpAddr::V4(first_host)))
    }
}

/// `eth0 00004D0A 00000000 0001 0 0 0 00FFFFFF ...`: interface, network, router, four numbers,
/// mask.
fn parse_routes_v4(table: &str) -> Vec<DirectRoute<'_>> {
    let number = |word: &str| u32::from_str_radix(word, 16).ok().map(u32::from_be);
    let network = |line| {
        let fields: Vec<&str> = str::split_ascii_whitespace(line).collect();
        let [interface, network, router, _, _, _, _, mask, ..] = fields[..] else { return None };
        let (network, router, mask) = (number(network)?, number(router)?, number(mask)?);
        let is_direct = network != 0 && router == 0 && !is_virtual(interface);
        is_direct.then(|| DirectRoute { interface, network: network.into(), mask: mask.into() })
    };
    table.lines().filter_map(network).collect()
}

fn interface_ipv6s() -> Vec<IpAddr> {
    let found = parse_addresses_v6(&fs::read_to_string(ADDRESSES_V6).unwrap_or_default());
    found.into_iter().map(|network| network.address).collect()
}

/// `fd77..01 02 40 00 80 eth0`: address, interface number, prefix length, scope, flags, interface.
/// Returns one address of each interface. Temporary addresses come last; tentative, failed and
/// deprecated ones are left out.
fn parse_addresses_v6(table: &str) -> Vec<Network> {
    const SCOPE_GLOBAL: u8 = 0;
    const TEMPORARY: u8 = 0x01;
    // Failed, deprecated or tentative.
    const UNUSABLE: u8 = 0x08 | 0x20 | 0x40;
    let address = |line: &str| {
        let fields: Vec<&str> = line.split_ascii_whitespace().collect();
        let [address, number, prefix_len, scope, flags, interface] = fields[..] else {
            return None;
        };
        let byte = |word: &str| u8::from_str_radix(word, 16).ok();
        let (address, flags) =
            (Ipv6Addr::from_bits(u128::from_str_radix(address, 16).ok()?), byte(flags)?);
        let (number, prefix_len) = (u32::from_str_radix(number, 16).ok()?, byte(prefix_len)?);
        let is_usable =
            byte(scope)? == SCOPE_GLOBAL && flags & UNUSABLE == 0 && !is_virtual(interface);
        is_usable.then(|| {
            (interface.to_owned(), flags & TEMPORARY, IpAddr::V6(address), number, prefix_len)
        })
    };
    let mut found: Vec<_> = table.lines().filter_map(address).collect();
    found.sort();
    found.dedup_by(|later, first| later.0 == first.0);
    let network =
        |(_, _, address, interface, prefix_len)| Network { interface, address, prefix_len };
    found.into_iter().map(network).collect()
}

/// Suffixes to try for a host name. A host that is not in the network's DNS may still be found by
/// mDNS.
const SUFFIXES: [&str; 2] = [".local", ""];

/// The URLs at which a board of this name may be found if its host has the same name.
pub fn urls_for_name(name: &str, port: u16) -> Vec<PeerUrl> {
    let to_url = |suffix: &&str| PeerUrl::parse(&format!("https://{name}{suffix}:{port}")).ok();
    SUFFIXES.iter().filter(|_| !name.is_empty()).filter_map(to_url).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn towards_itself_it_is_itself() {
        let home = IpAddr::V4(Ipv4Addr::LOCALHOST);
        assert_eq!(source_address_for(home), Some(home));
        assert!(
            ["http://localhost:1", "https://127.0.0.1:1", "http://[::1]:1"]
                .into_iter()
                .all(is_local_url)
        );
        assert!(
            !["https://192.0.2.7:1", "https://kitchen:1", "kitchen"].into_iter().any(is_local_url)
        );
    }

    #[test]
    fn who_is_called_as_its_host_may_be_there() {
        let places =
            |name| urls_for_name(name, 2380).iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(places("kitchen"), ["https://kitchen.local:2380", "https://kitchen:2380"]);
        assert_eq!((places(""), places("two words")), (Vec::new(), Vec::new()));
    }

    #[test]
    fn what_can_be_told() {
        let told = |address: &str| is_advertisable(&address.parse().expect("an address"));
        assert!(["10.0.0.1", "127.0.0.1", "fd00::1", "2001:db8::1", "::1"].into_iter().all(told));
        assert!(!["fe80::1", "0.0.0.0", "::"].into_iter().any(told));
    }

    #[test]
    fn the_kernels_tables() {
        let routes = format!(
            "Iface\tDestination\tGateway\n{}",
            [
                ("eth0", [0, 0, 0, 0], [10, 77, 0, 9]),
                ("eth0", [10, 77, 0, 0], [0; 4]),
                ("docker0", [172, 17, 0, 0], [0; 4])
            ]
            .into_iter()
            .chain([("eth1", [10, 99, 0, 0], [10, 77, 0, 9]), ("eth1", [192, 168, 1, 0], [0; 4])])
            .map(|(interface, network, router)| {
                let word = |bytes| u32::from_ne_bytes(bytes);
                let mask = word([255, 255, 255, 0]);
                format!(
                    "{interface}\t{:08X}\t{:08X}\t0001\t0\t0\t0\t{mask:08X}\t0\t0\t0\n",
                    word(network),
                    word(router)
                )
            })
            .collect::<String>()
        );
        let networks = parse_routes_v4(&routes);
        let networks: Vec<String> = networks
            .iter()
            .map(|route| format!("{} {} {}", route.interface, route.network, route.mask))
            .collect();
        assert_eq!(networks, ["eth0 10.77.0.0 255.255.255.0", "eth1 192.168.1.0 255.255.255.0"]);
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
    fn one_address_in_each_network() {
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
    fn outward_is_never_loopback() {
        assert!(primary_address().is_none_or(|address| !address.is_loopback()));
    }
}
