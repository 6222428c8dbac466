//! Salvages the damaged WAL of a single board by discarding everything from the damage on. The user
//! must decide to do this.
//!
//! ```text
//!   | batch 17 | batch 18 | (damage) | batch 20 | batch 21 |     segment 4 ..
//!   kept                  ^ discarded from here
//! ```
//!
//! Damage that is covered or corrected discards nothing. Entries after a lost entry cannot be kept,
//! because they would get other revisions, and their transactions could take the other branch.
//! Whatever is still readable there is reported in advance, and again when it is discarded.
//!
//! Salvage keeps the same log as `Wal::open_for_repair`, and replaces the files in the same way.
//! After a crash, the WAL is therefore either still rejected as damaged, or completely salvaged.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use solder_base::types::{Bugs, ClusterId, Index, Membership, NodeId};

use super::broken_batch::Remains;
use super::padded_disk::PaddedDisk;
use super::replacement::Replacement;
use crate::disk::{Disk, Slot, SlotReader, remove_set_aside};
use crate::error::{WalDamage, WalError};
use crate::format::{BATCHES_START, BLOCK};
use crate::inspect::{WalItem, WalSummary};
use crate::layout::Segment;
use crate::log::Options;
use crate::record::{Record, records};
use crate::recovery::StoreCheckpoint;
use crate::scan::{BatchPosition, SegmentCursor};
use crate::survey::Survey;

/// Batch numbers start at 1, so a search for a later batch than this accepts every batch.
const ANY_BATCH: u64 = 0;

/// What a WAL needs before it can be opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Salvage {
    Undamaged,
    /// Nothing is lost, so opening the WAL repairs it.
    Covered(WalDamage),
    Needed(Box<SalvagePlan>),
}

/// The changes that would salvage a damaged WAL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SalvagePlan {
    pub damage: WalDamage,
    /// A summary of the part that is kept. Its hard state and members come from the whole WAL, as
    /// far as that is readable.
    pub kept: WalSummary,
    pub discarded: DiscardedEntries,
    owner: (ClusterId, NodeId),
    segment_bytes: u32,
    replacement: Replacement,
}

/// The entries that neither the store nor the salvaged WAL has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiscardedEntries {
    /// Empty if no such entry is known to have existed.
    pub indexes: RangeInclusive<Index>,
    /// How many of them the damage has destroyed. The others are readable.
    pub unreadable: u64,
    /// The end of the WAL is destroyed, so there may have been more entries.
    pub is_end_lost: bool,
}

impl DiscardedEntries {
    fn new(survey: &Survey, applied: Index, readable: &BTreeSet<Index>) -> DiscardedEntries {
        let coverage = &survey.coverage;
        let last_kept = coverage.replay.last.index.max(applied);
        let indexes = last_kept.next()..=coverage.last_seen;

        let count = coverage.last_seen.0.saturating_sub(last_kept.0);
        let readable = readable.iter().filter(|&index| indexes.contains(index)).count() as u64;
        DiscardedEntries {
            indexes,
            unreadable: count - readable,
            is_end_lost: !coverage.knows_hard_state(),
        }
    }
}

