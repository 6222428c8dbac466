//! Automatic compaction: which revision to compact, and when. The intervals are etcd's
//! (server/etcdserver/api/v3compactor).
//!
//! - Periodic: the store is compacted at the newest sampled revision that is a whole period old.
//!   This happens once per period, and at least once per hour.
//! - By revisions: every five minutes, all but the newest N revisions are compacted.
//!
//! The store has no timestamps, so periodic mode regularly notes the current revision as a
//! *sample*. With a period of 60 minutes and samples that are 66, 60 and 54 minutes old, the first
//! two have *expired*, and the store is compacted at the second.
//!
//! The age of a sample counts only the time that this member has run, across restarts. The time of
//! day is never used, so no clock correction can make history look older than it is.
//!
//! This module does not read the clock. The caller passes in the time since its start.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use solder_base::types::Revision;
use solder_engine::options::AutoCompaction;

const HOUR: Duration = Duration::from_hours(1);

/// The interval between compactions in revision mode.
const REVISION_MODE_INTERVAL: Duration = Duration::from_secs(300);

/// A failed compaction is proposed again at the next tick.
const TICKS_PER_INTERVAL: u32 = 10;

/// Keeps a very short period from waking the board constantly.
const TICK_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Keeps the saved samples within two disk blocks, however long the period is.
const SAMPLES_PER_PERIOD_MAX: u32 = 128;

/// Samples are saved whenever the uptime has grown by this fraction, and at least hourly. A power
/// cut then loses little of any run, and a long run writes rarely.
const SAVE_UPTIME_DIVISOR: u32 = 4;

/// A revision that is known to be at least this old.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(super) struct Sample {
    revision: Revision,
    age_ms: u64,
}

impl Sample {
    fn age(&self) -> Duration {
        Duration::from_millis(self.age_ms)
    }
}

/// The schedule of compactions. All its times are uptimes.
pub(super) struct Compactor {
    mode: AutoCompaction,
    /// Revisions that are not compacted yet, oldest first.
    samples: VecDeque<Sample>,
    /// The time of the last tick.
    uptime: Duration,
    /// The earliest time of the next compaction.
    compact_at: Duration,
    /// The earliest time at which the samples are saved again.
    save_at: Duration,
}

impl Compactor {
    /// Returns `None` if the setting is 0, which disables automatic compaction.
    pub(super) fn new(mode: AutoCompaction) -> Option<Compactor> {
        let compact_at = match mode {
            AutoCompaction::Periodic(Duration::ZERO) | AutoCompaction::Revisions(..=0) => {
                return None;
            }
            AutoCompaction::Periodic(_) => Duration::ZERO,
            AutoCompaction::Revisions(_) => REVISION_MODE_INTERVAL,
        };

        // The first tick has nothing worth saving.
        let save_at = TICK_INTERVAL_MIN;
        Some(Compactor {
            mode,
            samples: VecDeque::new(),
            uptime: Duration::ZERO,
            compact_at,
            save_at,
        })
    }

    /// Continues with the samples from before a restart.
    pub(super) fn restore(&mut self, samples: Vec<Sample>) {
        if matches!(self.mode, AutoCompaction::Periodic(_)) {
            self.samples = samples.into();
        }
    }

    /// How often to call `tick`.
    pub(super) fn tick_interval(&self) -> Duration {
        (self.compaction_interval() / TICKS_PER_INTERVAL).max(TICK_INTERVAL_MIN)
    }

    fn compaction_interval(&self) -> Duration {
        match self.mode {
            AutoCompaction::Periodic(period) => period.min(HOUR),
            AutoCompaction::Revisions(_) => REVISION_MODE_INTERVAL,
        }
    }

    /// Returns the revision to compact at, if a compaction is due. It stays due until `finish`.
    pub(super) fn tick(
        &mut self,
        uptime: Duration,
        newest: Revision,
        compacted: Revision,
    ) -> Option<Revision> {
        self.samples.retain(|sample| sample.revision > compacted);
        self.advance_to(uptime);

        let revision = match self.mode {
            AutoCompaction::Revisions(keep) => Revision(newest.0 - keep),
            AutoCompaction::Periodic(period) => {
                if newest > compacted {
                    self.add_sample(newest, period);
                }
                self.newest_expired(period)?
            }
        };

        // Just after a restart, the store can be behind a saved sample.
        let is_possible = revision > compacted.max(Revision(0)) && revision <= newest;
        let is_due = uptime >= self.compact_at;
        if is_possible && is_due { Some(revision) } else { None }
    }

