//! Reads and watches for components of this board, such as devices and services. They use the
//! board's own store, so they work without a leader.

use solder_base::types::{Error, KeyRange, RangeRequest, Revision};
use solder_engine::{SharedEvent, WatchUpdate};
use solder_mvcc::store::{RecordRef, RevRecord};
use solder_mvcc::watch::WatchRequest;

use crate::Member;

impl Member {
    /// Reads a range from the local store, and returns it with the store's current revision. Fails
    /// with `RequestTooLarge` if the result is too large to hold in memory.
    pub async fn read_local(&self, range: KeyRange) -> Result<(Vec<RevRecord>, Revision), Error> {
        self.read_matching(range, Revision(0), |_| true).await
    }

    /// Returns whether the local store has a key in the range.
    pub async fn has_key_in(&self, range: KeyRange) -> Result<bool, Error> {
        let request = RangeRequest { range, limit: 1, keys_only: true, ..RangeRequest::default() };
        let serializable = true;
        let mut reader = self.range(request, serializable).await?;

        let slice = reader.next().await?;
        Ok(slice.rows.iter().next().is_some())
    }

    /// Passes each key of a visible or hidden range to `visit`, so the range may have any size.
    /// Reads the local store at `revision`, or at the latest revision if that is 0, and returns
    /// which.
    pub async fn scan(
        &self,
        range: KeyRange,
        revision: Revision,
        visit: &mut dyn FnMut(RecordRef<'_>),
    ) -> Result<Revision, Error> {
        let mut reader = self.engine.internal_keys().local_range(range, revision).await?;
        let read_at = if revision == Revision(0) { reader.revision() } else { revision };

        loop {
            let slice = reader.next().await?;
            for record in slice.rows.iter() {
                visit(record);
            }
            if slice.end.is_some() {
                return Ok(read_at);
            }
        }
    }

    /// Like `read_local`, but keeps only matching keys, and reads at `revision` unless that is 0.
    pub async fn read_matching(
        &self,
        range: KeyRange,
        revision: Revision,
        matches: impl Fn(&[u8]) -> bool,
    ) -> Result<(Vec<RevRecord>, Revision), Error> {
        let request = RangeRequest { range, revision, ..RangeRequest::default() };
        let serializable = true;
        let reader = self.range(request, serializable).await?;

        let current_revision = reader.revision();
        let records = reader.collect_matching(matches).await?;
        Ok((records, current_revision))
    }
}

/// The events in a watch message. Returns `None` if the history was compacted while this board was
/// offline. The caller must then read everything again.
pub fn into_events(payload: WatchUpdate) -> Option<Vec<SharedEvent>> {
    match payload {
        WatchUpdate::Progress => Some(Vec::new()),
        WatchUpdate::Fragment(events) | WatchUpdate::Events(events) => Some(events),
        WatchUpdate::Compacted(_) => None,
    }
}

/// A watch request for the changes to `range` after `revision`.
pub fn changes_after(range: KeyRange, revision: Revision) -> WatchRequest {
    WatchRequest { range, start: revision.next(), ..WatchRequest::default() }
}
