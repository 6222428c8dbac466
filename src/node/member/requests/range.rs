//! Reads key ranges and hashes from the store in bounded slices.
//!
//! The initial query returns the first slice. If more slices follow, the reader pins the revision.
//!
//! A slice of more than a few KiB needs a share (a reservation) of the memory budget for responses. A slice with a
//! large value is discarded and read again once the share is granted, so large values never sit in memory while they
//! wait.

use std::{
    rc::Rc,
    time::{Duration, Instant},
};

use solder_base::{
    budget::{Budget, Share},
    signal::within,
    types::{Error, KeyRange, KeyRev, RangeAt, RangeRequest, Revision},
};
use solder_core::store::{HashAt, RangeCursor, RangeSlice, ReadError, Record, RevRecord, SliceLimits};

use crate::member::{
    engine::{
        event_loop::Engine,
        handle::{MaintenanceHandle, Member},
    },
    threads::{pins::Pin, store_thread::StoreThread},
};

/// The size of a slice: small enough that applying never waits long for it, and that a thousand of them fit in memory.
const SLICE: SliceLimits = SliceLimits { rows: 1000, bytes: 64 << 10 };

/// A slice up to this size needs no share, so typical responses never wait behind large ones.
const FREE_BYTES: u64 = 8 << 10;

/// The memory that a response needs in addition to its slice, for one chunk of JSON output.
const PIECE_BYTES: u64 = 128 << 10;

/// A slice above this size contains a value that is too large to hold in memory without a share.
const HELD_BYTES: u64 = 2 * SLICE.bytes;

/// Only this many reads at a time may return a slice before they have a share for it.
const EAGER_READS_MAX: usize = 16;

/// The timeout for getting a share. No proxy or client waits longer for a response.
const SHARE_PATIENCE: Duration = Duration::from_secs(60);

/// A range that is being read, in slices of at most 64 KiB.
pub struct RangeReader {
    engine: Rc<Engine>,
    /// Only gRPC reads a range twice.
    #[cfg_attr(not(feature = "grpc"), expect(dead_code))]
    range: RangeAt,
    revision: Revision,
    first: Option<RangeSlice>,
    /// `None` after the last slice, after an error, or if a `next` future was dropped.
    rest: Option<Rest>,
    /// Keeps the pin after the last of several slices, so that the range can be read again while the reader exists.
    _read: Option<Rest>,
    /// The memory share for the most recent slice, if that slice is large.
    share: Option<Share>,
}

/// The part that is still to be read.
struct Rest {
    cursor: RangeCursor,
    pin: Pin,
}

/// The result of reading a slice.
struct Sliced<T> {
    bytes: u64,
    /// `None` if the slice is too large to hold without a share. It must then be read again.
    read: Option<T>,
}

/// The first slice, as it comes from the store.
struct Begun {
    range: RangeAt,
    revision: Revision,
    slice: RangeSlice,
    rest: Option<Rest>,
}

impl RangeReader {
    pub(crate) async fn begin(
        engine: &Rc<Engine>,
        request: RangeRequest,
        serializable: bool,
        cursor: fn(RangeAt) -> Result<RangeCursor, Error>,
    ) -> Result<RangeReader, Error> {
        let asked_at = Instant::now();
        // Copied because it may be read twice. It is cheap: a range is two reference counts.
        let begin = |allowed: u64| {
            let request = request.clone();
            move |store_thread: &mut StoreThread| {
                let at = store_thread.store().range_at(&request)?;
                begin_at(store_thread, at, cursor, allowed)
            }
        };
        let first = begin(allowed_without_share(engine));
        let begun = if serializable { engine.query(first).await } else { engine.query_newest(first).await };
        name_if_slow(engine, asked_at, &request.range);
        // A second read needs no barrier, because the first read has already waited for the store to catch up.
        RangeReader::new(engine, begun?, async || engine.query(begin(u64::MAX)).await).await
    }

