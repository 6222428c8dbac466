//! Reads key ranges from the store with bounded memory.
//!
//! A range can be larger than the board's memory, so it is read in *slices*, with one query to the
//! store thread for each. Between slices, a *pin* keeps compaction from removing the revision that
//! is being read.
//!
//! Many clients can read at once, so a large slice also needs a *share*: a reservation in the
//! memory budget for responses. The size of a slice is known only after reading it. Every read in
//! this file therefore has three steps:
//!
//! 1. Read the slice. If it exceeds `unreserved_limit`, keep only its size.
//! 2. Wait for a share of that size.
//! 3. If the slice was discarded, read it again without a limit.
//!
//! For example, 2 KiB needs no share. 50 KiB is kept during the wait (an *eager* read), unless the
//! member is busy. A value of 1 MiB is copied only in step 3, so it uses no memory until then.
//!
//! A small key that was read recently needs no query (see `hot_keys`).

use std::rc::Rc;
use std::time::{Duration, Instant};

use solder_base::budget::{Budget, BudgetPermit};
use solder_base::signal::within;
use solder_base::types::{Error, KeyRange, KeyRev, RangeAt, RangeRequest, Revision, SortTarget};
use solder_engine::storage::pins::HistoryPin;
use solder_engine::storage::store_worker::StoreWorker;
#[cfg(feature = "grpc")]
use solder_mvcc::store::RangeTotals;
use solder_mvcc::store::{
    RangeCursor, RangeSlice, ReadError, RecordRef, RevRecord, SliceLimits, Store,
};

use super::hot_keys::{HotKeyRead, read_hot_key};
use crate::handle::EngineHandle;

/// The size of a slice: small enough that applying never waits long for it, and that a thousand of
/// them fit in memory.
pub(super) const SLICE_LIMITS: SliceLimits = SliceLimits { rows: 1000, bytes: 64 << 10 };

/// A slice up to this size needs no share, so typical responses never wait behind large ones.
const UNRESERVED_BYTES: u64 = 8 << 10;

/// The memory that a response needs in addition to its slice, for one chunk of JSON output.
const CHUNK_BYTES: u64 = 128 << 10;

/// A slice above this size contains a value that is too large to hold in memory without a share.
const EAGER_BYTES_MAX: u64 = 2 * SLICE_LIMITS.bytes;

/// Only this many reads at a time may return a slice before they have a share for it.
const EAGER_READS_MAX: usize = 16;

/// The timeout for getting a share.
const RESERVE_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum size of a range that is collected in memory. It is needed because any client can
/// write under the prefixes that this board's agents read.
const COLLECTED_BYTES_MAX: u64 = 8 << 20;

/// The most that the ranges of a transaction may return in one query: as much as one large value.
const BATCH_BYTES_MAX: u64 = 1 << 20;

/// Builds a cursor, and so decides whether Solder's internal keys are included.
pub(super) type CursorBuilder = fn(RangeAt) -> Result<RangeCursor, Error>;

/// A range that is being read, in slices of about 64 KiB. A large value makes its slice larger.
pub struct RangeReader {
    engine: Rc<EngineHandle>,
    range: RangeAt,
    revision: Revision,
    /// The first slice, until `next` returns it.
    first: Option<RangeSlice>,
    /// `None` after the last slice, after an error, or if a `next` future was dropped.
    remaining: Option<Box<PinnedRangeCursor>>,
    /// Keeps the pin after the last of several slices, so that the range can be read again while
    /// the reader exists.
    _pin: Option<HistoryPin>,
    /// The memory share for the most recent slice, if that slice is large.
    share: Option<BudgetPermit>,
}

/// The part that is still to be read. It is boxed, because it is large and most reads have none.
struct PinnedRangeCursor {
    cursor: RangeCursor,
    pin: HistoryPin,
}

/// The result of reading a slice.
struct SliceRead<T> {
    bytes: u64,
    /// `None` if the slice is too large to hold without a share. It must then be read again.
    data: Option<T>,
}

