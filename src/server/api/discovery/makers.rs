//! Rate limits for creating discovery tokens, so that no client can fill up the service.
//!
//! - Only a few tokens can be in the process of being created at a time.
//! - A remote client can create a burst of 20 tokens, and then one every two hours. In the 7 days that a token lives,
//!   that is at most a tenth of the total limit. Clients on this board have no rate limit.
//!
//! A remote client is identified by its IPv4 address, or by the first 64 bits of its IPv6 address (one network). The
//! table of clients has a bounded size and is kept only in memory.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    net::IpAddr,
    time::{Duration, Instant},
};

use smol::lock::{Semaphore, SemaphoreGuard};
use solder_base::types::limits;
use solder_node::auth::network;

/// The maximum number of concurrent token creations. Each one counts the existing tokens before it writes, so the total
/// limit can be exceeded by this many.
const AT_ONCE: usize = 16;

/// The maximum number of tracked clients. There are never more tokens than this, so more entries are not needed.
const STRANGERS_MAX: usize = limits::DISCOVERY_TOKENS_MAX as usize;

const AGAIN_AFTER: Duration = Duration::from_secs(limits::DISCOVERY_STRANGER_EVERY_S);

/// The time after which a client that has used its whole burst has the full burst again.
const ALL_AFTER: Duration = AGAIN_AFTER.saturating_mul(limits::DISCOVERY_STRANGER_TOKENS_MAX);

/// Limits the concurrency and the per-client rate of token creation.
pub(crate) struct Makers {
    places: Semaphore,
    /// For each remote client, the time at which it has its full burst again. A client without an entry has it now.
    strangers: RefCell<BTreeMap<IpAddr, Instant>>,
}

impl Default for Makers {
    fn default() -> Makers {
        Makers { places: Semaphore::new(AT_ONCE), strangers: RefCell::default() }
    }
}

impl Makers {
    /// Acquires a permit to create a token. Returns `None` if too many creations are in progress.
    pub(super) fn place(&self) -> Option<SemaphoreGuard<'_>> {
        self.places.try_acquire()
    }

    /// Charges one token to a remote client. If the client is over its limit, returns how long it has to wait.
    pub(super) fn may(&self, stranger: IpAddr, now: Instant) -> Result<(), Duration> {
        let (who, mut strangers) = (network(stranger), self.strangers.borrow_mut());
        let settled = strangers.get(&who).map_or(now, |settled| (*settled).max(now));
        let owed = settled.duration_since(now) + AGAIN_AFTER;
        if owed > ALL_AFTER {
            return Err(owed - ALL_AFTER);
        }
        strangers.insert(who, now + owed);
        if strangers.len() > STRANGERS_MAX {
            strangers.retain(|_, settled| *settled > now);
        }
        // No entry has expired, so evict the client that has created the fewest tokens.
        if strangers.len() > STRANGERS_MAX
            && let Some(least) = strangers.iter().min_by_key(|(_, settled)| **settled).map(|(who, _)| *who)
        {
            strangers.remove(&least);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(number: u32) -> IpAddr {
        number.to_be_bytes().into()
    }

    #[test]
    fn a_stranger_makes_few() {
        let (makers, now) = (Makers::default(), Instant::now());
        let most = limits::DISCOVERY_STRANGER_TOKENS_MAX;
        assert!((0..most).all(|_| makers.may(host(1), now).is_ok()));
        assert_eq!(makers.may(host(1), now), Err(AGAIN_AFTER));
        assert_eq!(makers.may(host(2), now), Ok(()), "that is another");
        let later = now + AGAIN_AFTER;
        assert_eq!(makers.may(host(1), later), Ok(()));
        assert_eq!(makers.may(host(1), later), Err(AGAIN_AFTER), "one, and not one more");
        let long_after = later + 2 * ALL_AFTER;
        assert!((0..most).all(|_| makers.may(host(1), long_after).is_ok()));
        assert!(makers.may(host(1), long_after).is_err(), "no more at once for having waited");
    }

    #[test]
    fn many_strangers_cost_little() {
        let (makers, now) = (Makers::default(), Instant::now());
        while makers.may(host(0), now).is_ok() {}
        for who in 1..5000 {
            assert_eq!(makers.may(host(who), now), Ok(()));
        }
        assert_eq!(makers.strangers.borrow().len(), STRANGERS_MAX);
        assert!(makers.may(host(0), now).is_err(), "others do not help who has made many");
        assert_eq!(makers.may(host(9999), now + ALL_AFTER + AGAIN_AFTER), Ok(()));
        assert_eq!(makers.strangers.borrow().len(), 1);
    }
}
