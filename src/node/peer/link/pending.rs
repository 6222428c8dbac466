//! Limits the number of *pending* connections, which have not sent a greeting yet. It does no I/O.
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
    /// In order of arrival.
    connections: BTreeMap<u64, (IpAddr, T)>,
    next_id: u64,
    capacity: usize,
}

impl<T> PendingConnections<T> {
    pub(super) fn new(capacity: usize) -> PendingConnections<T> {
        assert!(capacity > 0, "invalid capacity {capacity} for pending connections");
        PendingConnections { connections: BTreeMap::new(), next_id: 0, capacity }
    }

    /// The number that the next connection will get.
    pub(crate) fn next_id(&self) -> u64 {
        self.next_id
    }

    /// Adds a connection. Returns the connection that was evicted for it, if any.
    pub(crate) fn add(&mut self, address: IpAddr, connection: T) -> Option<T> {
        let evicted = if self.connections.len() >= self.capacity { self.evict() } else { None };
        self.connections.insert(self.next_id, (address, connection));
        self.next_id += 1;
        evicted
    }

    fn evict(&mut self) -> Option<T> {
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        self.connections
            .values()
            .for_each(|(address, _)| *counts.entry(*address).or_default() += 1);
        let (&address, _) = counts.iter().max_by_key(|(_, count)| **count)?;
        let (&id, _) = self.connections.iter().find(|(_, (other, _))| *other == address)?;
        self.remove(id)
    }

    pub(crate) fn remove(&mut self, id: u64) -> Option<T> {
        self.connections.remove(&id).map(|(_, connection)| connection)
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
        assert_eq!((1..4).map(|id| pending.add(address(2), id)).collect::<Vec<_>>(), [None; 3]);
        assert_eq!(
            (4..7).map(|id| pending.add(address(2), id)).collect::<Vec<_>>(),
            [1, 2, 3].map(Some)
        );
        assert_eq!(pending.add(address(3), 7), Some(4), "not the two that are alone");
        assert_eq!(pending.remove(0), Some(0));
        assert_eq!(pending.remove(0), None);
        assert_eq!(pending.add(address(1), 8), None, "a slot is free again");
    }
}
