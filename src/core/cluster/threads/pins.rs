//! Pins keep history readable for long reads: compaction removes nothing that a pin needs.
//!
//! A pin is released when its `HistoryPin` is dropped, and expires after `PIN_IDLE_MAX` without
//! use. Expiry prevents a stalled reader from holding on to disk space. That reader's next request
//! fails, so a result is never silently incomplete.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use solder_base::types::Revision;
use solder_mvcc::store::{PinId, Store};

use super::mailbox::Mailbox;
use super::store_thread::StoreJob;

/// A pin that was not used for this time expires.
pub(super) const PIN_IDLE_MAX: Duration = Duration::from_secs(60);

/// How often to check for expired pins. Removing history can wait a second.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The pins of this board's readers. Owned by the store thread.
#[derive(Default)]
pub(super) struct Pins {
    used_at: BTreeMap<PinId, Instant>,
}

impl Pins {
    pub(crate) fn pin(
        &mut self,
        store: &mut Store,
        revision: Revision,
        mailbox: &Arc<Mailbox<StoreJob>>,
    ) -> HistoryPin {
        let id = store.pin(revision);
        self.used_at.insert(id, Instant::now());
        HistoryPin { id, mailbox: mailbox.clone() }
    }

    pub(super) fn unpin(&mut self, store: &mut Store, id: PinId) {
        self.used_at.remove(&id);
        store.unpin(id);
    }

    /// Marks the pin as recently used. Returns false if it has expired.
    pub(crate) fn touch(&mut self, id: PinId, now: Instant) -> bool {
        let Some(used_at) = self.used_at.get_mut(&id) else { return false };
        *used_at = now;
        true
    }

    /// Removes expired pins, and returns the time of the next check. Checks are frequent because
    /// dropping a `HistoryPin` does not wake the store thread.
    pub(super) fn expire(&mut self, store: &mut Store, now: Instant) -> Option<Instant> {
        self.used_at.retain(|&id, used_at| {
            let is_expired = now.saturating_duration_since(*used_at) >= PIN_IDLE_MAX;
            if is_expired {
                store.unpin(id);
            }
            !is_expired
        });

        if self.used_at.is_empty() { None } else { Some(now + CHECK_INTERVAL) }
    }
}

/// Keeps history pinned as long as it exists and is used.
pub(crate) struct HistoryPin {
    pub(super) id: PinId,
    mailbox: Arc<Mailbox<StoreJob>>,
}

impl Drop for HistoryPin {
    fn drop(&mut self) {
        self.mailbox.send_without_wake(StoreJob::Unpin(self.id));
    }
}