impl Salvage {
    /// Checks the WAL, and passes everything readable that would be discarded to `on_discard`.
    /// `store` is the store's cluster and checkpoint, if they are readable.
    ///
    /// Fails with `Damaged` if neither the WAL nor the store shows whose WAL this is.
    pub fn assess<D: Disk>(
        disk: &mut D,
        store: Option<(ClusterId, StoreCheckpoint<'_>)>,
        on_discard: &mut dyn FnMut(WalItem<'_>),
    ) -> Result<Salvage, WalError> {
        let members = &Membership::default();
        let keep_all = StoreCheckpoint { applied: Index(0), catching_up: true, members };
        let checkpoint = store.map_or(keep_all, |(_, checkpoint)| checkpoint);

        let survey = Survey::read(disk, checkpoint, Bugs::default())?;
        let Some(damage) = survey.coverage.loss().cloned() else {
            return Ok(survey.coverage.damage.map_or(Salvage::Undamaged, Salvage::Covered));
        };

        let header = survey.layout.newest_header();
        let owner = match header {
            Some(header) => Some((header.cluster, header.member)),
            None => store.map(|(cluster, _)| cluster).zip(only_member(checkpoint.members)),
        };
        let Some(owner) = owner else { return Err(damage.into()) };

        let mut readable = BTreeSet::new();
        report_discarded(&mut PaddedDisk::new(disk), &survey, &mut |item| {
            if let WalItem::Record(Record::Entry(entry)) = &item {
                readable.insert(entry.index());
            }
            on_discard(item);
        })?;

        Ok(Salvage::Needed(Box::new(SalvagePlan {
            damage,
            kept: summarize(&survey),
            discarded: DiscardedEntries::new(&survey, checkpoint.applied, &readable),
            owner,
            segment_bytes: header.map_or(Options::SEGMENT_BYTES, |header| header.segment_bytes),
            replacement: Replacement::new(&survey),
        })))
    }
}

impl SalvagePlan {
    /// The slots that will be removed, without those that hold nothing of use.
    pub fn slots(&self) -> Vec<Slot> {
        let mut slots = self.replacement.needed_slots().to_vec();
        slots.sort();
        slots
    }

    /// Carries out the plan.
    pub fn execute<D: Disk>(
        mut self,
        disk: &mut D,
        rng: &mut fastrand::Rng,
    ) -> Result<(), WalError> {
        let (cluster, member) = self.owner;
        let options =
            Options { segment_bytes: self.segment_bytes, cluster, member, bugs: Bugs::default() };

        let WalSummary { hard_state, members, .. } = self.kept;
        self.replacement.execute(disk, &options, hard_state, &members, rng.u32(..))?;
        remove_set_aside(disk)?;
        Ok(())
    }
}

fn only_member(members: &Membership) -> Option<NodeId> {
    let mut ids = members.members();
    ids.next().filter(|_| ids.next().is_none())
}

fn summarize(survey: &Survey) -> WalSummary {
    let Survey { coverage, usable, .. } = survey;
    WalSummary {
        segments: usable.segments as u64,
        batches: usable.batches,
        records: usable.records,
        start: coverage.replay.start,
        last: coverage.replay.last,
        hard_state: coverage.hard_state(),
        committed: coverage.replay.committed().unwrap_or_default(),
        members: coverage.newest_members.members.clone(),
        ..WalSummary::default()
    }
}

/// Reports everything that is readable after the usable part.
fn report_discarded(
    disk: &mut impl SlotReader,
    survey: &Survey,
    on_discard: &mut dyn FnMut(WalItem<'_>),
) -> Result<(), WalError> {
    let (kept, later) = survey.layout.chain.split_at(survey.usable.segments);
    if let Some(segment) = kept.last() {
        report_batches(disk, segment, survey.usable.offset, on_discard)?;
    }

    for segment in later {
        if segment.has_header {
            let file = disk.file_name(segment.slot);
            on_discard(WalItem::Segment { file, header: &segment.header });
        }
        report_batches(disk, segment, BATCHES_START, on_discard)?;
    }
    Ok(())
}

/// Reports every readable batch from `offset` on.
fn report_batches(
    disk: &mut impl SlotReader,
    segment: &Segment,
    offset: u64,
    on_discard: &mut dyn FnMut(WalItem<'_>),
) -> Result<(), WalError> {
    let mut cursor = SegmentCursor::new(segment, Bugs::default());
    cursor.seek(offset, ANY_BATCH);

    while let Some(BatchPosition { offset, number }) = cursor.find_later_batch(disk)? {
        cursor.seek(offset, number);
        let Some(Remains::IntactPayload(batch) | Remains::Corrected(batch)) =
            cursor.next_remains(disk)?
        else {
            // Only the batch's header is intact. Continue the search after it.
            cursor.seek(offset + BLOCK, ANY_BATCH);
            continue;
        };

        on_discard(WalItem::Batch { offset, header: &batch.header });
        for record in records(&batch.payload).filter_map(Result::ok) {
            on_discard(WalItem::Record(&record));
        }

        cursor.seek(cursor.offset, ANY_BATCH);
    }
    Ok(())
}
