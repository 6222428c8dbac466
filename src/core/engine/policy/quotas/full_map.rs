//! Decides when a member whose map is full replaces its store with a fresh copy of the leader's.
//! Raft's `fresh_copy` explains why the member cannot continue from the log.
//!
//! A copy that does not fit wears the SD card for nothing, so the member first waits until the
//! leader's store is small enough.

use std::time::{Duration, Instant};

use solder_base::types::Bug;

use super::{StoreLimits, StoreReport};
use crate::output::Purpose;
use crate::policy::Round;
use crate::view::View;
use crate::{Call, Work};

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

#[derive(Default)]
pub(crate) struct FreshCopy {
    round: Round,
    last_attempt: Option<Attempt>,
}

impl FreshCopy {
    /// Asks the leader for the size of its store while the map is full.
    pub(crate) fn on_tick(&mut self, view: &View) -> Vec<Call> {
        if !view.is_map_full() || !self.round.is_due(view) || view.has_bug(Bug::FullMapNeverCopied)
        {
            return Vec::new();
        }

        let leader = view.leader().filter(|leader| *leader != view.id());
        self.round.begin(Purpose::FreshCopy, leader.map(Work::FetchStoreReport))
    }

    /// Returns whether to request a copy.
    pub(crate) fn on_result(&mut self, view: &View, report: Option<StoreReport>) -> bool {
        self.round.on_result(view, view.timing.election);

        let copy_bytes_max = StoreLimits::new(&view.options.storage).copy_bytes_max;
        let Some(report) = report.filter(|it| it.used_bytes <= copy_bytes_max) else {
            return false;
        };
        let Some(attempt) = Attempt::next(self.last_attempt, report.used_bytes, view.now) else {
            return false;
        };

        log::info!("the cluster's data fits into the memory map again: requesting a copy");
        self.last_attempt = Some(attempt);
        true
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
