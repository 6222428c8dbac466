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

/// Selects the /64 prefix of an IPv6 address.
const IPV6_NETWORK_MASK: u128 = u128::MAX << 64;

#[derive(Clone, Copy)]
struct RateLimit {
    burst: u32,
    interval: Duration,
}

/// Whose failed attempts a bucket counts.
#[derive(Clone, PartialEq, Eq, Hash)]
struct LimitKey {
    network: IpAddr,
    /// An empty name means all users.
    user: String,
}

impl LimitKey {
    fn new(client: IpAddr, user: &str) -> LimitKey {
        LimitKey { network: client_network(client), user: user.to_owned() }
    }
}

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
        let user_wait = self.wait_time(&LimitKey::new(client, user), PER_USER, now);
        let address_wait = self.wait_time(&LimitKey::new(client, ""), PER_ADDRESS, now);

        let wait = user_wait.max(address_wait);
        if wait.is_zero() { None } else { Some(wait) }
    }

    /// The time until one bucket allows an attempt.
    fn wait_time(&self, key: &LimitKey, limit: RateLimit, now: Instant) -> Duration {
        let Some(expiry) = self.expiries.get(key) else { return Duration::ZERO };

        let allowance = limit.interval * (limit.burst - 1);
        expiry.saturating_duration_since(now).saturating_sub(allowance)
    }

    /// Counts a wrong password against both limits.
    pub fn record_failure(&mut self, client: IpAddr, user: &str, now: Instant) {
        let user_key = LimitKey::new(client, user);
        let address_key = LimitKey::new(client, "");

        // Evict first, so that the second entry cannot displace the first.
        self.evict_for(&[&user_key, &address_key]);

        self.add_failure(user_key, PER_USER, now);
        self.add_failure(address_key, PER_ADDRESS, now);
    }

    fn add_failure(&mut self, key: LimitKey, limit: RateLimit, now: Instant) {
        let expiry = self.expiries.entry(key).or_insert(now);
        *expiry = now.max(*expiry) + limit.interval;
    }

    /// Evicts other entries until `new_keys` fit into the table.
    fn evict_for(&mut self, new_keys: &[&LimitKey]) {
        while self.expiries.len() + new_keys.len() > ENTRIES_MAX {
            let others = self.expiries.iter().filter(|(key, _)| !new_keys.contains(key));
            let Some((key, _)) = others.min_by_key(|(_, expiry)| **expiry) else { break };
            let key = key.clone();
            self.expiries.remove(&key);
        }
    }

    /// Clears this address's failed attempts for `user` after a correct password. They were only
    /// typos.
    pub fn record_success(&mut self, client: IpAddr, user: &str) {
        self.expiries.remove(&LimitKey::new(client, user));
    }
}

/// Returns the address that identifies a client. For IPv6 it is the /64 prefix, since a client may
/// own a whole network.
pub fn client_network(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & IPV6_NETWORK_MASK).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_are_limited_after_a_burst() {
        let mut limiter = LoginLimiter::default();
        let now = Instant::now();
        let client = IpAddr::from([10, 0, 0, 1]);
        let other_client = IpAddr::from([10, 0, 0, 2]);

        for _ in 0..5 {
            assert_eq!(limiter.retry_after(client, "a", now), None);
            limiter.record_failure(client, "a", now);
        }
        assert_eq!(limiter.retry_after(client, "a", now), Some(Duration::from_secs(10)));
        assert_eq!(limiter.retry_after(other_client, "a", now), None, "another address");
        assert_eq!(limiter.retry_after(client, "b", now), None, "another user");
        assert_eq!(limiter.retry_after(client, "a", now + Duration::from_secs(10)), None);

        limiter.record_success(client, "a");
        assert_eq!(limiter.retry_after(client, "a", now), None);

        for user in 0..15 {
            limiter.record_failure(client, &user.to_string(), now);
        }
        assert!(limiter.retry_after(client, "unseen", now).is_some(), "20 failures in total");
    }

    #[test]
    #[ignore = "slow"]
    fn memory_is_bounded() {
        let mut limiter = LoginLimiter::default();
        let now = Instant::now();

        for host in 0..5000_u32 {
            limiter.record_failure(IpAddr::from(host.to_be_bytes()), "a", now);
        }

        assert!(limiter.expiries.len() <= ENTRIES_MAX, "{}", limiter.expiries.len());
    }

    #[test]
    #[ignore = "slow"]
    fn a_full_table_still_limits_a_new_address() {
        let mut limiter = LoginLimiter::default();
        let now = Instant::now();
        for host in 1..5000_u32 {
            limiter.record_failure(IpAddr::from(host.to_be_bytes()), "a", now);
        }
        let guesser = IpAddr::from([10, 0, 0, 1]);
        let bystander = IpAddr::from([10, 0, 0, 2]);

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
    fn a_client_is_an_ipv4_address_or_an_ipv6_network() {
        let network = |address: &str| client_network(address.parse().expect("an address"));

        assert_eq!(network("10.0.0.1"), network("::ffff:10.0.0.1"));
        assert_ne!(network("10.0.0.1"), network("10.0.0.2"));
        assert_eq!(network("2001:db8::1"), network("2001:db8::ffff:1"));
        assert_ne!(network("2001:db8::1"), network("2001:db8:0:1::1"));
    }
}
