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

use super::disk::{Disk, Slot, list_slots, read_slot, sync_slot};
use super::error::{DiskOperation, WalError, is_full};
use super::format::{BLOCK, block_start};
use super::header::SegmentHeader;
use super::layout::{Segment, SegmentLayout};
use super::log::{Options, Wal, WalTail};
use super::record::records;
use super::replay::Replay;
use super::ring::{LiveSegment, SegmentRing, SpareSlot};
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
    fn new(replay: Replay, warning: Option<TornTail>, repaired: Vec<RepairedHeader>) -> Recovered {
        let committed = replay.committed();
        let Replay { hard_state, start, entries, .. } = replay;
        Recovered { hard_state, start, entries, committed, warning, repaired }
    }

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
        TornTail {
            file: disk.file(cursor.segment.slot),
            offset: cursor.offset,
            batch: cursor.number,
            payload_bytes: torn.payload_bytes,
            records: torn.records,
        }
    }
}

impl fmt::Display for TornTail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TornTail { batch, file, offset, .. } = self;
        write!(f, "the last batch ({batch}) is incomplete: {file} at offset {offset}: ")?;

        match (self.payload_bytes, self.records) {
            (Some(bytes), Some(records)) => write!(f, "{records} records, {bytes} bytes"),
            _ => f.write_str("unknown length"),
        }
    }
}

/// Replays and repairs the WAL on `disk`, or creates a WAL if there is none.
pub(super) fn recover<D: Disk>(
    mut disk: D,
    options: Options,
    checkpoint: StoreCheckpoint<'_>,
    rng: fastrand::Rng,
) -> Result<(Wal<D>, Recovered), WalError> {
    sync_all_slots(&mut disk)?;
    let layout = SegmentLayout::load(&mut disk)?;
    check_owner(&disk, &options, &layout)?;

    let ring = build_ring(&disk, &layout);
    let Some(newest) = layout.chain.last() else {
        return create(disk, options, checkpoint, rng, ring);
    };

    check_no_gap(&disk, &checkpoint, &layout)?;
    let ChainContents { replay, mut tail, warning } =
        read_chain(&mut disk, &layout.chain, checkpoint.applied, options.bugs)?;

    let repaired = repair_headers(&mut disk, &layout.chain)?;
    if warning.is_some() {
        erase_torn_tail(&mut disk, newest.slot, &mut tail)?;
    }
    if !disk.is_overwritten_in_place(newest.slot) {
        // A copy-on-write file cannot be overwritten on a full disk. Treat the segment as full, so
        // that the next batch starts a new one.
        tail.end = tail.header.segment_bytes.into();
    }

    let wal = Wal::resume(disk, options, rng, ring, tail);
    Ok((wal, Recovered::new(replay, warning, repaired)))
}

/// Reads a WAL that no process has open, without modifying it. Returns the newest header and what
/// `Wal::open` would recover, or `None` if there is no WAL. A torn tail is skipped but left in
/// place.
pub fn peek<D: Disk>(
    disk: &mut D,
    checkpoint: StoreCheckpoint<'_>,
) -> Result<Option<(SegmentHeader, Recovered)>, WalError> {
    let layout = SegmentLayout::load(disk)?;
    if layout.chain.is_empty() {
        return Ok(None);
    }

    check_no_gap(disk, &checkpoint, &layout)?;
    let ChainContents { replay, tail, warning } =
        read_chain(disk, &layout.chain, checkpoint.applied, Bugs::default())?;
    Ok(Some((tail.header, Recovered::new(replay, warning, Vec::new()))))
}

/// Builds the writer's list of live and spare slots. The whole chain starts out as live.
fn build_ring<D: Disk>(disk: &D, layout: &SegmentLayout) -> SegmentRing {
    // Treat copy-on-write slots as having size 0, so that they are replaced instead of reused.
    let usable_bytes = |slot, bytes| if disk.is_overwritten_in_place(slot) { bytes } else { 0 };

    let spares = layout
        .spares
        .iter()
        .map(|spare| SpareSlot { slot: spare.slot, bytes: usable_bytes(spare.slot, spare.bytes) })
        .collect();
    let live = layout
        .chain
        .iter()
        .map(|segment| LiveSegment {
            slot: segment.slot,
            preceding: segment.header.preceding.index,
            bytes: usable_bytes(segment.slot, segment.header.segment_bytes.into()),
        })
        .collect();
    SegmentRing::new(live, spares)
}

/// Syncs all slots, so that recovery does not rely on data that an earlier process left in the page
/// cache.
fn sync_all_slots<D: Disk>(disk: &mut D) -> Result<(), WalError> {
    for (slot, _) in list_slots(disk)? {
        disk.sync_and_drop_cache(slot)
            .map_err(|error| WalError::io(DiskOperation::Sync, disk.file(slot), &error))?;
    }
    Ok(())
}

/// Checks that the WAL belongs to the member that opens it.
fn check_owner<D: Disk>(
    disk: &D,
    options: &Options,
    layout: &SegmentLayout,
) -> Result<(), WalError> {
    let Some(newest) = layout.chain.last() else { return Ok(()) };

    let SegmentHeader { cluster, member, .. } = newest.header;
    if cluster != options.cluster || member != options.member {
        return Err(WalError::Foreign { file: disk.directory(), cluster, member });
    }
    Ok(())
}

