//! Logs the progress of a long-running command that the store applies in parts.

use std::time::{Duration, Instant};

use solder_base::logging::RateLimit;
use solder_core::store::Store;

/// The time between two messages.
const LOG_INTERVAL: Duration = Duration::from_secs(3);

/// Tracks the partly applied command, if there is one.
#[derive(Default)]
pub(crate) struct LongCommandLog(Option<RunningCommand>);

struct RunningCommand {
    started_at: Instant,
    messages: RateLimit,
    was_logged: bool,
}

impl LongCommandLog {
    /// When that command began.
    pub(crate) fn started_at(&self) -> Option<Instant> {
        self.0.as_ref().map(|running| running.started_at)
    }

    pub(super) fn on_paused(&mut self, store: &Store, now: Instant) {
        let running = self.0.get_or_insert_with(|| RunningCommand {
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
                "entry {entry} changes many keys: {changes} done after {} s. Until it finishes, reads return \
                 the previous data and other writes wait",
                now.saturating_duration_since(running.started_at).as_secs()
            );
        }
    }

    pub(crate) fn on_done(&mut self, store: &Store, now: Instant) {
        if let Some(RunningCommand { started_at, was_logged: true, .. }) = self.0.take() {
            let took = now.saturating_duration_since(started_at);
            log::info!("entry {} finished after {} s", store.applied(), took.as_secs());
        }
    }
}
