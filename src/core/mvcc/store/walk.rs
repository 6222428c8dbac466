//! Iterates over the keys of a range as of one position in history, in either direction.
//!
//! In the `keys` table, a row key is the encoded user key (its *prefix*), followed by a revision. A
//! key can have several rows, newest first, and a row holds versions from its revision on. For each
//! key, a walk skips the rows that are newer than the position, takes the version from the next
//! row, and skips the older rows. Keys whose version is a tombstone are left out.
//!
//! ```text
//!   rows:            a,9       a,4     a,2       b,8       c,5
//!   at revision 6:   too new   taken   too old   too new   taken
//! ```
//!
//! There are two ways to reach the next row. A *step* advances an open scan, which is cheap but
//! visits every row. A *seek* searches the table again, which costs more but skips any number of
//! rows. The choice affects only the speed. The ascending walk of a read also seeks past deleted
//! keys that `empty_ranges` knows.
//!
//! A walk also measures the distance between keys. Deletes use it to estimate how many pages a
//! flush will write.

use std::cell::RefCell;

use solder_base::types::{KeyRange, KeyRev, RangeEnd};

use super::empty_ranges::EmptyRanges;
use super::layer::PAGE_GAP_BYTES;
use super::view::{KeyVersion, MergedRows, View};
use super::{Row, StoreError, Table, format};

/// The bounds of a walk, as prefixes of `keys`.
#[derive(Clone, Debug, Default)]
pub(super) struct Bounds {
    /// The next row is at or after this one.
    from: Vec<u8>,
    /// The next row is before this one.
    until: Vec<u8>,
}

impl Bounds {
    pub(super) fn from_range(range: &KeyRange) -> Bounds {
        let from = format::key_prefix(&range.key);
        let until = match range.end() {
            RangeEnd::Single => format::after_prefix(&from),
            RangeEnd::Open => format::END.to_vec(),
            RangeEnd::Before(end) => format::key_prefix(end),
        };
        Bounds { from, until }
    }

    pub(super) fn from(&self) -> &[u8] {
        &self.from
    }

    pub(super) fn until(&self) -> &[u8] {
        &self.until
    }

    /// Returns a copy of the bounds that ends earlier, at `until`.
    pub(super) fn up_to(&self, until: &[u8]) -> Bounds {
        Bounds { from: self.from.clone(), until: until.to_vec() }
    }

    /// Continues an ascending walk after a key.
    pub(super) fn start_after(&mut self, prefix: &[u8]) {
        self.from.clear();
        self.from.extend_from_slice(prefix);
        self.from.extend(format::AFTER_REVISIONS);
    }

    /// Continues an ascending walk at a boundary.
    pub(super) fn start_at(&mut self, boundary: &[u8]) {
        self.from.clear();
        self.from.extend_from_slice(boundary);
    }

    /// Continues a descending walk before a key.
    pub(super) fn end_before(&mut self, prefix: &[u8]) {
        prefix.clone_into(&mut self.until);
    }
}

/// An ascending walk. It steps from row to row while keys have few versions, and seeks from key to
/// key if they have many.
pub(super) struct KeyWalk<'a> {
    view: View<'a>,
    mode: WalkMode<'a>,
    until: Vec<u8>,
    at: KeyRev,
    /// The prefix of the last key handled. Its remaining rows are older versions and are skipped.
    last_prefix: Vec<u8>,
    /// The number of keys handled since the walk last began to step.
    keys: u32,
    /// The number of rows that were stepped over without a result.
    skipped_rows: u32,
    /// The distance between the last two keys found. The method `gap_bytes` returns it.
    gap_bytes: u64,
    empty_ranges: Option<&'a RefCell<EmptyRanges>>,
    /// The deleted keys that the walk has crossed since it last found a key.
    deleted: Option<DeletedRun<'a>>,
}

struct DeletedRun<'a> {
    first_prefix: &'a [u8],
    /// The cost of crossing the keys.
    steps: u32,
}

/// The result of looking for the next key with a limit on the keys to skip.
pub(super) enum WalkStep<'a> {
    Found(KeyVersion),
    /// The limit is reached. A new walk can continue at this prefix.
    Paused(&'a [u8]),
    End,
}

/// How a walk reaches its next row.
enum WalkMode<'a> {
    /// Takes the next row of this open scan.
    Stepping(MergedRows<'a>),
    /// Searches for the first row at or after `from`.
    Seeking { from: Vec<u8> },
}

/// The per-row overhead in a database page.
const ROW_OVERHEAD_BYTES: u64 = 10;

/// A seek costs about as much as this many steps, so seeking is faster once more steps are wasted
/// per key.
const STEPS_PER_SEEK: u32 = 4;

/// After this many keys, a seeking walk tries stepping again.
const KEYS_PER_TRIAL: u32 = 128;

/// A walk may waste the steps of this many extra keys, so that the first few skipped rows do not
/// end the stepping.
const ALLOWANCE_KEYS: u32 = 2;

/// Deleted keys are remembered as an empty range if crossing them took this many steps.
const EMPTY_RANGE_STEPS_MIN: u32 = 16;