/// The first slice, as it comes from the store. It is boxed, because each nested future would copy
/// it.
struct FirstSlice {
    range: RangeAt,
    revision: Revision,
    slice: RangeSlice,
    remaining: Option<Box<PinnedRangeCursor>>,
}

impl SliceRead<Box<FirstSlice>> {
    /// The only slice of a read from the cache of hot keys.
    fn cached(range: RangeAt, slice: RangeSlice) -> Self {
        let bytes = slice.rows.iter().map(|row| row.weight_bytes()).sum();
        let first = FirstSlice { revision: range.at.main, range, slice, remaining: None };
        SliceRead { bytes, data: Some(Box::new(first)) }
    }
}

impl RangeReader {
    /// Reads the first slice. A `serializable` read uses the local store without asking Raft.
    pub async fn begin(
        engine: &Rc<EngineHandle>,
        request: RangeRequest,
        serializable: bool,
        build_cursor: CursorBuilder,
    ) -> Result<RangeReader, Error> {
        let started_at = Instant::now();
        let cached = read_hot_key(engine, &request, serializable, build_cursor).await;

        // The request is copied because it may be read twice. That is cheap: a range is two
        // reference counts.
        let first_slice_query = |bytes_max: u64| {
            let request = request.clone();
            move |store_worker: &mut StoreWorker| {
                let range = store_worker.store().range_at(&request)?;
                read_first(store_worker, range, build_cursor, bytes_max)
            }
        };

        let query = || first_slice_query(unreserved_limit(engine));
        let initial = match cached {
            Ok(HotKeyRead::Hit { range, slice }) => {
                engine.with_engine(|engine| engine.counters().cached_reads += 1);
                Ok(SliceRead::cached(range, slice))
            }
            Ok(HotKeyRead::Miss { needs_raft: true }) => engine.query_linearizable(query()).await,
            Ok(HotKeyRead::Miss { needs_raft: false }) => engine.query(query()).await,
            Err(error) => Err(error),
        };
        log_if_slow(engine, started_at, &request.range);

        // A second read need not ask Raft again, because a linearizable first read has already
        // waited for the store to catch up.
        let reread = async || engine.query(first_slice_query(u64::MAX)).await;
        RangeReader::new(engine, initial?, reread).await
    }

    /// Performs steps 2 and 3 for the first slice. `reread` reads it again, however large it is.
    async fn new(
        engine: &Rc<EngineHandle>,
        mut initial: SliceRead<Box<FirstSlice>>,
        reread: impl AsyncFnOnce() -> Result<SliceRead<Box<FirstSlice>>, Error>,
    ) -> Result<RangeReader, Error> {
        let share = reserve_response(engine, initial.bytes).await?;
        if initial.data.is_none() {
            initial = reread().await?;
        }

        let FirstSlice { range, revision, slice, remaining } =
            *initial.data.expect("any size was allowed");
        Ok(RangeReader {
            engine: engine.clone(),
            range,
            revision,
            first: Some(slice),
            remaining,
            _pin: None,
            share,
        })
    }

    /// The store's newest revision when the read began, for the response header.
    pub fn revision(&self) -> Revision {
        self.revision
    }

    /// Takes the most recent slice's memory share, for a response that still holds part of the
    /// slice after the reader is dropped.
    pub fn take_share(&mut self) -> Option<BudgetPermit> {
        self.share.take()
    }

    /// Returns the next slice. The last slice has an `end`, and every other slice has rows. Drop
    /// the previous slice and its share before calling this.
    ///
    /// Fails with `Timeout` if the reader was idle for so long that its pin expired. Fails with
    /// `TooManyRequests` if other large responses hold the memory for too long. The reader is
    /// unusable after an error, after the last slice, or after a call whose future was dropped.
    pub async fn next(&mut self) -> Result<RangeSlice, Error> {
        loop {
            let slice = self.read_slice().await?;
            if !slice.rows.is_empty() || slice.end.is_some() {
                return Ok(slice);
            }
        }
    }

