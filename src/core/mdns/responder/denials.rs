//! Builds the negative records of shared names (RFC 6762, 6.1).
//!
//! A denial speaks for all boards that have the name, so it must list their address families too.
//! The publication names the families that the cluster knows of. A board without a quorum cannot
//! tell the cluster about a new address, so the responder also learns from other boards' responses.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::time::Instant;

use super::Responder;
use crate::Family;
use crate::packets::Packet;
use crate::records::{DnsName, Record, RecordData};

impl Responder {
    /// One negative record for each shared name.
    pub(super) fn denials(&self) -> Vec<Record> {
        let records = &self.publication.records;

        // Another interface of this board may be on the same link.
        let mut own: BTreeMap<&str, BTreeSet<Family>> = BTreeMap::new();
        for shared in &records.names {
            let addresses = records.networks.iter().map(|network| shared.address_on(network));
            own.entry(&shared.name).or_default().extend(addresses.map(Family::of));
        }

        let mut denials = Vec::new();
        for (text, mut families) in own {
            let Ok(name) = DnsName::vec_from_str(text) else { continue };
            families.extend(records.families_elsewhere.get(text).into_iter().flatten());
            families.extend(self.seen_families.get(&name).into_iter().flatten());
            denials.push(Record::shared_negative(&name, &families));
        }
        denials
    }

    /// Starts to learn about new shared names, and forgets the removed names.
    pub(super) fn track_shared_names(&mut self) {
        let mut previous = mem::take(&mut self.seen_families);
        for shared in &self.publication.records.names {
            let Ok(name) = DnsName::vec_from_str(&shared.name) else { continue };
            let families = previous.remove(&name).unwrap_or_default();
            self.seen_families.entry(name).or_insert(families);
        }
    }

    /// Notes the addresses of shared names that a response announces or withdraws.
    pub(super) fn learn_families(&mut self, response: &Packet, now: Instant) {
        let mut has_changed = false;
        for record in response.records() {
            let RecordData::Address(address) = record.data else { continue };
            let Some(families) = self.seen_families.get_mut(&record.name) else { continue };

            let family = Family::of(address);
            has_changed |=
                if record.ttl_s > 0 { families.insert(family) } else { families.remove(&family) };
        }

        if has_changed {
            self.update_zones(now);
        }
    }
}
