//! Recovers the WAL at startup: syncs the files, replays them, discards a torn tail, and finds
//! where to continue.
//!
//! Recovery never guesses. It repairs one bad copy of a header from the other copy, and it discards
//! an incomplete last batch. All other damage is an error.
//!
//! A *slot* is one of the WAL's files, and is reused for one *segment* after another. A segment
//! holds two copies of its header, then numbered *batches* of records. The *chain* is the
//! consecutive segments that make up the WAL, and the other slots are *spares*. A *torn tail* is a
//! last batch whose write was interrupted. A *commit mark* is a record of the commit index.

use std::fmt;

use solder_base::types::{Bug, Bugs, Entry, EntryId, HardState, Index, Membership};

use super::disk::{Disk, Slot};
use super::error::{DiskOperation, WalError, is_full};
use super::format::BLOCK;
use super::header::SegmentHeader;
use super::layout::{Segment, SegmentLayout, read};
use super::log::{Options, Wal, WalTail};
use super::record::records;
use super::replay::Replay;
use super::ring::{LiveSegment, SegmentRing};
use super::scan::{Batch, NextBatch, SegmentCursor, TornBatch};

/// The store's checkpoint, which tells recovery which entries are still needed.
#[derive(Clone, Copy, Debug)]
pub struct StoreCheckpoint<'a> {
    /// The last entry that is durable in the store. Earlier ones are not needed.
    pub applied: Index,
    /// The store is being copied from a peer, so it may end before the WAL starts.
    pub catching_up: bool,
    /// The members as of `applied`, for the header of a first segment.
    pub members: &'a Membership,
}

/// The state recovered from the WAL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    pub hard_state: HardState,
    /// The entry before `entries`. Normally this is the entry at `StoreCheckpoint::applied`, with
    /// the term that it has in the WAL. It is earlier if the WAL ends before that index, and later
    /// only while catching up.
    pub start: EntryId,
    /// The entries that the store does not have, without gaps.
    pub entries: Vec<Entry>,
    /// The newest of `entries` that a commit mark shows to be committed, if any.
    pub committed: Option<EntryId>,
    pub warning: Option<TornTail>,
    /// Headers with one bad copy, which has been rewritten.
    pub repaired: Vec<RepairedHeader>,
}

impl Recovered {
    /// The last entry of the log.
    pub fn last(&self) -> EntryId {
        self.entries.last().map_or(self.start, |entry| entry.id)
    }
}

/// An incomplete last batch that was discarded. It held nothing acknowledged, unless the disk lost
/// synced data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTail {
    pub file: String,
    pub offset: u64,
    pub batch: u64,
    /// Known only if its header could be read.
    pub payload_bytes: Option<u32>,
    pub records: Option<u32>,
}

/// A bad copy of a segment header, caused by a worn SD card or by a power failure during the write.
#[derive(Clone, Debug, PartialEq, Eq, derive_more::Display)]
#[display("one copy of a segment's header is damaged: {file} at offset {offset}")]
pub struct RepairedHeader {
    pub file: String,
    pub offset: u64,
}

impl TornTail {
    pub(super) fn new<D: Disk>(disk: &D, cursor: &SegmentCursor<'_>, torn: &TornBatch) -> TornTail {
        let TornBatch { payload_bytes, records } = *torn;
        let (file, offset, batch) = (disk.file(cursor.segment.slot), cursor.offset, cursor.number);
        TornTail { file, offset, batch, payload_bytes, records }
    }
}

impl fmt::Display for TornTail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the last batch ({}) is incomplete: {} at offset {}: ",
            self.batch, self.file, self.offset
        )?;
        match (self.payload_bytes, self.records) {
            (Some(bytes), Some(records)) => write!(f, "{records} records, {bytes} bytes"),
            _ => f.write_str("unknown length"),
        }
    }
}

pub(super) fn recover<D: Disk>(
    mut disk: D,
    options: Options,
    checkpoint: StoreCheckpoint<'_>,
    rng: fastrand::Rng,
) -> Result<(Wal<D>, Recovered), WalError> {
    sync_all_slots(&mut disk)?;
    let layout = SegmentLayout::load(&mut disk)?;
    check_owner(&disk, &options, &layout)?;
    // Treat copy-on-write slots as having size 0, so that they are replaced instead of reused.
    let usable_bytes = |slot, bytes| if disk.is_overwritten_in_place(slot) { bytes } else { 0 };
    let spares = layout
        .spares
        .iter()
        .map(|spare| (spare.slot, usable_bytes(spare.slot, spare.bytes)))
        .collect();
    let live = |&Segment { slot, ref header, .. }: &Segment| {
        let bytes = usable_bytes(slot, header.segment_bytes.into());
        LiveSegment { slot, preceding: header.preceding.index, bytes }
    };
    let live = layout.chain.iter().map(live).collect();
    if layout.chain.is_empty() {
        return create(disk, options, checkpoint, rng, SegmentRing::new(Vec::new(), spares));
    }
    check_no_gap(&disk, &checkpoint, &layout)?;
    let ChainContents { replay, mut tail, warning } =
        read_chain(&mut disk, &options, checkpoint.applied, &layout.chain)?;
    let repaired = repair(&mut disk, &layout.chain, &mut tail, warning.is_some())?;
    if !layout.chain.last().is_some_and(|last| disk.is_overwritten_in_place(last.slot)) {
        // The next batch goes into a new segment.
        tail.end = tail.header.segment_bytes.into();
    }
    let wal = Wal::resume(disk, options, rng, SegmentRing::new(live, spares), tail);
    Ok((wal, recovered(replay, warning, repaired)))
}

