//! Records when revisions were created, as observed by this member.
//!
//! The store has no timestamps, because boards may have no real-time clock. These times are kept in
//! memory and use the monotonic clock. Revisions from before startup have no time. Neither do
//! revisions that this member received late, after a lost connection or a pause.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use solder_base::types::Revision;

/// Revisions within this time share one entry. Times are shown to the minute.
const PRECISION: Duration = Duration::from_secs(10);

/// About 20 kB. Even with continuous writes, this covers more than the hour of history that boards
/// keep.
const SPANS_MAX: usize = 512;

/// A follower that has had a leader for this long is assumed to have caught up.
const CATCH_UP_TIME: Duration = Duration::from_secs(5);

/// Whether the member is applying revisions as they are created, or is catching up.
#[derive(Clone, Copy)]
pub(super) enum Freshness {
    Leader,
    Follower,
    Behind,
}

#[derive(Default)]
pub(crate) struct RevisionTimes {
    spans: VecDeque<(RangeInclusive<Revision>, Instant)>,
    /// The last tick, unless the member was behind then.
    last: Option<(Revision, Instant)>,
    /// When the member last stopped being behind.
    since: Option<Instant>,
}

impl RevisionTimes {
    pub(super) fn tick(&mut self, now: Instant, revision: Revision, freshness: Freshness) {
        let last = self.last.replace((revision, now)).filter(|(_, at)| now - *at < PRECISION);
        if last.is_none() {
            self.since = Some(now);
        }
        let is_caught_up = match freshness {
            Freshness::Leader => true,
            Freshness::Follower => self.since.is_some_and(|since| now - since >= CATCH_UP_TIME),
            Freshness::Behind => return self.last = None,
        };
        let Some((before, _)) = last.filter(|(before, _)| is_caught_up && *before < revision)
        else {
            return;
        };
        match self.spans.back_mut() {
            Some((span, at)) if *span.end() == before && now - *at < PRECISION => {
                *span = *span.start()..=revision;
            }
            _ => {
                if self.spans.len() == SPANS_MAX {
                    self.spans.pop_front();
                }
                self.spans.push_back((Revision(before.0 + 1)..=revision, now));
            }
        }
    }

    pub(crate) fn time_of(&self, revision: Revision) -> Option<Instant> {
        self.spans.iter().rev().find(|(span, _)| span.contains(&revision)).map(|(_, at)| *at)
    }
}

#[cfg(test)]
mod tests {
    use super::Freshness::*;
    use super::*;

    /// Runs ticks of (second, revision, freshness), and returns the recorded second for each of the
    /// revisions 1 to 6.
    fn seconds(ticks: &[(u64, i64, Freshness)]) -> [Option<u64>; 6] {
        let (start, mut times) = (Instant::now(), RevisionTimes::default());
        for (second, revision, freshness) in ticks {
            times.tick(start + Duration::from_secs(*second), Revision(*revision), *freshness);
        }
        [1, 2, 3, 4, 5, 6]
            .map(|revision| Some((times.time_of(Revision(revision))? - start).as_secs()))
    }

    #[test]
    fn revisions_since_the_start_have_times() {
        let ticks = [(0, 2, Leader), (1, 3, Leader), (9, 4, Leader), (15, 5, Leader)];
        assert_eq!(seconds(&ticks), [None, None, Some(1), Some(1), Some(15), None]);
    }

    #[test]
    fn revisions_that_arrive_late_have_none() {
        let cut_off = [
            (0, 1, Follower),
            (6, 2, Follower),
            (7, 2, Behind),
            (8, 3, Follower),
            (9, 5, Follower),
            (14, 6, Follower),
        ];
        assert_eq!(seconds(&cut_off), [None, Some(6), None, None, None, Some(14)]);
        let paused = [(0, 1, Follower), (6, 2, Follower), (600, 3, Follower), (601, 6, Follower)];
        assert_eq!(seconds(&paused), [None, Some(6), None, None, None, None]);
    }
}
