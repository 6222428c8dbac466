//! Tracks what the published values take from this board: its IP addresses and the time of day.

use std::net::{IpAddr, Ipv4Addr};
use std::time::{Duration, Instant};

use solder_base::logging;
use solder_datadir::board::networks;
use solder_datadir::clock;
use solder_mdns::Network;
use solder_member::Cluster;

/// How often to reread the addresses and the clock, which DHCP and NTP may change.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Lets the programs on a board without a network find each other.
const FALLBACK_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

pub(super) struct BoardFacts {
    /// The address at which the other members reach this board.
    pub(super) primary: IpAddr,
    pub(super) networks: Vec<Network>,
    pub(super) next_read: Instant,
    /// The Unix time of the boot. It changes only when the clock is set.
    booted_at_s: u64,
    /// The uptime at which the agent started.
    agent_start: Duration,
}

impl BoardFacts {
    /// The addresses are not read before the first `refresh`.
    pub(super) fn new() -> BoardFacts {
        BoardFacts {
            primary: FALLBACK_ADDRESS,
            networks: Vec::new(),
            next_read: Instant::now(),
            booted_at_s: clock::booted_at_s(),
            agent_start: clock::uptime(),
        }
    }

    /// Reads the facts again if that is due. Returns whether they have changed.
    pub(super) fn refresh(&mut self, cluster: &Cluster) -> bool {
        let now = Instant::now();
        if now < self.next_read {
            return false;
        }
        self.next_read = now + POLL_INTERVAL;

        let is_clock_set = clock::is_step(self.booted_at_s, clock::booted_at_s());
        if is_clock_set {
            self.booted_at_s = clock::booted_at_s();
        }

        let primary = cluster.service_address().unwrap_or(FALLBACK_ADDRESS);
        let networks = networks();
        let has_new_addresses = primary != self.primary || networks != self.networks;
        self.primary = primary;
        self.networks = networks;

        is_clock_set || has_new_addresses
    }

    /// Returns all addresses, starting with the primary address.
    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        let others = self.networks.iter().map(|network| network.address);

        let mut addresses = vec![self.primary];
        addresses.extend(others.filter(|address| *address != self.primary));
        addresses
    }

    /// Formats a time since the agent's start as UTC, if this board knows the time of day.
    pub(super) fn format_time(&self, time: Duration) -> Option<String> {
        logging::now_s()?;
        Some(logging::format_utc(self.booted_at_s + (self.agent_start + time).as_secs()))
    }
}
