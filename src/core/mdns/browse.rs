//! Sends mDNS queries to find members and to resolve `.local` names.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use async_io::Async;
use domain::base::Rtype;
use futures_lite::future::yield_now;
use rustix::net::sockopt;
use solder_base::signal::within;

use super::packets::{Packet, Question};
use super::records::{DnsName, Record, RecordData, service_type};
use super::{GROUP_V4, GROUP_V6, PACKET_BYTES_MAX, PORT};

/// How long to collect responses. Boards respond immediately, but slow Wi-Fi adds delay.
const RESPONSE_WINDOW: Duration = Duration::from_millis(800);

/// The most results of one query. Further responses are ignored.
const RESULTS_MAX: usize = 32;

/// The most results with the same address, so that a single host cannot fill the list.
const PORTS_MAX: usize = 2;

/// Queries for members from these local addresses, and returns those that respond within
/// `RESPONSE_WINDOW`.
pub async fn browse(from: &[IpAddr]) -> io::Result<Vec<SocketAddr>> {
    let socket = send_query(from, &query(&service_type(), &[Rtype::PTR])).await?;
    Ok(collect_results(&socket, member_address, should_add).await)
}

/// If the record locates a member, returns its address. One response can have several of these
/// records, because avahi responds for all members on its machine.
fn member_address(record: &Record, sender: IpAddr) -> Option<SocketAddr> {
    let RecordData::Service { port, .. } = record.data else { return None };
    let is_member = record.name.parent()?.ends_with(&service_type());
    if is_member { Some(SocketAddr::new(sender, port)) } else { None }
}

/// Resolves a name such as `web.local` from these local addresses, waiting up to `RESPONSE_WINDOW`.
/// The result is empty if the name is unknown or there is no network.
pub async fn resolve(name: &str, from: &[IpAddr]) -> Vec<IpAddr> {
    let mut addresses = Vec::new();
    for answer in resolve_with_senders(name, from).await {
        if !addresses.contains(&answer.address) {
            addresses.push(answer.address);
        }
    }
    addresses
}

/// An address of a name, and the machine that has published it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AddressAnswer {
    pub address: IpAddr,
    pub sender: IpAddr,
}

/// Like [resolve], but also returns who responded.
pub async fn resolve_with_senders(name: &str, from: &[IpAddr]) -> Vec<AddressAnswer> {
    let Ok(name) = DnsName::vec_from_str(name) else { return Vec::new() };
    let query = query(&name, &[Rtype::A, Rtype::AAAA]);
    let Ok(socket) = send_query(from, &query).await else { return Vec::new() };

    let parse = |record: &Record, sender: IpAddr| match record.data {
        RecordData::Address(address) if record.name == name => {
            Some(AddressAnswer { address, sender })
        }
        _ => None,
    };
    collect_results(&socket, parse, |found, answer| !found.contains(&answer)).await
}

/// Builds a query that requests unicast responses.
fn query(name: &DnsName, types: &[Rtype]) -> Vec<u8> {
    let question = |&rtype| Question { wants_unicast: true, ..Question::new(name.clone(), rtype) };
    Packet::query(types.iter().map(question).collect()).encode()
}

/// Collects results from the responses until there are `RESULTS_MAX` or `RESPONSE_WINDOW` has
/// elapsed. `parse` extracts a result from a record and its sender. `is_wanted` compares the result
/// with those found so far.
async fn collect_results<T: Copy>(
    socket: &Async<UdpSocket>,
    parse: impl Fn(&Record, IpAddr) -> Option<T>,
    is_wanted: fn(&[T], T) -> bool,
) -> Vec<T> {
    let mut found = Vec::new();
    let mut buffer = vec![0; PACKET_BYTES_MAX];

    let listening = async {
        while found.len() < RESULTS_MAX {
            // A flood of packets must not block the timeout or the other tasks.
            yield_now().await;

            let Ok((length, sender)) = socket.recv_from(&mut buffer).await else { break };
            let response = Packet::decode(&buffer[..length]).filter(|packet| packet.is_response);
            let Some(response) = response else { continue };

            for result in response.records().filter_map(|record| parse(record, sender.ip())) {
                if found.len() < RESULTS_MAX && is_wanted(&found, result) {
                    found.push(result);
                }
            }
        }
    };

    within(RESPONSE_WINDOW, listening).await;
    found
}

