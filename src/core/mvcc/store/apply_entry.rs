//! Applies log entries in order, and resumes commands that have paused.
//!
//! Changes collect in an in-memory layer, and are *pending* until a flush writes them to the
//! database. *Freezing* closes the current layer for flushing and starts a new one. A store is
//! *catching up* while it receives a copy of another board's store. It applies no entries during
//! that time.

use crc32fast::Hasher;
use solder_base::types::{Command, Entry, EntryId, Outcome, Payload};

use super::apply::{Applier, Executed};
use super::partial_apply::{ApplyLimits, CHANGES_PER_PART, Execution};
use super::state::AppliedState;
use super::{Store, StoreError, orphans};

/// The result of applying an entry.
#[derive(Debug)]
#[must_use]
pub enum ApplyStatus {
    Done(Outcome),
    /// The entry was only partly applied, because the pending limit was reached or other requests
    /// need to run. Readers see none of its changes yet. Apply the same entry again, before any
    /// other, once `pending_full` returns false.
    Paused,
}

impl Store {
    /// Returns the partly applied entry, if any, and the number of keys that it has changed so far.
    pub fn partly_applied(&self) -> Option<(EntryId, u32)> {
        self.partial_apply.as_ref().map(|partial| (partial.entry, partial.changes))
    }

    /// Applies the next entry in memory, or a part of it if it changes very many keys.
    ///
    /// Errors: the database is unreadable, or this version of Solder cannot decode the
    /// entry. The store must not be used afterwards, except through `mark_damaged`.
    pub fn apply(&mut self, entry: &Entry) -> Result<ApplyStatus, StoreError> {
        self.database()?;
        self.assert_is_next(entry);

        // The flag stays set if an error returns early, because the layer may then hold part of the
        // entry.
        self.poisoned = true;
        self.check_resumes(entry.id)?;
        let status = self.apply_next(entry)?;
        self.poisoned = false;

        if self.apply_limits().should_freeze(&self.pending) {
            self.freeze();
        }
        Ok(status)
    }

    /// Panics unless the store may apply entries, and `entry` follows the last applied entry.
    fn assert_is_next(&self, entry: &Entry) {
        let id = entry.id;
        let applied = self.applied();

        assert!(
            !self.poisoned,
            "entry {id} after one that could not be applied, {applied} was the last"
        );
        assert!(
            self.receive_mark.is_none(),
            "entry {id} while catching up: {:?}",
            self.receive_mark
        );
        assert_eq!(entry.index(), applied.index.next(), "entry {id} after {applied}");
        assert!(entry.term() >= applied.term, "entry {id} after {applied}");
    }

    /// If an entry is partly applied, checks that `entry` is that entry. A manually truncated WAL
    /// may have lost it.
    fn check_resumes(&self, entry: EntryId) -> Result<(), StoreError> {
        if let Some(partial) = &self.partial_apply
            && partial.entry != entry
        {
            let what = format!(
                "entry {} is partly applied, but the WAL continues with {entry}",
                partial.entry
            );
            return Err(StoreError::Corrupt { what });
        }
        Ok(())
    }

    fn apply_next(&mut self, entry: &Entry) -> Result<ApplyStatus, StoreError> {
        let limits = self.apply_limits();
        // This snapshot of the database hides any rows that an interrupted flush has left.
        let snapshot = orphans::read(&*self.backend, self.orphans)?;
        let state = self.state.as_mut().expect("the store has been initialised");
        let progress = self.partial_apply.take();
        let execution = Execution::new(entry.id, progress, state.hash);

        let mut applier = Applier {
            base: &*snapshot,
            pending: &mut self.pending,
            caches: self.caches.get_mut(),
            hot_keys: &self.hot_keys,
            hasher: Hasher::new_with_initial(execution.hash()),
            state,
            member_rows: &mut self.member_rows,
            execution,
            limits,
            changes: 0,
        };

        match execute(&mut applier, entry)? {
            Executed::Done(outcome) => {
                applier.state.lineage.record(entry);
                applier.finish(entry.id);
                self.hot_keys.on_applied(self.revision());
                Ok(ApplyStatus::Done(outcome))
            }
            Executed::Paused(progress) => {
                self.partial_apply = Some(*progress);
                Ok(ApplyStatus::Paused)
            }
        }
    }

    fn apply_limits(&self) -> ApplyLimits {
        ApplyLimits {
            pending_bytes_max: self.options.pending_bytes_max,
            flush_pages_max: self.options.flush_pages_max,
            page_bytes: self.usage.page_bytes,
            changes_per_part: CHANGES_PER_PART,
            pending_before: self.pending.bytes(),
        }
    }

    /// Freezes the active layer at the current state.
    pub(super) fn freeze(&mut self) {
        let as_of =
            AppliedState { state: self.state().clone(), partial_apply: self.partial_apply.clone() };
        self.pending.freeze(as_of);
    }
}

/// Decodes and executes the payload of an entry.
fn execute(applier: &mut Applier<'_>, entry: &Entry) -> Result<Executed, StoreError> {
    match &entry.payload {
        Payload::Empty => Ok(Executed::Done(Outcome::None)),
        Payload::Command { data, .. } => {
            let (command, auth_revision) =
                Command::decode_authorized(data).map_err(StoreError::Command)?;
            applier.command(&command, auth_revision, entry.term())
        }
        Payload::Membership { change, info, .. } => {
            applier.membership(*change, info);
            Ok(Executed::Done(Outcome::None))
        }
    }
}
