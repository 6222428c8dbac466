//! Logs the progress of a long-running command that the store applies in parts.

use std::time::{Duration, Instant};

use solder_core::store::Store;

/// The time between two messages.
const LOG_INTERVAL: Duration = Duration::from_secs(3);

/// Tracks the partly applied command, if there is one.
#[derive(Default)]
pub(crate) struct LongCommandLog(Option<RunningCommand>);

struct RunningCommand {
    started_at: Instant,
    logged_at: Instant,
}

impl LongCommandLog {
    /// When that command began.
    pub(crate) fn started_at(&self) -> Option<Instant> {
        self.0.as_ref().map(|running| running.started_at)
    }

    pub(super) fn on_paused(&mut self, store: &Store, now: Instant) {
        let running = self.0.get_or_insert(RunningCommand { started_at: now, logged_at: now });
        if now.saturating_duration_since(running.logged_at) < LOG_INTERVAL {
            return;
        }
        running.logged_at = now;
        if let Some((entry, changes)) = store.partly_applied() {
            log::info!(
                "entry {entry} changes many keys: {changes} done after {} s. Until it finishes, reads return \
                 the previous data and other writes wait",
                now.saturating_duration_since(running.started_at).as_secs()
            );
        }
    }

    pub(crate) fn on_done(&mut self, store: &Store, now: Instant) {
        if let Some(RunningCommand { started_at, logged_at }) = self.0.take()
            && logged_at > started_at
        {
            let took = now.saturating_duration_since(started_at);
            log::info!("entry {} finished after {} s", store.applied(), took.as_secs());
        }
    }
}