    /// Ages the samples by the time since the last tick.
    fn advance_to(&mut self, uptime: Duration) {
        let elapsed_ms = uptime.as_millis().saturating_sub(self.uptime.as_millis()) as u64;
        self.uptime = uptime;

        for sample in &mut self.samples {
            sample.age_ms = sample.age_ms.saturating_add(elapsed_ms);
        }
    }

    /// Records that the compaction of the last tick has succeeded.
    pub(super) fn finish(&mut self) {
        self.compact_at = self.uptime + self.compaction_interval();
    }

    /// Returns the samples if it is time to save them. Once they have all expired, their ages no
    /// longer matter, so an idle member stops writing.
    pub(super) fn take_unsaved(&mut self) -> Option<Vec<Sample>> {
        let AutoCompaction::Periodic(period) = self.mode else { return None };
        let newest = self.samples.back()?;
        let all_expired = newest.age() >= period;
        if self.uptime < self.save_at || all_expired {
            return None;
        }

        self.save_at = self.uptime + (self.uptime / SAVE_UPTIME_DIVISOR).min(HOUR);
        Some(self.samples.iter().copied().collect())
    }

    /// Adds a sample, unless the last sample is recent or already covers `revision`.
    fn add_sample(&mut self, revision: Revision, period: Duration) {
        let spacing = period / SAMPLES_PER_PERIOD_MAX;
        if let Some(last) = self.samples.back()
            && (revision <= last.revision || last.age() < spacing)
        {
            return;
        }

        self.samples.push_back(Sample { revision, age_ms: 0 });
    }

    /// Returns the newest revision that is a whole period old, and drops the samples before it.
    fn newest_expired(&mut self, period: Duration) -> Option<Revision> {
        let index = self.samples.iter().rposition(|sample| sample.age() >= period)?;
        self.samples.drain(..index);
        Some(self.samples[0].revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Simulates one revision per minute, and a power cut after each of `runs` runs of `minutes`.
    /// Returns each compaction's minute and revision.
    fn run(mode: AutoCompaction, runs: u32, minutes: u32) -> Vec<(u32, i64)> {
        let mut saved = Vec::new();
        let mut compacted = Revision(0);
        let mut compactions = Vec::new();

        for run in 0..runs {
            let mut compactor = Compactor::new(mode).expect("a retention");
            compactor.restore(saved.clone());

            for uptime in 0..minutes {
                let minute = run * minutes + uptime;
                let newest = Revision(i64::from(minute) + 1);
                if let Some(revision) = compactor.tick(uptime * MINUTE, newest, compacted) {
                    compactor.finish();
                    compacted = revision;
                    compactions.push((minute, revision.0));
                }

                if let Some(samples) = compactor.take_unsaved() {
                    saved = samples;
                }
                assert!(saved.len() <= SAMPLES_PER_PERIOD_MAX as usize + 2);
            }
        }
        compactions
    }

    #[test]
    fn compacts_once_per_period_and_at_least_hourly() {
        let compactions = |period, minutes| run(AutoCompaction::Periodic(period), 1, minutes);

        assert_eq!(compactions(10 * MINUTE, 35), [(10, 1), (20, 11), (30, 21)]);
        assert_eq!(compactions(HOUR, 200), [(60, 1), (120, 61), (180, 121)]);
        assert_eq!(compactions(3 * HOUR, 320), [(180, 1), (240, 61), (300, 121)]);
    }

    #[test]
    fn keeps_a_number_of_revisions() {
        assert_eq!(run(AutoCompaction::Revisions(8), 1, 21), [(8, 1), (13, 6), (18, 11)]);
    }

    #[test]
    fn daily_power_cuts_neither_stop_compaction_nor_shorten_the_period() {
        let compactions = run(AutoCompaction::Periodic(72 * HOUR), 7, 24 * 60);

        assert!(compactions.len() > 3 * 24);
        for (minute, revision) in compactions {
            let age_hours = (i64::from(minute) + 1 - revision) / 60;
            assert!((72..77).contains(&age_hours), "revision {revision} at minute {minute}");
        }
    }

    #[test]
    fn an_unfinished_compaction_stays_due_without_further_saves() {
        let mut compactor = Compactor::new(AutoCompaction::Periodic(HOUR)).expect("a retention");
        assert_eq!(compactor.tick(Duration::ZERO, Revision(5), Revision(0)), None);

        for minute in 60..200 {
            let due = compactor.tick(minute * MINUTE, Revision(5), Revision(0));
            assert_eq!(due, Some(Revision(5)));
            assert!(compactor.take_unsaved().is_none());
        }
    }

    #[test]
    fn a_retention_of_zero_disables_compaction() {
        assert!(Compactor::new(AutoCompaction::Periodic(Duration::ZERO)).is_none());
        assert!(Compactor::new(AutoCompaction::Revisions(0)).is_none());
    }
}
