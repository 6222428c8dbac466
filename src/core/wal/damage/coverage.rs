//! Replays a WAL that may have *holes*, and decides whether they have lost anything. No I/O.
//!
//! A hole may have held any record: a vote, new entries, or entries that replaced earlier entries.
//! So both the hard state and the log are in doubt after it, until later data settles them:
//!
//! | In doubt | Settled by |
//! |---|---|
//! | The hard state | Any later hard state: in a record, a trailer or a segment header |
//! | The log | Proof that the log later ended at an entry that the store has, or that was read before the hole |
//!
//! An entry's id determines all entries before it (Raft's log matching property), so nothing that
//! the hole held can matter after that. Damage is *covered* if no doubt is left at the end. While
//! the log is in doubt, it stays as it was before the hole.

use solder_base::types::{Bugs, EntryId, HardState, Index, Membership, Term};

use super::broken_batch::BrokenPayload;
use super::members::MemberTracker;
use crate::error::WalDamage;
use crate::header::SegmentHeader;
use crate::record::Record;
use crate::replay::{EntryGap, Replay};
use crate::trailer::Trailer;

pub(crate) struct Coverage {
    pub replay: Replay,
    /// The first damage, whether it is covered or not.
    pub damage: Option<WalDamage>,
    log_doubt: Option<WalDamage>,
    hard_state_doubt: Option<WalDamage>,
    /// False until the first position in the log is known.
    has_start: bool,
    /// Data with valid checksums was invalid, so what its writer says later settles nothing.
    is_contradicted: bool,
    term_max: Term,
    /// The newest entry that any record shows to be committed.
    pub committed: EntryId,
    /// Where the log ended according to the last readable data, even after a hole.
    pub last_seen: Index,
    /// The members as of the store's last entry.
    pub start_members: MemberTracker,
    pub newest_members: MemberTracker,
}

impl Coverage {
    /// The store has the entries up to `applied`, and knows these `members`, if any.
    pub(crate) fn new(applied: Index, members: &Membership, bugs: Bugs) -> Coverage {
        let first_unknown = if members.is_unknown() { Index(0) } else { applied.next() };
        Coverage {
            replay: Replay::new(EntryId::default(), HardState::default(), applied, bugs),
            damage: None,
            log_doubt: None,
            hard_state_doubt: None,
            has_start: false,
            is_contradicted: false,
            term_max: Term(0),
            committed: EntryId::default(),
            last_seen: Index(0),
            start_members: MemberTracker::new(members.clone(), first_unknown..=applied),
            newest_members: MemberTracker::new(members.clone(), first_unknown..=Index(u64::MAX)),
        }
    }

    /// The damage that is not covered so far.
    pub(crate) fn loss(&self) -> Option<&WalDamage> {
        self.log_doubt.as_ref().or(self.hard_state_doubt.as_ref())
    }

    pub(crate) fn knows_log(&self) -> bool {
        self.log_doubt.is_none()
    }

    pub(crate) fn knows_hard_state(&self) -> bool {
        self.hard_state_doubt.is_none()
    }

    /// Returns whether all records since the start of the log have been replayed.
    pub(crate) fn is_complete(&self) -> bool {
        self.has_start && self.loss().is_none()
    }

    /// The newest hard state. After a loss, its term is the highest that appears anywhere.
    pub(crate) fn hard_state(&self) -> HardState {
        if self.loss().is_some() && self.term_max > self.replay.hard_state.term {
            return HardState { term: self.term_max, vote: None };
        }
        self.replay.hard_state
    }

    /// Notes damage that hides no records.
    pub(crate) fn add_damage(&mut self, damage: &WalDamage) {
        self.damage.get_or_insert_with(|| damage.clone());
    }

    /// Notes that unknown records are missing here.
    pub(crate) fn add_hole(&mut self, damage: &WalDamage) {
        self.doubt_log(damage);
        self.hard_state_doubt.get_or_insert_with(|| damage.clone());
    }

    /// Notes that the segment numbers jump. The next segment may be a replacement for all earlier
    /// segments, so a contradiction in those does not count against it.
    pub(crate) fn add_missing_segment(&mut self, damage: &WalDamage) {
        self.add_hole(damage);
        self.is_contradicted = false;
    }

    pub(crate) fn add_contradiction(&mut self, damage: &WalDamage) {
        self.add_hole(damage);
        self.is_contradicted = true;
    }

    pub(crate) fn add_header(&mut self, header: &SegmentHeader) {
        self.start_members.add_header(header);
        self.newest_members.add_header(header);
        self.settle_log(header.preceding);
        self.set_hard_state(header.hard_state);
    }

    /// Adds a batch's trailer, before the records of that batch.
    pub(crate) fn add_trailer(&mut self, trailer: &Trailer) {
        self.start_members.add_trailer(trailer);
        self.newest_members.add_trailer(trailer);
        self.settle_log(trailer.preceding);
        self.set_hard_state(trailer.hard_state);
    }

    pub(crate) fn add_record(&mut self, record: Record) -> Result<(), EntryGap> {
        self.note_record(&record);
        match record {
            Record::Entry(entry) if !self.knows_log() => self.settle_log(entry.id),
            Record::LogStart(id) if !self.knows_log() => self.settle_log(id),
            record => self.replay.push(record)?,
        }
        Ok(())
    }

    /// Adds what is known about a synced batch whose payload is damaged.
    pub(crate) fn add_broken(&mut self, broken: &BrokenPayload, damage: &WalDamage) {
        self.add_damage(damage);
        if let Some(trailer) = &broken.trailer {
            self.add_trailer(trailer);
            self.doubt_log(damage);
            return self.settle_log(trailer.last);
        }

        let Some(records) = &broken.probable_records else { return self.add_hole(damage) };
        for record in records {
            self.note_record(record);
            let last = match record {
                Record::Entry(entry) => entry.id,
                Record::LogStart(id) => *id,
                Record::HardState(_) | Record::Committed(_) => continue,
            };
            self.doubt_log(damage);
            self.settle_log(last);
        }
    }

    /// Takes from a record what does not depend on the records before it.
    fn note_record(&mut self, record: &Record) {
        match record {
            Record::HardState(state) => self.set_hard_state(*state),
            Record::Entry(entry) => {
                self.term_max = self.term_max.max(entry.term());
                self.last_seen = entry.index();
                self.start_members.add_entry(entry);
                self.newest_members.add_entry(entry);
            }
            Record::LogStart(id) | Record::Committed(id) => {
                self.term_max = self.term_max.max(id.term);
                if id.index > self.committed.index {
                    self.committed = *id;
                }
            }
        }
    }

    fn set_hard_state(&mut self, state: HardState) {
        self.term_max = self.term_max.max(state.term);
        self.replay.hard_state = state;
        self.hard_state_doubt = None;
    }

    /// Notes that entries are missing.
    pub(crate) fn doubt_log(&mut self, damage: &WalDamage) {
        self.add_damage(damage);
        self.log_doubt.get_or_insert_with(|| damage.clone());
    }

    /// Notes that the log ended with `last` at this point of the WAL.
    fn settle_log(&mut self, last: EntryId) {
        self.last_seen = last.index;
        self.term_max = self.term_max.max(last.term);
        if self.is_contradicted {
            return;
        }

        if !self.has_start {
            self.has_start = true;
            self.replay.restart(last);
            self.log_doubt = None;
        } else if !self.knows_log() && self.replay.resume_after(last) {
            self.log_doubt = None;
        }
    }
}
