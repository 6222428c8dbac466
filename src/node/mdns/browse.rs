//! Sends mDNS queries to find members and to resolve `.local` names.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use async_io::Async;
use domain::base::Rtype;
use rustix::net::sockopt;
use solder_base::signal::within;

use super::packets::{Packet, Question};
use super::records::{DnsName, Record, RecordData, service_type};
use super::{GROUP_V4, GROUP_V6, PACKET_BYTES_MAX, PORT};

/// How long to collect responses. Boards respond immediately, but slow Wi-Fi adds delay.
const RESPONSE_WINDOW: Duration = Duration::from_millis(800);

/// The most results: more than a cluster has members.
const RESULTS_MAX: usize = 32;

/// The most results with the same address, so that a single host cannot fill the list.
const PORTS_MAX: usize = 2;

/// Queries for members from these local addresses, and returns those that respond within
/// `RESPONSE_WINDOW`.
pub async fn browse(from: &[IpAddr]) -> io::Result<Vec<SocketAddr>> {
    ask(from, &query(&service_type(), &[Rtype::PTR]), member_address, should_add).await
}

/// If the record locates a member, returns its address. One response can have several of these
/// records, because avahi responds for all members on its machine.
fn member_address(record: &Record, sender: IpAddr) -> Option<SocketAddr> {
    let RecordData::Service { port, .. } = record.data else { return None };
    record.name.parent()?.ends_with(&service_type()).then_some(SocketAddr::new(sender, port))
}

/// Resolves a name such as `web.local` from these local addresses, waiting up to `RESPONSE_WINDOW`.
/// The result is empty if the name is unknown or there is no network.
pub async fn resolve(name: &str, from: &[IpAddr]) -> Vec<IpAddr> {
    let Ok(name) = DnsName::vec_from_str(name) else { return Vec::new() };

    let address = |record: &Record, _: IpAddr| match record.data {
        RecordData::Address(address) if record.name == name => Some(address),
        _ => None,
    };
    let is_new = |found: &[IpAddr], address: IpAddr| !found.contains(&address);
    ask(from, &query(&name, &[Rtype::A, Rtype::AAAA]), address, is_new).await.unwrap_or_default()
}

/// Builds a query that requests unicast responses.
fn query(name: &DnsName, types: &[Rtype]) -> Vec<u8> {
    let question = |&rtype| Question { wants_unicast: true, ..Question::new(name.clone(), rtype) };
    Packet::query(types.iter().map(question).collect()).encode()
}

/// Sends a query, and collects the wanted results until there are `RESULTS_MAX` or
/// `RESPONSE_WINDOW` has elapsed.
async fn ask<T: Copy>(
    from: &[IpAddr],
    query: &[u8],
    parse: impl Fn(&Record, IpAddr) -> Option<T>,
    is_wanted: fn(&[T], T) -> bool,
) -> io::Result<Vec<T>> {
    let socket = send_query(from, query).await?;

    let mut found = Vec::new();
    let mut buffer = vec![0; PACKET_BYTES_MAX];
    let listening = async {
        while found.len() < RESULTS_MAX {
            let Ok((length, sender)) = socket.recv_from(&mut buffer).await else { break };
            let response = Packet::decode(&buffer[..length]).filter(|packet| packet.is_response);
            let Some(response) = response else { continue };

            for result in response.records().filter_map(|record| parse(record, sender.ip())) {
                if is_wanted(&found, result) {
                    found.push(result);
                }
            }
        }
    };
    within(RESPONSE_WINDOW, listening).await;
    Ok(found)
}

/// Sends the query from each IPv4 address, or from the first IPv6 address if there is none. Members
/// respond on both, so one family is enough. The source port is not 5353, so responses go to this
/// socket only (RFC 6762, 5.1).
async fn send_query(from: &[IpAddr], query: &[u8]) -> io::Result<Async<UdpSocket>> {
    let as_v4 =
        |address: &IpAddr| if let IpAddr::V4(address) = address { Some(*address) } else { None };
    let v4_sources: Vec<Ipv4Addr> = from.iter().filter_map(as_v4).collect();
    if v4_sources.is_empty() {
        let Some(from) = from.first() else { return Err(io::ErrorKind::AddrNotAvailable.into()) };
        let socket = Async::<UdpSocket>::bind((*from, 0))?;
        socket.send_to(query, (GROUP_V6, PORT)).await?;
        return Ok(socket);
    }
    let socket = Async::<UdpSocket>::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    // Succeed if the query is sent on at least one network, and otherwise return the last error.
    let mut result = Err(io::ErrorKind::AddrNotAvailable.into());
    for from in v4_sources {
        // Selecting the interface makes this work without a default route.
        result = result.or(match sockopt::set_ip_multicast_if(&socket, &from) {
            Ok(()) => socket.send_to(query, (GROUP_V4, PORT)).await,
            Err(error) => Err(error.into()),
        });
    }
    result.map(|_| socket)
}

fn should_add(found: &[SocketAddr], address: SocketAddr) -> bool {
    let same_host = found.iter().filter(|other| other.ip() == address.ip()).count();
    same_host < PORTS_MAX && !found.contains(&address)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mdns::records::{local_name, service_records};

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
            records.extend(service_records(&instance, &local_name(["hall"]), port, &[]));
        }

        let sender = IpAddr::from([10, 0, 0, 1]);
        let found: Vec<_> =
            records.iter().filter_map(|record| member_address(record, sender)).collect();
        assert_eq!(found, [2380, 2390].map(|port| SocketAddr::new(sender, port)));
    }

    #[test]
    fn nobody_fills_the_list() {
        let mut found = Vec::new();
        for address in ["10.0.0.1:1", "10.0.0.1:1", "10.0.0.1:2", "10.0.0.1:3", "10.0.0.2:3"] {
            let address = address.parse().expect("a place");
            if should_add(&found, address) {
                found.push(address);
            }
        }
        let found: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(found, ["10.0.0.1:1", "10.0.0.1:2", "10.0.0.2:3"]);
    }
}