/// Sends the query from each IPv4 address, or from the first IPv6 address if there is none. Members
/// respond on both, so one family is enough. The source port is not 5353, so responses go to this
/// socket only (RFC 6762, 5.1).
async fn send_query(from: &[IpAddr], query: &[u8]) -> io::Result<Async<UdpSocket>> {
    if from.iter().any(IpAddr::is_ipv4) {
        return send_query_v4(from, query).await;
    }

    let source = from.first().ok_or(io::ErrorKind::AddrNotAvailable)?;
    let socket = Async::<UdpSocket>::bind((*source, 0))?;
    socket.send_to(query, (GROUP_V6, PORT)).await?;
    Ok(socket)
}

/// Succeeds if the query is sent on at least one network, and otherwise returns the last error.
async fn send_query_v4(from: &[IpAddr], query: &[u8]) -> io::Result<Async<UdpSocket>> {
    let socket = Async::<UdpSocket>::bind((Ipv4Addr::UNSPECIFIED, 0))?;

    let mut is_sent = false;
    let mut last_error = io::ErrorKind::AddrNotAvailable.into();
    for source in from {
        let IpAddr::V4(source) = source else { continue };
        match multicast_v4(&socket, source, query).await {
            Ok(()) => is_sent = true,
            Err(error) => last_error = error,
        }
    }

    if is_sent { Ok(socket) } else { Err(last_error) }
}

async fn multicast_v4(socket: &Async<UdpSocket>, from: &Ipv4Addr, query: &[u8]) -> io::Result<()> {
    // Selecting the interface makes this work without a default route.
    sockopt::set_ip_multicast_if(socket, from)?;
    socket.send_to(query, (GROUP_V4, PORT)).await?;
    Ok(())
}

/// Returns whether a member's address is new, and its host has fewer than `PORTS_MAX` results.
fn should_add(found: &[SocketAddr], address: SocketAddr) -> bool {
    let same_host = found.iter().filter(|other| other.ip() == address.ip()).count();
    same_host < PORTS_MAX && !found.contains(&address)
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once};

    use super::*;
    use crate::MdnsService;
    use crate::records::{local_name, service_records};

    /// A loopback socket on which these packets are waiting.
    fn socket_with(packets: &[Packet]) -> Async<UdpSocket> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).expect("a free port");
        let address = socket.local_addr().expect("a bound socket");
        for packet in packets {
            socket.send_to(&packet.encode(), address).expect("space in the buffer");
        }

        socket.peek_from(&mut [0]).expect("the first packet arrives");
        Async::new(socket).expect("a valid socket")
    }

    #[test]
    fn one_response_cannot_exceed_the_result_limit() {
        let record = |host| Record::shared_address(local_name(["web"]), [10, 0, 0, host].into());
        let socket = socket_with(&[Packet::response((0..100_u8).map(record).collect())]);

        let found = block_on(collect_results(&socket, |_, sender| Some(sender), |_, _| true));

        assert_eq!(found.len(), RESULTS_MAX);
    }

    #[test]
    fn yields_although_packets_are_waiting() {
        let socket = socket_with(&vec![Packet::default(); 3]);

        block_on(poll_once(collect_results(&socket, member_address, should_add)));

        assert!(socket.get_ref().peek_from(&mut [0]).is_ok(), "one poll has read all packets");
    }

    #[test]
    fn the_query_for_members_is_stable() {
        let bytes = query(&service_type(), &[Rtype::PTR]);

        assert_eq!(&bytes[..12], b"\0\0\0\0\0\x01\0\0\0\0\0\0");
        assert_eq!(&bytes[12..], b"\x07_solder\x04_tcp\x05local\0\0\x0c\x80\x01");
    }

    #[test]
    fn finds_all_members_on_a_machine() {
        let services =
            [("hall", "_solder", 2380), ("hall #2", "_solder", 2390), ("hall", "_ssh", 22)];
        let mut records = Vec::new();
        for (name, protocol, port) in services {
            let instance = local_name([name, protocol, "_tcp"]);
            let service = MdnsService::member(name, "1", port);
            records.extend(service_records(&service, &instance, &local_name(["hall"])));
        }

        let sender = IpAddr::from([10, 0, 0, 1]);
        let found: Vec<_> =
            records.iter().filter_map(|record| member_address(record, sender)).collect();
        assert_eq!(found, [2380, 2390].map(|port| SocketAddr::new(sender, port)));
    }

    #[test]
    fn one_host_cannot_fill_the_list() {
        let mut found = Vec::new();
        for address in ["10.0.0.1:1", "10.0.0.1:1", "10.0.0.1:2", "10.0.0.1:3", "10.0.0.2:3"] {
            let address = address.parse().expect("an address");
            if should_add(&found, address) {
                found.push(address);
            }
        }

        let found: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(found, ["10.0.0.1:1", "10.0.0.1:2", "10.0.0.2:3"]);
    }
}
