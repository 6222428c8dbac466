//! Applies log entries in order, and resumes commands that have paused.

use crc32fast::Hasher;
use solder_base::types::{Command, Entry, EntryId, Outcome, Payload};

use super::{
    Store, StoreError, ahead,
    apply::{Apply, Executed},
    state::AsOf,
    unfinished::{Course, Pace},
};

/// The result of applying an entry.
#[derive(Debug)]
#[must_use]
pub enum Applying {
    Done(Outcome),
    /// The entry was only partly applied, because the pending limit was reached or other requests need to run. Readers
    /// see none of its changes yet. Apply the same entry again, before any other, once `pending_full` returns false.
    Paused,
}

impl Store {
    /// Returns the partly applied entry, if any, and the number of keys that it has changed so far.
    pub fn unfinished(&self) -> Option<(EntryId, u32)> {
        self.unfinished.as_ref().map(|unfinished| (unfinished.entry, unfinished.changes))
    }

    /// Applies the next entry in memory, or a part of it if it changes very many keys.
    ///
    /// Errors are fatal: the database is unreadable, or this version of Solder cannot decode the entry. The store must
    /// not be used afterwards.
    pub fn apply(&mut self, entry: &Entry) -> Result<Applying, StoreError> {
        let applied = self.applied();
        assert!(
            !self.broken,
            "entry {} after one that could not be applied, {applied} was the last",
            entry.id
        );
        assert!(self.mark.is_none(), "entry {} while catching up: {:?}", entry.id, self.mark);
        assert_eq!(entry.index(), applied.index.next(), "entry {} after {applied}", entry.id);
        assert!(entry.term() >= applied.term, "entry {} after {applied}", entry.id);
        self.broken = true;
        self.check_goes_on(entry.id)?;
        let applying = self.apply_next(entry)?;
        self.broken = false;
        if self.pace().closes_layer(&self.pending) {
            self.seal();
        }
        Ok(applying)
    }

    /// If an entry is partly applied, checks that `entry` is that entry. A manually truncated WAL may have lost it.
    fn check_goes_on(&self, entry: EntryId) -> Result<(), StoreError> {
        match &self.unfinished {
            Some(half_done) if half_done.entry != entry => Err(StoreError::Corrupt {
                what: format!(
                    "entry {} is half done in the database, the log goes on with {entry}",
                    half_done.entry
                ),
            }),
            _ => Ok(()),
        }
    }

    /// Repeats `apply` until the entry is done, without regard to the pending limit.
    #[cfg(feature = "testing")]
    pub fn apply_whole(&mut self, entry: &Entry) -> Result<Outcome, StoreError> {
        loop {
            if let Applying::Done(outcome) = self.apply(entry)? {
                return Ok(outcome);
            }
        }
    }

    fn apply_next(&mut self, entry: &Entry) -> Result<Applying, StoreError> {
        let pace = self.pace();
        let snapshot = ahead::read(&*self.backend, self.hidden)?;
        let state = self.state.as_mut().expect("the store has been initialised");
        let course = Course::new(entry.id, self.unfinished.take(), state.hash);
        let mut apply = Apply {
            base: &*snapshot,
            pending: &mut self.pending,
            learned: self.learned.get_mut(),
            hasher: Hasher::new_with_initial(course.hash()),
            state,
            course,
            pace,
            changes: 0,
        };
        let executed = match &entry.payload {
            Payload::Empty => Executed::Done(Outcome::None),
            Payload::Command { data, .. } => {
                let (command, allowed_at) = Command::decode_allowed(data).map_err(StoreError::Command)?;
                apply.command(&command, allowed_at, entry.term())?
            }
            Payload::Membership { change, info, .. } => {
                apply.membership(*change, info)?;
                Executed::Done(Outcome::None)
            }
        };
        match executed {
            Executed::Done(outcome) => {
                apply.finish(entry.id);
                Ok(Applying::Done(outcome))
            }
            Executed::Paused(unfinished) => {
                self.unfinished = Some(*unfinished);
                Ok(Applying::Paused)
            }
        }
    }

    fn pace(&self) -> Pace {
        Pace {
            pending_bytes_max: self.options.pending_bytes_max,
            flush_pages_max: self.options.flush_pages_max,
            page_bytes: self.usage.page_bytes,
            pending_before: self.pending.bytes(),
        }
    }

    pub(super) fn seal(&mut self) {
        let as_of = AsOf { state: self.state().clone(), unfinished: self.unfinished.clone() };
        self.pending.seal(as_of);
    }
}
