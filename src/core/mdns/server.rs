//! The built-in mDNS server. It runs one `Responder` for each network interface, in the task of its
//! caller.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Instant;

use futures_lite::future::{or, yield_now};
use solder_base::signal::{returning, sleep_until};

use super::responder::{Destination, Publication, Responder};
use super::sockets::MulticastSockets;
use super::{Family, Network};

/// Dropping the server withdraws its records and closes its sockets.
#[derive(Default)]
pub(super) struct MdnsServer {
    publication: Publication,
    sockets: MulticastSockets,
    /// The key is the index of the interface.
    responders: BTreeMap<u32, Responder>,
}

impl MdnsServer {
    /// Replaces what is published. After an error, nothing has changed.
    pub(super) fn publish(&mut self, publication: Publication) -> io::Result<()> {
        if publication == self.publication {
            return Ok(());
        }

        let interfaces = publication.networks.iter().map(|network| network.interface).collect();
        if publication.networks != self.publication.networks {
            let sockets = MulticastSockets::open(&publication.networks, publication.role)?;
            self.withdraw_except(&interfaces);
            self.withdraw_replaced(&publication);
            self.sockets = sockets;
        }

        for interface in interfaces {
            let create = || Responder::new(interface, fastrand::Rng::new());
            let responder = self.responders.entry(interface).or_insert_with(create);
            responder.publish(&publication, Instant::now());
        }

        self.publication = publication;
        self.send_due();
        Ok(())
    }

    /// Probes, announces and responds for as long as the future is polled. Cancelling it loses
    /// nothing.
    pub(super) async fn serve<T>(&mut self) -> T {
        loop {
            let deadline = self.responders.values().filter_map(Responder::deadline).min();
            let timeout = returning(sleep_until(deadline), None);
            let incoming = or(self.sockets.receive(), timeout).await;

            if let Some(incoming) = incoming
                && let Some(responder) = self.responders.get_mut(&incoming.interface)
            {
                responder.receive(&incoming.packet, incoming.source, Instant::now());
            }
            self.send_due();

            // A flood of packets must not block the other tasks.
            yield_now().await;
        }
    }

    /// Sends the goodbyes that `next` causes on the current networks, before their sockets close.
    fn withdraw_replaced(&mut self, next: &Publication) {
        let interim = Publication { networks: self.publication.networks.clone(), ..next.clone() };
        for responder in self.responders.values_mut() {
            responder.publish(&interim, Instant::now());
        }
        self.send_due();
    }

    /// Sends goodbye packets on all other interfaces, and stops responding there.
    fn withdraw_except(&mut self, interfaces: &BTreeSet<u32>) {
        for (interface, responder) in &mut self.responders {
            if !interfaces.contains(interface) {
                responder.publish(&Publication::default(), Instant::now());
            }
        }

        self.send_due();
        self.responders.retain(|interface, _| interfaces.contains(interface));
    }

    fn send_due(&mut self) {
        let networks = &self.publication.networks;
        for (&interface, responder) in &mut self.responders {
            for (destination, packet) in responder.poll(Instant::now()) {
                match destination {
                    Destination::Host(host) => self.sockets.unicast(host, &packet.encode()),
                    Destination::Group(family) => {
                        if let Some(network) = find_network(networks, interface, family) {
                            self.sockets.multicast(network, &packet.encode());
                        }
                    }
                }
            }
        }
    }
}

impl Drop for MdnsServer {
    fn drop(&mut self) {
        self.withdraw_except(&BTreeSet::new());
    }
}

fn find_network(networks: &[Network], interface: u32, family: Family) -> Option<&Network> {
    networks
        .iter()
        .find(|network| network.interface == interface && Family::of(network.address) == family)
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr, SocketAddr};
    use std::rc::Rc;
    use std::time::Duration;

    use futures_lite::future::block_on;

    use super::*;
    use crate::{MdnsService, browse};

    /// Linux gives this index to the loopback interface in every network namespace.
    const LOOPBACK_INTERFACE: u32 = 1;

    #[test]
    fn a_multicast_query_finds_a_published_member() {
        let address = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let network = Network { interface: LOOPBACK_INTERFACE, address, prefix_len: 8 };
        let member = MdnsService::member("hall", "1", 2390);
        let publication = Publication::new(Some(member), vec![network], Rc::default());
        let mut server = MdnsServer::default();
        server.publish(publication).expect("the mDNS port can be shared");

        // The server responds only after it has probed for conflicting names.
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let found = block_on(or(browse(&[address]), server.serve())).expect("a sent query");
            if found.contains(&SocketAddr::new(address, 2390)) {
                break;
            }
            assert!(Instant::now() < deadline, "the member is not in {found:?}");
        }
    }
}
