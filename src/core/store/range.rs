//! etcd's range reads, executed in bounded slices.
//!
//! A range is read at a fixed position in history, so concurrent writes and compactions do not affect it. A slow reader
//! must pin its revision, or it gets `Compacted` once GC reaches that revision. A cursor tracks the progress, and
//! at most one slice of rows is in memory.
//!
//! A single key needs one lookup. A range in ascending or descending key order needs one walk, which collects rows up
//! to the limit and then only counts keys. Other sort orders are implemented in `sorted`.

use std::cell::RefMut;

use solder_base::types::{
    Error, KeyRange, KeyRev, RangeAt, RangeEnd, RangeRequest, Seen, SortOrder, SortTarget,
};

use super::{
    ReadError, Record, Records, RevRecord, Store, StoreError, check_range, format,
    hot::{Block, Filling},
    learned::Learned,
    sorted::Sorted,
    tally::Tally,
    view::{Found, View},
    walk::{self, Bounds, Walk},
};

/// The size limits of one slice. A slice always makes progress by at least one row, however large that row is.
#[derive(Clone, Copy, Debug)]
pub struct SliceLimits {
    /// The maximum number of keys or records to examine.
    pub rows: u32,
    /// The maximum bytes to return, or to buffer for a later slice.
    pub bytes: u64,
}

/// The progress of a range read.
#[derive(Clone)]
pub struct RangeCursor {
    range: RangeAt,
    totals: RangeDone,
    order: Order,
    /// The second part of a range that the private keys split in two. It is read after the first part.
    second: Option<KeyRange>,
}

#[derive(Clone)]
enum Order {
    /// A single key, which needs no walk.
    Single,
    Count(Bounds),
    Ascending(Bounds, u64),
    Descending(Bounds, u64),
    Sorted(Box<Sorted>),
}

pub struct RangeSlice {
    pub rows: Records,
    /// Set with the last slice.
    pub end: Option<RangeDone>,
}

/// Totals of a range, known once it was read to its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeDone {
    /// The number of keys in the range, ignoring the limit and filters.
    pub count: u64,
    /// The range has more rows than the limit.
    pub more: bool,
}

impl RangeCursor {
    pub fn new(range: RangeAt) -> RangeCursor {
        RangeCursor::of_parts(range, None)
    }

    /// Creates a cursor for a client's read. It skips the private keys as if they did not exist.
    ///
    /// Errors: `PrivateKeys` if the range has only private keys.
    pub fn of_client(mut range: RangeAt) -> Result<RangeCursor, Error> {
        let is_down =
            range.request.sort_order == SortOrder::Descend && range.request.sort_target == SortTarget::Key;
        let second = match range.request.range.seen()? {
            Seen::Whole => None,
            Seen::Part(part) => {
                range.request.range = part;
                None
            }
            Seen::Parts(low, high) => {
                let (first, second) = if is_down { (high, low) } else { (low, high) };
                range.request.range = first;
                Some(second)
            }
        };
        Ok(RangeCursor::of_parts(range, second))
    }

    fn of_parts(range: RangeAt, second: Option<KeyRange>) -> RangeCursor {
        let request = &range.request;
        let bounds = || Bounds::of(&request.range);
        let order = match (request.sort_order, request.sort_target) {
            _ if request.count_only => Order::Count(bounds()),
            (_, SortTarget::Key) if request.range.end() == RangeEnd::Single => Order::Single,
            (SortOrder::None | SortOrder::Ascend, SortTarget::Key) => Order::Ascending(bounds(), 0),
            (SortOrder::Descend, SortTarget::Key) => Order::Descending(bounds(), 0),
            // Each sorting pass covers both parts of the range.
            _ => {
                let order = Order::Sorted(Box::new(Sorted::new(request, second)));
                return RangeCursor { range, totals: RangeDone::default(), order, second: None };
            }
        };
        RangeCursor { range, totals: RangeDone::default(), order, second }
    }

    /// The position in history that this cursor reads. The caller should pin its revision.
    pub fn at(&self) -> KeyRev {
        self.range.at
    }
}

impl Order {
    /// Continues with another part of the range.
    fn begin(&mut self, range: &KeyRange) {
        match self {
            Order::Count(bounds) | Order::Ascending(bounds, _) | Order::Descending(bounds, _) => {
                *bounds = Bounds::of(range);
            }
            Order::Single | Order::Sorted(_) => {
                unreachable!("one key has one part, and what is sorted is sorted as a whole")
            }
        }
    }
}

