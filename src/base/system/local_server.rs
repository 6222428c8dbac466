//! Lets commands find the server on their own board, whatever its address and port are.
//!
//! The server binds an abstract Unix socket whose name is the address for clients. Nothing is ever
//! sent to it. The kernel lists such names for all users of the same network namespace, and removes
//! this one when the process ends in any way. So there is no file to write, find or clean up.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net;
use std::{fs, io};

const PREFIX: &str = "solder/clients/";

/// The kernel's list: a name that begins with `@` is abstract.
const SOCKET_TABLE: &str = "/proc/net/unix";

/// The address that commands try first, so it need not be announced.
pub const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 2379);

/// Announces the addresses at which clients are served, until the returned socket is dropped.
pub fn announce(addresses: &[SocketAddr]) -> io::Result<Option<net::UnixDatagram>> {
    let Some(address) = local_address(addresses).filter(|address| *address != DEFAULT_ADDRESS)
    else {
        return Ok(None);
    };
    let name = net::SocketAddr::from_abstract_name(format!("{PREFIX}{address}"))?;
    net::UnixDatagram::bind_addr(&name).map(Some)
}

/// The address at which local commands can reach the server. Prefers the default address, then
/// loopback, since those never change.
pub fn local_address(addresses: &[SocketAddr]) -> Option<SocketAddr> {
    let mut candidates: Vec<SocketAddr> = addresses
        .iter()
        .map(|address| match address.ip() {
            // `[::]` includes IPv4, and is IPv4 only where there is no IPv6.
            ip if ip.is_unspecified() => (Ipv4Addr::LOCALHOST, address.port()).into(),
            _ => *address,
        })
        .collect();
    candidates.sort_by_key(|address| (*address != DEFAULT_ADDRESS, !address.ip().is_loopback()));
    candidates.first().copied()
}

/// The addresses that servers on this board have announced.
pub fn find() -> Vec<SocketAddr> {
    parse_table(&fs::read_to_string(SOCKET_TABLE).unwrap_or_default())
}

/// Extracts the announced addresses from the contents of `/proc/net/unix`.
fn parse_table(table: &str) -> Vec<SocketAddr> {
    // The socket's name is in the eighth column.
    let name = |line: &str| {
        line.split_ascii_whitespace().nth(7)?.strip_prefix('@')?.strip_prefix(PREFIX)?.parse().ok()
    };
    let mut found: Vec<SocketAddr> = table.lines().filter_map(name).collect();
    found.sort();
    found.dedup();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> SocketAddr {
        text.parse().expect("an address")
    }

    #[test]
    fn a_server_is_found_as_long_as_it_runs() {
        // An address reserved for documentation, so no other test's server uses it.
        let at = address("192.0.2.7:4001");
        let sign = announce(&[at]).expect("a free name");
        assert!(find().contains(&at));
        drop(sign);
        assert!(!find().contains(&at));
        announce(&[at, DEFAULT_ADDRESS]).expect("nothing to tell");
        assert!(
            !find().contains(&at) && !find().contains(&DEFAULT_ADDRESS),
            "commands look there first"
        );
    }

    #[test]
    fn the_way_from_the_board_itself() {
        let of = |addresses: &[&str]| {
            let addresses: Vec<_> = addresses.iter().map(|text| address(text)).collect();
            local_address(&addresses).map(|address| address.to_string()).unwrap_or_default()
        };
        assert_eq!(of(&["10.0.0.5:2379"]), "10.0.0.5:2379");
        assert_eq!(of(&["10.0.0.5:2379", "127.0.0.1:4001"]), "127.0.0.1:4001");
        assert_eq!(of(&["127.0.0.1:4001", "0.0.0.0:2379"]), "127.0.0.1:2379");
        assert_eq!(of(&["[::]:80"]), "127.0.0.1:80");
        assert_eq!(of(&[]), "");
    }

    #[test]
    fn the_kernels_list() {
        let table = "Num       RefCount Protocol Flags    Type St Inode Path\n\
                     0000000000000000: 00000002 00000000 00000000 0002 01 17134 @solder/clients/10.0.0.5:2379\n\
                     0000000000000000: 00000002 00000000 00000000 0002 01 17135 @solder/clients/[fd00::5]:80\n\
                     0000000000000000: 00000002 00000000 00000000 0002 01 17136 /solder/clients/10.0.0.6:2379\n\
                     0000000000000000: 00000002 00000000 00000000 0002 01 17137\n";
        assert_eq!(parse_table(table), [address("10.0.0.5:2379"), address("[fd00::5]:80")]);
    }
}