/// Why a walk skips a row.
enum Skip {
    /// The row is newer than the walk's position. A later row of the same key may be old enough.
    TooNew,
    /// The walk has already handled the row's key.
    TooOld,
}

impl<'a> KeyWalk<'a> {
    pub(super) fn new(
        view: View<'a>,
        bounds: &Bounds,
        at: KeyRev,
    ) -> Result<KeyWalk<'a>, StoreError> {
        Ok(KeyWalk {
            view,
            mode: WalkMode::Stepping(view.scan(Table::Keys, &bounds.from)?),
            until: bounds.until.clone(),
            at,
            last_prefix: Vec::new(),
            keys: 0,
            skipped_rows: 0,
            gap_bytes: 0,
            empty_ranges: None,
            deleted: None,
        })
    }

    /// Makes the walk jump over the known empty ranges, and add those that it finds.
    pub(super) fn with_empty_ranges(self, empty_ranges: &'a RefCell<EmptyRanges>) -> KeyWalk<'a> {
        KeyWalk { empty_ranges: Some(empty_ranges), ..self }
    }

    /// The version of the next existing key. Its prefix is `self.prefix()`.
    pub(super) fn next(&mut self) -> Result<Option<KeyVersion>, StoreError> {
        // No store has this many keys, so the walk does not pause.
        let mut skips_left = u64::MAX;
        match self.step(&mut skips_left)? {
            WalkStep::Found(found) => Ok(Some(found)),
            WalkStep::Paused(_) | WalkStep::End => Ok(None),
        }
    }

    /// Like `next`, but counts `skips_left` down for each key that is deleted or not created yet,
    /// and pauses at 0. The walk must not be used after a pause.
    pub(super) fn step(&mut self, skips_left: &mut u64) -> Result<WalkStep<'a>, StoreError> {
        let mut current_prefix = None;

        // The first key has no known predecessor, so it counts as far apart.
        self.gap_bytes = if self.last_prefix.is_empty() { PAGE_GAP_BYTES } else { 0 };

        while let Some((row, value)) = self.next_row()? {
            self.gap_bytes += (row.len() + value.len()) as u64 + ROW_OVERHEAD_BYTES;
            if row >= &self.until[..] {
                break;
            }

            if !self.last_prefix.is_empty() && row.starts_with(&self.last_prefix) {
                // No seek would get past such a row.
                if row[self.last_prefix.len()..] >= format::AFTER_REVISIONS[..] {
                    return Err(StoreError::corrupt("a row of table keys has no valid revision"));
                }
                self.skip_row(&row[..self.last_prefix.len()], Skip::TooOld);
                continue;
            }
            let (prefix, row_rev) = format::split_version_key(row)?;
            if current_prefix.replace(prefix).is_some_and(|skipped| skipped != prefix) {
                *skips_left = skips_left.saturating_sub(1);
                if *skips_left == 0 {
                    self.end_deleted_run(Some(prefix));
                    return Ok(WalkStep::Paused(prefix));
                }
            }

            if row_rev > self.at {
                self.skip_row(prefix, Skip::TooNew);
                continue;
            }

            self.last_prefix.clear();
            self.last_prefix.extend_from_slice(prefix);
            self.move_past_key()?;

            if let Some(found) = self.view.newest_in(row_rev, value, self.at)?
                && !found.version.tombstone
            {
                self.end_deleted_run(Some(prefix));
                return Ok(WalkStep::Found(found));
            }
            self.cross_deleted(prefix)?;
        }

        self.end_deleted_run(None);
        Ok(WalkStep::End)
    }

    /// Adds a deleted key to the current run, and jumps to the end of its empty range if that is
    /// known.
    fn cross_deleted(&mut self, prefix: &'a [u8]) -> Result<(), StoreError> {
        let Some(empty_ranges) = self.empty_ranges else { return Ok(()) };
        let run = self.deleted.get_or_insert(DeletedRun { first_prefix: prefix, steps: 0 });
        run.steps += 1;

        if let Some(end) = empty_ranges.borrow().end_of(prefix, self.at) {
            run.steps += STEPS_PER_SEEK;
            self.mode = WalkMode::Stepping(self.view.scan(Table::Keys, end)?);
        }
        Ok(())
    }

    /// Ends the run of deleted keys before `next_prefix`, or else at the end of the walk.
    fn end_deleted_run(&mut self, next_prefix: Option<&[u8]>) {
        if let (Some(run), Some(empty_ranges)) = (self.deleted.take(), self.empty_ranges)
            && run.steps >= EMPTY_RANGE_STEPS_MIN
        {
            let end = next_prefix.unwrap_or(&self.until);
            empty_ranges.borrow_mut().insert(run.first_prefix, end, self.at);
        }
    }

    /// The prefix of the last found key.
    pub(super) fn prefix(&self) -> &[u8] {
        &self.last_prefix
    }

    /// The distance between the last found key and the one before it: the bytes of the rows between
    /// them. If that is unknown, as while seeking, it is `PAGE_GAP_BYTES`, the distance at which
    /// rows count as being on different pages.
    pub(super) fn gap_bytes(&self) -> u64 {
        match self.mode {
            WalkMode::Stepping(_) => self.gap_bytes,
            WalkMode::Seeking { .. } => PAGE_GAP_BYTES,
        }
    }

    fn next_row(&mut self) -> Result<Option<Row<'a>>, StoreError> {
        match &mut self.mode {
            WalkMode::Stepping(rows) => rows.next(),
            WalkMode::Seeking { from } => self.view.seek_version(from),
        }
    }

    /// Skips a row that is too new or too old. If stepping wastes too much, seeks past all such
    /// rows of this key.
    fn skip_row(&mut self, prefix: &[u8], reason: Skip) {
        self.skipped_rows += 1;
        if self.should_keep_stepping() {
            return;
        }

        let from = match reason {
            Skip::TooOld => format::after_prefix(prefix),
            Skip::TooNew => format::with_rev(prefix.to_vec(), self.at),
        };
        self.mode = WalkMode::Seeking { from };
    }

    fn should_keep_stepping(&self) -> bool {
        let skipped_max = STEPS_PER_SEEK * (self.keys + ALLOWANCE_KEYS);
        matches!(self.mode, WalkMode::Stepping(_)) && self.skipped_rows <= skipped_max
    }

    /// Counts the key in `last_prefix` as handled. A seeking walk continues after its rows, and
    /// tries stepping again once `KEYS_PER_TRIAL` keys are counted.
    fn move_past_key(&mut self) -> Result<(), StoreError> {
        self.keys += 1;
        let WalkMode::Seeking { from } = &mut self.mode else { return Ok(()) };

        from.clear();
        from.extend_from_slice(&self.last_prefix);
        from.extend(format::AFTER_REVISIONS);

        if self.keys >= KEYS_PER_TRIAL {
            self.keys = 0;
            self.skipped_rows = 0;
            self.mode = WalkMode::Stepping(self.view.scan(Table::Keys, from)?);
        }
        Ok(())
    }
}