/// Returns whether a row passes the request's revision filters.
pub(super) fn passes_filters(request: &RangeRequest, found: &Found) -> bool {
    let (create, modified) = (found.version.create, found.rev.main);
    (request.min_mod_revision.0 == 0 || modified >= request.min_mod_revision)
        && (request.max_mod_revision.0 == 0 || modified <= request.max_mod_revision)
        && (request.min_create_revision.0 == 0 || create >= request.min_create_revision)
        && (request.max_create_revision.0 == 0 || create <= request.max_create_revision)
}

impl Store {
    /// Validates a request and resolves the position in history that it reads. A revision of 0 or less means the
    /// current revision.
    pub fn range_at(&self, request: &RangeRequest) -> Result<RangeAt, Error> {
        self.check_ready()?;
        check_range(request)?;
        let revision = self.resolve_revision(request.revision)?;
        Ok(RangeAt { request: request.clone(), at: KeyRev::end_of(revision) })
    }

    /// The next slice of a range.
    ///
    /// Errors: `Compacted` if the revision was not pinned and has been removed meanwhile; `NotReady`, like all reads.
    pub fn range(&self, cursor: &mut RangeCursor, limits: SliceLimits) -> Result<RangeSlice, ReadError> {
        self.check_removed(cursor.range.at.main)?;
        let snapshot = self.base()?;
        let view = self.view(&*snapshot);
        let RangeCursor { range: RangeAt { request, at }, totals, order, second } = cursor;
        let is_newest = at.main >= self.revision() && at.sub == u32::MAX && self.unfinished.is_none();
        let learned = is_newest.then(|| self.learned.borrow_mut());
        let (rows, bytes, looked) = (Records::default(), 0, 0);
        let mut slice = Slice { view, request, at: *at, limits, totals, learned, rows, bytes, looked };
        let mut ended = slice.go_on(order)?;
        if ended && let Some(second) = second.take() {
            order.begin(&second);
            ended = slice.go_on(order)?;
        }
        let end = ended.then_some(*slice.totals);
        Ok(RangeSlice { rows: slice.rows, end })
    }

    /// Returns the version of a key at position `at`, or `None` if the key does not exist there.
    pub fn get(&self, key: &[u8], at: KeyRev) -> Result<Option<RevRecord>, ReadError> {
        self.check_not_compacted(at.main)?;
        self.get_kept(key, at)
    }

    /// Like `get`, but for a reader that has pinned the revision. It works even if the revision has since been
    /// compacted.
    ///
    /// Errors: `Compacted` if the revision was not pinned and has been removed.
    pub fn get_kept(&self, key: &[u8], at: KeyRev) -> Result<Option<RevRecord>, ReadError> {
        self.check_removed(at.main)?;
        let snapshot = self.base()?;
        let view = self.view(&*snapshot);
        let found = view.live_at(key, at)?;
        Ok(found.map(|found| view.record_of(&found)).transpose()?.map(RevRecord::from))
    }

    /// Returns the record at exactly `rev`, which may be a tombstone. Returns `None` if it was compacted away.
    pub fn record(&self, rev: KeyRev) -> Result<Option<RevRecord>, ReadError> {
        self.check_ready()?;
        Ok(self.view(&*self.base()?).record(rev)?.map(RevRecord::from))
    }
}

/// The part of the key space whose key count a walk can add to the `Tally`. It extends from `from` to the next
/// boundary, or to a new boundary that the walk sets.
struct Stretch {
    from: Vec<u8>,
    /// The next boundary.
    end: Vec<u8>,
    /// `from` is a boundary, so the count up to the next boundary can be cached.
    is_whole: bool,
    /// A boundary is set after this many keys.
    keys_max: u32,
}

impl Stretch {
    fn at(tally: &Tally, bounds: &Bounds) -> Stretch {
        let from = bounds.from().to_vec();
        let end = tally.boundary_after(&from).to_vec();
        let keys_max = if tally.is_known_around(&from) { u32::MAX } else { tally.stride() };
        Stretch { is_whole: tally.is_boundary(&from), from, end, keys_max }
    }

    /// Returns the end of the segment if the walk has reached it at key `prefix`, having counted `count` keys.
    fn stop(&self, prefix: &[u8], count: u32) -> Option<Vec<u8>> {
        match prefix {
            _ if prefix >= &self.end[..] => Some(self.end.clone()),
            _ if count >= self.keys_max => Some(prefix.to_vec()),
            _ => None,
        }
    }