/// Checks that there is no gap between the store and the WAL: some segment must start at or before
/// the store's last entry. That need not be the oldest segment. A released segment that is not yet
/// reused may start later than its successor, if entries were replaced in between.
fn check_no_gap<D: Disk>(
    disk: &D,
    checkpoint: &StoreCheckpoint<'_>,
    layout: &SegmentLayout,
) -> Result<(), WalError> {
    let starts = layout.chain.iter().map(|segment| segment.header.preceding.index);
    let Some(begins_after) = starts.min() else { return Ok(()) };

    let applied = checkpoint.applied;
    if begins_after > applied && !checkpoint.catching_up {
        return Err(WalError::Gap { directory: disk.directory(), begins_after, applied });
    }
    Ok(())
}

/// Creates an empty WAL. This is only safe if the store is empty too.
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
    Ok((wal, Recovered::new(replay, None, Vec::new())))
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
    chain: &[Segment],
    applied: Index,
    bugs: Bugs,
) -> Result<ChainContents, WalError> {
    let first = &chain.first().expect("a log has a segment").header;
    let mut replay = Replay::new(first.preceding, first.hard_state, applied, bugs);

    for (index, segment) in chain.iter().enumerate() {
        let mut cursor = SegmentCursor::new(segment, bugs);
        check_header(disk, &cursor, &replay)?;
        if segment.header.preceding.index <= applied {
            // The store has every entry before this segment.
            replay.drop_entries();
        }

        let next = chain.get(index + 1);
        let torn = read_segment(disk, &mut cursor, &mut replay, bugs)?;
        // Fails if a later batch or segment proves that a missing batch had been synced.
        cursor.check_end(disk, next)?;

        // Only the last segment can have a torn tail. In other segments, such bytes are stale data.
        if next.is_none() {
            let warning = torn.map(|torn| TornTail::new(disk, &cursor, &torn));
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
    if header.preceding == replay.last && header.hard_state == replay.hard_state {
        return Ok(());
    }

    let what = format!(
        "segment {} follows entry {} and {:?}, but the segments before it end with entry {} and \
         {:?}",
        header.sequence, header.preceding, header.hard_state, replay.last, replay.hard_state
    );
    Err(cursor.corruption(disk, what))
}

/// Replays one segment's complete batches. Returns the incomplete batch after them, if any.
fn read_segment<D: Disk>(
    disk: &mut D,
    cursor: &mut SegmentCursor<'_>,
    replay: &mut Replay,
    bugs: Bugs,
) -> Result<Option<TornBatch>, WalError> {
    loop {
        let batch = match cursor.next(disk)? {
            NextBatch::Batch(batch) => batch,
            NextBatch::Torn(torn) => return Ok(Some(torn)),
            NextBatch::Absent => return Ok(None),
        };

        let result = replay_batch(disk, cursor, &batch, replay);
        // Tests turn on this deliberate fault to show that they detect it.
        if !bugs.has(Bug::TornBatchAccepted) {
            result?;
        }
    }
}

fn replay_batch<D: Disk>(
    disk: &D,
    cursor: &SegmentCursor<'_>,
    batch: &Batch,
    replay: &mut Replay,
) -> Result<(), WalError> {
    for record in records(&batch.payload) {
        let record = record.map_err(|offset| batch.invalid_record(disk, cursor, offset))?;
        replay.push(record).map_err(|gap| batch.corruption(disk, cursor, &gap.to_string()))?;
    }
    Ok(())
}

/// Rewrites bad header copies. If the disk is full, they are left for the next start.
fn repair_headers<D: Disk>(
    disk: &mut D,
    chain: &[Segment],
) -> Result<Vec<RepairedHeader>, WalError> {
    let mut repaired = Vec::new();
    for segment in chain {
        let Some(copy) = segment.stale_copy else { continue };

        let offset = copy * BLOCK;
        let written = overwrite(disk, segment.slot, offset, &segment.header.encode())?;
        if written {
            repaired.push(RepairedHeader { file: disk.file(segment.slot), offset });
        }
    }
    Ok(repaired)
}

/// Zeroes the first block of a torn tail, so that a later crash cannot mix its remains with a new
/// batch. If the disk is full, nothing more is written to this segment.
fn erase_torn_tail<D: Disk>(disk: &mut D, slot: Slot, tail: &mut WalTail) -> Result<(), WalError> {
    let start = block_start(tail.end);
    let mut block = read_slot(disk, slot, start, BLOCK)?;
    let kept_bytes = (tail.end - start) as usize;
    block[kept_bytes..].fill(0);

    let written = overwrite(disk, slot, start, &block)?;
    if !written {
        tail.end = tail.header.segment_bytes.into();
    }
    Ok(())
}

/// Writes and syncs `bytes`. Returns false, having changed nothing, if the disk is full.
fn overwrite<D: Disk>(
    disk: &mut D,
    slot: Slot,
    offset: u64,
    bytes: &[u8],
) -> Result<bool, WalError> {
    match disk.write(slot, offset, bytes) {
        Ok(()) => {}
        Err(error) if is_full(&error) => return Ok(false),
        Err(error) => return Err(WalError::io(DiskOperation::Write, disk.file(slot), &error)),
    }

    sync_slot(disk, slot)?;
    Ok(true)
}
