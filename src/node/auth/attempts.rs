//! Rate limits for failed password attempts. This module is pure: the caller passes in the time.
//!
//! Each address gets a few failed attempts per user, and a larger number across all users. After that, it has to wait
//! before each attempt. Other addresses can still log in as the same user, so a remote attacker cannot lock a user out.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    time::{Duration, Instant},
};

/// The limit for one address and one user: the burst of failed attempts, and the interval at which one is regained.
const OF_USER: Bound = Bound { at_once: 5, every: Duration::from_secs(10) };

/// The limit for one address across all users.
const OF_ADDRESS: Bound = Bound { at_once: 20, every: Duration::from_secs(3) };

/// The maximum number of entries, at about 100 bytes each. If the table is full, all further clients share one entry.
const KNOWN_MAX: usize = 1024;

#[derive(Clone, Copy)]
struct Bound {
    at_once: u32,
    every: Duration,
}

/// The key of a rate limit: a client address and a user name. An empty name means all users.
type Place = (IpAddr, String);

/// The failed attempts of all addresses.
#[derive(Default)]
pub struct Attempts {
    /// For each key, the time at which all its failed attempts have expired.
    until: HashMap<Place, Instant>,
}

impl Attempts {
    /// Returns how long this address must wait before its next attempt, or `None` if it may try now.
    pub fn wait(&self, from: IpAddr, user: &str, now: Instant) -> Option<Duration> {
        let places = [(place(from, user), OF_USER), (place(from, ""), OF_ADDRESS)];
        let waits = places.iter().filter_map(|(place, bound)| {
            let left = self.until.get(place)?.saturating_duration_since(now);
            let most = bound.every * (bound.at_once - 1);
            left.checked_sub(most).filter(|wait| !wait.is_zero())
        });
        waits.max()
    }

    pub fn failed(&mut self, from: IpAddr, user: &str, now: Instant) {
        for (mut place, bound) in [(place(from, user), OF_USER), (place(from, ""), OF_ADDRESS)] {
            if self.until.len() >= KNOWN_MAX && !self.until.contains_key(&place) {
                self.until.retain(|_, until| *until > now);
                if self.until.len() >= KNOWN_MAX {
                    place = (IpAddr::from([0, 0, 0, 0]), String::new());
                }
            }
            let until = self.until.entry(place).or_insert(now);
            *until = (*until).max(now) + bound.every;
        }
    }

    /// Clears this address's failed attempts for `user` after a correct password. They were only typos.
    pub fn succeeded(&mut self, from: IpAddr, user: &str) {
        self.until.remove(&place(from, user));
    }
}

fn place(from: IpAddr, user: &str) -> Place {
    (network(from), user.to_owned())
}

/// Returns the address that identifies a client. For IPv6 it is the /64 prefix, since a client may own a whole network.
pub fn network(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_wrong_passwords_at_once_and_then_seldom() {
        let (mut attempts, now) = (Attempts::default(), Instant::now());
        let [here, there] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        for _ in 0..5 {
            assert_eq!(attempts.wait(here, "a", now), None);
            attempts.failed(here, "a", now);
        }
        assert_eq!(attempts.wait(here, "a", now), Some(Duration::from_secs(10)));
        assert_eq!(attempts.wait(there, "a", now), None, "another address");
        assert_eq!(attempts.wait(here, "b", now), None, "another user");
        assert_eq!(attempts.wait(here, "a", now + Duration::from_secs(10)), None);
        attempts.succeeded(here, "a");
        assert_eq!(attempts.wait(here, "a", now), None);
        for user in 0..15 {
            attempts.failed(here, &user.to_string(), now);
        }
        assert!(attempts.wait(here, "unseen", now).is_some(), "20 of this address");
    }

    #[test]
    fn memory_is_bounded() {
        let (mut attempts, now) = (Attempts::default(), Instant::now());
        for host in 0..5000_u32 {
            attempts.failed(IpAddr::from(host.to_be_bytes()), "a", now);
        }
        assert!(attempts.until.len() <= KNOWN_MAX + 1, "{}", attempts.until.len());
    }

    #[test]
    fn networks() {
        let of = |address: &str| network(address.parse().expect("an address"));
        assert_eq!(of("10.0.0.1"), of("::ffff:10.0.0.1"));
        assert_ne!(of("10.0.0.1"), of("10.0.0.2"));
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:1"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
    }
}