/// Estimates the distance in bytes between the rows of key `earlier` and key `prefix`, for callers
/// without a `KeyWalk`.
pub(super) fn gap_bytes(view: &View<'_>, earlier: &[u8], prefix: &[u8]) -> Result<u64, StoreError> {
    /// The maximum number of rows to examine.
    const ROWS_MAX: u32 = 8;

    let mut rows = view.scan(Table::Keys, &format::after_prefix(earlier))?;
    let mut bytes = 0;
    for _ in 0..ROWS_MAX {
        let Some((row, value)) = rows.next()? else { break };
        bytes += (row.len() + value.len()) as u64 + ROW_OVERHEAD_BYTES;
        if row.starts_with(prefix) {
            return Ok(bytes);
        }
    }

    Ok(PAGE_GAP_BYTES)
}

/// A descending walk. The rows of a key come oldest first, so it takes the version from the last
/// row that is not too new.
pub(super) struct ReverseWalk<'a> {
    view: View<'a>,
    at: KeyRev,
    /// The next row. It has already been taken from `rows`.
    head: Option<Row<'a>>,
    rows: MergedRows<'a>,
}

impl<'a> ReverseWalk<'a> {
    pub(super) fn before(
        view: View<'a>,
        until: &[u8],
        at: KeyRev,
    ) -> Result<ReverseWalk<'a>, StoreError> {
        let mut rows = view.scan_before(Table::Keys, until)?;
        Ok(ReverseWalk { view, at, head: rows.next()?, rows })
    }

    /// Finds the last existing key in `bounds`, whose prefix becomes the new `until`. Like
    /// `KeyWalk::step`, it pauses when `skips_left` reaches 0.
    pub(super) fn step(
        &mut self,
        bounds: &mut Bounds,
        skips_left: &mut u64,
    ) -> Result<WalkStep<'a>, StoreError> {
        while let Some((row, _)) = self.head
            && row >= bounds.from()
        {
            let (prefix, _) = format::split_version_key(row)?;
            bounds.end_before(prefix);

            if let Some(found) = self.take_key(prefix)?
                && !found.version.tombstone
            {
                return Ok(WalkStep::Found(found));
            }

            *skips_left = skips_left.saturating_sub(1);
            if *skips_left == 0 {
                return Ok(WalkStep::Paused(prefix));
            }
        }
        Ok(WalkStep::End)
    }

    /// Moves past the rows of the next key, and returns its version at the walk's position.
    fn take_key(&mut self, prefix: &[u8]) -> Result<Option<KeyVersion>, StoreError> {
        let mut found = None;
        for _ in 0..STEPS_PER_SEEK {
            let Some((row, versions)) = self.head.filter(|(row, _)| row.starts_with(prefix)) else {
                return Ok(found);
            };

            let row_rev = format::decode_version_rev(row, prefix.len())?;
            if row_rev <= self.at {
                found = self.view.newest_in(row_rev, versions, self.at)?;
            }
            self.head = self.rows.next()?;
        }

        // The key has many rows, so seeking is faster.
        *self = ReverseWalk::before(self.view, prefix, self.at)?;
        self.view.newest_from(&format::with_rev(prefix.to_vec(), self.at), prefix.len(), self.at)
    }
}
