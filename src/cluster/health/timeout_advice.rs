//! Suggests Raft timeouts based on the round-trip and sync times that the leader measures.
//!
//! - The heartbeat interval should be at least one round trip (etcd's tuning guide). Otherwise
//!   responses always arrive late.
//! - An election (request, response, and a sync at both ends) must finish well before another
//!   member's election timeout.
//!
//! The advice uses the second worst measurement of the last few minutes, so that a single outlier
//! has no effect.

use std::mem;
use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::TIMEOUTS_TOO_SHORT;

use crate::engine::Engine;

/// How often to sample round-trip times. It matches the ping interval
/// (`solder_peer::Limits::tick_interval`).
const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

/// How often to repeat the advice on timeouts.
const ADVICE_INTERVAL: Duration = Duration::from_secs(3600);

/// Measurements count for at least one window and at most two.
const WINDOW: Duration = Duration::from_secs(150);

/// The minimum number of measurements needed for advice.
const SAMPLES_MIN: u32 = 5;

/// Suggested timeouts are multiples of this.
const STEP_MS: u128 = 50;

/// The election timeout covers this many round trips and heartbeats, as etcd's defaults do.
const ELECTION_TIMEOUT_FACTOR: u32 = 10;

/// The election timeout also covers this many whole elections, as a margin for slower ones.
const ELECTIONS_PER_TIMEOUT: u32 = 3;

/// The two longest measurements of a window.
#[derive(Clone, Copy, Debug, Default)]
struct SampleWindow {
    samples: u32,
    longest: Duration,
    second_longest: Duration,
}

impl SampleWindow {
    fn add(&mut self, duration: Duration) {
        self.samples = self.samples.saturating_add(1);

        if duration > self.longest {
            self.second_longest = self.longest;
            self.longest = duration;
        } else if duration > self.second_longest {
            self.second_longest = duration;
        }
    }
}

/// The measurements of this window and the previous window.
#[derive(Debug, Default)]
struct RecentSamples {
    current: SampleWindow,
    previous: SampleWindow,
}

impl RecentSamples {
    fn start_window(&mut self) {
        self.previous = mem::take(&mut self.current);
    }

    /// The second longest measurement in both windows, or `None` if there are too few.
    fn second_longest(&self) -> Option<Duration> {
        if self.current.samples + self.previous.samples < SAMPLES_MIN {
            return None;
        }

        let mut combined = self.current;
        combined.add(self.previous.longest);
        combined.add(self.previous.second_longest);
        Some(combined.second_longest)
    }
}

/// Collects measurements and compares them with the current timeouts.
#[derive(Debug)]
pub(super) struct TimeoutAdvisor {
    window_start: Instant,
    round_trips: RecentSamples,
    syncs: RecentSamples,
    /// When the round trips were last read, which is as often as peers are pinged.
    sampled_at: Instant,
    log_limit: RateLimit,
}

impl TimeoutAdvisor {
    pub(super) fn new(now: Instant) -> TimeoutAdvisor {
        TimeoutAdvisor {
            window_start: now,
            round_trips: RecentSamples::default(),
            syncs: RecentSamples::default(),
            sampled_at: now,
            log_limit: RateLimit::every(ADVICE_INTERVAL),
        }
    }

    /// Takes the latest round trip to each voter, and logs advice on timeouts if it is due. The
    /// sampling rate matches the ping rate, so that no measurement is counted twice.
    pub(super) fn sample(&mut self, engine: &Engine, now: Instant) {
        let is_due = now.saturating_duration_since(self.sampled_at) >= SAMPLE_INTERVAL;
        if !is_due || !engine.has_others() {
            return;
        }
        self.sampled_at = now;

        self.advance_window(now);
        for peer in engine.peer_metrics() {
            if engine.is_voter(peer.id)
                && let Some(round_trip) = peer.round_trip
            {
                self.record_round_trip(round_trip);
            }
        }

        if engine.is_leader() {
            self.log_advice(engine, now);
        }
    }

    fn log_advice(&mut self, engine: &Engine, now: Instant) {
        let Some(suggestion) = self.condition(engine) else { return };

        let may_log = self.log_limit.try_acquire(now).is_some();
        if may_log {
            log::warn!("{suggestion}");
        }
    }

    pub(super) fn condition(&self, engine: &Engine) -> Option<Condition> {
        self.suggest(engine.heartbeat_interval(), engine.election_timeout())
    }