    /// A slice has no rows if the store has spent it on counting, sorting or skipping keys.
    async fn read_slice(&mut self) -> Result<RangeSlice, Error> {
        if let Some(slice) = self.first.take() {
            return Ok(slice);
        }
        self.share = None;

        // Return an error, so that the caller cannot mistake a partial result for a complete one.
        let remaining = self.remaining.take().ok_or(Error::Timeout)?;

        let (mut result, mut remaining) =
            self.scan(remaining, unreserved_limit(&self.engine)).await?;
        self.share = reserve_response(&self.engine, result.bytes).await?;
        if result.data.is_none() {
            (result, remaining) = self.scan(remaining, u64::MAX).await?;
        }

        let slice = result.data.expect("any size was allowed");
        if slice.end.is_some() {
            self._pin = Some(remaining.pin);
        } else {
            self.remaining = Some(remaining);
        }
        Ok(slice)
    }

    async fn scan(
        &self,
        remaining: Box<PinnedRangeCursor>,
        bytes_max: u64,
    ) -> Result<(SliceRead<RangeSlice>, Box<PinnedRangeCursor>), Error> {
        self.engine.scan(move |store_worker| read_next(store_worker, remaining, bytes_max)).await
    }

    /// Reads all remaining slices, and collects what `select` returns for their rows.
    pub async fn filter_map<T, C: Default + Extend<T>>(
        mut self,
        select: impl Fn(RecordRef<'_>) -> Option<T>,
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

    /// Reads all remaining slices, and collects the rows with matching keys. Fails with
    /// `RequestTooLarge` if they exceed `COLLECTED_BYTES_MAX`.
    pub async fn collect_matching(
        mut self,
        matches: impl Fn(&[u8]) -> bool,
    ) -> Result<Vec<RevRecord>, Error> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        loop {
            let slice = self.next().await?;
            let matching = || slice.rows.iter().filter(|row| matches(row.key));

            // Check the size before copying the rows.
            bytes += matching().map(|row| row.weight_bytes()).sum::<u64>();
            if bytes > COLLECTED_BYTES_MAX {
                log::warn!(
                    "the keys starting at {:?} exceed this board's limit of {} MiB for one read. \
                     Delete the keys that you do not need",
                    self.range.request.range.key,
                    COLLECTED_BYTES_MAX >> 20
                );
                return Err(Error::RequestTooLarge);
            }

            rows.extend(matching().map(RevRecord::from));
            if slice.end.is_some() {
                return Ok(rows);
            }
        }
    }
}

/// For an encoding that needs the size of the rows first, and so reads a large range twice.
#[cfg(feature = "grpc")]
impl RangeReader {
    /// Like the first call of `next`, but may return no rows. It leaves the sorting of a range
    /// without a limit to `measure_rest`, which sorts and measures in one walk.
    pub async fn first_slice(&mut self) -> Result<RangeSlice, Error> {
        let has_limit = self.range.request.rows_max().is_some();
        if has_limit { self.next().await } else { self.read_slice().await }
    }

