//! The fuzz target for multicast DNS: the decoder, and a responder that receives the packet.

use std::net::SocketAddr;
use std::time::Instant;

use solder_mdns::{
    Destination, MdnsService, Network, Packet, PacketSource, Publication, Responder,
    ServiceRecords, SharedName,
};

const INTERFACE: u32 = 1;
const MDNS_PORT: u16 = 5353;
const PLAIN_DNS_PORT: u16 = 4000;

/// A packet of this size is within the encoder's limit, however much its names were compressed.
const SMALL_PACKET_BYTES: usize = 200;

/// Probing and announcing take fewer than ten steps.
const STEPS_MAX: usize = 100;

pub fn mdns_packet(data: &[u8]) {
    let Some(packet) = Packet::decode(data) else { return };
    let again = Packet::decode(&packet.encode()).expect("a valid packet");
    if data.len() <= SMALL_PACKET_BYTES {
        assert_eq!(again, packet);
    }

    let mut now = Instant::now();
    let mut responder = Responder::new(INTERFACE, fastrand::Rng::with_seed(1));
    responder.publish(&publication(), now);

    // The first packet arrives while the responder probes, and the others after it has its names.
    now = responder.deadline().expect("a probe is due");
    responder.poll(now);
    for port in [MDNS_PORT, MDNS_PORT, PLAIN_DNS_PORT] {
        let address = SocketAddr::from(([10, 0, 0, 99], port));
        responder.receive(&packet, PacketSource { address, is_multicast: true }, now);
        now = run_until_idle(&mut responder, address, now);
    }

    let address = SocketAddr::from(([192, 0, 2, 1], PLAIN_DNS_PORT));
    responder.receive(&packet, PacketSource { address, is_multicast: false }, now);
    assert_eq!(responder.poll(now), [], "a routed packet has a response");
}

/// A member named `hall`, which also has the shared name `web.local`.
fn publication() -> Publication {
    let network = Network { interface: INTERFACE, address: [10, 0, 0, 1].into(), prefix_len: 24 };
    let records = ServiceRecords {
        names: [SharedName { name: "web".into(), address: None }].into(),
        networks: vec![network.clone()],
        ..ServiceRecords::default()
    };
    Publication::new(Some(MdnsService::member("hall", "1", 2380)), vec![network], records.into())
}

/// Checks each packet that the responder sends, and returns the time at which it becomes idle.
fn run_until_idle(responder: &mut Responder, sender: SocketAddr, mut now: Instant) -> Instant {
    for _ in 0..STEPS_MAX {
        for (destination, packet) in responder.poll(now) {
            assert!(Packet::decode(&packet.encode()).is_some(), "{packet:?}");
            if let Destination::Host(host) = destination {
                assert_eq!(host, sender);
            }
        }

        let Some(deadline) = responder.deadline() else { return now };
        now = now.max(deadline);
    }
    panic!("one packet keeps the responder busy forever");
}
