//! Detects a follower that has a leader but does not apply the cluster's changes.

use std::time::{Duration, Instant};

use solder_base::types::scaled_timeout;
use solder_client::rpc::{Condition, conditions};
use solder_core::autopilot::span;

use crate::engine::Engine;

/// A follower that applies none of the committed entries for this long is stalled. A healthy SD
/// card pauses for a few seconds at most.
const STALLED_AFTER: Duration = Duration::from_secs(15);

/// A result of `awaited_position`, and since when it has been unchanged.
#[derive(Clone, Copy)]
struct Progress {
    position: u64,
    since: Instant,
}

#[derive(Default)]
pub(super) struct StallDetector {
    last_progress: Option<Progress>,
    is_stalled: bool,
}

impl StallDetector {
    pub(super) fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Called at each tick.
    pub(super) fn check(&mut self, engine: &Engine, now: Instant) {
        let Some(position) = awaited_position(engine) else {
            *self = StallDetector::default();
            return;
        };

        let since = match self.last_progress {
            Some(last) if last.position == position => last.since,
            _ => now,
        };
        self.last_progress = Some(Progress { position, since });
        self.is_stalled = now - since >= scaled_timeout(STALLED_AFTER);
    }

    pub(super) fn condition(&self, engine: &Engine) -> Option<Condition> {
        // A full disk has its own condition.
        if !self.is_stalled || !engine.has_disk_space() {
            return None;
        }

        let progress = self.last_progress?;
        let stalled_for = span(progress.since.elapsed());
        let details = format!("this board has not applied the cluster's changes for {stalled_for}");
        let fix = "check its disk and its log: `journalctl -u solder`";
        Some(conditions::BOARD_STALLED.with(details, fix))
    }
}

/// A number that should be rising: the records received during a store transfer, or else the
/// applied index while it is behind the leader's commit index. `None` if no progress is expected.
fn awaited_position(engine: &Engine) -> Option<u64> {
    if !engine.has_leader() {
        return None;
    }
    if let Some(records) = engine.received_records() {
        return Some(records);
    }

    let node = engine.raft();
    let applied = engine.applied_index();
    let is_behind = applied < node.leader_commit() && !node.is_catching_up();
    if is_behind { Some(applied.0) } else { None }
}