    /// Returns the size of the rows after `first_slice`, which must not have been the last slice.
    /// Call `rewind` to read the rows.
    pub async fn measure_rest(
        &mut self,
        row_size: fn(RecordRef<'_>) -> usize,
    ) -> Result<(u64, RangeTotals), Error> {
        let mut remaining = self.remaining.take().ok_or(Error::Timeout)?;
        remaining.cursor.start_measuring(row_size);

        loop {
            let result;
            (result, remaining) = self.scan(remaining, u64::MAX).await?;
            if let Some(totals) = result.data.and_then(|slice| slice.end) {
                let bytes = remaining.cursor.finish_measuring();
                self.remaining = Some(remaining);
                return Ok((bytes, totals));
            }
        }
    }

    /// Frees the sorted rows of a measured range, but keeps its revision pinned.
    pub fn suspend(&mut self) {
        if let Some(remaining) = self.remaining.take() {
            self._pin = Some(remaining.pin);
        }
    }

    /// Returns to the first row, after the range was read or measured to its end.
    pub async fn rewind(&mut self) -> Result<(), Error> {
        // Measuring has already rewound the cursor, if there is one.
        if self.remaining.is_none() {
            *self = range_at(&self.engine, self.range.clone()).await?;
        }
        Ok(())
    }
}

/// The largest slice that a read may return before it has a share. Returning the slice immediately
/// saves a second read, but under load hundreds of slices would sit in memory while they wait for
/// their shares.
fn unreserved_limit(engine: &EngineHandle) -> u64 {
    let is_busy =
        engine.budgets.queries.used() >= EAGER_READS_MAX || engine.budgets.responses.has_waiters();
    if is_busy { UNRESERVED_BYTES } else { EAGER_BYTES_MAX }
}

/// Reserves memory for a response of this size. Returns `None` if the response is too small to
/// count.
async fn reserve_response(
    engine: &EngineHandle,
    bytes: u64,
) -> Result<Option<BudgetPermit>, Error> {
    if bytes <= UNRESERVED_BYTES {
        return Ok(None);
    }

    let share = reserve(&engine.budgets.responses, bytes + CHUNK_BYTES).await?;
    Ok(Some(share))
}

/// Waits for a share of a budget, for at most `RESERVE_TIMEOUT`.
pub(super) async fn reserve(budget: &Rc<Budget>, bytes: u64) -> Result<BudgetPermit, Error> {
    let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
    within(RESERVE_TIMEOUT, budget.acquire(bytes)).await.ok_or(Error::TooManyRequests)
}

/// Reads the first slice, and pins the revision if more slices follow.
fn read_first(
    store_worker: &mut StoreWorker,
    range: RangeAt,
    build_cursor: CursorBuilder,
    bytes_max: u64,
) -> Result<SliceRead<Box<FirstSlice>>, ReadError> {
    let mut cursor = build_cursor(range.clone())?;
    let revision = store_worker.store().revision();
    let (bytes, slice) = store_worker.store().range_within(&mut cursor, SLICE_LIMITS, bytes_max)?;
    let Some(slice) = slice else { return Ok(SliceRead { bytes, data: None }) };

    let remaining = if slice.end.is_some() {
        None
    } else {
        let pin = store_worker.pin(revision_to_pin(cursor.at()));
        Some(Box::new(PinnedRangeCursor { cursor, pin }))
    };

    let first = Box::new(FirstSlice { range, revision, slice, remaining });
    Ok(SliceRead { bytes, data: Some(first) })
}

/// Reads the next slice. If it exceeds `bytes_max`, the cursor does not advance, so the slice can
/// be read again.
fn read_next(
    store_worker: &mut StoreWorker,
    mut remaining: Box<PinnedRangeCursor>,
    bytes_max: u64,
) -> Result<(SliceRead<RangeSlice>, Box<PinnedRangeCursor>), ReadError> {
    store_worker.touch(&remaining.pin)?;

    let mut cursor = remaining.cursor.clone();
    let (bytes, slice) = store_worker.store().range_within(&mut cursor, SLICE_LIMITS, bytes_max)?;
    if slice.is_some() {
        remaining.cursor = cursor;
    }
    Ok((SliceRead { bytes, data: slice }, remaining))
}

/// Reads each range in one slice. Returns `None` if that is too much work for one query.
fn read_batch(
    store: &Store,
    ranges: Vec<RangeAt>,
    bytes_max: u64,
) -> Result<Option<SliceRead<Vec<RangeSlice>>>, ReadError> {
    // A sort by value may read far more bytes than it returns.
    if ranges.iter().any(|range| range.request.sort_target == SortTarget::Value) {
        return Ok(None);
    }

    let rows = SLICE_LIMITS.rows / ranges.len().max(1) as u32;
    let limits = SliceLimits { rows, ..SLICE_LIMITS };
    let mut slices = Vec::with_capacity(ranges.len());
    let mut bytes = 0;

    for range in ranges {
        let mut cursor = RangeCursor::for_client(range)?;
        let (slice_bytes, slice) =
            store.range_within(&mut cursor, limits, BATCH_BYTES_MAX - bytes)?;
        let Some(slice) = slice.filter(|slice| slice.end.is_some()) else { return Ok(None) };

        bytes += slice_bytes;
        if bytes <= bytes_max {
            slices.push(slice);
        }
    }
    Ok(Some(SliceRead { bytes, data: (bytes <= bytes_max).then_some(slices) }))
}

/// The revision to pin for a read at `at`, which is a revision (`main`) and a position among its
/// changes. A read in the middle of a transaction sees values that the rest of the transaction
/// replaces, so the previous revision must stay readable.
fn revision_to_pin(at: KeyRev) -> Revision {
    if at == KeyRev::end_of(at.main) { at.main } else { Revision(at.main.0 - 1) }
}

fn log_if_slow(engine: &EngineHandle, started_at: Instant, range: &KeyRange) {
    let now = Instant::now();
    let slow = engine.with_engine(|engine| engine.record_read(now, started_at));
    let Some(suppressed) = slow else { return };

    log::warn!(
        "slow request: range {:?} to {:?} took {} ms to return its first results{suppressed}",
        range.key,
        range.range_end,
        (now - started_at).as_millis()
    );
}

/// Reads a range for the response to a write, such as the keys that a delete has removed. The
/// caller must still hold the write's `Applied`, which pins that history.
pub async fn range_at(engine: &Rc<EngineHandle>, at: RangeAt) -> Result<RangeReader, Error> {
    let first_slice_query = |bytes_max: u64| {
        let at = at.clone();
        move |thread: &mut StoreWorker| read_first(thread, at, RangeCursor::for_client, bytes_max)
    };

    let initial = engine.query(first_slice_query(unreserved_limit(engine))).await?;
    let reread = async || engine.query(first_slice_query(u64::MAX)).await;
    RangeReader::new(engine, initial, reread).await
}

/// Like `range_at`, but reads several small ranges completely, with one query and one share.
/// Returns `None` if they must be read one by one.
pub async fn small_ranges_at(
    engine: &Rc<EngineHandle>,
    ranges: &[&RangeAt],
) -> Result<Option<(Vec<RangeSlice>, Option<BudgetPermit>)>, Error> {
    let read = |bytes_max: u64| {
        let ranges = ranges.iter().copied().cloned().collect();
        engine.query(move |store_worker| read_batch(store_worker.store(), ranges, bytes_max))
    };

    let Some(initial) = read(unreserved_limit(engine)).await? else { return Ok(None) };
    let share = reserve_response(engine, initial.bytes).await?;
    let slices = match initial.data {
        Some(slices) => Some(slices),
        None => read(u64::MAX).await?.and_then(|batch| batch.data),
    };
    Ok(slices.map(|slices| (slices, share)))
}

/// Like `range_at`, but reads one record, such as the previous value of a put. A large record
/// is returned with its memory share.
pub async fn record_at(
    engine: &Rc<EngineHandle>,
    at: KeyRev,
) -> Result<(RevRecord, Option<BudgetPermit>), Error> {
    let read = |bytes_max: u64| {
        engine.query(move |store_worker| {
            let found = store_worker.store().record(at)?;
            let bytes = found.as_ref().map_or(0, RevRecord::weight_bytes);
            let data = if bytes <= bytes_max { Some(found) } else { None };
            Ok(SliceRead { bytes, data })
        })
    };

    let mut result = read(unreserved_limit(engine)).await?;
    let share = reserve_response(engine, result.bytes).await?;
    if result.data.is_none() {
        result = read(u64::MAX).await?;
    }

    // If it is missing, the caller has dropped its `Applied`, or waited too long.
    let record = result.data.flatten().ok_or(Error::Timeout)?;
    Ok((record, share))
}
