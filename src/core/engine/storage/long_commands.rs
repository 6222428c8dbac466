//! Logs the progress of a long-running command that the store applies in parts.

use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_mvcc::store::Store;

/// The time between two messages.
const LOG_INTERVAL: Duration = Duration::from_secs(3);

/// Tracks the partly applied command, if there is one.
#[derive(Default)]
pub(crate) struct LongCommandLog {
    running: Option<RunningCommand>,
}

struct RunningCommand {
    started_at: Instant,
    messages: RateLimit,
    was_logged: bool,
}

impl LongCommandLog {
    /// When the partly applied command began.
    pub(crate) fn started_at(&self) -> Option<Instant> {
        self.running.as_ref().map(|running| running.started_at)
    }

    /// Called after each part of a command except the last.
    pub(super) fn on_paused(&mut self, store: &Store, now: Instant) {
        let running = self.running.get_or_insert_with(|| RunningCommand {
            started_at: now,
            messages: RateLimit::every(LOG_INTERVAL).not_before(now + LOG_INTERVAL),
            was_logged: false,
        });
        if running.messages.try_acquire(now).is_none() {
            return;
        }

        running.was_logged = true;
        if let Some((entry, changes)) = store.partly_applied() {
            log::info!(
                "entry {entry} changes many keys: {changes} done after {} s. Until it finishes, \
                 other writes wait, and linearizable reads may wait too",
                now.saturating_duration_since(running.started_at).as_secs()
            );
        }
    }

    /// Called when a command is fully applied. Logs its end only if its progress was logged.
    pub(crate) fn on_done(&mut self, store: &Store, now: Instant) {
        let Some(running) = self.running.take() else { return };

        if running.was_logged {
            let took = now.saturating_duration_since(running.started_at);
            log::info!("entry {} finished after {} s", store.applied(), took.as_secs());
        }
    }
}
