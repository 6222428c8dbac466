//! Finds the local user at the other end of a connection.
//!
//! TCP has no call for that, so this looks for the client's socket in the kernel's table:
//!
//! ```text
//!   sl  local_address rem_address   st tx_queue:rx_queue tr:when     retrnsmt uid
//!    7: 0100007F:A1C2 0100007F:094B 01 00000000:00000000 00:00000000 00000000 998
//! ```

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::net::{IpAddr, SocketAddr};

use rustix::net::sockopt::socket_peercred;
use socket2::Socket;
use solder_base::blocking::unblock;

const STATE_COLUMN: usize = 3;
const UID_COLUMN: usize = 7;

/// The table shows root as the owner of every socket that its program has closed.
const ESTABLISHED: &str = "01";

/// A read can skip a line while other sockets come and go.
const READS_MAX: usize = 3;

/// Returns `None` if the client is not on this machine, or has closed the connection.
pub(super) async fn peer_uid(socket: &Socket) -> Option<u32> {
    let Some(server) = socket.local_addr().ok()?.as_socket() else {
        return Some(socket_peercred(socket).ok()?.uid.as_raw());
    };
    let client = socket.peer_addr().ok()?.as_socket()?;

    unblock(move || (0..READS_MAX).find_map(|_| find_owner(client, server))).await
}

fn find_owner(client: SocketAddr, server: SocketAddr) -> Option<u32> {
    let is_ipv4 = client.ip().to_canonical().is_ipv4();
    let table = File::open(if is_ipv4 { "/proc/net/tcp" } else { "/proc/net/tcp6" }).ok()?;

    let addresses = format!(": {} {} ", encode(client), encode(server));
    let mut lines = BufReader::new(table).lines().map_while(Result::ok);
    let line = lines.find(|line| line.contains(&addresses))?;

    let columns: Vec<&str> = line.split_ascii_whitespace().collect();
    if columns.get(STATE_COLUMN) != Some(&ESTABLISHED) {
        return None;
    }
    columns.get(UID_COLUMN)?.parse().ok()
}

/// The kernel prints an address as 32-bit words in the processor's byte order.
fn encode(address: SocketAddr) -> String {
    let bytes = match address.ip().to_canonical() {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };

    let mut text = String::new();
    for word in bytes.as_chunks().0 {
        text += &format!("{:08X}", u32::from_ne_bytes(*word));
    }
    format!("{text}:{:04X}", address.port())
}
