//! Rate limits for failed password attempts. This module is pure: the caller passes in the time.
//!
//! Each address gets a few failed attempts per user, and a larger number across all users. After
//! that, it has to wait before each attempt. Other addresses can still log in as the same user, so
//! a remote attacker cannot lock a user out.
//!
//! Each limit is a leaky bucket, stored as one instant. A failure moves that instant one `interval`
//! further into the future. An attempt is allowed while the instant is at most `burst - 1`
//! intervals away.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::{Duration, Instant};

/// The limit for one address and one user: the burst of failed attempts, and the interval at which
/// one is regained.
const PER_USER: RateLimit = RateLimit { burst: 5, interval: Duration::from_secs(10) };

/// The limit for one address across all users.
const PER_ADDRESS: RateLimit = RateLimit { burst: 20, interval: Duration::from_secs(3) };

/// The maximum number of entries, at about 100 bytes each. If the table is full, the entries that
/// expire first are evicted. Those have the fewest recent failures. A shared overflow entry would
/// let others lock a user out.
const ENTRIES_MAX: usize = 1024;

#[derive(Clone, Copy)]
struct RateLimit {
    burst: u32,
    interval: Duration,
}

/// The key of a rate limit: a client address and a user name. An empty name means all users.
type LimitKey = (IpAddr, String);

/// The failed attempts of all addresses.
#[derive(Default)]
pub struct LoginLimiter {
    /// For each key, the time at which all its failed attempts have expired.
    expiries: HashMap<LimitKey, Instant>,
}

impl LoginLimiter {
    /// Returns how long this address must wait before its next attempt, or `None` if it may try
    /// now.
    pub fn retry_after(&self, client: IpAddr, user: &str, now: Instant) -> Option<Duration> {
        let limits = [(limit_key(client, user), PER_USER), (limit_key(client, ""), PER_ADDRESS)];
        let waits = limits.iter().filter_map(|(key, limit)| {
            let remaining = self.expiries.get(key)?.saturating_duration_since(now);
            let allowance = limit.interval * (limit.burst - 1);
            remaining.checked_sub(allowance).filter(|wait| !wait.is_zero())
        });
        waits.max()
    }

    pub fn record_failure(&mut self, client: IpAddr, user: &str, now: Instant) {
        let limits = [(limit_key(client, user), PER_USER), (limit_key(client, ""), PER_ADDRESS)];
        // Evict first, so that the second entry cannot displace the first.
        while self.expiries.len() + limits.len() > ENTRIES_MAX {
            let others =
                self.expiries.iter().filter(|(key, _)| limits.iter().all(|(own, _)| own != *key));
            let Some((first, _)) = others.min_by_key(|(_, expiry)| **expiry) else { break };
            self.expiries.remove(&first.clone());
        }
        for (key, limit) in limits {
            let expiry = self.expiries.entry(key).or_insert(now);
            *expiry = (*expiry).max(now) + limit.interval;
        }
    }

    /// Clears this address's failed attempts for `user` after a correct password. They were only
    /// typos.
    pub fn record_success(&mut self, client: IpAddr, user: &str) {
        self.expiries.remove(&limit_key(client, user));
    }
}

fn limit_key(client: IpAddr, user: &str) -> LimitKey {
    (client_network(client), user.to_owned())
}

/// Returns the address that identifies a client. For IPv6 it is the /64 prefix, since a client may
/// own a whole network.
pub fn client_network(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_limited_after_a_burst() {
        let (mut limiter, now) = (LoginLimiter::default(), Instant::now());
        let [here, there] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        for _ in 0..5 {
            assert_eq!(limiter.retry_after(here, "a", now), None);
            limiter.record_failure(here, "a", now);
        }
        assert_eq!(limiter.retry_after(here, "a", now), Some(Duration::from_secs(10)));
        assert_eq!(limiter.retry_after(there, "a", now), None, "another address");
        assert_eq!(limiter.retry_after(here, "b", now), None, "another user");
        assert_eq!(limiter.retry_after(here, "a", now + Duration::from_secs(10)), None);
        limiter.record_success(here, "a");
        assert_eq!(limiter.retry_after(here, "a", now), None);
        for user in 0..15 {
            limiter.record_failure(here, &user.to_string(), now);
        }
        assert!(limiter.retry_after(here, "unseen", now).is_some(), "20 of this address");
    }

    #[test]
    fn memory_is_bounded() {
        let (mut limiter, now) = (LoginLimiter::default(), Instant::now());
        for host in 0..5000_u32 {
            limiter.record_failure(IpAddr::from(host.to_be_bytes()), "a", now);
        }
        assert!(limiter.expiries.len() <= ENTRIES_MAX, "{}", limiter.expiries.len());
    }

    #[test]
    fn a_full_table_still_limits_a_new_address() {
        let (mut limiter, now) = (LoginLimiter::default(), Instant::now());
        for host in 1..5000_u32 {
            limiter.record_failure(IpAddr::from(host.to_be_bytes()), "a", now);
        }
        let [guesser, bystander] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        for _ in 0..5 {
            limiter.record_failure(guesser, "a", now);
        }
        assert!(limiter.retry_after(guesser, "a", now).is_some());
        for user in 0..20 {
            limiter.record_failure(guesser, &user.to_string(), now + Duration::from_secs(1));
        }
        assert!(limiter.retry_after(guesser, "unseen", now + Duration::from_secs(1)).is_some());
        assert_eq!(limiter.retry_after(bystander, "a", now), None);
    }

    #[test]
    fn networks() {
        let of = |address: &str| client_network(address.parse().expect("an address"));
        assert_eq!(of("10.0.0.1"), of("::ffff:10.0.0.1"));
        assert_ne!(of("10.0.0.1"), of("10.0.0.2"));
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:1"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
    }
}