    fn record_round_trip(&mut self, duration: Duration) {
        self.round_trips.current.add(duration);
    }

    pub(super) fn record_sync(&mut self, duration: Duration) {
        self.syncs.current.add(duration);
    }

    /// Starts a new window if the current window has ended.
    fn advance_window(&mut self, now: Instant) {
        if now.saturating_duration_since(self.window_start) >= WINDOW {
            self.window_start = now;
            self.round_trips.start_window();
            self.syncs.start_window();
        }
    }

    /// If the current timeouts are too short, returns a condition with the measurements and
    /// suitable timeouts.
    fn suggest(&self, heartbeat: Duration, election: Duration) -> Option<Condition> {
        let round_trip = self.round_trips.second_longest()?;
        let sync = self.syncs.second_longest().unwrap_or_default();

        let needed_heartbeat = round_up(round_trip);
        let needed_election = round_up(min_election_timeout(round_trip, sync));
        if needed_heartbeat <= heartbeat && needed_election <= election {
            return None;
        }

        // Never suggest shortening a timeout.
        let heartbeat = needed_heartbeat.max(heartbeat);
        let election = needed_election.max(election).max(ELECTION_TIMEOUT_FACTOR * heartbeat);

        let details = format!(
            "the timeouts are too short for round trips of {} ms and syncs of {} ms",
            round_trip.as_millis(),
            sync.as_millis()
        );
        let fix = format!(
            "run `solder cluster set --heartbeat-interval {} --election-timeout {}`",
            heartbeat.as_millis(),
            election.as_millis()
        );
        Some(TIMEOUTS_TOO_SHORT.with(details, fix))
    }
}

fn min_election_timeout(round_trip: Duration, sync: Duration) -> Duration {
    // The candidate and the voter each sync their vote.
    let election = round_trip + 2 * sync;
    Duration::max(ELECTION_TIMEOUT_FACTOR * round_trip, ELECTIONS_PER_TIMEOUT * election)
}

/// Rounds up to a multiple of `STEP_MS`.
fn round_up(time: Duration) -> Duration {
    let steps = time.as_millis().div_ceil(STEP_MS);
    Duration::from_millis(u64::try_from(steps * STEP_MS).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn suggest(round_trips: &[u32], syncs: &[u32]) -> Option<String> {
        let mut advisor = TimeoutAdvisor::new(Instant::now());
        for &ms in round_trips {
            advisor.record_round_trip(ms * MS);
        }
        for &ms in syncs {
            advisor.record_sync(ms * MS);
        }

        advisor.suggest(100 * MS, 1000 * MS).map(|condition| condition.fix)
    }

    fn advises(suggestion: Option<String>, heartbeat_ms: u32, election_ms: u32) -> bool {
        let timeouts =
            format!("set --heartbeat-interval {heartbeat_ms} --election-timeout {election_ms}`");
        suggestion.is_some_and(|text| text.contains(&timeouts))
    }

    #[test]
    fn gives_no_advice_without_repeated_slow_samples() {
        assert_eq!(suggest(&[1; 9], &[5; 9]), None);
        assert_eq!(suggest(&[1, 1, 900, 1, 1], &[5; 9]), None, "one outlier");
        assert_eq!(suggest(&[900; 4], &[]), None, "too few samples");
    }

    #[test]
    fn slow_links_and_disks_need_longer_timeouts() {
        assert!(advises(suggest(&[240; 5], &[5; 9]), 250, 2500));
        assert!(advises(suggest(&[2, 2, 2, 240, 240], &[]), 250, 2500), "two outliers");
        assert!(advises(suggest(&[10; 5], &[400; 5]), 100, 2450));
    }

    #[test]
    fn samples_expire_after_two_windows() {
        let start = Instant::now();
        let mut advisor = TimeoutAdvisor::new(start);
        for _ in 0..9 {
            advisor.record_round_trip(500 * MS);
        }

        advisor.advance_window(start + WINDOW);
        assert!(advisor.suggest(100 * MS, 1000 * MS).is_some());

        advisor.advance_window(start + 2 * WINDOW);
        for _ in 0..9 {
            advisor.record_round_trip(MS);
        }
        assert_eq!(advisor.suggest(100 * MS, 1000 * MS), None);
    }
}
