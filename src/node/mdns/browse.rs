//! Sends mDNS queries to find members and to resolve `.local` names.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use async_io::Async;
use rustix::net::sockopt;
use solder_base::signal::within;

use super::{GROUP_V4, GROUP_V6, PACKET_BYTES_MAX, PORT, words};

/// How long to collect responses. Boards respond immediately, but slow Wi-Fi adds delay.
const PATIENCE: Duration = Duration::from_millis(800);

/// The most results: more than a cluster has members.
const FOUND_MAX: usize = 32;

/// The most results with the same address, so that a single host cannot fill the list.
const PORTS_MAX: usize = 2;

/// Queries for members from these local addresses, and returns those that respond within `PATIENCE`.
pub async fn browse(from: &[IpAddr]) -> io::Result<Vec<SocketAddr>> {
    let socket = ask(from, &words::member_query()).await?;
    let mut found = Vec::new();
    listen(&socket, |packet, sender| {
        for port in words::ports(packet) {
            let place = SocketAddr::new(sender.ip(), port);
            if is_wanted(&found, place) {
                found.push(place);
            }
        }
        found.len() < FOUND_MAX
    })
    .await;
    Ok(found)
}

/// Resolves a name such as `web.local` from these local addresses, waiting up to `PATIENCE`. The result is empty if the
/// name is unknown or there is no network.
pub async fn addresses_of(name: &str, from: &[IpAddr]) -> Vec<IpAddr> {
    let Ok(socket) = ask(from, &words::query_addresses(name)).await else { return Vec::new() };
    let mut found = Vec::new();
    listen(&socket, |packet, _| {
        for address in words::addresses(packet, name) {
            if !found.contains(&address) {
                found.push(address);
            }
        }
        found.len() < FOUND_MAX
    })
    .await;
    found
}

/// Passes each response to `take` until it returns false or `PATIENCE` has elapsed.
async fn listen(socket: &Async<UdpSocket>, mut take: impl FnMut(&[u8], SocketAddr) -> bool) {
    let listening = async {
        let mut packet = vec![0; PACKET_BYTES_MAX];
        while let Ok((bytes, sender)) = socket.recv_from(&mut packet).await
            && take(&packet[..bytes], sender)
        {}
    };
    within(PATIENCE, listening).await;
}

/// Sends the query from each IPv4 address, or from the first IPv6 address if there is none. Members respond on both, so
/// one family is enough. The source port is not 5353, so responses go to this socket only (RFC 6762, 5.1).
async fn ask(from: &[IpAddr], query: &[u8]) -> io::Result<Async<UdpSocket>> {
    let as_v4 = |address: &IpAddr| if let IpAddr::V4(address) = address { Some(*address) } else { None };
    let of_v4: Vec<Ipv4Addr> = from.iter().filter_map(as_v4).collect();
    if of_v4.is_empty() {
        let Some(from) = from.first() else { return Err(io::ErrorKind::AddrNotAvailable.into()) };
        let socket = Async::<UdpSocket>::bind((*from, 0))?;
        socket.send_to(query, (GROUP_V6, PORT)).await?;
        return Ok(socket);
    }
    let socket = Async::<UdpSocket>::bind((Ipv4Addr::UNSPECIFIED, 0))?;
    // Succeed if the query is sent on at least one network, and otherwise return the last error.
    let mut result = Err(io::ErrorKind::AddrNotAvailable.into());
    for from in of_v4 {
        // Selecting the interface makes this work without a default route.
        result = result.or(match sockopt::set_ip_multicast_if(&socket, &from) {
            Ok(()) => socket.send_to(query, (GROUP_V4, PORT)).await,
            Err(error) => Err(error.into()),
        });
    }
    result.map(|_| socket)
}

fn is_wanted(found: &[SocketAddr], place: SocketAddr) -> bool {
    let there = found.iter().filter(|other| other.ip() == place.ip()).count();
    there < PORTS_MAX && !found.contains(&place)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_fills_the_list() {
        let mut found = Vec::new();
        for place in ["10.0.0.1:1", "10.0.0.1:1", "10.0.0.1:2", "10.0.0.1:3", "10.0.0.2:3"] {
            let place = place.parse().expect("a place");
            if is_wanted(&found, place) {
                found.push(place);
            }
        }
        let found: Vec<String> = found.iter().map(ToString::to_string).collect();
        assert_eq!(found, ["10.0.0.1:1", "10.0.0.1:2", "10.0.0.2:3"]);
    }
}
