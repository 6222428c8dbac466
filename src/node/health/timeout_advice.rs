//! Suggests Raft timeouts based on the round-trip and sync times that the leader measures.
//!
//! - The heartbeat interval should be at least one round trip (etcd's tuning guide). Otherwise
//!   responses always arrive late.
//! - An election (request, response, and a sync at both ends) must finish well before another
//!   member's election timeout.
//!
//! The advice uses the second worst measurement of the last few minutes, so that a single outlier
//! has no effect.

use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::TIMEOUTS_TOO_SHORT;

use crate::engine::Engine;

/// How often to sample round-trip times. It matches the ping interval
/// (`peer::Limits::tick_interval`).
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// How often to repeat the advice on timeouts.
const ADVICE_INTERVAL: Duration = Duration::from_secs(3600);

/// Measurements count for at least one window and at most two.
const WINDOW: Duration = Duration::from_secs(150);

/// The minimum number of measurements needed for advice.
const SAMPLES_MIN: u32 = 5;

/// Suggested timeouts are multiples of this.
const STEP_MS: u128 = 50;

/// The two longest measurements of a window.
#[derive(Clone, Copy, Debug, Default)]
struct SampleWindow {
    samples: u32,
    longest: [Duration; 2],
}

impl SampleWindow {
    fn add(&mut self, took: Duration) {
        self.samples = self.samples.saturating_add(1);
        let [first, second] = self.longest;
        self.longest = [first.max(took), second.max(first.min(took))];
    }

    /// The second longest of two windows.
    fn second_longest(self, other: SampleWindow) -> Option<Duration> {
        if self.samples + other.samples < SAMPLES_MIN {
            return None;
        }
        let mut all = [self.longest, other.longest].concat();
        all.sort();
        Some(all[2])
    }
}

/// The measurements of this window and the one before.
#[derive(Debug)]
pub(super) struct TimeoutAdvisor {
    window_start: Instant,
    round_trips: [SampleWindow; 2],
    syncs: [SampleWindow; 2],
    /// When the round trips were last read, which is as often as peers are pinged.
    sampled_at: Instant,
    log_limit: RateLimit,
}

impl TimeoutAdvisor {
    pub(super) fn new(now: Instant) -> TimeoutAdvisor {
        TimeoutAdvisor {
            window_start: now,
            round_trips: Default::default(),
            syncs: Default::default(),
            sampled_at: now,
            log_limit: RateLimit::every(ADVICE_INTERVAL),
        }
    }

    /// Takes the latest round trip to each voter, and logs advice on timeouts if it is due. The
    /// sampling rate matches the ping rate, so that no measurement is counted twice.
    pub(super) fn sample(&mut self, engine: &Engine, now: Instant) {
        if now.saturating_duration_since(self.sampled_at) < SAMPLE_INTERVAL || !engine.has_others()
        {
            return;
        }
        self.sampled_at = now;

        self.tick(now);
        for peer in engine.peer_metrics() {
            if engine.is_voter(peer.id)
                && let Some(took) = peer.round_trip
            {
                self.record_round_trip(took);
            }
        }

        if engine.is_leader()
            && let Some(suggestion) = self.condition(engine)
            && self.log_limit.try_acquire(now).is_some()
        {
            log::warn!("{suggestion}");
        }
    }

    pub(super) fn condition(&self, engine: &Engine) -> Option<Condition> {
        self.suggest(engine.heartbeat_interval(), engine.election_timeout())
    }

    fn record_round_trip(&mut self, took: Duration) {
        self.round_trips[0].add(took);
    }

    pub(super) fn record_sync(&mut self, took: Duration) {
        self.syncs[0].add(took);
    }

    pub(super) fn tick(&mut self, now: Instant) {
        if now.saturating_duration_since(self.window_start) >= WINDOW {
            self.window_start = now;
            self.round_trips = [SampleWindow::default(), self.round_trips[0]];
            self.syncs = [SampleWindow::default(), self.syncs[0]];
        }
    }

    /// If the current timeouts are too short, returns a condition with the measurements and
    /// suitable timeouts.
    pub(super) fn suggest(&self, heartbeat: Duration, election: Duration) -> Option<Condition> {
        let round_trip = self.round_trips[0].second_longest(self.round_trips[1])?;
        let sync = self.syncs[0].second_longest(self.syncs[1]).unwrap_or_default();
        let needed_heartbeat = round_up(round_trip);
        let needed_election = round_up((10 * round_trip).max(3 * (round_trip + 2 * sync)));
        if needed_heartbeat <= heartbeat && needed_election <= election {
            return None;
        }
        let heartbeat = needed_heartbeat.max(heartbeat);
        let election = needed_election.max(election).max(10 * heartbeat);
        let [round_trip, sync, heartbeat, election] =
            [round_trip, sync, heartbeat, election].map(|time| time.as_millis());
        Some(TIMEOUTS_TOO_SHORT.with(
            format!("the timeouts are too short for round trips of {round_trip} ms and syncs of {sync} ms"),
            format!(
                "run `solder cluster set --heartbeat-interval {heartbeat} --election-timeout {election}`"
            ),
        ))
    }
}

fn round_up(time: Duration) -> Duration {
    let steps = time.as_millis().div_ceil(STEP_MS);
    Duration::from_millis(u64::try_from(steps * STEP_MS).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn suggest(round_trips: &[u32], syncs: &[u32]) -> Option<String> {
        let mut advice = TimeoutAdvisor::new(Instant::now());
        round_trips.iter().for_each(|ms| advice.record_round_trip(*ms * MS));
        syncs.iter().for_each(|ms| advice.record_sync(*ms * MS));
        advice.suggest(100 * MS, 1000 * MS).map(|condition| condition.fix)
    }

    fn suits(suggestion: Option<String>, heartbeat_ms: u32, election_ms: u32) -> bool {
        let timeouts =
            format!("set --heartbeat-interval {heartbeat_ms} --election-timeout {election_ms}`");
        suggestion.is_some_and(|text| text.contains(&timeouts))
    }

    #[test]
    fn what_is_fast_enough_is_left_alone() {
        assert_eq!(suggest(&[1; 9], &[5; 9]), None);
        assert_eq!(suggest(&[1, 1, 900, 1, 1], &[5; 9]), None, "one hiccup");
        assert_eq!(suggest(&[900; 4], &[]), None, "too little was seen");
    }

    #[test]
    fn links_and_disks_ask_for_more() {
        assert!(suits(suggest(&[240; 5], &[5; 9]), 250, 2500));
        assert!(suits(suggest(&[2, 2, 2, 240, 240], &[]), 250, 2500), "now and then is too often");
        assert!(suits(suggest(&[10; 5], &[400; 5]), 100, 2450));
    }

    #[test]
    fn what_was_long_ago_is_forgotten() {
        let begun = Instant::now();
        let mut advice = TimeoutAdvisor::new(begun);
        (0..9).for_each(|_| advice.record_round_trip(500 * MS));
        advice.tick(begun + WINDOW);
        assert!(advice.suggest(100 * MS, 1000 * MS).is_some());
        advice.tick(begun + 2 * WINDOW);
        (0..9).for_each(|_| advice.record_round_trip(MS));
        assert_eq!(advice.suggest(100 * MS, 1000 * MS), None);
    }
}
