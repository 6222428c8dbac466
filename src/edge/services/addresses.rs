//! Tracks this board's IP addresses, which are published for services that have no address of their
//! own.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use solder_node::board::{networks, primary_address};
use solder_node::mdns::Network;

/// How often to reread this board's addresses, which may change.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// This board's addresses, as they were last read.
#[derive(Default)]
pub(super) struct BoardAddresses {
    /// The address at which most machines reach this board. `None` before the first read.
    pub(super) primary: Option<IpAddr>,
    pub(super) networks: Vec<Network>,
    /// When the next read is due, on the same clock as the argument of `refresh`.
    pub(super) next_read: Duration,
}

impl BoardAddresses {
    /// Rereads the addresses if that is due. Returns whether they have changed.
    pub(super) fn refresh(&mut self, now: Duration) -> bool {
        if now < self.next_read {
            return false;
        }

        // Fall back to localhost, so that programs on this board find each other without a network.
        let primary = primary_address().or(Some(Ipv4Addr::LOCALHOST.into()));
        let networks = networks();
        let is_changed = primary != self.primary || networks != self.networks;

        *self = BoardAddresses { primary, networks, next_read: now + POLL_INTERVAL };
        is_changed
    }

    /// Returns all addresses, starting with the primary address.
    pub(super) fn all(&self) -> Vec<IpAddr> {
        let mut addresses = Vec::new();
        if let Some(primary) = self.primary {
            addresses.push(primary);
        }

        for network in &self.networks {
            if Some(network.address) != self.primary {
                addresses.push(network.address);
            }
        }
        addresses
    }
}