    fn learn(&self, tally: &mut Tally, stop: &[u8], count: u32) {
        let is_split = count >= self.keys_max && stop < &self.end[..];
        if is_split {
            tally.split(stop);
        }
        // `split` may have cleared all boundaries to stay within its memory limit.
        if self.is_whole && (is_split || stop == &self.end[..]) && tally.is_boundary(&self.from) {
            tally.learn(&self.from, count);
        }
    }
}

/// The state for reading one slice of a range.
pub(super) struct Slice<'a> {
    pub(super) view: View<'a>,
    pub(super) request: &'a RangeRequest,
    pub(super) at: KeyRev,
    pub(super) limits: SliceLimits,
    pub(super) totals: &'a mut RangeDone,
    /// The caches. They are only used for reads of the current revision.
    learned: Option<RefMut<'a, Learned>>,
    pub(super) rows: Records,
    pub(super) bytes: u64,
    /// The number of keys examined so far.
    looked: u32,
}

/// Space is reserved for this many rows of a range without a limit.
const EXPECTED_ROWS: u64 = 16;

impl Slice<'_> {
    fn go_on(&mut self, order: &mut Order) -> Result<bool, StoreError> {
        match order {
            Order::Single => self.single(),
            Order::Count(bounds) => self.count(bounds),
            Order::Ascending(bounds, given) => self.ascending(bounds, given),
            Order::Descending(bounds, given) => self.descending(bounds, given),
            Order::Sorted(sorted) => self.sorted(sorted),
        }
    }

    /// Reads a single key. Like the other methods that `go_on` calls, it returns true when the range is finished.
    fn single(&mut self) -> Result<bool, StoreError> {
        let prefix = format::key_prefix(&self.request.range.key);
        let prefix_len = prefix.len();
        let from = format::with_rev(prefix, self.at);
        let found = self.view.newest_from(&from, prefix_len, self.at)?;
        if let Some(found) = found.filter(|found| !found.version.tombstone) {
            self.take(&from[..prefix_len], &found, &mut 0)?;
        }
        Ok(true)
    }

    fn ascending(&mut self, bounds: &mut Bounds, given: &mut u64) -> Result<bool, StoreError> {
        // Only the start of a range is worth caching. A client that reads further reads everything, and only once.
        let keeps = *given == 0 && !self.request.keys_only && !self.request.has_filters();
        while !self.totals.more {
            if bounds.from() >= bounds.until() {
                return Ok(true);
            }
            if !self.has_room() {
                return Ok(false);
            }
            match self.learned.as_ref().and_then(|learned| learned.hot.at(bounds.from())) {
                Some(block) => self.take_block(&block, bounds, given),
                None => self.take_stretch(bounds, given, keeps)?,
            }
        }
        self.count(bounds)
    }

    /// Takes rows from a cached block until the block ends, the request's limit is reached, or the slice is full.
    fn take_block(&mut self, block: &Block, bounds: &mut Bounds, given: &mut u64) {
        let mut end = block.end().min(bounds.until()).to_vec();
        for row in block.between(bounds.from(), bounds.until()) {
            self.looked += 1;
            let found = Found::of(&row);
            if self.admits(&found, given) {
                let answered = if self.request.keys_only { found.without_value(row.key) } else { row };
                self.push(&answered);
            }
            if self.totals.more || !self.has_room() {
                end = format::behind(&format::key_prefix(row.key));
                break;
            }
        }
        bounds.at_boundary(&end);
    }

    /// Reads uncached rows until the next cached block starts, the request's limit is reached, or the slice is full.
    fn take_stretch(&mut self, bounds: &mut Bounds, given: &mut u64, keeps: bool) -> Result<(), StoreError> {
        let start = bounds.from().to_vec();
        let block = self.learned.as_ref().and_then(|learned| learned.hot.next_start(&start));
        let until = block.map_or(bounds.until(), |start| start.min(bounds.until())).to_vec();
        let mut filling = (keeps && self.learned.is_some()).then(|| Filling::from(&start));
        let mut walk = Walk::new(self.view, &bounds.up_to(&until), self.at)?;
        let mut end = start;
        while !self.totals.more && self.has_room() {
            let Some(found) = walk.next()? else {
                bounds.at_boundary(&until);
                end = until;
                break;
            };
            self.looked += 1;
            bounds.after(walk.prefix());
            if self.admits(&found, given) {
                match (&mut filling, &mut self.learned) {
                    (Some(filling), Some(learned)) => {
                        let row = self.view.record_of(&found)?;
                        filling.row(&mut learned.hot, walk.prefix(), &row);
                        self.push(&row);
                    }
                    _ => self.answer(walk.prefix(), &found)?,
                }
                end.clear();
                end.extend_from_slice(bounds.from());
            }
        }
        if let (Some(filling), Some(learned)) = (&mut filling, &mut self.learned) {
            filling.end(&mut learned.hot, &end);
        }
        Ok(())
    }

    fn has_room(&self) -> bool {
        self.looked < self.limits.rows.max(1) && self.bytes < self.limits.bytes.max(1)
    }

    /// Counts the remaining keys without returning them.
    fn count(&mut self, bounds: &mut Bounds) -> Result<bool, StoreError> {
        while bounds.from() < bounds.until() {
            if let Some((end, count)) = self.counted(bounds) {
                self.totals.count += count;
                bounds.at_boundary(&end);
            } else if !self.walk_a_stretch(bounds)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Counts keys from the start of `bounds` using only the caches. Returns the end position and the count. The result
    /// covers either whole segments, or the part of one segment whose rows are cached.
    fn counted(&self, bounds: &Bounds) -> Option<(Vec<u8>, u64)> {
        let Learned { tally, hot, .. } = self.learned.as_deref()?;
        let (from, until) = (bounds.from(), bounds.until());
        if let Some((end, count)) = tally.known(from, until) {
            return Some((end.to_vec(), count));
        }
        if !tally.is_known_around(from) {
            return None;
        }
        let block = hot.at(from)?;
        let end = block.end().min(until).min(tally.boundary_after(from));
        Some((end.to_vec(), block.between(from, end).count() as u64))
    }

    /// Counts keys up to the next boundary, or sets a new boundary. Returns false if the slice is full.
    fn walk_a_stretch(&mut self, bounds: &mut Bounds) -> Result<bool, StoreError> {
        let stretch = self.learned.as_deref().map(|learned| Stretch::at(&learned.tally, bounds));
        let mut walk = Walk::new(self.view, bounds, self.at)?;
        let mut count = 0;
        while self.has_room() {
            let stop = match walk.next()? {
                None => Some(bounds.until().to_vec()),
                Some(_) => stretch.as_ref().and_then(|stretch| stretch.stop(walk.prefix(), count)),
            };
            if let Some(stop) = stop {
                if let (Some(stretch), Some(learned)) = (&stretch, &mut self.learned) {
                    stretch.learn(&mut learned.tally, &stop, count);
                }
                bounds.at_boundary(&stop);
                return Ok(true);
            }
            bounds.after(walk.prefix());
            count += 1;
            self.totals.count += 1;
            self.looked += 1;
        }
        Ok(false)
    }

    fn descending(&mut self, bounds: &mut Bounds, given: &mut u64) -> Result<bool, StoreError> {
        while self.has_room() {
            if self.totals.more {
                return self.count(bounds);
            }
            let Some(found) = walk::last(&self.view, bounds, self.at)? else { return Ok(true) };
            self.looked += 1;
            self.take(bounds.until(), &found, given)?;
        }
        Ok(false)
    }

    fn take(&mut self, prefix: &[u8], found: &Found, given: &mut u64) -> Result<(), StoreError> {
        if self.admits(found, given) { self.answer(prefix, found) } else { Ok(()) }
    }

    /// Counts one more key, and returns whether it belongs in the response.
    fn admits(&mut self, found: &Found, given: &mut u64) -> bool {
        self.totals.count += 1;
        if self.totals.more || !passes_filters(&self.request, found) {
            return false;
        }
        self.totals.more = self.request.rows_max().is_some_and(|max| *given == max);
        *given += u64::from(!self.totals.more);
        !self.totals.more
    }

    pub(super) fn answer(&mut self, prefix: &[u8], found: &Found) -> Result<(), StoreError> {
        if self.request.keys_only {
            self.push(&found.without_value(&format::decode_prefix(prefix)?));
        } else {
            self.push(&self.view.record_of(found)?);
        }
        Ok(())
    }

    fn push(&mut self, row: &Record<'_>) {
        let weight_bytes = row.weight_bytes();
        self.bytes += weight_bytes;
        // The rows of a range tend to have similar sizes.
        let expected = match self.request.range.end() {
            RangeEnd::Single => 0,
            _ => self.request.rows_max().unwrap_or(EXPECTED_ROWS).saturating_sub(self.rows.len() as u64 + 1),
        };
        let room = self.limits.bytes.saturating_sub(self.bytes) / weight_bytes;
        self.rows.push(row, expected.min(room) as usize);
    }
}
