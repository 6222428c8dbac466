//! What agents on this board follow: keys as its own store has them, and every later change. It works without a leader.

use crate::{
    member::engine::{
        handle::Member,
        watches::{SharedEvent, WatchNews},
    },
    store::{RangeCursor, RevRecord},
    types::{Error, KeyRange, RangeRequest, Revision},
};

use super::{range::RangeReader, watches::WatchRequest};

/// What an agent holds in memory at once. Any client can write below the prefixes that agents read.
const BYTES_MAX: u64 = 8 << 20;

impl Member {
    /// A range as this board's own store has it, with the newest revision there. Errors: also `RequestTooLarge`.
    pub async fn read_here(&self, range: KeyRange) -> Result<(Vec<RevRecord>, Revision), Error> {
        self.read_matching(range, Revision(0), |_| true).await
    }

    /// Does this member have a key in the range?
    pub async fn has_any(&self, range: KeyRange) -> Result<bool, Error> {
        let request = RangeRequest { range, limit: 1, keys_only: true, ..RangeRequest::default() };
        Ok(self.range(request, true).await?.next().await?.rows.iter().next().is_some())
    }

    /// Like `read_here`, but keeps only matching keys, and reads at `revision` unless that is 0.
    pub async fn read_matching(
        &self,
        range: KeyRange,
        revision: Revision,
        matches: impl Fn(&[u8]) -> bool,
    ) -> Result<(Vec<RevRecord>, Revision), Error> {
        let request = RangeRequest { range: range.clone(), revision, ..RangeRequest::default() };
        collect(self.range(request, true).await?, &range, matches).await
    }

    /// Like `read_here`, for keys that are hidden from clients.
    pub(in crate::member) async fn read_hidden(&self, range: KeyRange) -> Result<Vec<RevRecord>, Error> {
        let request = RangeRequest { range: range.clone(), ..RangeRequest::default() };
        let reader = RangeReader::begin(&self.engine, request, true, |at| Ok(RangeCursor::new(at))).await?;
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
                "the keys from {:?} on take more than {} MiB, which this board does not read at once: delete what is not needed",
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

/// What a watch has to tell. `None`: this board was away for longer than history is kept, so everything has to be read again.
pub fn changes_in(news: WatchNews) -> Option<Vec<SharedEvent>> {
    match news {
        WatchNews::Progress => Some(Vec::new()),
        WatchNews::Part(events) | WatchNews::Events(events) => Some(events),
        WatchNews::Compacted(_) => None,
    }
}

/// The changes of a range after this revision.
pub fn changes_after(range: KeyRange, revision: Revision) -> WatchRequest {
    WatchRequest { range, start: revision.next(), ..WatchRequest::default() }
}