/// Reads a WAL that no process has open, without modifying it. Returns the newest header and what
/// `Wal::open` would recover, or `None` if there is no WAL. A torn tail is skipped but left in
/// place.
pub fn peek<D: Disk>(
    disk: &mut D,
    checkpoint: StoreCheckpoint<'_>,
) -> Result<Option<(SegmentHeader, Recovered)>, WalError> {
    let layout = SegmentLayout::load(disk)?;
    let Some(newest) = layout.chain.last() else { return Ok(None) };
    let SegmentHeader { segment_bytes, cluster, member, .. } = newest.header;
    check_no_gap(disk, &checkpoint, &layout)?;
    let options = Options { segment_bytes, cluster, member, bugs: Bugs::default() };
    let ChainContents { replay, tail, warning } =
        read_chain(disk, &options, checkpoint.applied, &layout.chain)?;
    Ok(Some((tail.header, recovered(replay, warning, Vec::new()))))
}

fn recovered(
    replay: Replay,
    warning: Option<TornTail>,
    repaired: Vec<RepairedHeader>,
) -> Recovered {
    let committed = replay.committed();
    let Replay { hard_state, start, entries, .. } = replay;
    Recovered { hard_state, start, entries, committed, warning, repaired }
}

/// Syncs all slots, so that recovery does not rely on data that an earlier process left in the page
/// cache.
fn sync_all_slots<D: Disk>(disk: &mut D) -> Result<(), WalError> {
    let slots =
        disk.list().map_err(|error| WalError::io(DiskOperation::List, disk.directory(), &error))?;
    for (slot, _) in slots {
        disk.sync_and_drop_cache(slot)
            .map_err(|error| WalError::io(DiskOperation::Sync, disk.file(slot), &error))?;
    }
    Ok(())
}

fn check_owner<D: Disk>(
    disk: &D,
    options: &Options,
    layout: &SegmentLayout,
) -> Result<(), WalError> {
    match layout.chain.last().map(|segment| (segment.header.cluster, segment.header.member)) {
        Some((cluster, member)) if (cluster, member) != (options.cluster, options.member) => {
            Err(WalError::Foreign { file: disk.directory(), cluster, member })
        }
        _ => Ok(()),
    }
}

/// Checks that there is no gap between the store and the WAL: some segment must start at or before
/// the store's last entry. That need not be the oldest segment. A released segment that is not yet
/// reused may start later than its successor, if entries were replaced in between.
fn check_no_gap<D: Disk>(
    disk: &D,
    checkpoint: &StoreCheckpoint<'_>,
    layout: &SegmentLayout,
) -> Result<(), WalError> {
    let begins = layout.chain.iter().map(|segment| segment.header.preceding.index);
    match begins.min() {
        Some(begins_after) if begins_after > checkpoint.applied && !checkpoint.catching_up => {
            Err(WalError::Gap {
                directory: disk.directory(),
                begins_after,
                applied: checkpoint.applied,
            })
        }
        _ => Ok(()),
    }
}

fn create<D: Disk>(
    disk: D,
    options: Options,
    checkpoint: StoreCheckpoint<'_>,
    rng: fastrand::Rng,
    ring: SegmentRing,
) -> Result<(Wal<D>, Recovered), WalError> {
    if checkpoint.applied > Index(0) {
        return Err(WalError::Missing { directory: disk.directory(), applied: checkpoint.applied });
    }
    let wal = Wal::create(disk, options, checkpoint.members, rng, ring)?;
    let replay =
        Replay::new(EntryId::default(), HardState::default(), checkpoint.applied, Bugs::default());
    Ok((wal, recovered(replay, None, Vec::new())))
}

/// The result of replaying all segments.
struct ChainContents {
    replay: Replay,
    /// Where writing continues.
    tail: WalTail,
    warning: Option<TornTail>,
}

