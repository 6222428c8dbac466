//! Finds members to join by listening for their connection attempts.
//!
//! The first board of a cluster may lose its data, and the invitation that it created names only
//! itself. The other members still know its address and keep connecting to it, which reveals their
//! addresses. These addresses are not trusted: like any other candidate, each must prove that it
//! knows the invitation's secret.

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};

use solder_base::system::{is_own_address, listen_freebind};
use solder_datadir::board::PeerNetwork;
use solder_peer::PeerUrl;

use super::search::Candidate;

/// A cluster has fewer voters than this, so more callers do not help.
const CALLERS_MAX: usize = 16;

/// Records the source addresses of incoming connections until this board serves peers itself.
/// Dropping it frees the port.
#[derive(Default)]
pub(super) struct CallerListener {
    listeners: Vec<TcpListener>,
    port: u16,
    addresses: Vec<IpAddr>,
}

impl CallerListener {
    /// Binds the peer listen addresses. Skips any address whose port is in use.
    pub(super) fn bind(network: &PeerNetwork) -> CallerListener {
        let mut listeners = Vec::new();
        for url in &network.listen {
            match listen_nonblocking(url) {
                Ok(listener) => listeners.push(listener),
                Err(error) => log::debug!("cannot listen for members at {url}: {error}"),
            }
        }

        CallerListener { listeners, port: network.port(), addresses: Vec::new() }
    }

    /// Tells whether this URL leads to this board.
    pub(super) fn is_own(&self, url: &PeerUrl) -> bool {
        let is_bound = !self.listeners.is_empty() && url.port == self.port;
        is_bound && url.host.parse().is_ok_and(is_own_address)
    }

    /// Accepts and closes pending connections, and returns all callers so far as candidates.
    /// Assumes that they listen on the same port as this board.
    pub(super) fn candidates(&mut self) -> Vec<Candidate> {
        for listener in &self.listeners {
            while let Ok((_, from)) = listener.accept() {
                let address = from.ip().to_canonical();
                let is_new = !self.addresses.contains(&address);
                if is_new && self.addresses.len() < CALLERS_MAX && !is_own_address(address) {
                    self.addresses.push(address);
                }
            }
        }

        let urls =
            self.addresses.iter().map(|ip| PeerUrl::from_address(SocketAddr::new(*ip, self.port)));
        urls.map(Candidate::guessed).collect()
    }
}

fn listen_nonblocking(url: &PeerUrl) -> io::Result<TcpListener> {
    let host = url.host.parse().map_err(io::Error::other)?;
    let listener = listen_freebind(SocketAddr::new(host, url.port))?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use solder_base::system::PortReservation;

    use super::*;

    fn network(url: &str) -> PeerNetwork {
        PeerNetwork {
            listen: vec![PeerUrl::parse(url).expect("a URL")],
            fixed_urls: Vec::new(),
            standalone_listen: Vec::new(),
            hints: Vec::new(),
            is_announced: false,
        }
    }

    #[test]
    fn a_connection_from_this_board_itself_is_ignored() {
        let reservation = PortReservation::new(0).expect("a free port");
        let free = reservation.address;
        let url = format!("https://{free}");

        let mut callers = CallerListener::bind(&network(&url));
        assert!(callers.is_own(&PeerUrl::parse(&url).expect("a URL")));
        assert!(!callers.is_own(&PeerUrl::parse("https://192.0.2.1:2380").expect("a URL")));

        let _connection = TcpStream::connect(free).expect("the port is open");
        assert_eq!(callers.candidates(), []);

        let second = CallerListener::bind(&network(&url));
        assert!(!second.is_own(&PeerUrl::parse(&url).expect("a URL")), "the port is in use");
    }
}
