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

/// A pin that was not used for this time expires.
pub(super) const PIN_IDLE_MAX: Duration = Duration::from_secs(60);

/// How often to check for expired pins. Removing history can wait a second.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The pins of this board's readers. Owned by the store worker.
#[derive(Default)]
pub(super) struct Pins {
    pins: BTreeMap<PinId, PinUse>,
}

struct PinUse {
    used_at: Instant,
    /// Shared with the `HistoryPin` while that exists.
    holder: Arc<()>,
}

impl Pins {
    pub(super) fn pin(
        &mut self,
        store: &mut Store,
        revision: Revision,
        now: Instant,
    ) -> HistoryPin {
        let id = store.pin(revision);
        let holder = Arc::new(());
        self.pins.insert(id, PinUse { used_at: now, holder: holder.clone() });
        HistoryPin { id, _holder: holder }
    }

    /// Marks the pin as recently used. Returns false if it has expired.
    pub(super) fn touch(&mut self, id: PinId, now: Instant) -> bool {
        let Some(pin) = self.pins.get_mut(&id) else { return false };
        pin.used_at = now;
        true
    }

    /// Releases the pins that were dropped or have expired.
    pub(super) fn release_unused(&mut self, store: &mut Store, now: Instant) {
        self.pins.retain(|&id, pin| {
            let is_dropped = Arc::strong_count(&pin.holder) == 1;
            let is_unused =
                is_dropped || now.saturating_duration_since(pin.used_at) >= PIN_IDLE_MAX;
            if is_unused {
                store.unpin(id);
            }
            !is_unused
        });
    }

    /// When to call `release_unused` again. Dropping a `HistoryPin` does not wake the store worker.
    pub(super) fn next_check(&self, now: Instant) -> Option<Instant> {
        (!self.pins.is_empty()).then(|| now + CHECK_INTERVAL)
    }
}

/// Keeps history pinned as long as it exists and is used.
pub struct HistoryPin {
    pub(super) id: PinId,
    _holder: Arc<()>,
}
