//! Logs the progress of a long-running command that the store applies in parts.

use std::time::{Duration, Instant};

use solder_core::store::Store;

/// The time between two messages.
const TELL_EVERY: Duration = Duration::from_secs(3);

/// Tracks the partly applied command, if there is one.
#[derive(Default)]
pub(crate) struct Parts(Option<UnderWay>);

struct UnderWay {
    since: Instant,
    told_at: Instant,
}

impl Parts {
    /// When that command began.
    pub(crate) fn since(&self) -> Option<Instant> {
        self.0.as_ref().map(|under_way| under_way.since)
    }

    pub(super) fn paused(&mut self, store: &Store, now: Instant) {
        let under_way = self.0.get_or_insert(UnderWay { since: now, told_at: now });
        if now.saturating_duration_since(under_way.told_at) < TELL_EVERY {
            return;
        }
        under_way.told_at = now;
        if let Some((entry, changes)) = store.unfinished() {
            log::info!(
                "entry {entry} changes many keys: {changes} are done after {} s; until all are, readers see the data as it was \
                 before, and other writes wait",
                now.saturating_duration_since(under_way.since).as_secs()
            );
        }
    }

    pub(crate) fn done(&mut self, store: &Store, now: Instant) {
        if let Some(UnderWay { since, told_at }) = self.0.take()
            && told_at > since
        {
            let took = now.saturating_duration_since(since);
            log::info!("entry {} is done, after {} s", store.applied(), took.as_secs());
        }
    }
}
