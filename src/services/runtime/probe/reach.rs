//! Limits the addresses that a check may connect to, so that clients cannot use checks to scan
//! the board's networks.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket};
use std::rc::Rc;
use std::str::FromStr;

/// Connecting a UDP socket needs a port, but sends nothing to it.
const DISCARD_PORT: u16 = 9;

/// A range of addresses, such as `172.17.0.0/16`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IpNetwork {
    address: IpAddr,
    prefix_len: u32,
}

#[derive(Debug, thiserror::Error)]
#[error("{text:?} is not a valid network. Example: 172.17.0.0/16")]
pub struct ParseNetworkError {
    text: String,
}

impl FromStr for IpNetwork {
    type Err = ParseNetworkError;

    /// An address without a prefix length means that address alone.
    fn from_str(text: &str) -> Result<IpNetwork, ParseNetworkError> {
        let invalid = || ParseNetworkError { text: text.to_owned() };
        let (address, prefix_len) = match text.split_once('/') {
            Some((address, length)) => (address, Some(length.parse().map_err(|_| invalid())?)),
            None => (text, None),
        };

        let address = address.parse::<IpAddr>().map_err(|_| invalid())?.to_canonical();
        let bits = if address.is_ipv4() { u32::BITS } else { u128::BITS };
        let prefix_len = prefix_len.unwrap_or(bits);
        if prefix_len > bits {
            return Err(invalid());
        }
        Ok(IpNetwork { address, prefix_len })
    }
}

impl IpNetwork {
    fn contains(&self, address: IpAddr) -> bool {
        let common_bits = match (self.address, address.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(other)) => {
                (own.to_bits() ^ other.to_bits()).leading_zeros()
            }
            (IpAddr::V6(own), IpAddr::V6(other)) => {
                (own.to_bits() ^ other.to_bits()).leading_zeros()
            }
            _ => return false,
        };
        common_bits >= self.prefix_len
    }
}

/// A check may not connect to this host.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot check {host}, because it is not on this board. Add `check-networks = [\"{network}\"]` \
     at the top of the config file and run `sudo solder reload`, or use the check 'off'"
)]
pub struct ForbiddenHost {
    host: String,
    /// The smallest network that would allow the check.
    network: String,
}

impl ForbiddenHost {
    pub(crate) fn new(host: &str, addresses: &[SocketAddr]) -> ForbiddenHost {
        let network = match addresses.first() {
            Some(address) => address.ip().to_canonical().to_string(),
            None => "NETWORK".to_owned(),
        };
        ForbiddenHost { host: host.to_owned(), network }
    }
}

/// Where a check may connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reach {
    Anywhere,
    ThisBoardAnd(Rc<[IpNetwork]>),
}

impl Reach {
    pub(crate) fn allows(&self, address: &SocketAddr) -> bool {
        let Reach::ThisBoardAnd(networks) = self else { return true };
        networks.iter().any(|network| network.contains(address.ip())) || is_this_board(address.ip())
    }
}

/// Returns whether packets to this address stay on this board.
pub(super) fn is_this_board(address: IpAddr) -> bool {
    let address = address.to_canonical();
    if address.is_loopback() || address.is_unspecified() {
        return true;
    }
    !address.is_multicast() && source_address(address).is_ok_and(|source| source == address)
}

/// Asks the kernel for the source of packets to `address`. Being able to bind an address proves
/// nothing: that also works for broadcast addresses, and for all with `ip_nonlocal_bind`.
fn source_address(address: IpAddr) -> io::Result<IpAddr> {
    // IPv4 rejects a foreign source when connecting. IPv6 does not, but if the destination is an
    // own address, it selects that as the source.
    let source = if address.is_ipv4() { address } else { Ipv6Addr::UNSPECIFIED.into() };

    let socket = UdpSocket::bind((source, 0))?;
    socket.connect((address, DISCARD_PORT))?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_contains_the_addresses_with_its_prefix() {
        for (network, address, expected) in [
            ("172.17.0.0/16", "172.17.255.2", true),
            ("172.17.0.0/16", "172.16.0.2", false),
            ("172.17.0.0/16", "::ffff:172.17.0.2", true),
            ("172.17.0.2", "172.17.0.2", true),
            ("172.17.0.2", "172.17.0.3", false),
            ("fd00::/8", "fd12::1", true),
            ("::/0", "::ffff:172.17.0.2", false),
        ] {
            let parsed: IpNetwork = network.parse().unwrap();
            assert_eq!(parsed.contains(address.parse().unwrap()), expected, "{address} {network}");
        }
    }
}
