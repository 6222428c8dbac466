//! Decides when a member whose map is full replaces its store with a fresh copy of the leader's.
//! Raft's `fresh_copy` explains why the member cannot continue from the log.
//!
//! A copy that does not fit wears the SD card for nothing, so the member first waits until the
//! leader's store is small enough.

use std::time::{Duration, Instant};

use async_io::Timer;

use super::Member;
use crate::engine::StoreLimits;

/// The wait before another copy of about the same size. It doubles with each attempt, until a store
/// that never fits costs one copy a day.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(10);
const RETRY_DELAY_MAX: Duration = Duration::from_hours(24);

/// A store that has shrunk to this percentage since the last attempt is copied without that wait.
const SHRUNK_PERCENT: u64 = 90;

/// A request for a fresh copy.
#[derive(Clone, Copy)]
struct Attempt {
    at: Instant,
    store_bytes: u64,
    retry_delay: Duration,
}

impl Attempt {
    /// Returns the attempt to make now for a store of this size, if one is due.
    fn next(last: Option<Attempt>, store_bytes: u64, now: Instant) -> Option<Attempt> {
        let has_shrunk = |last: &Attempt| store_bytes < last.store_bytes / 100 * SHRUNK_PERCENT;
        let retry_delay = match last.filter(|last| !has_shrunk(last)) {
            None => RETRY_DELAY_MIN,
            Some(last) if now < last.at + last.retry_delay => return None,
            Some(last) => (2 * last.retry_delay).min(RETRY_DELAY_MAX),
        };
        Some(Attempt { at: now, store_bytes, retry_delay })
    }
}

impl Member {
    /// Background task that requests a fresh copy whenever the map is full and the copy would fit.
    pub(super) async fn recover_from_full_map(&self) {
        let mut last_attempt = None;
        loop {
            self.engine.wait_on_ticks(|| self.engine.view().is_map_full()).await;

            if let Some(store_bytes) = self.leader_size_if_it_fits().await
                && let Some(attempt) = Attempt::next(last_attempt, store_bytes, Instant::now())
            {
                log::info!("the cluster's data fits into the memory map again: requesting a copy");
                last_attempt = Some(attempt);
                self.engine.request_fresh_copy();
            }
            Timer::after(self.engine.timing().election).await;
        }
    }

    async fn leader_size_if_it_fits(&self) -> Option<u64> {
        let leader = self.engine.view().leader().filter(|leader| *leader != self.id())?;
        let store_bytes = self.fetch_store_report(leader).await.ok()?.used_bytes;

        let limits = StoreLimits::new(&self.engine.options().storage);
        (store_bytes <= limits.copy_bytes_max).then_some(store_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_a_copy_rarely_unless_the_store_shrinks() {
        let mut now = Instant::now();
        let mut last = None;
        let mut attempts = 0;
        for _minute in 0..7 * 24 * 60 {
            now += Duration::from_secs(60);
            if let Some(attempt) = Attempt::next(last, 1000, now) {
                last = Some(attempt);
                attempts += 1;
            }
        }

        assert!((7..25).contains(&attempts), "{attempts} attempts in a week");
        assert!(Attempt::next(last, 950, now).is_none());
        assert!(Attempt::next(last, 800, now).is_some());
    }
}
