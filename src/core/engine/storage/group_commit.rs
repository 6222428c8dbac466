//! Group commit: decides how long the WAL worker waits for more entries before it writes a batch.
//!
//! A client that has just received a response is likely to write again immediately. A sync takes
//! about the same time, and causes the same SD card wear, for one entry as for twenty. So the
//! thread waits for as many entries as there were active clients a moment ago. It waits no longer
//! than a sync takes, which is negligible on a fast disk. A single client never waits.
//!
//! Without this wait, clients split into two groups, and each group waits for the other's sync. A
//! shorter wait is not enough either. With several members, a response needs syncs on two of them,
//! so the wait would end before the clients write again. On slow SD cards, that cut the put rate of
//! 16 clients by a third.

use std::time::Duration;

/// No batch waits longer than this, even on a slow disk.
const WAIT_MAX: Duration = Duration::from_millis(5);

/// The latest sync has a weight of 1 / `WEIGHT` in the moving average.
const WEIGHT: u32 = 8;

/// Predicts whether more entries are about to arrive.
#[derive(Debug, Default)]
pub(super) struct GroupCommit {
    /// The number of entries that are likely to arrive soon.
    expected: usize,
    /// The moving average of the time that a sync takes.
    average_sync: Duration,
}

impl GroupCommit {
    /// Called after a batch is synced. `waiting` is the number of entries that arrived during the
    /// sync.
    pub(crate) fn on_synced(&mut self, entries: usize, waiting: usize, took: Duration) {
        self.expected = entries + waiting;
        self.average_sync = self.average_sync - self.average_sync / WEIGHT + took / WEIGHT;
    }

    /// Returns whether the batch is likely to grow beyond the `waiting` entries.
    pub(super) fn expects_more(&self, waiting: usize) -> bool {
        waiting < self.expected
    }

    /// How long it is worth waiting for more entries.
    pub(super) fn timeout(&self) -> Duration {
        self.average_sync.min(WAIT_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_never_waits() {
        let mut group = GroupCommit::default();
        assert!(!group.expects_more(1));

        for _ in 0..10 {
            group.on_synced(1, 0, Duration::from_millis(10));
            assert!(!group.expects_more(1));
        }
    }

    #[test]
    fn waits_only_once_for_recent_clients() {
        let mut group = GroupCommit::default();
        group.on_synced(3, 5, Duration::from_millis(4));
        assert!(group.expects_more(7));
        assert!(!group.expects_more(8));

        // The expected clients did not write again.
        group.on_synced(5, 0, Duration::from_millis(4));
        assert!(!group.expects_more(5));
    }

    #[test]
    fn timeout_follows_the_sync_time_up_to_a_limit() {
        let mut group = GroupCommit::default();
        assert_eq!(group.timeout(), Duration::ZERO);

        for _ in 0..100 {
            group.on_synced(1, 1, Duration::from_micros(400));
        }
        assert!((390..=400).contains(&group.timeout().as_micros()), "{group:?}");

        for _ in 0..100 {
            group.on_synced(1, 1, Duration::from_secs(1));
        }
        assert_eq!(group.timeout(), WAIT_MAX);
    }
}
