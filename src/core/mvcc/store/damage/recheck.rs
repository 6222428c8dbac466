//! A *recheck* tries to bring a damaged store back without another member.
//!
//! ```text
//!   start_recheck --RecheckJob--> run, on another thread --Rechecked--> finish_recheck
//! ```
//!
//! | the database | result |
//! |---|---|
//! | passes its check | It is used again. The WAL supplies the changes that were pending |
//! | fails, and has provably lost only history | A salvaged copy replaces it, if that is allowed |
//! | fails otherwise | It stays unchanged |
//!
//! The proof has two parts. The digests of one commit vouch for its leases, members and users, and
//! for its records or its index. The WAL has every entry from that commit to the last applied
//! entry.

use std::sync::Arc;

use solder_base::types::{Entry, Index, crash_point};

use crate::store::{
    ApplyStatus, Backend, Lmdb, Loss, Options, Remains, Salvaged, Store, StoreError, StoreOutline,
};

/// A salvage keeps about 100 bytes of memory for each row. This limits it to about six times the
/// memory for pending changes, so that it cannot get the whole process killed.
const PENDING_BYTES_PER_ROW: u64 = 16;

/// Returns the WAL's entries after a database's last entry. `None`: the WAL lacks that entry.
pub type WalReader<'a> = dyn Fn(&StoreOutline) -> Option<Vec<Entry>> + 'a;

/// What Raft knows when a recheck begins.
#[derive(Clone, Copy, Debug)]
pub struct RecheckScope {
    /// The last entry that the WAL has synced.
    pub durable: Index,
    /// There is no other member, so all synced entries are final.
    pub is_alone: bool,
    /// Only for a member that is alone, because a salvage may compact without an entry.
    pub may_salvage: bool,
}

pub struct RecheckJob {
    backend: Arc<dyn Backend>,
    options: Options,
    scope: RecheckScope,
    /// The damaged store. The result must not be behind it.
    outline: StoreOutline,
    /// What has prevented the previous salvage. While it persists, no copy wears out the disk.
    known_losses: Vec<Loss>,
}

pub enum Rechecked {
    Intact(Box<Store>),
    /// A verified copy is next to the database.
    Salvaged,
}

#[derive(Debug, thiserror::Error)]
pub enum RecheckError {
    #[error("{0}")]
    Damaged(String),
    #[error("the database and the WAL do not have all applied writes")]
    Incomplete,
    #[error("the database has too many records for an automatic salvage")]
    TooLarge,
    /// One loss for each commit that was tried.
    #[error("a salvage would lose data: {}", .0[0])]
    Lossy(Vec<Loss>),
    #[error(transparent)]
    Store(StoreError),
}

impl From<StoreError> for RecheckError {
    fn from(error: StoreError) -> RecheckError {
        match error {
            StoreError::Corrupt { what } => RecheckError::Damaged(what),
            error => RecheckError::Store(error),
        }
    }
}

impl RecheckJob {
    pub fn run(&self, wal: &WalReader<'_>) -> Result<Rechecked, RecheckError> {
        let checked = self.check(wal);
        let Some(lmdb) = self.backend.as_lmdb() else { return checked };
        if checked.is_ok() || !self.scope.may_salvage {
            return checked;
        }

        // A disk that was readable for the salvage may have recovered from its read errors.
        let result =
            self.salvage(lmdb, wal).map(|()| self.check(wal).unwrap_or(Rechecked::Salvaged));
        if !matches!(result, Ok(Rechecked::Salvaged)) {
            lmdb.discard_salvaged()?;
        }
        result
    }

    fn check(&self, wal: &WalReader<'_>) -> Result<Rechecked, RecheckError> {
        if let Some(lmdb) = self.backend.as_lmdb() {
            lmdb.reopen()?;
        }
        let mut store = Store::open_checked(self.backend.clone(), self.options)?;
        if !store.is_initialised() || store.receive_mark.is_some() {
            return Err(RecheckError::Incomplete);
        }

        for entry in self.entries_after(&store.outline(), wal)? {
            store.replay(&entry, self.scope.durable)?;
        }
        Ok(Rechecked::Intact(Box::new(store)))
    }

    /// Tries the last commit, and then the previous commit, whose pages LMDB has not reused yet.
    fn salvage(&self, lmdb: &Lmdb, wal: &WalReader<'_>) -> Result<(), RecheckError> {
        let remains = Remains::of(lmdb, &self.outline.members)?;
        let Err(mut error) = self.salvage_commit(lmdb, &remains, wal) else { return Ok(()) };
        let Some(previous) = remains.into_previous_commit() else { return Err(error) };

        match (self.salvage_commit(lmdb, &previous, wal), &mut error) {
            (Ok(()), _) => return Ok(()),
            (Err(RecheckError::Lossy(more)), RecheckError::Lossy(losses)) => losses.extend(more),
            (Err(_), _) => {}
        }
        Err(error)
    }

