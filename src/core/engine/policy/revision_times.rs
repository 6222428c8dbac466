//! Records when revisions were created, as observed by this member.
//!
//! The store has no timestamps, because boards may have no real-time clock. These times are kept in
//! memory and use the monotonic clock. Revisions from before startup have no time. Neither do
//! revisions that this member received late, after a lost connection or a pause.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use solder_base::types::Revision;

use crate::view::View;

/// Revisions within this time share one `Span`. Times are shown to the minute.
const PRECISION: Duration = Duration::from_secs(10);

/// About 20 kB. Even with continuous writes, this covers more than the hour of history that boards
/// keep.
const SPANS_MAX: usize = 512;

/// A follower that has had a leader for this long is assumed to have caught up.
const CATCH_UP_TIME: Duration = Duration::from_secs(5);

/// Whether the member is applying revisions as they are created, or is catching up.
#[derive(Clone, Copy)]
enum Freshness {
    Leader,
    Follower,
    Behind,
}

/// Consecutive revisions that were created at about the same time.
struct Span {
    first: Revision,
    last: Revision,
    created_at: Instant,
}

/// The store's revision at a tick of the engine.
struct Sample {
    revision: Revision,
    at: Instant,
}

#[derive(Default)]
pub(crate) struct RevisionTimes {
    spans: VecDeque<Span>,
    /// The last tick, unless the member was behind then.
    last_sample: Option<Sample>,
    /// When the member last stopped being behind or paused.
    resumed_at: Option<Instant>,
}

impl RevisionTimes {
    /// Gives new revisions the time `now`. A member that is behind applies revisions long after
    /// they were created, so they get no time.
    pub(crate) fn on_tick(&mut self, view: &View) {
        let progress = &view.storage.progress;
        let is_replaying = progress.applied.next() < progress.replay_until;
        let is_behind = view.leader().is_none()
            || view.node().is_catching_up()
            || !view.storage.store_has_space
            || is_replaying;

        let freshness = if is_behind {
            Freshness::Behind
        } else if view.is_leader() {
            Freshness::Leader
        } else {
            Freshness::Follower
        };
        self.tick(view.now, view.storage.revision, freshness);
    }

    /// How long ago a revision was created, or `None` if this member did not observe it.
    pub(crate) fn age(&mut self, view: &View, revision: Revision) -> Option<Duration> {
        // The revision may be newer than the last tick.
        self.on_tick(view);
        Some(view.now - self.time_of(revision)?)
    }

    /// Gives the revisions since the previous tick the time `now`, unless they may be older.
    fn tick(&mut self, now: Instant, revision: Revision, freshness: Freshness) {
        let is_caught_up = match freshness {
            Freshness::Leader => true,
            Freshness::Follower => self.resumed_at.is_some_and(|at| now - at >= CATCH_UP_TIME),
            Freshness::Behind => {
                self.last_sample = None;
                return;
            }
        };

        // Without a recent tick, the member has just started, or was behind or paused.
        let previous = self.last_sample.replace(Sample { revision, at: now });
        let Some(previous) = previous.filter(|sample| now - sample.at < PRECISION) else {
            self.resumed_at = Some(now);
            return;
        };

        if is_caught_up && previous.revision < revision {
            self.add(Span { first: previous.revision.next(), last: revision, created_at: now });
        }
    }

    /// Merges `span` into the newest span if possible, or else appends it.
    fn add(&mut self, span: Span) {
        if let Some(newest) = self.spans.back_mut()
            && newest.last.next() == span.first
            && span.created_at - newest.created_at < PRECISION
        {
            newest.last = span.last;
            return;
        }

        if self.spans.len() == SPANS_MAX {
            self.spans.pop_front();
        }
        self.spans.push_back(span);
    }

    fn time_of(&self, revision: Revision) -> Option<Instant> {
        let span = self.spans.iter().rfind(|span| (span.first..=span.last).contains(&revision))?;
        Some(span.created_at)
    }
}

#[cfg(test)]
mod tests {
    use super::Freshness::*;
    use super::*;

    /// Runs ticks of (second, revision, freshness), and returns the recorded second for each of the
    /// revisions 1 to 6.
    fn seconds(ticks: &[(u64, i64, Freshness)]) -> [Option<u64>; 6] {
        let start = Instant::now();
        let mut times = RevisionTimes::default();
        for (second, revision, freshness) in ticks {
            times.tick(start + Duration::from_secs(*second), Revision(*revision), *freshness);
        }

        [1, 2, 3, 4, 5, 6].map(|revision| {
            let created_at = times.time_of(Revision(revision))?;
            Some((created_at - start).as_secs())
        })
    }

    #[test]
    fn revisions_since_the_start_have_times() {
        let ticks = [(0, 2, Leader), (1, 3, Leader), (9, 4, Leader), (15, 5, Leader)];
        assert_eq!(seconds(&ticks), [None, None, Some(1), Some(1), Some(15), None]);
    }

    #[test]
    fn revisions_that_arrive_late_have_no_time() {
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
