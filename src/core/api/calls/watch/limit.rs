//! Limits the watches of all `Watch` streams together, so that a client that leaks watches gets an
//! error before the board runs out of memory.
//!
//! Other requests that watch keys, such as locks and server-sent events, have a fixed number of
//! watches each. The limits on connections and calls bound those.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Instant;

use solder_base::budget::{Budget, BudgetPermit};
use solder_base::logging::RateLimit;
use solder_base::types::KeyRange;

/// The limit grows with `--max-connections`, which each board profile fits to the board's memory.
const WATCHES_PER_CONNECTION: usize = 64;

/// Even the smallest board has memory for this many watches, at about 500 bytes each.
const LIMIT_MIN: usize = 16_384;

/// A watch counts once more for each time that its key and range end contain this many bytes.
const KEY_BYTES_PER_WATCH: usize = 256;

/// Returns the limit on watches for a server with this limit on connections.
pub fn watches_max(connections_max: usize) -> usize {
    connections_max.saturating_mul(WATCHES_PER_CONNECTION).max(LIMIT_MIN)
}

#[derive(Debug, thiserror::Error)]
#[error(
    "etcdserver: too many watches on this member (limit {limit}): cancel some watches, or raise \
     the server's --max-connections"
)]
pub(super) struct WatchLimitError {
    limit: usize,
}

pub(crate) struct WatchLimit {
    limit: usize,
    budget: Rc<Budget>,
    log_limit: RefCell<RateLimit>,
}

impl WatchLimit {
    pub(crate) fn new(limit: usize) -> WatchLimit {
        WatchLimit { limit, budget: Budget::new(limit), log_limit: RefCell::default() }
    }

    /// Counts a watch of `range` until the permit is dropped.
    pub(super) fn admit(&self, range: &KeyRange) -> Result<BudgetPermit, WatchLimitError> {
        let key_bytes = range.key.len() + range.range_end.len();
        if let Some(permit) = self.budget.try_acquire(1 + key_bytes / KEY_BYTES_PER_WATCH) {
            return Ok(permit);
        }

        let error = WatchLimitError { limit: self.limit };
        if let Some(suppressed) = self.log_limit.borrow_mut().try_acquire(Instant::now()) {
            log::warn!("refused a watch: {error}{suppressed}");
        }
        Err(error)
    }
}
