//! Everything that detects or repairs a damaged database. A first reader can skip this folder. A
//! flush that a power cut has interrupted is not damage (see `orphans`).
//!
//! | module | job |
//! |---|---|
//! | `integrity` | keeps a digest of each table, and checks the tables against their digests |
//! | `checked_read` | keeps an export or a checked hash from succeeding on a damaged store |
//! | `recheck` | brings a damaged store back without another member |
//! | `salvage` | reads what is left, if no other board has the data |
//! | `pages` | reads LMDB's file without LMDB, for checks and salvage |
//! | `set_aside` | keeps the damaged file while a new file replaces it |
//!
//! The main path meets this folder at four places:
//!
//! - Every write transaction runs inside `Ledger::write`, which updates the digests.
//! - Code that copies or loads data (`transfer`, `receive`, `export`, `defragment`, `leases` and
//!   `members`) has it verified first. So do `hash` on request, and `gc` if a record is missing.
//! - `lmdb` validates the file's headers with `pages`, when it opens the file and at each commit.
//! - Reads, entries and jobs test `is_damaged`.
//!
//! This file has the damaged state. A damaged store serves no reads, applies no entries and starts
//! no jobs.
//!
//! ```text
//!   intact --mark_damaged--> damaged --receive_begin--> catching up --receive_finish--> intact
//!                               ^--------mark_damaged--------'
//! ```
//!
//! The database is untouched until `receive_begin` sets it aside, or until a `recheck` succeeds.
//! The store does not record on disk that it is damaged. That is the owner's job.

mod checked_read;
mod integrity;
pub(super) mod pages;
mod recheck;
mod salvage;
pub(super) mod set_aside;

use std::cell::RefCell;
use std::sync::Arc;

use solder_base::types::{Bytes, ClusterId, EntryId, Membership, NodeId};

pub(super) use self::checked_read::CheckedRead;
pub(super) use self::integrity::Ledger;
pub use self::integrity::{CHECK_SLICE, CheckSource, CheckTicket};
pub use self::recheck::{RecheckError, RecheckJob, RecheckScope, Rechecked, WalReader};
pub use self::salvage::{Loss, Remains, Salvaged};
use super::layer::PendingLayers;
use super::state::{self, AppliedState, StoreState};
use super::{Backend, Options, ReceiveMark, Store, StoreError, Table, format};

/// What a member must know to rejoin its cluster without a usable database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreOutline {
    pub cluster: ClusterId,
    pub applied: EntryId,
    /// The membership as of `applied`.
    pub membership: Membership,
    /// The rows of the `members` table, including the cluster's settings and its users.
    pub members: Vec<(NodeId, Bytes)>,
}

impl Store {
    /// Like `open`, for a suspect database. It checks the disk before it uses or changes any row.
    pub fn open_checked(backend: Arc<dyn Backend>, options: Options) -> Result<Store, StoreError> {
        let store = Store::unloaded(backend, options);
        store.ledger.load(&*store.backend)?;
        store.check_disk()?;
        store.finish_opening()
    }

    /// Creates a damaged store without reading `backend`. Its revision is 1, and it has no alarms.
    pub fn damaged(backend: Arc<dyn Backend>, options: Options, outline: StoreOutline) -> Store {
        let StoreOutline { cluster, applied, membership, members } = outline;
        let state = StoreState { applied, ..StoreState::new(cluster, membership) };
        Store {
            flushed: Some(AppliedState { state: state.clone(), partial_apply: None }),
            state: Some(state),
            member_rows: members.into_iter().collect(),
            is_damaged: true,
            ..Store::unloaded(backend, options)
        }
    }

    /// Stops using the database. Call this after any `StoreError::Corrupt`. The accessors and
    /// `members` keep their values. The result of a running job must still be passed in.
    pub fn mark_damaged(&mut self) {
        self.is_damaged = true;
        self.pending = PendingLayers::default();
        self.partial_apply = None;
        self.caches = RefCell::default();
        self.hot_keys.reset(self.revision());
    }

    pub fn is_damaged(&self) -> bool {
        self.is_damaged
    }

    pub fn outline(&self) -> StoreOutline {
        StoreOutline {
            cluster: self.cluster(),
            applied: self.applied(),
            membership: self.membership().clone(),
            members: self.member_rows.clone().into_iter().collect(),
        }
    }

    /// Returns whether a damaged database has been set aside, and not discarded yet.
    pub fn has_set_aside(&self) -> bool {
        self.backend.has_set_aside()
    }

    pub fn discard_set_aside(&self) -> Result<(), StoreError> {
        self.backend.discard_set_aside()
    }

    /// Deletes the content of the damaged database, if the disk is too full for `receive_begin` to
    /// create even an empty database. The database still counts as damaged after a restart.
    pub fn erase_damaged(&mut self) -> Result<(), StoreError> {
        assert!(self.is_damaged && self.job.is_none(), "the database is in use");
        self.backend.erase()
    }

    /// The database, unless it must not be used.
    pub(super) fn database(&self) -> Result<&dyn Backend, StoreError> {
        if self.is_damaged {
            return Err(StoreError::corrupt("the database has not been repaired yet"));
        }
        Ok(&*self.backend)
    }

    /// Sets the database aside, and starts a new database that is catching up.
    pub(super) fn replace_damaged(&mut self, mark: &ReceiveMark) -> Result<(), StoreError> {
        let state = StoreState { leases: 0, ..self.state().clone() };
        let as_of = AppliedState { state, partial_apply: None };
        self.ledger.replace(&*self.backend, &mut |txn| {
            state::put_layout(txn)?;
            for (id, row) in &self.member_rows {
                txn.put(Table::Members, &format::member_key(*id), row)?;
            }
            state::put_as_of(txn, &as_of)?;
            state::put_mark(txn, Some(mark))
        })?;

        self.is_damaged = false;
        self.poisoned = false;
        self.load()
    }
}
