//! The mDNS responder for one network interface (RFC 6762). It does no I/O: packets and the time go
//! in, and packets come out. `server` connects it to the network.
//!
//! ```text
//!   service ------> claim: probe its names --+
//!                                            +--> zone: announce, answer, withdraw
//!   shared name -----------------------------+
//! ```
//!
//! A *claim* makes sure that no other machine uses a name. A *zone* holds the published records. A
//! *goodbye* is a record with a TTL of 0, which removes the record from caches.
//!
//! A *service* advertises a port. It needs a unique instance name such as
//! `hall._solder._tcp.local`, and a unique host name if it runs on this board. Their claims first
//! send *probes*, which are queries that list the proposed records in their `authorities` section.
//! If another machine responds, the claim tries another name. A *shared name* such as `web.local`
//! needs no claim, because several boards may add their addresses to it.

mod claim;
mod denials;
mod probing;
mod publication;
#[cfg(test)]
mod tests;
mod zone;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::time::{Duration, Instant};

use self::claim::{Claim, PROBE_INTERVAL, WantedName};
pub use self::publication::Publication;
use self::zone::{MULTICAST_INTERVAL, Zone};
use super::packets::Packet;
use super::records::{DnsName, Record};
use super::{Family, Network, PORT, Role};

/// The delay of a shared answer, so that not all machines respond at once (RFC 6762, 6).
const SHARED_DELAY_MS: Range<u64> = 20..120;

/// The longest TTL for a plain DNS client, which does not see goodbye packets (RFC 6762, 6.7).
const LEGACY_TTL_S: u32 = 10;

/// Where a packet came from.
#[derive(Clone, Copy, Debug)]
pub struct PacketSource {
    pub address: SocketAddr,
    /// The packet was sent to the mDNS group, so no router has forwarded it.
    pub is_multicast: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Destination {
    Group(Family),
    Host(SocketAddr),
}

pub struct Responder {
    interface: u32,
    publication: Publication,
    /// The claims for the names of all services in `publication`.
    claims: BTreeMap<WantedName, Claim>,
    /// The records that the services have if all claims succeed.
    proposed: Vec<Record>,
    /// The shared names, each with the address families that responses have shown it to have.
    seen_families: HashMap<DnsName, BTreeSet<Family>>,
    /// One zone for each family in which the interface has an address.
    zones: BTreeMap<Family, Zone>,
    outbox: Vec<(Destination, Packet)>,
    rng: fastrand::Rng,
}

impl Responder {
    pub fn new(interface: u32, rng: fastrand::Rng) -> Responder {
        Responder {
            interface,
            publication: Publication::default(),
            claims: BTreeMap::new(),
            proposed: Vec::new(),
            seen_families: HashMap::new(),
            zones: BTreeMap::new(),
            outbox: Vec::new(),
            rng,
        }
    }

    /// Replaces what is published, and withdraws the records that are no longer true.
    pub fn publish(&mut self, publication: &Publication, now: Instant) {
        let old_addresses = self.addresses();
        self.publication = publication.clone();
        let addresses = self.addresses();

        // The random delay separates boards that are powered on together.
        let probe_at = now + PROBE_INTERVAL.mul_f32(self.rng.f32());
        self.update_claims(probe_at);
        self.track_shared_names();
        self.withdraw_stale_records(now);

        let families: BTreeSet<_> = addresses.iter().copied().map(Family::of).collect();
        self.zones.retain(|family, _| families.contains(family));
        for family in families {
            self.zones.entry(family).or_default();
        }

        // A new address may be in another network, where the names are taken.
        if addresses.iter().any(|address| !old_addresses.contains(address)) {
            for claim in self.claims.values_mut() {
                claim.restart(probe_at);
            }
        }
        self.update_zones(now);
    }

    /// Starts the claims of new services, and drops those of removed services.
    fn update_claims(&mut self, probe_at: Instant) {
        let mut wanted = BTreeSet::new();
        for service in self.services() {
            wanted.insert(WantedName::instance(service));
            wanted.extend(WantedName::host(service));
        }

        self.claims.retain(|name, _| wanted.contains(name));
        for name in wanted {
            self.claims.entry(name).or_insert_with_key(|name| Claim::new(name.clone(), probe_at));
        }
    }

    /// Like `update_zones`, but sends goodbyes for the removed records.
    fn withdraw_stale_records(&mut self, now: Instant) {
        for family in [Family::V4, Family::V6] {
            let removed = self.update_zone(family, now);
            for packet in goodbyes(removed) {
                self.outbox.push((Destination::Group(family), packet));
            }
        }
    }

