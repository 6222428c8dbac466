//! Chooses the address at which the other members reach this board. The default route does not
//! tell, because it may lead to a VPN, a modem, or the Wi-Fi next to the cluster's own switch.

use std::cell::LazyCell;
use std::net::IpAddr;

use solder_base::system::is_own_address;
use solder_peer::PeerUrl;

use super::addresses::{default_route_addresses, networks, primary_address, source_address_for};

/// The address to publish for a service on this board. It is the address in the board's own peer
/// URLs, unless they have a host name, a router's address, or an address that the board has lost.
pub fn service_address(
    own_urls: &[String],
    members: impl Iterator<Item = IpAddr>,
) -> Option<IpAddr> {
    let mut members = members.peekable();
    let has_members = members.peek().is_some();

    // The peer URLs of a single board follow the default route, unless an operator has set them.
    let is_usable = |address: &IpAddr| {
        !address.is_loopback()
            && !address.is_unspecified()
            && is_own_address(*address)
            && (has_members || Some(*address) != primary_address())
    };
    url_addresses(own_urls)
        .find(is_usable)
        .or_else(|| address_towards(members))
        .or_else(lan_address)
}

/// This board's address on the route to the first of `members`. A member that only the default route
/// leads to comes last, because its address may be outdated, or private to another site.
pub fn address_towards(members: impl Iterator<Item = IpAddr>) -> Option<IpAddr> {
    let defaults = LazyCell::new(|| Vec::from_iter(default_route_addresses()));
    let networks = LazyCell::new(networks);

    let mut fallback = None;
    for member in members {
        let Some(source) = source_address_for(member).filter(|source| !source.is_loopback()) else {
            continue;
        };

        let is_neighbor = networks.iter().any(|network| network.contains((member, 0).into()));
        if is_neighbor || !defaults.contains(&source) {
            return Some(source);
        }
        fallback.get_or_insert(source);
    }
    fallback
}

/// The hosts of these peer URLs that are IP addresses.
pub fn url_addresses(urls: &[String]) -> impl Iterator<Item = IpAddr> {
    urls.iter().filter_map(|url| PeerUrl::parse(url).ok()?.host.parse().ok())
}

/// The address of the default route, unless that is a tunnel and the board also has a real network.
fn lan_address() -> Option<IpAddr> {
    let primary = primary_address()?;
    let is_routable = |address: &IpAddr| matches!(address, IpAddr::V4(v4) if !v4.is_link_local());

    // `networks` omits tunnels, and starts with the primary address.
    let first = networks().first().map(|network| network.address);
    Some(first.filter(|first| primary.is_ipv4() && is_routable(first)).unwrap_or(primary))
}
