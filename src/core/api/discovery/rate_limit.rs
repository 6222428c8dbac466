//! Rate limits for creating discovery tokens, so that no client can fill up the service.
//!
//! - Only a few tokens can be in the process of being created at a time.
//! - A remote client can create a burst of 20 tokens, and then one every two hours. In the 7 days
//!   that a token lives, that is at most a tenth of the total limit. Clients on this board have no
//!   rate limit.
//!
//! A remote client is identified by its IPv4 address, or by the first 64 bits of its IPv6 address
//! (one network). The table of clients has a bounded size and is kept only in memory.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use smol::lock::{Semaphore, SemaphoreGuard};
use solder_auth::client_network;
use solder_base::types::limits;

/// The maximum number of concurrent token creations. Each one counts the existing tokens before it
/// writes, so the total limit can be exceeded by this many.
const CONCURRENT_MAX: usize = 16;

/// The maximum number of tracked clients. There are never more tokens than this, so more entries
/// are not needed.
const CLIENTS_MAX: usize = limits::DISCOVERY_TOKENS_MAX as usize;

const REFILL_INTERVAL: Duration = Duration::from_secs(limits::DISCOVERY_REFILL_S);

/// The time after which a client that has used its whole burst has the full burst again.
const FULL_REFILL: Duration = REFILL_INTERVAL.saturating_mul(limits::DISCOVERY_BURST_MAX);

/// Limits the concurrency and the per-client rate of token creation.
pub(crate) struct TokenRateLimiter {
    permits: Semaphore,
    /// For each remote client, the time at which it has its full burst again. A client without an
    /// entry has it now.
    clients: RefCell<BTreeMap<IpAddr, Instant>>,
}

impl Default for TokenRateLimiter {
    fn default() -> TokenRateLimiter {
        TokenRateLimiter { permits: Semaphore::new(CONCURRENT_MAX), clients: RefCell::default() }
    }
}

impl TokenRateLimiter {
    /// Acquires a permit to create a token. Returns `None` if too many creations are in progress.
    pub(super) fn try_permit(&self) -> Option<SemaphoreGuard<'_>> {
        self.permits.try_acquire()
    }

    /// Charges one token to a remote client. If the client is over its limit, returns how long it
    /// has to wait.
    pub(super) fn try_acquire(&self, address: IpAddr, now: Instant) -> Result<(), Duration> {
        let client = client_network(address);
        let mut clients = self.clients.borrow_mut();

        // The debt is the time until the client has its full burst again, including this token.
        let refilled_at = clients.get(&client).copied().unwrap_or(now);
        let debt = refilled_at.saturating_duration_since(now) + REFILL_INTERVAL;
        if debt > FULL_REFILL {
            return Err(debt - FULL_REFILL);
        }

        clients.insert(client, now + debt);
        if clients.len() > CLIENTS_MAX {
            evict(&mut clients, now);
        }
        Ok(())
    }
}

/// Removes at least one entry from a table that has one too many.
fn evict(clients: &mut BTreeMap<IpAddr, Instant>, now: Instant) {
    clients.retain(|_, refilled_at| *refilled_at > now);
    if clients.len() <= CLIENTS_MAX {
        return;
    }

    // No entry has expired, so evict the client that has created the fewest tokens.
    let least_active = clients.iter().min_by_key(|(_, refilled_at)| **refilled_at);
    if let Some((&client, _)) = least_active {
        clients.remove(&client);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u32) -> IpAddr {
        number.to_be_bytes().into()
    }

    fn use_whole_burst(limiter: &TokenRateLimiter, client: IpAddr, now: Instant) {
        for _ in 0..limits::DISCOVERY_BURST_MAX {
            assert_eq!(limiter.try_acquire(client, now), Ok(()));
        }
    }

    #[test]
    fn allows_a_burst_and_then_one_token_per_interval() {
        let limiter = TokenRateLimiter::default();
        let now = Instant::now();

        use_whole_burst(&limiter, host(1), now);

        assert_eq!(limiter.try_acquire(host(1), now), Err(REFILL_INTERVAL));
        assert_eq!(limiter.try_acquire(host(2), now), Ok(()), "each client has its own limit");

        let later = now + REFILL_INTERVAL;
        assert_eq!(limiter.try_acquire(host(1), later), Ok(()));
        assert_eq!(
            limiter.try_acquire(host(1), later),
            Err(REFILL_INTERVAL),
            "one interval refills only one token"
        );

        let long_after = later + 2 * FULL_REFILL;
        use_whole_burst(&limiter, host(1), long_after);
        assert!(
            limiter.try_acquire(host(1), long_after).is_err(),
            "waiting does not raise the burst limit"
        );
    }

    #[test]
    #[ignore = "slow"]
    fn the_table_of_clients_is_bounded() {
        let limiter = TokenRateLimiter::default();
        let now = Instant::now();
        while limiter.try_acquire(host(0), now).is_ok() {}

        for client in 1..5000 {
            assert_eq!(limiter.try_acquire(host(client), now), Ok(()));
        }
        assert_eq!(limiter.clients.borrow().len(), CLIENTS_MAX);
        assert!(
            limiter.try_acquire(host(0), now).is_err(),
            "other clients do not reset a client's limit"
        );

        assert_eq!(limiter.try_acquire(host(9999), now + FULL_REFILL + REFILL_INTERVAL), Ok(()));
        assert_eq!(limiter.clients.borrow().len(), 1);
    }
}
