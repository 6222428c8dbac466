//! Counts slow requests, and limits the warnings about them. To find out what a request waits for,
//! an operator traces it (see `traces`).

use std::time::Duration;

use solder_base::logging::{RateLimit, Suppressed};

use crate::view::View;

#[derive(Default)]
pub(crate) struct SlowRequests {
    count: u64,
    log_limit: RateLimit,
}

impl SlowRequests {
    /// Counts the request if it was slow. Returns `Some` if it should be logged.
    pub(crate) fn record(&mut self, view: &View, took: Duration) -> Option<Suppressed> {
        if took < view.timing.slow_request {
            return None;
        }

        self.count += 1;
        self.log_limit.try_acquire(view.now)
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }
}
