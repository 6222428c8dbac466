//! Suggests longer Raft timeouts after repeated failures that they would have prevented.
//!
//! Such a failure is a *gap*: this voter gave up on a silent leader, which then turned out to be
//! running. Slow syncs are no reason for advice, because heartbeats do not wait for the disk, and
//! elections wait as long as it needs.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_client::rpc::Condition;
use solder_client::rpc::conditions::TIMEOUTS_TOO_SHORT;
use solder_event_loop::EngineHandle;
use solder_raft::Notice;

/// The longest election timeout to suggest, which is that of the slowest board's profile. Replacing
/// a dead leader takes up to twice as long. A longer gap is an outage, and deserves an election.
const ELECTION_MAX: Duration = Duration::from_secs(5);

/// How long a gap counts.
const GAP_TTL: Duration = Duration::from_secs(600);

/// A single gap does not justify a slower failover.
const GAPS_MIN: usize = 2;

/// Only this many of the latest gaps are kept.
const GAPS_MAX: usize = 16;

/// How often to repeat the advice in the log.
const ADVICE_INTERVAL: Duration = Duration::from_hours(1);

/// Suggested election timeouts are multiples of this.
const STEP_MS: u128 = 500;

/// The ratio of etcd's default timeouts.
const HEARTBEATS_PER_ELECTION: u128 = 10;

#[derive(Debug)]
struct Gap {
    ended_at: Instant,
    length: Duration,
}

/// Collects gaps and compares them with the current timeouts.
#[derive(Debug)]
pub(super) struct TimeoutAdvisor {
    /// Oldest first.
    gaps: VecDeque<Gap>,
    log_limit: RateLimit,
}

impl TimeoutAdvisor {
    pub(super) fn new() -> TimeoutAdvisor {
        TimeoutAdvisor { gaps: VecDeque::new(), log_limit: RateLimit::every(ADVICE_INTERVAL) }
    }

    /// Records the gap that a notice reports, and logs advice if it is due.
    pub(super) fn handle_notice(&mut self, engine: &EngineHandle, notice: &Notice) {
        let Notice::LeaderWasSilent { silent_ticks } = *notice else { return };
        let now = Instant::now();
        self.record_gap(engine.timing().heartbeat.saturating_mul(silent_ticks), now);

        if engine.status().is_leader
            && let Some(advice) = self.condition(engine)
            && self.log_limit.try_acquire(now).is_some()
        {
            log::warn!("{advice}");
        }
    }

    pub(super) fn condition(&self, engine: &EngineHandle) -> Option<Condition> {
        self.suggest(engine.timing().election, Instant::now())
    }

    fn record_gap(&mut self, length: Duration, now: Instant) {
        if self.gaps.len() == GAPS_MAX {
            self.gaps.pop_front();
        }
        self.gaps.push_back(Gap { ended_at: now, length });
    }

    /// Suggests timeouts that cover the recent gaps, if `election` does not.
    fn suggest(&self, election: Duration, now: Instant) -> Option<Condition> {
        let avoidable: Vec<Duration> = self
            .gaps
            .iter()
            .filter(|gap| now.saturating_duration_since(gap.ended_at) < GAP_TTL)
            .map(|gap| gap.length)
            .filter(|length| (election..ELECTION_MAX).contains(length))
            .collect();
        if avoidable.len() < GAPS_MIN {
            return None;
        }

        // Leave a margin of one half for longer gaps.
        let longest_ms = avoidable.iter().max()?.as_millis();
        let election_ms =
            (longest_ms * 3 / 2).next_multiple_of(STEP_MS).min(ELECTION_MAX.as_millis());
        let heartbeat_ms = election_ms / HEARTBEATS_PER_ELECTION;

        let details = format!(
            "the timeouts are too short: the leader timed out {} times although it was running, \
             and was silent for up to {longest_ms} ms",
            avoidable.len()
        );
        let fix = format!(
            "run `solder cluster set --heartbeat-interval {heartbeat_ms} --election-timeout \
             {election_ms}`"
        );
        Some(TIMEOUTS_TOO_SHORT.with(details, fix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The election timeout that is suggested `age` after these gaps.
    fn advice_ms(gaps_ms: &[u64], election_ms: u64, age: Duration) -> Option<u64> {
        let start = Instant::now();
        let mut advisor = TimeoutAdvisor::new();
        for &ms in gaps_ms {
            advisor.record_gap(Duration::from_millis(ms), start);
        }

        let fix = advisor.suggest(Duration::from_millis(election_ms), start + age)?.fix;
        Some(fix.trim_end_matches('`').rsplit(' ').next().unwrap().parse().unwrap())
    }

    #[test]
    fn advises_only_after_repeated_recent_gaps() {
        assert_eq!(advice_ms(&[1200, 1900], 1000, Duration::ZERO), Some(3000));

        assert_eq!(advice_ms(&[1900], 1000, Duration::ZERO), None, "a single gap");
        assert_eq!(advice_ms(&[1900, 7500, 60_000], 1000, Duration::ZERO), None, "outages");
        assert_eq!(advice_ms(&[1200, 1900], 1000, GAP_TTL), None, "old gaps");
    }

    #[test]
    fn advice_is_capped_and_ends_once_it_is_followed() {
        let mut rng = fastrand::Rng::with_seed(1);
        for _ in 0..1000 {
            let gaps: Vec<u64> = (0..rng.usize(..40)).map(|_| rng.u64(..20_000)).collect();
            let current = rng.u64(5..8000);
            let Some(advised) = advice_ms(&gaps, current, Duration::ZERO) else { continue };

            assert!(current < advised && advised <= 5000, "{advised} for {gaps:?}");
            assert_eq!(advice_ms(&gaps, advised, Duration::ZERO), None, "{gaps:?}");
        }
    }
}
