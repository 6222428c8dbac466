//! Recovers the WAL at startup: syncs the files, replays them, discards a torn tail, and finds
//! where to continue.
//!
//! Recovery never guesses. It repairs one bad copy of a header from the other copy, and it discards
//! an incomplete last batch. After any other damage, all files are replaced (see `damage`).

use std::fmt;

use solder_base::types::{Bugs, Entry, EntryId, HardState, Index, Membership};

use super::disk::{Disk, Slot, SlotReader, list_slots, read_slot, sync_slot};
use super::error::{DiskOperation, WalDamage, WalError, is_full};
use super::format::{BLOCK, SEGMENT_BLOCKS_MIN, block_start};
use super::header::SegmentHeader;
use super::layout::{Segment, SegmentLayout};
use super::log::{Options, Wal, WalTail};
use super::replay::Replay;
use super::ring::{LiveSegment, SegmentRing, SpareSlot};
use super::scan::{SegmentCursor, TornBatch};
use super::survey::Survey;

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
    /// only while catching up. Without a checkpoint, it is the newest entry known to be committed.
    pub start: EntryId,
    /// The entries that the store does not have, without gaps.
    pub entries: Vec<Entry>,
    /// The newest of `entries` that a commit mark shows to be committed, if any.
    pub committed: Option<EntryId>,
    pub warning: Option<TornTail>,
    /// Headers with one bad copy, which has been rewritten.
    pub repaired: Vec<RepairedHeader>,
    /// Damage that has lost nothing. Never set together with `loss`.
    pub damage: Option<WalDamage>,
    /// Damage that may have lost entries or a vote. The log is then the part before the damage, and
    /// the hard state has the highest term that is readable anywhere.
    pub loss: Option<WalDamage>,
    /// No hard state is readable after the last damage.
    pub is_end_lost: bool,
    /// The newest entry that any readable part of the WAL shows to be committed.
    pub newest_committed: EntryId,
    /// The members as of `start`. Without a checkpoint, they come from the WAL. They may then be
    /// unknown, lack learners, or already include changes in `entries`.
    pub start_members: Membership,
    /// The newest members that the checkpoint or any readable part of the WAL shows.
    pub members: Membership,
}