/// Replays all segments, oldest first.
fn read_chain<D: Disk>(
    disk: &mut D,
    options: &Options,
    applied: Index,
    chain: &[Segment],
) -> Result<ChainContents, WalError> {
    let first = &chain.first().expect("a log has a segment").header;
    let mut replay = Replay::new(first.preceding, first.hard_state, applied, options.bugs);
    for (at, segment) in chain.iter().enumerate() {
        let next = chain.get(at + 1);
        let mut cursor = SegmentCursor::new(segment, options.bugs);
        check_header(disk, &cursor, &replay)?;
        // The store has every entry before this segment.
        if segment.header.preceding.index <= applied {
            replay.drop_entries();
        }
        let warning = read_segment(disk, &mut cursor, &mut replay, next, options)?;
        if next.is_none() {
            let tail = WalTail {
                header: segment.header.clone(),
                end: cursor.offset,
                next_batch: cursor.number,
                last: replay.last,
                hard_state: replay.hard_state,
            };
            return Ok(ChainContents { replay, tail, warning });
        }
    }
    unreachable!("the last segment has no next")
}

/// Checks that a header's preceding entry and hard state match the end of the earlier segments.
pub(super) fn check_header<D: Disk>(
    disk: &D,
    cursor: &SegmentCursor<'_>,
    replay: &Replay,
) -> Result<(), WalError> {
    let header = &cursor.segment.header;
    if (header.preceding, header.hard_state) == (replay.last, replay.hard_state) {
        return Ok(());
    }
    let what = format!(
        "segment {} follows entry {} and {:?}, but the segments before it end with entry {} and {:?}",
        header.sequence, header.preceding, header.hard_state, replay.last, replay.hard_state
    );
    Err(cursor.corruption(disk, what))
}

/// Replays one segment's batches. Returns its torn tail, if any. `next` is the following segment.
fn read_segment<D: Disk>(
    disk: &mut D,
    cursor: &mut SegmentCursor<'_>,
    replay: &mut Replay,
    next: Option<&Segment>,
    options: &Options,
) -> Result<Option<TornTail>, WalError> {
    loop {
        let torn = match cursor.next(disk)? {
            NextBatch::Batch(batch) => {
                read_batch(disk, cursor, &batch, replay, options)?;
                continue;
            }
            NextBatch::Torn(torn) => Some(torn),
            NextBatch::Absent => None,
        };
        cursor.check_end(disk, next)?;
        // Only the last segment can have a torn tail. In other segments, such bytes are stale data.
        return Ok(torn.filter(|_| next.is_none()).map(|torn| TornTail::new(disk, cursor, &torn)));
    }
}

fn read_batch<D: Disk>(
    disk: &D,
    cursor: &SegmentCursor<'_>,
    batch: &Batch,
    replay: &mut Replay,
    options: &Options,
) -> Result<(), WalError> {
    for record in records(&batch.payload) {
        let pushed = match record {
            Ok(record) => {
                replay.push(record).map_err(|gap| batch.corruption(disk, cursor, &gap.to_string()))
            }
            Err(at) => Err(batch.invalid_record(disk, cursor, at)),
        };
        match pushed {
            Err(_) if options.bugs.has(Bug::TornBatchAccepted) => break,
            pushed => pushed?,
        }
    }
    Ok(())
}

/// Rewrites bad header copies, and zeroes a torn tail so that a later crash cannot mix its remains
/// with a new batch. If the disk is full, the headers are left for the next start, and nothing more
/// is written to the torn segment.
fn repair<D: Disk>(
    disk: &mut D,
    chain: &[Segment],
    tail: &mut WalTail,
    torn: bool,
) -> Result<Vec<RepairedHeader>, WalError> {
    let mut repaired = Vec::new();
    for segment in chain {
        if let Some(copy) = segment.stale_copy {
            let offset = copy * BLOCK;
            if overwrite(disk, segment.slot, offset, &segment.header.encode())? {
                repaired.push(RepairedHeader { file: disk.file(segment.slot), offset });
            }
        }
    }
    if let Some(last) = chain.last().filter(|_| torn) {
        let start = tail.end / BLOCK * BLOCK;
        let mut block = read(disk, last.slot, start, BLOCK)?;
        block[(tail.end - start) as usize..].fill(0);
        if !overwrite(disk, last.slot, start, &block)? {
            tail.end = last.header.segment_bytes.into();
        }
    }
    Ok(repaired)
}

/// Writes and syncs `bytes`. Returns false, having changed nothing, if the disk is full.
fn overwrite<D: Disk>(
    disk: &mut D,
    slot: Slot,
    offset: u64,
    bytes: &[u8],
) -> Result<bool, WalError> {
    match disk.write(slot, offset, bytes) {
        Err(error) if is_full(&error) => return Ok(false),
        written => {
            written.map_err(|error| WalError::io(DiskOperation::Write, disk.file(slot), &error))?
        }
    }
    disk.sync(slot).map_err(|error| WalError::io(DiskOperation::Sync, disk.file(slot), &error))?;
    Ok(true)
}
