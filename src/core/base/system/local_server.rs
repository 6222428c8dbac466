//! Lets commands find the server on their own board, whatever its address and port are.
//!
//! The server binds an abstract Unix socket whose name is the address for clients. Nothing is ever
//! sent to it. The kernel lists such names for all users of the same network namespace, and removes
//! this one when the process ends in any way. So there is no file to write, find or clean up.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net;
use std::path::PathBuf;
use std::{fs, io, process};

const PREFIX: &str = "solder/clients/";

/// A server that is not the systemd service also announces `ADDRESS/PID` under this prefix, so that
/// commands can find its data directory.
const PROCESS_PREFIX: &str = "solder/process/";

/// The kernel's list: a name that begins with `@` is abstract.
const SOCKET_TABLE: &str = "/proc/net/unix";

/// The column of `SOCKET_TABLE` that holds the socket's name, counted from 0.
const NAME_COLUMN: usize = 7;

/// The address that commands try first, so it need not be announced.
pub const DEFAULT_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 2379);

/// Marks the request of a health check. It comes from this board, but a client with few rights may
/// have chosen it, so the server must not take it for the request of a local command.
pub const HEALTH_CHECK_HEADER: &str = "Solder-Health-Check";

/// Starts systemd's status text for a board that is waiting for its operator. `solder join` and the
/// package's scripts match this text.
pub const NOT_SERVING_PREFIX: &str = "does not serve: ";

/// The same for a board that has let the boot continue, but does not serve yet.
/// `solder join` and the package's scripts match this text.
pub const WAITING_PREFIX: &str = "waiting to ";

/// The error number that a server reports to systemd if its cluster will never accept its data.
pub const REJECTED_ERRNO: u32 = rustix::io::Errno::IDRM.raw_os_error() as u32;

/// Announces the addresses at which clients are served, until the returned socket is dropped.
pub fn announce(addresses: &[SocketAddr]) -> io::Result<Option<net::UnixDatagram>> {
    let Some(address) = local_address(addresses) else { return Ok(None) };
    if address == DEFAULT_ADDRESS {
        return Ok(None);
    }

    let name = net::SocketAddr::from_abstract_name(format!("{PREFIX}{address}"))?;
    net::UnixDatagram::bind_addr(&name).map(Some)
}

/// Like [`announce`], for [`processes`].
pub fn announce_process(addresses: &[SocketAddr]) -> Option<net::UnixDatagram> {
    let name = format!("{PROCESS_PREFIX}{}/{}", local_address(addresses)?, process::id());
    net::UnixDatagram::bind_addr(&net::SocketAddr::from_abstract_name(name).ok()?).ok()
}

/// A server on this board that is not the systemd service.
pub struct ServerProcess {
    pub address: SocketAddr,
    pid: u32,
}

impl ServerProcess {
    /// Empty unless this user may inspect the process.
    pub fn open_files(&self) -> impl Iterator<Item = PathBuf> {
        let links = fs::read_dir(format!("/proc/{}/fd", self.pid)).into_iter().flatten();
        links.filter_map(|link| fs::read_link(link.ok()?.path()).ok())
    }
}

/// The servers on this board that have called [`announce_process`].
pub fn processes() -> Vec<ServerProcess> {
    let parse = |line| {
        let (address, pid) = announced_name(line, PROCESS_PREFIX)?.split_once('/')?;
        Some(ServerProcess { address: address.parse().ok()?, pid: pid.parse().ok()? })
    };
    let table = fs::read_to_string(SOCKET_TABLE).unwrap_or_default();
    table.lines().filter_map(parse).collect()
}

/// The address at which local commands can reach the server. Prefers the default address, then
/// loopback, since those never change.
pub fn local_address(addresses: &[SocketAddr]) -> Option<SocketAddr> {
    let candidates: Vec<SocketAddr> = addresses.iter().copied().map(connectable).collect();
    if candidates.contains(&DEFAULT_ADDRESS) {
        return Some(DEFAULT_ADDRESS);
    }

    let loopback = candidates.iter().find(|address| address.ip().is_loopback());
    loopback.or(candidates.first()).copied()
}

/// Replaces a wildcard address with IPv4 loopback. That also works for `[::]`, which includes IPv4,
/// and is IPv4 only where there is no IPv6.
fn connectable(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        SocketAddr::from((Ipv4Addr::LOCALHOST, address.port()))
    } else {
        address
    }
}

/// The addresses that servers on this board have announced.
pub fn find() -> Vec<SocketAddr> {
    let table = fs::read_to_string(SOCKET_TABLE).unwrap_or_default();
    parse_table(&table)
}

/// Extracts the announced addresses from the contents of `/proc/net/unix`.
fn parse_table(table: &str) -> Vec<SocketAddr> {
    let mut found: Vec<SocketAddr> = table.lines().filter_map(announced_address).collect();
    found.sort();
    found.dedup();
    found
}

fn announced_address(line: &str) -> Option<SocketAddr> {
    announced_name(line, PREFIX)?.parse().ok()
}

fn announced_name<'a>(line: &'a str, prefix: &str) -> Option<&'a str> {
    let name = line.split_ascii_whitespace().nth(NAME_COLUMN)?;
    name.strip_prefix('@')?.strip_prefix(prefix)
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
        let server = address("192.0.2.7:4001");

        let socket = announce(&[server]).expect("a free name");
        assert!(find().contains(&server));

        drop(socket);
        assert!(!find().contains(&server));

        let _socket = announce(&[server, DEFAULT_ADDRESS]).expect("nothing to announce");
        assert!(!find().contains(&server));
        assert!(!find().contains(&DEFAULT_ADDRESS), "commands try this address first");
    }

    #[test]
    fn prefers_the_default_address_and_then_loopback() {
        let choose = |addresses: &[&str]| {
            let addresses: Vec<_> = addresses.iter().map(|text| address(text)).collect();
            local_address(&addresses).map(|address| address.to_string()).unwrap_or_default()
        };

        assert_eq!(choose(&["10.0.0.5:2379"]), "10.0.0.5:2379");
        assert_eq!(choose(&["10.0.0.5:2379", "127.0.0.1:4001"]), "127.0.0.1:4001");
        assert_eq!(choose(&["127.0.0.1:4001", "0.0.0.0:2379"]), "127.0.0.1:2379");
        assert_eq!(choose(&["[::]:80"]), "127.0.0.1:80");
        assert_eq!(choose(&[]), "");
    }

    #[test]
    fn finds_only_abstract_sockets_in_the_kernels_table() {
        let columns = "0000000000000000: 00000002 00000000 00000000 0002 01";
        let table = format!(
            "Num       RefCount Protocol Flags    Type St Inode Path\n\
             {columns} 17134 @solder/clients/10.0.0.5:2379\n\
             {columns} 17135 @solder/clients/[fd00::5]:80\n\
             {columns} 17136 /solder/clients/10.0.0.6:2379\n\
             {columns} 17137\n"
        );

        assert_eq!(parse_table(&table), [address("10.0.0.5:2379"), address("[fd00::5]:80")]);
    }
}