    /// `again` reads the first slice once more, however large it is.
    async fn new(
        engine: &Rc<Engine>,
        mut begun: Sliced<Begun>,
        again: impl AsyncFnOnce() -> Result<Sliced<Begun>, Error>,
    ) -> Result<RangeReader, Error> {
        let share = share_for(engine, begun.bytes).await?;
        if begun.read.is_none() {
            begun = again().await?;
        }
        let Begun { range, revision, slice, rest } = begun.read.expect("any size was allowed");
        let engine = engine.clone();
        Ok(RangeReader { engine, range, revision, first: Some(slice), rest, _read: None, share })
    }

    /// The store's newest revision when the read began, for the response header.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// The range and revision being read.
    #[cfg(feature = "grpc")]
    pub fn range(&self) -> &RangeAt {
        &self.range
    }

    /// Takes the most recent slice's memory share, for a response that still holds part of the slice after the reader
    /// is dropped.
    pub fn take_share(&mut self) -> Option<Share> {
        self.share.take()
    }

    /// Returns the next slice. The last slice has an `end`. Drop the previous slice and its share before calling this.
    ///
    /// Fails with `Timeout` if the reader was idle for so long that its pin expired. Fails with `TooManyRequests` if
    /// other large responses hold the memory for too long. The reader is unusable after an error, after the last slice,
    /// or after a call whose future was dropped.
    pub async fn next(&mut self) -> Result<RangeSlice, Error> {
        if let Some(slice) = self.first.take() {
            return Ok(slice);
        }
        self.share = None;
        // Return an error, so that the caller cannot mistake a partial result for a complete one.
        let rest = self.rest.take().ok_or(Error::Timeout)?;
        let go_on = |rest, allowed| self.engine.query(move |store_thread| go_on(store_thread, rest, allowed));
        let (mut sliced, mut rest) = go_on(rest, allowed_without_share(&self.engine)).await?;
        self.share = share_for(&self.engine, sliced.bytes).await?;
        if sliced.read.is_none() {
            (sliced, rest) = go_on(rest, u64::MAX).await?;
        }
        let slice = sliced.read.expect("any size was allowed");
        (self.rest, self._read) = if slice.end.is_none() { (Some(rest), None) } else { (None, Some(rest)) };
        Ok(slice)
    }

