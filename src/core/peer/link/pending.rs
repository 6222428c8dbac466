//! Limits the number of [pending](crate::accept) connections. It does no I/O.
//!
//! A host that opens connections and sends nothing must not lock members out, so a new connection
//! is always accepted. At the limit, the address with the most connections loses its oldest one. A
//! flood from one address therefore evicts only its own connections. If the flood comes from a
//! member's own address, the member only has to send its greeting before that many new connections
//! arrive.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// `T` represents a connection. Dropping it ends the connection.
#[derive(Debug)]
pub(crate) struct PendingConnections<T> {
    /// Keyed by ID, which is the order of arrival.
    connections: BTreeMap<u64, Pending<T>>,
    next_id: u64,
    capacity: usize,
}

#[derive(Debug)]
struct Pending<T> {
    address: IpAddr,
    connection: T,
}

impl<T> PendingConnections<T> {
    pub(super) fn new(capacity: usize) -> PendingConnections<T> {
        assert!(capacity > 0, "invalid capacity {capacity} for pending connections");
        PendingConnections { connections: BTreeMap::new(), next_id: 0, capacity }
    }

    /// The ID that the next connection will get.
    pub(crate) fn next_id(&self) -> u64 {
        self.next_id
    }

    /// Adds a connection. Returns the connection that was evicted for it, if any.
    pub(crate) fn add(&mut self, address: IpAddr, connection: T) -> Option<T> {
        let evicted = if self.connections.len() >= self.capacity { self.evict() } else { None };

        self.connections.insert(self.next_id, Pending { address, connection });
        self.next_id += 1;
        evicted
    }

    /// Removes the oldest connection of the address that has the most.
    fn evict(&mut self) -> Option<T> {
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        for pending in self.connections.values() {
            *counts.entry(pending.address).or_default() += 1;
        }

        let (&busiest, _) = counts.iter().max_by_key(|(_, count)| **count)?;
        let (&oldest, _) =
            self.connections.iter().find(|(_, pending)| pending.address == busiest)?;
        self.remove(oldest)
    }

    pub(crate) fn remove(&mut self, id: u64) -> Option<T> {
        self.connections.remove(&id).map(|pending| pending.connection)
    }

    pub(crate) fn clear(&mut self) {
        self.connections.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_displaces_only_itself() {
        let address = |last| IpAddr::from([10, 0, 0, last]);
        let mut pending = PendingConnections::new(4);
        assert_eq!(pending.add(address(1), 0), None);
        for id in 1..4 {
            assert_eq!(pending.add(address(2), id), None);
        }

        // At the limit, address 2 loses its oldest connection, whichever address is calling.
        assert_eq!(pending.add(address(2), 4), Some(1));
        assert_eq!(pending.add(address(2), 5), Some(2));
        assert_eq!(pending.add(address(2), 6), Some(3));
        assert_eq!(pending.add(address(3), 7), Some(4));

        assert_eq!(pending.remove(0), Some(0));
        assert_eq!(pending.remove(0), None);
        assert_eq!(pending.add(address(1), 8), None, "a slot is free again");
    }
}
