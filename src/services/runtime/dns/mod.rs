//! A DNS server for names under `solder.internal`. It uses this board's local copy of the services,
//! so it also works without a leader.
//!
//! - `web.solder.internal`: the healthy instances of a service (A, AAAA, SRV and TXT records).
//! - `v2.web.solder.internal`: the healthy instances with the tag `v2`.
//! - `_web._tcp.solder.internal`: the healthy instances with their ports (SRV records).
//! - `kitchen.board.solder.internal`: a board.
//! - `0a000007.addr.solder.internal`: an IP address in hexadecimal, as the target of an SRV record.
//!
//! Queries for all other names are refused, so this is not an open resolver.
//!
//! ```text
//!   sockets --> serve --> message, question: parse --> lookup, hosts --> message: the response
//! ```

mod hosts;
mod lookup;
mod message;
mod question;
mod serve;
mod sockets;

pub use self::message::{Host, Query, Records, Transport, parse_query};
pub use self::serve::serve;
pub use self::sockets::{DnsBindError, DnsSockets, bind};
use crate::{Entry, dns_label};

/// Returns the names of an instance's service, in multicast DNS and in this server's zone.
pub fn names_of(entry: &Entry) -> Vec<String> {
    let label = dns_label(&entry.id.service);
    let in_zone = format!("{label}.{}", question::ZONE.join("."));

    // Multicast DNS can publish only addresses under a service's name.
    let has_only_host = entry.instance.addresses.is_empty() && !entry.instance.host.is_empty();
    if has_only_host { vec![in_zone] } else { vec![format!("{label}.local"), in_zone] }
}
