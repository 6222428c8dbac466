//! Limits the number of *pending* connections, which have not sent a greeting yet. It does no I/O.
//!
//! A host that opens connections and sends nothing must not lock members out, so a new connection is always accepted.
//! At the limit, the address with the most connections loses its oldest one. A flood from one address therefore evicts
//! only its own connections. If the flood comes from a member's own address, the member only has to send its greeting
//! before that many new connections arrive.

use std::{collections::BTreeMap, net::IpAddr};

/// `T` represents a connection. Dropping it ends the connection.
#[derive(Debug)]
pub(crate) struct Strangers<T> {
    /// In order of arrival.
    waiting: BTreeMap<u64, (IpAddr, T)>,
    next: u64,
    waiting_max: usize,
}

impl<T> Strangers<T> {
    pub(super) fn new(waiting_max: usize) -> Strangers<T> {
        assert!(waiting_max > 0, "room for {waiting_max} strangers");
        Strangers { waiting: BTreeMap::new(), next: 0, waiting_max }
    }

    /// The number that the next connection will get.
    pub(crate) fn next(&self) -> u64 {
        self.next
    }

    /// Adds a connection. Returns the connection that was evicted for it, if any.
    pub(crate) fn add(&mut self, address: IpAddr, stranger: T) -> Option<T> {
        let goes = if self.waiting.len() >= self.waiting_max { self.remove_one() } else { None };
        self.waiting.insert(self.next, (address, stranger));
        self.next += 1;
        goes
    }

    fn remove_one(&mut self) -> Option<T> {
        let mut counts = BTreeMap::<IpAddr, usize>::new();
        self.waiting.values().for_each(|(address, _)| *counts.entry(*address).or_default() += 1);
        let (&address, _) = counts.iter().max_by_key(|(_, count)| **count)?;
        let (&number, _) = self.waiting.iter().find(|(_, (other, _))| *other == address)?;
        self.remove(number)
    }

    pub(crate) fn remove(&mut self, number: u64) -> Option<T> {
        self.waiting.remove(&number).map(|(_, stranger)| stranger)
    }

    pub(crate) fn clear(&mut self) {
        self.waiting.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_displaces_only_itself() {
        let address = |last| IpAddr::from([10, 0, 0, last]);
        let mut strangers = Strangers::new(4);
        assert_eq!(strangers.add(address(1), 0), None);
        assert_eq!((1..4).map(|number| strangers.add(address(2), number)).collect::<Vec<_>>(), [None; 3]);
        assert_eq!(
            (4..7).map(|number| strangers.add(address(2), number)).collect::<Vec<_>>(),
            [1, 2, 3].map(Some)
        );
        assert_eq!(strangers.add(address(3), 7), Some(4), "not the two that are alone");
        assert_eq!(strangers.remove(0), Some(0));
        assert_eq!(strangers.remove(0), None);
        assert_eq!(strangers.add(address(1), 8), None, "there is room again");
    }
}