    fn salvage_commit(
        &self,
        lmdb: &Lmdb,
        remains: &Remains,
        wal: &WalReader<'_>,
    ) -> Result<(), RecheckError> {
        if remains.is_catching_up() {
            return Err(RecheckError::Incomplete);
        }
        if remains.rows() > self.options.pending_bytes_max / PENDING_BYTES_PER_ROW {
            return Err(RecheckError::TooLarge);
        }
        let entries = self.entries_after(&remains.outline().0, wal)?;

        // An unreadable value is not lost if an entry overwrites or deletes it.
        let is_final = |loss: &Loss| match loss {
            Loss::History => false,
            Loss::Value { .. } => entries.is_empty() || self.known_losses.contains(loss),
            _ => true,
        };
        reject(remains.losses().into_iter().find(is_final))?;

        let backend = Arc::new(lmdb.create_salvaged()?);
        let Salvaged { store, losses } =
            Salvaged::build_replacement(remains, &entries, backend, self.options)?;
        reject(losses.into_iter().find(|loss| *loss != Loss::History))?;

        // `--force-new-cluster` removes members without an entry, so an old commit may have them.
        if store.membership().members().count() > 1 {
            return Err(RecheckError::Incomplete);
        }
        Ok(store.check_disk()?)
    }

    /// Returns the entries that bring a database at least as far as the damaged store was.
    fn entries_after(
        &self,
        database: &StoreOutline,
        wal: &WalReader<'_>,
    ) -> Result<Vec<Entry>, RecheckError> {
        let applied = self.outline.applied;
        if database.cluster != self.outline.cluster || database.membership.is_unknown() {
            return Err(RecheckError::Incomplete);
        }

        let mut entries = match wal(database) {
            Some(entries) if database.applied.index > applied.index => entries,
            Some(entries) if entries.iter().any(|entry| entry.id == applied) => entries,
            entries if database.applied == applied => entries.unwrap_or_default(),
            _ => return Err(RecheckError::Incomplete),
        };

        let RecheckScope { durable, is_alone, .. } = self.scope;
        let last = if is_alone { durable.max(applied.index) } else { applied.index };
        entries.retain(|entry| entry.index() <= last);
        Ok(entries)
    }
}

fn reject(loss: Option<Loss>) -> Result<(), RecheckError> {
    loss.map_or(Ok(()), |loss| Err(RecheckError::Lossy(vec![loss])))
}

impl Store {
    /// Creates the job. No other job or transfer may use the database until it has ended.
    /// `known_losses` are those of the previous `RecheckError::Lossy`.
    pub fn start_recheck(&self, scope: RecheckScope, known_losses: Vec<Loss>) -> RecheckJob {
        assert!(self.is_damaged && self.job.is_none(), "the database is in use");
        RecheckJob {
            backend: self.backend.clone(),
            options: self.options,
            scope,
            outline: self.outline(),
            known_losses,
        }
    }

    /// Makes the store usable again. After a salvage, it sets the damaged database aside.
    pub fn finish_recheck(&mut self, rechecked: Rechecked) -> Result<(), StoreError> {
        let store = match rechecked {
            Rechecked::Intact(store) => *store,
            Rechecked::Salvaged => {
                self.backend.as_lmdb().expect("only LMDB is salvaged").adopt_salvaged()?;
                crash_point("database salvaged");
                Store::open(self.backend.clone(), self.options)?
            }
        };

        // Readers still refer to these.
        let damaged = std::mem::replace(self, store);
        self.pins = damaged.pins;
        self.wipes = damaged.wipes + 1;
        self.hot_keys = damaged.hot_keys;
        self.hot_keys.reset(self.revision());
        Ok(())
    }

    /// Applies a whole entry, and flushes on this thread whenever the pending limit is reached.
    pub(super) fn replay(&mut self, entry: &Entry, durable: Index) -> Result<(), StoreError> {
        loop {
            let status = self.apply(entry)?;
            if self.pending_full()
                && let Some(job) = self.start_flush(durable)
            {
                self.finish_flush(job.run(&*self.backend))?;
            }
            if let ApplyStatus::Done(_) = status {
                return Ok(());
            }
        }
    }
}