    /// Reads all remaining slices, and collects what `select` returns for their rows.
    pub async fn filter_map<T, C: Default + Extend<T>>(
        mut self,
        select: impl Fn(Record<'_>) -> Option<T>,
    ) -> Result<C, Error> {
        let mut selected = C::default();
        loop {
            let slice = self.next().await?;
            selected.extend(slice.rows.iter().filter_map(&select));
            if slice.end.is_some() {
                return Ok(selected);
            }
        }
    }
}

/// The largest slice that a read may return before it has a share. Returning the slice immediately saves a second read,
/// but under load hundreds of slices would sit in memory while they wait for their shares.
fn allowed_without_share(engine: &Engine) -> u64 {
    let is_busy = engine.queries.used() >= EAGER_READS_MAX || engine.answers.is_wanted();
    if is_busy { FREE_BYTES } else { HELD_BYTES }
}

/// Reserves memory for a response of this size. Returns `None` if the response is too small to count.
async fn share_for(engine: &Engine, bytes: u64) -> Result<Option<Share>, Error> {
    if bytes <= FREE_BYTES {
        return Ok(None);
    }
    share_of(&engine.answers, bytes + PIECE_BYTES).await.map(Some)
}

/// Waits for a share of a budget, for at most `SHARE_PATIENCE`.
pub(super) async fn share_of(budget: &Rc<Budget>, bytes: u64) -> Result<Share, Error> {
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    within(SHARE_PATIENCE, budget.share(bytes)).await.ok_or(Error::TooManyRequests)
}

fn bytes_of(slice: &RangeSlice) -> u64 {
    slice.rows.iter().map(|row| row.weight_bytes()).sum()
}

fn begin_at(
    store_thread: &mut StoreThread,
    range: RangeAt,
    cursor: fn(RangeAt) -> Result<RangeCursor, Error>,
    allowed: u64,
) -> Result<Sliced<Begun>, ReadError> {
    let mut cursor = cursor(range.clone())?;
    let revision = store_thread.store().revision();
    let slice = store_thread.store().range(&mut cursor, SLICE)?;
    let bytes = bytes_of(&slice);
    if bytes > allowed {
        return Ok(Sliced { bytes, read: None });
    }
    let rest = slice.end.is_none().then(|| {
        let pin = store_thread.pin(pinned_for(cursor.at()));
        Rest { cursor, pin }
    });
    Ok(Sliced { bytes, read: Some(Begun { range, revision, slice, rest }) })
}

fn go_on(
    store_thread: &mut StoreThread,
    mut rest: Rest,
    allowed: u64,
) -> Result<(Sliced<RangeSlice>, Rest), ReadError> {
    store_thread.touch(&rest.pin)?;
    let mut cursor = rest.cursor.clone();
    let slice = store_thread.store().range(&mut cursor, SLICE)?;
    let bytes = bytes_of(&slice);
    if bytes > allowed {
        return Ok((Sliced { bytes, read: None }, rest));
    }
    rest.cursor = cursor;
    Ok((Sliced { bytes, read: Some(slice) }, rest))
}

/// The revision to pin for a read at `at`. A read in the middle of a revision sees values that later changes in that
/// revision replace, so the previous revision must stay readable.
fn pinned_for(at: KeyRev) -> Revision {
    if at == KeyRev::end_of(at.main) { at.main } else { Revision(at.main.0 - 1) }
}

fn name_if_slow(engine: &Engine, asked_at: Instant, range: &KeyRange) {
    let took = asked_at.elapsed();
    if let Some(left_out) = engine.look(|core| core.is_to_be_named(took)) {
        log::warn!(
            "slow request: range {:?} to {:?} took {} ms to its first slice{left_out}",
            range.key,
            range.range_end,
            took.as_millis()
        );
    }
}

impl Member {
    /// Reads a range that an outcome refers to. Call it while the `Applied` exists.
    pub async fn range_at(&self, at: RangeAt) -> Result<RangeReader, Error> {
        let begin = |allowed: u64| {
            let at = at.clone();
            move |store_thread: &mut StoreThread| begin_at(store_thread, at, RangeCursor::of_client, allowed)
        };
        let begun = self.engine.query(begin(allowed_without_share(&self.engine))).await?;
        RangeReader::new(&self.engine, begun, async || self.engine.query(begin(u64::MAX)).await).await
    }

    /// Reads the record at exactly `at`, which an outcome refers to. A large record is returned with its memory share.
    /// Call it while the `Applied` exists.
    pub async fn record(&self, at: KeyRev) -> Result<(RevRecord, Option<Share>), Error> {
        let read = |allowed: u64| {
            self.engine.query(move |store_thread| {
                let found = store_thread.store().record(at)?;
                let bytes = found.as_ref().map_or(0, RevRecord::weight_bytes);
                Ok(Sliced { bytes, read: (bytes <= allowed).then_some(found) })
            })
        };
        let mut sliced = read(allowed_without_share(&self.engine)).await?;
        let share = share_for(&self.engine, sliced.bytes).await?;
        if sliced.read.is_none() {
            sliced = read(u64::MAX).await?;
        }
        // If it is missing, the caller has dropped its `Applied`, or waited too long.
        sliced.read.flatten().map(|found| (found, share)).ok_or(Error::Timeout)
    }
}

impl MaintenanceHandle<'_> {
    /// The hash of all keys at `revision`, or at the current revision if it is 0. The revision is pinned and read in
    /// slices.
    pub async fn hash_kv(self, revision: Revision) -> Result<HashAt, Error> {
        let begin = self.engine.query_newest(move |store_thread| {
            let cursor = store_thread.store().hash_at(revision)?;
            let pin = store_thread.pin(cursor.pinned());
            Ok((cursor, pin))
        });
        let (mut cursor, mut pin) = begin.await?;
        loop {
            let go_on = self.engine.query(move |store_thread| {
                store_thread.touch(&pin)?;
                let hash = store_thread.store().hash(&mut cursor, SLICE)?;
                Ok((cursor, pin, hash))
            });
            let hash;
            (cursor, pin, hash) = go_on.await?;
            if let Some(hash) = hash {
                return Ok(hash);
            }
        }
    }
}
