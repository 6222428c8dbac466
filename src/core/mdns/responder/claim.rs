//! Claims a name that only one machine may use (RFC 6762, 8.1, 8.2 and 9).
//!
//! ```text
//!   probing --three probes without a response--> owned
//!   probing --another machine has the name-----> probing, with the next name
//!   probing --another machine's probe wins-----> probing, a second later
//!   owned   --another machine has the name-----> probing
//! ```

use std::time::{Duration, Instant};

use crate::records::{DnsName, Record, local_name};
use crate::service::fit_label;
use crate::{MdnsService, ServiceHost, ServiceType};

const PROBE_COUNT: u32 = 3;
pub(super) const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// After this time, the winner of simultaneous probes owns the name and defends it.
const TIEBREAK_DELAY: Duration = Duration::from_secs(1);

/// After this many conflicts, probing slows down, so that it does not flood the network.
const FAST_CONFLICTS_MAX: u32 = 15;
const SLOW_RETRY_DELAY: Duration = Duration::from_secs(5);

/// The preferred first label of a unique name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WantedName {
    /// The name of a service. After a conflict, `hall` becomes `hall (2)`.
    Instance(String, ServiceType),
    /// A host name. After a conflict, `hall` becomes `hall-2`.
    Host(String),
}

impl WantedName {
    pub(super) fn instance(service: &MdnsService) -> WantedName {
        WantedName::Instance(service.name.clone(), service.service_type.clone())
    }

    /// Returns `None` if the service's host name needs no claim.
    pub(super) fn host(service: &MdnsService) -> Option<WantedName> {
        match &service.host {
            ServiceHost::ThisBoard { label } => Some(WantedName::Host(label.clone())),
            ServiceHost::Named(_) => None,
        }
    }

    /// The name for an attempt. Attempts start at 1.
    fn candidate(&self, attempt: u32) -> DnsName {
        let label = match self {
            WantedName::Instance(label, _) | WantedName::Host(label) if attempt == 1 => {
                label.clone()
            }
            WantedName::Instance(label, _) => fit_label(label, &format!(" ({attempt})")),
            WantedName::Host(label) => fit_label(label, &format!("-{attempt}")),
        };

        match self {
            WantedName::Instance(_, service_type) => {
                local_name([label.as_str()].into_iter().chain(service_type.as_str().split('.')))
            }
            WantedName::Host(_) => local_name([label.as_str()]),
        }
    }
}

pub(super) struct Claim {
    wanted: WantedName,
    /// The name that is being probed, or is owned.
    name: DnsName,
    attempt: u32,
    conflicts: u32,
    state: ClaimState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ClaimState {
    Probing { sent: u32, next_at: Instant },
    Owned,
}

impl Claim {
    pub(super) fn new(wanted: WantedName, probe_at: Instant) -> Claim {
        let state = ClaimState::Probing { sent: 0, next_at: probe_at };
        Claim { name: wanted.candidate(1), wanted, attempt: 1, conflicts: 0, state }
    }

    pub(super) fn name(&self) -> &DnsName {
        &self.name
    }

    pub(super) fn is_owned(&self) -> bool {
        self.state == ClaimState::Owned
    }

    /// When `advance` must be called.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match self.state {
            ClaimState::Probing { next_at, .. } => Some(next_at),
            ClaimState::Owned => None,
        }
    }

    /// Takes the next step of probing. Unless the name is now owned, the caller sends a probe.
    pub(super) fn advance(&mut self, now: Instant) {
        self.state = match self.state {
            ClaimState::Probing { sent, .. } if sent < PROBE_COUNT => {
                ClaimState::Probing { sent: sent + 1, next_at: now + PROBE_INTERVAL }
            }
            _ => ClaimState::Owned,
        };
    }

    pub(super) fn restart(&mut self, probe_at: Instant) {
        self.state = ClaimState::Probing { sent: 0, next_at: probe_at };
    }

    /// Handles a response in which another machine uses the name.
    pub(super) fn on_conflict(&mut self, now: Instant) {
        match self.state {
            // A response that arrives before the first probe may be stale.
            ClaimState::Probing { sent: 0, .. } => return,
            ClaimState::Probing { .. } => {
                self.attempt += 1;
                self.name = self.wanted.candidate(self.attempt);
            }
            // Probe the same name again, to find out which machine keeps it.
            ClaimState::Owned => {}
        }

        self.conflicts += 1;
        let is_slow = self.conflicts >= FAST_CONFLICTS_MAX;
        let delay = if is_slow { SLOW_RETRY_DELAY } else { PROBE_INTERVAL };
        self.restart(now + delay);
    }

    /// Handles another machine's probe for the name. The records that sort later win.
    pub(super) fn on_rival_probe(&mut self, ours: &[Record], theirs: &[Record], now: Instant) {
        if let Some(next_at) = self.deadline()
            && self.rank(ours) < self.rank(theirs)
        {
            self.restart(next_at.max(now + TIEBREAK_DELAY));
        }
    }

    /// Selects the records that have the claimed name, except for negative (NSEC) records.
    pub(super) fn select<'a>(
        &self,
        records: impl IntoIterator<Item = &'a Record>,
    ) -> impl Iterator<Item = &'a Record> {
        records.into_iter().filter(|record| record.name == self.name && !record.is_negative())
    }

    /// The types and data of the claimed name's records, in the order in which ties are compared.
    fn rank(&self, records: &[Record]) -> Vec<(u16, Vec<u8>)> {
        let mut rank = Vec::new();
        for record in self.select(records) {
            rank.push((record.rtype().to_int(), record.data.encode()));
        }
        rank.sort();
        rank
    }
}
