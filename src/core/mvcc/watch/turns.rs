//! Decides where the next scan of history starts, so that no watcher waits for another's replay.
//!
//! A scan serves only the watchers whose cursors lie in its slice. If the watchers that are behind
//! have different cursors, three rules take turns (`ScanTurn`).
//!
//! The watchers of one stream also compete for that stream. While one of them sends a message in
//! parts, the others take no part in scans. So after such a message, the stream's next slice goes
//! to the watcher that has waited longest.

use solder_base::types::KeyRev;

use super::index::WatcherSlot;
use super::{Hub, HubEvent, StreamId};

/// Whose cursor the next scan starts at.
#[derive(Clone, Copy)]
pub(super) enum ScanTurn {
    /// This scan picks up other watchers as it reaches their cursors, so many reconnecting clients
    /// cost at most three times as much as one pass through history.
    FurthestBehind,
    /// A watcher that has missed only a few revisions becomes live without delay.
    LeastBehind,
    /// Every other watcher makes progress too.
    LongestWaiting,
}

impl<E: HubEvent> Hub<E> {
    /// Chooses among the cursors of the `lagging` watchers. Returns `None` if there are none.
    pub(super) fn next_scan_start(&mut self, lagging: &[(KeyRev, WatcherSlot)]) -> Option<KeyRev> {
        let lowest = lagging.iter().map(|&(cursor, _)| cursor).min()?;

        // A watcher that needs no history is served by any scan.
        let candidates = lagging.iter().filter(|(cursor, _)| cursor.main <= self.revision);
        let highest = candidates.clone().map(|&(cursor, _)| cursor).max().unwrap_or(lowest);
        if lowest == highest {
            return Some(lowest);
        }

        let (start, next_turn) = match self.catch_up.turn {
            ScanTurn::FurthestBehind => (lowest, ScanTurn::LeastBehind),
            ScanTurn::LeastBehind => (highest, ScanTurn::LongestWaiting),
            ScanTurn::LongestWaiting => {
                let &(cursor, _) = candidates.max_by_key(|&&(_, slot)| self.scans_waited(slot))?;
                (cursor, ScanTurn::FurthestBehind)
            }
        };
        self.catch_up.turn = next_turn;
        Some(start)
    }

    /// Gives the stream's next slice to its watcher that has waited longest, if any is behind.
    pub(super) fn choose_next_in_line(&mut self, stream_id: StreamId) {
        let behind = self.streams[stream_id].behind.iter().map(|&(_, slot)| slot);
        self.streams[stream_id].next_in_line = behind.max_by_key(|&slot| self.scans_waited(slot));
    }

    fn scans_waited(&self, slot: WatcherSlot) -> u32 {
        self.catch_up.scans.wrapping_sub(self.watchers[slot].behind_since)
    }
}