impl Recovered {
    fn new(survey: Survey, repaired: Vec<RepairedHeader>) -> Recovered {
        let coverage = survey.coverage;
        let loss = coverage.loss().cloned();
        Recovered {
            hard_state: coverage.hard_state(),
            is_end_lost: !coverage.knows_hard_state(),
            newest_committed: coverage.committed,
            start: coverage.replay.start,
            committed: coverage.replay.committed(),
            entries: coverage.replay.entries,
            warning: survey.torn,
            repaired,
            damage: coverage.damage.filter(|_| loss.is_none()),
            loss,
            start_members: coverage.start_members.members,
            members: coverage.newest_members.members,
        }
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
    pub(super) fn new(
        disk: &impl SlotReader,
        cursor: &SegmentCursor<'_>,
        torn: &TornBatch,
    ) -> TornTail {
        TornTail {
            file: disk.file_name(cursor.segment.slot),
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

impl<D: Disk> Wal<D> {
    /// Opens the WAL on the disk, or creates one if there is none.
    ///
    /// Everything returned is durable: data that an earlier process left unsynced has now been
    /// synced or is lost. A torn last batch is discarded with a warning. Damage that has lost
    /// nothing is repaired, and reported in `Recovered::damage`. Any other damage is an error and
    /// leaves the files unchanged.
    pub fn open(
        mut disk: D,
        options: Options,
        checkpoint: StoreCheckpoint<'_>,
        rng: fastrand::Rng,
    ) -> Result<(Wal<D>, Recovered), WalError> {
        let survey = survey(&mut disk, &options, Some(checkpoint))?;
        if let Some(loss) = survey.coverage.loss() {
            return Err(loss.clone().into());
        }
        Wal::from_survey(disk, options, survey, Some(checkpoint), rng)
    }

    /// Like `open`, for a member that can get data back from its peers.
    ///
    /// If entries or a vote may be lost, it sets `Recovered::loss` and changes no file. The first
    /// `write` must then begin with a hard state that keeps the member from voting. That write
    /// replaces the damaged files, so that a crash leaves either the damage or that hard state.
    ///
    /// Pass no checkpoint if the store is unreadable. The log then starts after the newest entry
    /// that is known to be committed, and damaged files always remain until the first write.
    pub fn open_for_repair(
        mut disk: D,
        options: Options,
        checkpoint: Option<StoreCheckpoint<'_>>,
        rng: fastrand::Rng,
    ) -> Result<(Wal<D>, Recovered), WalError> {
        let survey = survey(&mut disk, &options, checkpoint)?;
        Wal::from_survey(disk, options, survey, checkpoint, rng)
    }

    fn from_survey(
        disk: D,
        options: Options,
        survey: Survey,
        checkpoint: Option<StoreCheckpoint<'_>>,
        rng: fastrand::Rng,
    ) -> Result<(Wal<D>, Recovered), WalError> {
        let bytes = u64::from(options.segment_bytes);
        assert!(
            bytes.is_multiple_of(BLOCK) && bytes >= SEGMENT_BLOCKS_MIN * BLOCK,
            "segments of {bytes} bytes are not whole blocks, or too small"
        );

        let (mut wal, recovered) = recover(disk, options, survey, rng)?;
        let Some(checkpoint) = checkpoint.filter(|_| recovered.loss.is_none()) else {
            return Ok((wal, recovered));
        };
        wal.release(checkpoint.applied);

        // A full disk must not prevent the member from starting.
        match wal.replace_damaged_files(&[], &recovered.members).and_then(|()| wal.ensure_spare()) {
            Ok(()) | Err(WalError::Full { .. }) => Ok((wal, recovered)),
            Err(error) => Err(error),
        }
    }
}

/// Reads what is durable in the WAL of the member that `options` names.
fn survey<D: Disk>(
    disk: &mut D,
    options: &Options,
    checkpoint: Option<StoreCheckpoint<'_>>,
) -> Result<Survey, WalError> {
    sync_all_slots(disk)?;
    let survey = match checkpoint {
        Some(checkpoint) => Survey::read(disk, checkpoint, options.bugs)?,
        None => Survey::read_without_store(disk, options.bugs)?,
    };
    check_owner(disk, options, &survey.layout)?;
    Ok(survey)
}

/// Prepares the surveyed WAL for writing, or creates a WAL if there is none.
fn recover<D: Disk>(
    mut disk: D,
    options: Options,
    survey: Survey,
    rng: fastrand::Rng,
) -> Result<(Wal<D>, Recovered), WalError> {
    let Survey { layout, coverage, .. } = &survey;
    if coverage.damage.is_some() {
        let wal = Wal::damaged(disk, options, rng, &survey);
        return Ok((wal, Recovered::new(survey, Vec::new())));
    }

    let ring = build_ring(&disk, layout);
    let Some(newest) = layout.chain.last() else {
        let wal = Wal::create(disk, options, &coverage.newest_members.members, rng, ring)?;
        return Ok((wal, Recovered::new(survey, Vec::new())));
    };
    let mut tail = WalTail {
        header: newest.header.clone(),
        end: survey.end.offset,
        next_batch: survey.end.number,
        last: coverage.replay.last,
        hard_state: coverage.hard_state(),
    };

    let repaired = repair_headers(&mut disk, &layout.chain)?;
    if survey.torn.is_some() {
        erase_torn_tail(&mut disk, newest.slot, &mut tail)?;
    }
    if !disk.is_overwritten_in_place(newest.slot) {
        // A copy-on-write file cannot be overwritten on a full disk. Treat the segment as full, so
        // that the next batch starts a new one.
        tail.end = tail.header.segment_bytes.into();
    }

    let wal = Wal::resume(disk, options, rng, ring, tail);
    Ok((wal, Recovered::new(survey, repaired)))
}

/// Reads a WAL that no process has open, without modifying it. Returns the newest header and what
/// `Wal::open` would recover, or `None` if there is no WAL. A torn tail and covered damage are
/// skipped but left in place. It fails if no header is left to show whose WAL this is.
pub fn peek<D: Disk>(
    disk: &mut D,
    checkpoint: StoreCheckpoint<'_>,
) -> Result<Option<(SegmentHeader, Recovered)>, WalError> {
    match peek_despite_loss(disk, checkpoint)? {
        Some((_, Recovered { loss: Some(loss), .. })) => Err(loss.into()),
        found => Ok(found),
    }
}

/// Like `peek`, but returns the log before a loss instead of failing.
pub fn peek_despite_loss<D: Disk>(
    disk: &mut D,
    checkpoint: StoreCheckpoint<'_>,
) -> Result<Option<(SegmentHeader, Recovered)>, WalError> {
    let survey = Survey::read(disk, checkpoint, Bugs::default())?;
    let Some(header) = survey.layout.newest_header().cloned() else {
        return match survey.coverage.damage {
            None | Some(WalDamage::Missing { .. }) => Ok(None),
            Some(damage) => Err(damage.into()),
        };
    };
    Ok(Some((header, Recovered::new(survey, Vec::new()))))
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
            segment: segment.clone(),
            bytes: usable_bytes(segment.slot, segment.header.segment_bytes.into()),
        })
        .collect();
    SegmentRing::new(live, spares)
}

/// Syncs all slots, so that recovery does not rely on data that an earlier process left in the page
/// cache.
fn sync_all_slots<D: Disk>(disk: &mut D) -> Result<(), WalError> {
    for (slot, _) in list_slots(disk)? {
        sync_slot(disk, slot)?;
        disk.drop_cache(slot)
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
    let Some(&SegmentHeader { cluster, member, .. }) = layout.newest_header() else {
        return Ok(());
    };

    if cluster != options.cluster || member != options.member {
        return Err(WalError::Foreign { file: disk.directory(), cluster, member });
    }
    Ok(())
}

/// Checks that a header's preceding entry and hard state match the end of the earlier segments.
pub(super) fn check_header(
    disk: &impl SlotReader,
    cursor: &SegmentCursor<'_>,
    replay: &Replay,
) -> Result<(), WalDamage> {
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