    /// Handles a packet from this interface. `poll` returns the responses.
    pub fn receive(&mut self, packet: &Packet, source: PacketSource, now: Instant) {
        // A routed packet may have a forged source (RFC 6762, 5.5 and 11).
        let from = source.address;
        if !source.is_multicast && !self.is_on_link(from) {
            return;
        }

        if !packet.is_response {
            self.break_ties(packet, now);
            self.answer(packet, from, now);
            return;
        }

        // A response from any other port is not mDNS (RFC 6762, 6).
        if from.port() != PORT {
            return;
        }

        self.detect_conflicts(packet, now);
        self.learn_families(packet, now);
        // Another machine's goodbye may cover a shared record that this board still has. Send that
        // record again before caches drop it.
        if let Some(zone) = self.zones.get_mut(&Family::of(from.ip())) {
            let withdrawn = zone.withdrawn_by(packet);
            zone.schedule(&withdrawn, now, MULTICAST_INTERVAL);
        }
    }

    /// When `poll` must be called, even if no packet arrives. An idle responder has no deadline.
    pub fn deadline(&self) -> Option<Instant> {
        let probes = self.claims.values().filter_map(Claim::deadline);
        let multicasts = self.zones.values().filter_map(Zone::deadline);
        probes.chain(multicasts).min()
    }

    /// Returns the packets to send. Call it after `publish` and `receive`, and at the deadline.
    pub fn poll(&mut self, now: Instant) -> Vec<(Destination, Packet)> {
        self.probe(now);
        for (&family, zone) in &mut self.zones {
            for packet in zone.take_due(now) {
                self.outbox.push((Destination::Group(family), packet));
            }
        }
        mem::take(&mut self.outbox)
    }

    /// Responds to a query, either directly to the sender or with a scheduled multicast.
    fn answer(&mut self, query: &Packet, from: SocketAddr, now: Instant) {
        let is_plain_dns = from.port() != PORT;
        let is_probe = !query.authorities.is_empty();
        let is_unicast =
            self.is_on_link(from) && query.questions.iter().all(|question| question.wants_unicast);

        let Some(zone) = self.zones.get_mut(&Family::of(from.ip())) else { return };
        let answers = zone.answers(query);
        if answers.is_empty() {
            return;
        }

        // A plain DNS client reads only one response. That must be avahi's, if avahi has any.
        let is_next_to_avahi = self.publication.role == Role::DenialsOnly;
        if is_plain_dns && is_next_to_avahi && !zone.answers_every_question(query) {
            return;
        }

        let additionals = zone.additionals(&answers);
        if is_plain_dns {
            let response = legacy_response(query, answers, additionals);
            self.outbox.push((Destination::Host(from), response));
        } else if is_probe {
            // The other machine takes the name unless the response is fast.
            zone.schedule(&answers, now, PROBE_INTERVAL);
        } else if is_unicast {
            for response in Packet::responses(answers, additionals) {
                self.outbox.push((Destination::Host(from), response));
            }
        } else {
            let is_shared = answers.iter().any(|record| !record.is_unique);
            let delay_ms = if is_shared { self.rng.u64(SHARED_DELAY_MS) } else { 0 };
            zone.schedule(&answers, now + Duration::from_millis(delay_ms), MULTICAST_INTERVAL);
        }
    }

    /// Applies a change of the claims. The records of a contested name get no goodbye, because that
    /// would also withdraw the pointer to the other machine's service.
    fn update_zones(&mut self, now: Instant) {
        self.proposed = self.proposed_records();
        for family in [Family::V4, Family::V6] {
            self.update_zone(family, now);
        }
    }

    /// Replaces the records of a family's zone, if it has one. Returns the removed records.
    fn update_zone(&mut self, family: Family, now: Instant) -> Vec<Record> {
        let records = self.published_records(family);
        match self.zones.get_mut(&family) {
            Some(zone) => zone.replace(&records, now),
            None => Vec::new(),
        }
    }

    fn networks(&self) -> impl Iterator<Item = &Network> {
        self.publication.networks.iter().filter(|network| network.interface == self.interface)
    }

    fn addresses(&self) -> Vec<IpAddr> {
        self.networks().map(|network| network.address).collect()
    }

    fn is_on_link(&self, host: SocketAddr) -> bool {
        self.networks().any(|network| network.contains(host))
    }
}

/// The packets that remove these records, and no others, from caches (RFC 6762, 10.1).
fn goodbyes(mut records: Vec<Record>) -> Vec<Packet> {
    records.retain(|record| !record.is_negative());
    for record in &mut records {
        record.ttl_s = 0;
        record.is_unique = false;
    }
    Packet::responses(records, Vec::new())
}

/// The response for a plain DNS client. It expects its ID and questions, and does not know the
/// cache-flush bit (RFC 6762, 6.7).
fn legacy_response(query: &Packet, answers: Vec<Record>, additionals: Vec<Record>) -> Packet {
    let questions = query.questions.clone();
    let mut response = Packet { id: query.id, questions, additionals, ..Packet::response(answers) };

    for record in response.answers.iter_mut().chain(&mut response.additionals) {
        record.ttl_s = record.ttl_s.min(LEGACY_TTL_S);
        record.is_unique = false;
    }
    response
}
