//! Local reads and watches for the agents on this board. They use the board's own store, so they
//! work without a leader.

use solder_base::types::{Error, KeyRange, RangeRequest, Revision};
use solder_core::store::{RangeCursor, RevRecord};

use super::range::RangeReader;
use super::watches::WatchRequest;
use crate::member::engine::handle::Member;
use crate::member::engine::watches::{SharedEvent, WatchUpdate};

/// The maximum size of one read. It is needed because any client can write under the prefixes that
/// agents read.
const BYTES_MAX: u64 = 8 << 20;

impl Member {
    /// Reads a range from the local store, and returns it with the store's current revision. Fails
    /// with `RequestTooLarge` if the result exceeds `BYTES_MAX`.
    pub async fn read_local(&self, range: KeyRange) -> Result<(Vec<RevRecord>, Revision), Error> {
        self.read_matching(range, Revision(0), |_| true).await
    }

    /// Does this member have a key in the range?
    pub async fn has_key_in(&self, range: KeyRange) -> Result<bool, Error> {
        let request = RangeRequest { range, limit: 1, keys_only: true, ..RangeRequest::default() };
        Ok(self.range(request, true).await?.next().await?.rows.iter().next().is_some())
    }

    /// Like `read_local`, but keeps only matching keys, and reads at `revision` unless that is 0.
    pub async fn read_matching(
        &self,
        range: KeyRange,
        revision: Revision,
        matches: impl Fn(&[u8]) -> bool,
    ) -> Result<(Vec<RevRecord>, Revision), Error> {
        let request = RangeRequest { range: range.clone(), revision, ..RangeRequest::default() };
        collect(self.range(request, true).await?, &range, matches).await
    }

    /// Like `read_local`, for keys that are hidden from clients.
    pub(crate) async fn read_hidden(&self, range: KeyRange) -> Result<Vec<RevRecord>, Error> {
        let request = RangeRequest { range: range.clone(), ..RangeRequest::default() };
        let reader =
            RangeReader::begin(&self.engine, request, true, |at| Ok(RangeCursor::new(at))).await?;
        Ok(collect(reader, &range, |_| true).await?.0)
    }
}

async fn collect(
    mut reader: RangeReader,
    range: &KeyRange,
    matches: impl Fn(&[u8]) -> bool,
) -> Result<(Vec<RevRecord>, Revision), Error> {
    let (mut rows, revision, mut bytes) = (Vec::new(), reader.revision(), 0);
    loop {
        let slice = reader.next().await?;
        let matching = || slice.rows.iter().filter(|row| matches(row.key));
        bytes += matching().map(|row| row.weight_bytes()).sum::<u64>();
        if bytes > BYTES_MAX {
            log::warn!(
                "the keys starting at {:?} exceed this board's limit of {} MiB for one read. Delete the keys \
                 that you do not need",
                range.key,
                BYTES_MAX >> 20
            );
            return Err(Error::RequestTooLarge);
        }
        rows.extend(matching().map(RevRecord::from));
        if slice.end.is_some() {
            return Ok((rows, revision));
        }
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
