//! Makes sure that no other machine uses the names of this board's services (RFC 6762, 8 and 9).
//!
//! Each name has a `Claim`, which sends [probes](super). This file passes three kinds of event to
//! the claims:
//!
//! - A deadline has passed (`probe`). The claim sends its next probe, or now owns the name.
//! - Another machine probes for the name (`break_ties`). The loser tries again later.
//! - Another machine responds with the name (`detect_conflicts`). A probing claim tries another
//!   name, such as `hall (2)`. A claim that owned the name probes again.
//!
//! `update_zones` then publishes only the services whose names are owned.

use std::time::Instant;

use domain::base::Rtype;

use super::claim::Claim;
use super::{Destination, Responder};
use crate::packets::{Packet, Question};
use crate::records::{DnsName, Record, RecordData};

impl Responder {
    /// Advances the claims that are due, and publishes the services whose names are now owned.
    pub(super) fn probe(&mut self, now: Instant) {
        let is_due = |claim: &Claim| claim.deadline().is_some_and(|at| at <= now);
        if !self.claims.values().any(is_due) {
            return;
        }

        for claim in self.claims.values_mut().filter(|claim| is_due(claim)) {
            claim.advance(now);
            if claim.is_owned() {
                continue;
            }

            let probe = probe_query(claim, &self.proposed);
            for &family in self.zones.keys() {
                self.outbox.push((Destination::Group(family), probe.clone()));
            }
        }
        self.update_zones(now);
    }

    /// Handles a query with which another machine probes for a claimed name.
    pub(super) fn break_ties(&mut self, query: &Packet, now: Instant) {
        let contested = self.contested_names(query.authorities.iter());
        if contested.is_empty() {
            return;
        }

        for claim in self.claims.values_mut().filter(|claim| contested.contains(claim.name())) {
            claim.on_rival_probe(&self.proposed, &query.authorities, now);
        }
    }

    /// Handles a response in which another machine uses a claimed name.
    pub(super) fn detect_conflicts(&mut self, response: &Packet, now: Instant) {
        let contested = self.contested_names(response.records().filter(|record| record.ttl_s > 0));
        if contested.is_empty() {
            return;
        }

        for claim in self.claims.values_mut().filter(|claim| contested.contains(claim.name())) {
            claim.on_conflict(now);
        }
        self.update_zones(now);
    }

    /// The claimed names that another machine uses in these records.
    fn contested_names<'a>(&self, records: impl Iterator<Item = &'a Record>) -> Vec<DnsName> {
        let is_claimed = |name: &DnsName| self.claims.values().any(|claim| claim.name() == name);
        let mut rivals: Vec<_> =
            records.filter(|record| is_claimed(&record.name) && !record.is_negative()).collect();
        if rivals.is_empty() {
            return Vec::new();
        }

        // This board receives its own packets, also from its other interfaces on the same link.
        let networks = &self.publication.networks;
        rivals.retain(|record| match record.data {
            RecordData::Address(address) => networks.iter().all(|own| own.address != address),
            _ => !self.proposed.iter().any(|own| own.is_same_as(record)),
        });
        rivals.into_iter().map(|record| record.name.clone()).collect()
    }
}

/// Builds the probe for a claim. It asks for a multicast response, because the port is shared and a
/// unicast response might reach another socket.
fn probe_query(claim: &Claim, proposed: &[Record]) -> Packet {
    let mut probe = Packet::query(vec![Question::new(claim.name().clone(), Rtype::ANY)]);
    for record in claim.select(proposed) {
        probe.authorities.push(Record { is_unique: false, ..record.clone() });
    }
    probe
}
